//! Routes requests to the active controller. If that is this node, they are handled locally. Otherwise they
//! are forwarded in an Envelope (KIP-590).

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use ottla_controller::{ApiError, RemoteController};
use ottla_wire::{ErrorCode, Request};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tracing::{debug, warn};

use super::{RequestContext, envelope};
use crate::broker::{Broker, NodeContext};

/// The longest wait for an active controller, as in Kafka. A shorter timeout in the request takes precedence.
const FORWARD_TIMEOUT: Duration = Duration::from_secs(60);
/// Each attempt gets at least this long, because the controller also serves requests with a timeout of 0.
const MIN_ATTEMPT_TIMEOUT: Duration = Duration::from_secs(1);
const RETRY_BACKOFF: Duration = Duration::from_millis(50);

/// An API that the active controller handles. The table in `controller_apis` implements this trait.
pub(crate) trait ControllerApi: Request<Response: Send> + Clone + Send + Sync + 'static {
    /// Whether the request may change metadata.
    const CHANGES_METADATA: bool;

    /// Authorizes and handles the request. Responds with `NOT_CONTROLLER` if this node is not the active
    /// controller.
    fn handle_on_controller(
        node: &NodeContext,
        context: &RequestContext,
        request: Self,
    ) -> impl Future<Output = Self::Response> + Send;

    /// Builds a response that fails the whole request with `error`.
    fn error_response(&self, error: &ApiError) -> Self::Response;

    /// Whether the response reports that the node is not the active controller.
    fn is_not_controller(response: &Self::Response) -> bool;

    /// The field for the throttle time, if the response has one.
    fn throttle_time(response: &mut Self::Response) -> Option<&mut i32>;

    /// The request's timeout, if it has one.
    fn timeout_ms(&self) -> Option<i32>;
}

/// A failed attempt to forward a request.
#[derive(Debug, PartialEq, Eq)]
enum ForwardError {
    Retriable(String),
    Fatal(ErrorCode),
}

/// Sends the request to the active controller, and retries until the request times out while there is none.
/// If this node is the active controller, the changes are in effect here when this returns.
pub(super) async fn handle<R: ControllerApi>(
    broker: &Arc<Broker>,
    context: &RequestContext,
    request: R,
) -> R::Response {
    let deadline = deadline(&request, Instant::now());
    retry_until_handled(&request, deadline, &broker.resources.stopping, || {
        attempt(broker, context, &request, deadline)
    })
    .await
}

fn deadline<R: ControllerApi>(request: &R, now: Instant) -> Instant {
    let requested = request.timeout_ms().map(|ms| Duration::from_millis(u64::try_from(ms).unwrap_or(0)));
    now + requested.unwrap_or(FORWARD_TIMEOUT).min(FORWARD_TIMEOUT)
}

/// Returns the first response from an active controller, or the last error response at the deadline.
async fn retry_until_handled<R: ControllerApi, A>(
    request: &R,
    deadline: Instant,
    stopping: &CancellationToken,
    mut attempt: impl FnMut() -> A + Send,
) -> R::Response
where
    A: Future<Output = Result<R::Response, ForwardError>> + Send,
{
    loop {
        let error_response = match attempt().await {
            Ok(response) if !R::is_not_controller(&response) => return response,
            Ok(response) => response,
            Err(ForwardError::Fatal(code)) => return request.error_response(&ApiError::from(code)),
            Err(ForwardError::Retriable(reason)) => {
                debug!(api = %R::KEY, %reason, "failed to forward request to the controller");
                request.error_response(&ApiError::from(ErrorCode::RequestTimedOut))
            }
        };

        let is_stopping = tokio::time::timeout(RETRY_BACKOFF, stopping.cancelled()).await.is_ok();
        if is_stopping || Instant::now() >= deadline {
            return error_response;
        }
    }
}

async fn attempt<R: ControllerApi>(
    broker: &Arc<Broker>,
    context: &RequestContext,
    request: &R,
    deadline: Instant,
) -> Result<R::Response, ForwardError> {
    if broker.controller.is_active() {
        let response = R::handle_on_controller(&broker.node, context, request.clone()).await;
        if R::CHANGES_METADATA {
            broker.wait_for_latest_metadata().await;
        }
        return Ok(response);
    }

    let mut response = send(
        &*broker.remote_controller,
        context,
        request,
        deadline.max(Instant::now() + MIN_ATTEMPT_TIMEOUT),
    )
    .await?;
    if let Some(throttle_ms) = R::throttle_time(&mut response) {
        let pause = Duration::from_millis(u64::try_from(*throttle_ms).unwrap_or(0));
        *throttle_ms = context.mute.pause(pause);
    }

    Ok(response)
}

async fn send<R: ControllerApi>(
    controller: &dyn RemoteController,
    context: &RequestContext,
    request: &R,
    deadline: Instant,
) -> Result<R::Response, ForwardError> {
    let internal_error = |reason: &dyn fmt::Display| {
        warn!(api = %R::KEY, %reason, "failed to encode a forwarded request or decode its response; \
             the client gets UNKNOWN_SERVER_ERROR");
        ForwardError::Fatal(ErrorCode::UnknownServerError)
    };

    let wrapped = envelope::wrap(context, request).map_err(|reason| internal_error(&reason))?;
    let result = tokio::time::timeout_at(deadline, controller.send(wrapped)).await;
    let reply = result.map_err(|_| ForwardError::Retriable("request timed out".to_owned()))?;
    let reply = reply.map_err(|error| ForwardError::Retriable(error.to_string()))?;

    match ErrorCode::try_from(reply.error_code) {
        Ok(ErrorCode::None) => {
            let data = reply.response_data.unwrap_or_default();
            envelope::decode_response::<R>(context, data).map_err(|reason| internal_error(&reason))
        }
        Ok(ErrorCode::NotController) => {
            Err(ForwardError::Retriable("the node is no longer the active controller".to_owned()))
        }
        Ok(ErrorCode::UnsupportedVersion) => Err(ForwardError::Fatal(ErrorCode::UnsupportedVersion)),
        // The problem is between the nodes, so the original error would mean nothing to the client.
        Ok(code) => Err(internal_error(&code)),
        Err(unknown) => Err(internal_error(&unknown)),
    }
}

#[cfg(test)]
mod tests;
