//! The fetch loop that follows one cluster's metadata log and publishes the image.

use super::{Cluster, route::ControllerSelector};
use crate::telemetry::MemoryUsage;
use ottla_client::{CallError, Connection, ConnectionOptions, ConnectionSecurity, address};
use ottla_quorum::{FetchOutcome, Observer, QuorumRequest, QuorumResponse};
use ottla_wire::Str;
use std::{sync::Arc, time::Duration};
use tokio::time::Instant;

/// How long a controller holds a fetch without new records. It rarely expires, because most controllers
/// append a record twice a second.
const MAX_WAIT_MS: i32 = 2_000;
/// The timeout for connecting and for each request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(4);
/// Must fit the largest metadata batch, because batches are not split.
const MAX_RESPONSE_BYTES: usize = 16 << 20;

/// Delay before a cluster that was over the memory budget is read again.
const RETRY_TOO_LARGE: Duration = Duration::from_secs(300);
/// How often a persistent failure is logged. The controllers of a new cluster usually start sooner.
const LOG_INTERVAL: Duration = Duration::from_mins(1);

/// Follows `cluster` until the task is aborted.
pub(super) async fn run(cluster: Arc<Cluster>) {
    let new_observer = || Observer::new(cluster.id.as_str().into(), MAX_WAIT_MS);
    let mut observer = new_observer();
    let limit = MemoryUsage::now().limit;
    let mut selector = ControllerSelector::default();
    let mut connection = None;
    let mut is_followed = false;
    let mut logged_at = Instant::now();

    loop {
        let controllers = cluster.controllers();
        let Some(target) = selector.next(&controllers).map(str::to_owned) else { return };
        cluster.count_fetch();
        let outcome = match fetch(&mut connection, &target, &cluster.security, &observer.request()).await {
            Ok(response) => observer.receive(response).map_err(|error| error.to_string()),
            Err(error) => Err(error.to_string()),
        };

        if cluster.discard_if_too_large(&observer, limit) {
            (observer, connection, is_followed) = (new_observer(), None, false);
            tokio::time::sleep(RETRY_TOO_LARGE).await;
            continue;
        }

        let backoff = match outcome {
            Ok(FetchOutcome::CaughtUp) => {
                selector.succeeded();
                cluster.confirm(&observer, &target);
                if !std::mem::replace(&mut is_followed, true) {
                    tracing::info!(
                        cluster = cluster.key.name,
                        controller = target,
                        "started following the cluster's metadata log"
                    );
                }
                Duration::ZERO
            }
            Ok(FetchOutcome::Behind) => {
                selector.succeeded();
                Duration::ZERO
            }
            Ok(FetchOutcome::NotLeader(Some((host, port)))) => selector.redirected(address(&host, port)),
            Ok(FetchOutcome::NotLeader(None)) => selector.failed(),
            Err(error) => {
                if is_followed || logged_at.elapsed() >= LOG_INTERVAL {
                    logged_at = Instant::now();
                    let name = cluster.key.name.as_str();
                    tracing::info!(
                        cluster = name,
                        controller = target,
                        error,
                        "failed to fetch the cluster's metadata log; will retry"
                    );
                }
                selector.failed()
            }
        };

        if !backoff.is_zero() {
            if std::mem::replace(&mut is_followed, false) {
                cluster.on_leader_lost();
            }
            tokio::time::sleep(backoff).await;
        }
    }
}

/// Sends `request`, reusing the cached connection if it is connected to `address`.
async fn fetch(
    cached: &mut Option<(String, Connection)>,
    address: &str,
    security: &ConnectionSecurity,
    request: &QuorumRequest,
) -> Result<QuorumResponse, CallError> {
    let mut connection = match cached.take().filter(|(peer, _)| peer == address) {
        Some((_, connection)) => connection,
        None => Connection::open(address, options(security)).await?,
    };

    let response = match request {
        QuorumRequest::Fetch(request) => QuorumResponse::Fetch(Box::new(connection.send(&**request).await?)),
        QuorumRequest::FetchSnapshot(request) => {
            QuorumResponse::FetchSnapshot(connection.send(request).await?)
        }
        _ => return Err(CallError::Protocol("a metadata observer can only send fetch requests")),
    };
    *cached = Some((address.to_owned(), connection));
    Ok(response)
}

fn options(security: &ConnectionSecurity) -> ConnectionOptions {
    ConnectionOptions {
        client_id: Str::from_static("ottla-operator"),
        timeout: REQUEST_TIMEOUT,
        max_response_bytes: MAX_RESPONSE_BYTES,
        security: security.clone(),
    }
}
