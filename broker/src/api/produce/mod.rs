//! Produce (0): appends one batch to each partition, in the order of arrival. With acks=all, the answer waits
//! for the high watermark.
//!
//! A request is sorted into `batches`, its `transaction` is verified if it has one, its batches are appended,
//! and the `pending` is answered. The connection reads its next request only after the appends.

mod batches;
mod failure;
mod pending;
mod transaction;

use std::sync::Arc;
use std::time::{Duration, Instant};

use ottla_wire::Decoder;
use ottla_wire::messages::ProduceRequest;

use self::batches::Batches;
use self::pending::PendingProduce;
use super::call::Call;
use super::{Refusal, RequestContext};
use crate::blocking;
use crate::broker::Broker;
use crate::net::{Answer, Handling};
use crate::partition::RequiredAcks;
use crate::quota::QuotaKind;

/// From this version on, requests name topics by id (KIP-516).
const IDS_FROM: i16 = 13;
/// Requests of at least this size are appended on the blocking pool, in bytes.
const LARGE: usize = 2 * 1024 * 1024;

/// Decodes the request. The returned future appends when it is first polled, unless a coordinator must be
/// asked before. If replication is to be waited for, its answer does that.
pub(super) fn start(broker: Arc<Broker>, mut call: Call, body: Decoder) -> Result<Handling, Refusal> {
    let request = call.decode::<ProduceRequest>(body)?;
    Ok(Box::pin(async move {
        let (context, size) = (&call.context, call.size());
        let (mut pending, spent) = if transaction::is_in(&request) {
            // Boxed, so that requests without a transaction do not carry its state.
            Box::pin(append_in_transaction(&broker, context, size, request)).await?
        } else {
            let append = |broker: &Broker, context: &RequestContext| {
                Batches::of(broker, context, request, None).append(broker)
            };
            work(&broker, context, size, append).await?
        };
        pending.throttle_time_ms = throttle(&broker, &call.context, call.size());
        if pending.acks == Some(RequiredAcks::None) {
            return pending.unacknowledged();
        }
        let pause = call.context.throttle_time(&broker.quotas, spent);
        pending.throttle_time_ms = pending.throttle_time_ms.max(pause);
        if !pending.is_waiting() {
            let response = pending.response(&broker, &call.context);
            return call.encode(&response).map(Answer::Now);
        }
        pending.release();
        call.release();
        let memory = pending.memory();
        let response = Box::pin(async move {
            pending.wait().await;
            let response = pending.response(&broker, &call.context);
            call.encode(&response)
        });
        Ok(Answer::Later { response, memory })
    }))
}

async fn append_in_transaction(
    broker: &Arc<Broker>,
    context: &RequestContext,
    size: usize,
    request: ProduceRequest,
) -> Result<(PendingProduce, Duration), Refusal> {
    let id = request.transactional_id.clone();
    let refused = transaction::refusal(broker, context, id.as_deref());
    let sort =
        move |broker: &Broker, context: &RequestContext| Batches::of(broker, context, request, refused);
    let (mut batches, sorting) = work(broker, context, size, sort).await?;
    if let Some(id) = id {
        transaction::verify(&broker.verifier, &id, context.api_version, &mut batches).await;
    }
    let (pending, appending) = work(broker, context, size, |broker, _| batches.append(broker)).await?;
    Ok((pending, sorting + appending))
}

/// Does a job for a request of `size` bytes: at once, or on the blocking pool if the request is large.
/// Returns how long the job took, too.
async fn work<T: Send + 'static>(
    broker: &Arc<Broker>,
    context: &RequestContext,
    size: usize,
    job: impl FnOnce(&Broker, &RequestContext) -> T + Send + 'static,
) -> Result<(T, Duration), Refusal> {
    let timed = |broker: &Broker, context: &RequestContext| {
        let began = Instant::now();
        (job(broker, context), began.elapsed())
    };
    if size < LARGE {
        return Ok(timed(broker, context));
    }
    let (broker, context) = (Arc::clone(broker), context.clone());
    blocking::large_append(move || timed(&broker, &context)).await.map_err(|_| Refusal::Stopping)
}

/// Counts the request's bytes. Returns how long a client above its quota is throttled, in ms.
fn throttle(broker: &Broker, context: &RequestContext, bytes: usize) -> i32 {
    let client = context.client_id.as_deref().unwrap_or_default();
    let user = &context.principal.name;
    let pause = broker.quotas.record(QuotaKind::Produce, user, client, bytes, Instant::now());
    context.mute.pause(pause)
}
