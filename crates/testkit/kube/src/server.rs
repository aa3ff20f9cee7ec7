//! The HTTP service behind a `kube::Client`.

use crate::{rejection::Rejection, request::ApiRequest};
use axum::body::Body;
use http::{Request, Response};
use std::time::Duration;
use tower::BoxError;

/// The simulation that owns the API server's state, and decides on its faults.
pub trait Simulation {
    /// The time until the next request is handled.
    fn latency(&self) -> Duration;

    /// A crashed operator sends and receives nothing until its tasks are dropped.
    fn is_operator_crashed(&self) -> bool;

    /// Handles the request, and returns the body of a successful response.
    fn respond(&self, request: &ApiRequest) -> Result<Body, Rejection>;
}

/// Handles one request of the operator, for `tower::service_fn`.
pub async fn serve(
    simulation: impl Simulation,
    request: Request<kube::client::Body>,
) -> Result<Response<Body>, BoxError> {
    let (parts, body) = request.into_parts();
    let request = ApiRequest::parse(&parts, &body.collect_bytes().await?);

    tokio::time::sleep(simulation.latency()).await;
    hang_if(simulation.is_operator_crashed()).await;
    let result = simulation.respond(&request);
    hang_if(simulation.is_operator_crashed()).await;

    Ok(match result {
        Ok(body) => Response::new(body),
        Err(rejection) => {
            Response::builder().status(rejection.0).body(rejection.status().to_string().into())?
        }
    })
}

async fn hang_if(is_crashed: bool) {
    if is_crashed {
        std::future::pending::<()>().await;
    }
}
