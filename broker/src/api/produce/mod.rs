//! Produce (0): appends one batch to each partition, in arrival order. With acks=all, the response waits for
//! the high watermark.
//!
//! The steps are: resolve the partitions (`batches`), verify the transaction, if any (`transaction`), append
//! (`appending`), and wait for replication (`pending`). The connection reads its next request only after the
//! appends.

mod appending;
mod batches;
mod failure;
mod pending;
mod transaction;

use std::sync::Arc;
use std::time::{Duration, Instant};

use ottla_wire::messages::ProduceRequest;
use ottla_wire::{Decoder, ErrorCode};

use self::batches::ProduceBatches;
use super::call::Call;
use super::{FatalRequestError, RequestContext};
use crate::blocking;
use crate::broker::Broker;
use crate::net::{HandlerFuture, HandlerOutcome};
use crate::partition::RequiredAcks;
use crate::quota::QuotaKind;

/// From this version on, requests name topics by id (KIP-516).
const TOPIC_IDS_VERSION: i16 = 13;
/// Requests of at least this many bytes are appended on the blocking pool.
const LARGE_REQUEST_BYTES: usize = 2 * 1024 * 1024;
/// A large request with this many topics and partitions is also resolved on the blocking pool.
const MANY_ENTRIES: usize = 1000;

/// Decodes the request. The returned future appends when it is first polled, unless it must wait for a
/// coordinator or a disk. The response waits for replication, if that is required.
pub(super) fn start(
    broker: Arc<Broker>,
    mut call: Call,
    body: Decoder,
) -> Result<HandlerFuture, FatalRequestError> {
    let request = call.decode::<ProduceRequest>(body)?;
    Ok(Box::pin(async move {
        let context = &call.context;
        let size = call.size();
        let (batches, resolve_time) = if transaction::is_transactional(&request) {
            // Boxed, to keep the future small for non-transactional requests.
            Box::pin(verified_batches(&broker, context, size, request)).await?
        } else {
            resolve_batches(&broker, context, size, request, None).await?
        };
        let (batches, append_time) = appending::append(&broker, batches, size).await?;

        let mut pending = batches.into_pending(&broker);
        pending.throttle_time_ms = throttle(&broker, &call.context, call.size());
        if pending.acks == Some(RequiredAcks::None) {
            if pending.is_waiting() {
                // Another broker may lead by now. Wait, so that the client's queued requests are not appended
                // to a log that may be truncated.
                pending.release_memory();
                call.release_memory();
                Box::pin(broker.resources.stopping.run_until_cancelled(pending.wait())).await;
            }
            return pending.finish_without_response();
        }

        let request_throttle_ms = call.context.throttle_time(&broker.quotas, resolve_time + append_time);
        pending.throttle_time_ms = pending.throttle_time_ms.max(request_throttle_ms);
        if !pending.is_waiting() {
            let response = pending.response(&broker, &call.context);
            return call.encode(&response).map(HandlerOutcome::Now);
        }

        pending.release_memory();
        call.release_memory();
        let memory = pending.memory();
        let response = Box::pin(async move {
            pending.wait().await;
            let response = pending.response(&broker, &call.context);
            call.encode(&response)
        });
        Ok(HandlerOutcome::Later { response, memory })
    }))
}

async fn verified_batches(
    broker: &Arc<Broker>,
    context: &RequestContext,
    size: usize,
    request: ProduceRequest,
) -> Result<(ProduceBatches, Duration), FatalRequestError> {
    let id = request.transactional_id.clone();
    let request_error = transaction::authorization_error(broker, context, id.as_deref());
    let (mut batches, resolve_time) = resolve_batches(broker, context, size, request, request_error).await?;
    if let Some(id) = id {
        transaction::verify(broker, &id, context.api_version, &mut batches).await;
    }
    Ok((batches, resolve_time))
}

/// Resolves the partitions of a request of `size` bytes, on the blocking pool if there are very many.
async fn resolve_batches(
    broker: &Arc<Broker>,
    context: &RequestContext,
    size: usize,
    request: ProduceRequest,
    request_error: Option<ErrorCode>,
) -> Result<(ProduceBatches, Duration), FatalRequestError> {
    let entries = || request.topic_data.iter().map(|topic| 1 + topic.partition_data.len()).sum::<usize>();
    if size < LARGE_REQUEST_BYTES || entries() < MANY_ENTRIES {
        return Ok(timed(|| ProduceBatches::of(broker, context, request, request_error)));
    }

    let broker = Arc::clone(broker);
    let context = context.clone();
    let resolved = blocking::large_request(move || {
        timed(|| ProduceBatches::of(&broker, &context, request, request_error))
    });
    resolved.await.map_err(|_| FatalRequestError::Stopping)
}

fn timed<T>(job: impl FnOnce() -> T) -> (T, Duration) {
    let began = Instant::now();
    (job(), began.elapsed())
}

/// Charges the request's bytes to the client's quota. Returns the throttle time in milliseconds.
fn throttle(broker: &Broker, context: &RequestContext, bytes: usize) -> i32 {
    let client = context.client_id.as_deref().unwrap_or_default();
    let user = &context.principal.name;
    let pause = broker.quotas.record(QuotaKind::Produce, user, client, bytes, Instant::now());
    context.mute.pause(pause)
}
