//! The interface between a listener and the broker's or the controller's APIs.

use std::sync::Arc;

use futures::future::BoxFuture;
use tokio_util::sync::CancellationToken;

use super::{ConnectionContext, ConnectionSlots, Frame, HandlerOutcome, MemoryBudget};
use crate::quota::Quotas;
use crate::request::FatalRequestError;
use crate::telemetry::Metrics;

/// A request that is being handled.
pub type HandlerFuture = BoxFuture<'static, Result<HandlerOutcome, FatalRequestError>>;

/// Serves requests.
pub trait Service: Send + Sync + 'static {
    /// Starts handling a request. The handler runs only when the returned future is polled.
    ///
    /// # Errors
    /// The request is rejected by closing the connection, without a response.
    fn start(
        self: &Arc<Self>,
        peer: &mut ConnectionContext,
        frame: Frame,
    ) -> Result<HandlerFuture, FatalRequestError>;

    /// Returns the shared resources. Called for every request.
    fn resources(&self) -> &ServiceResources;
}

/// The resources that all connections of a service share.
#[derive(Debug)]
pub struct ServiceResources {
    /// Memory for requests and unsent responses.
    pub memory: MemoryBudget,
    /// Slots for connections.
    pub connections: Arc<ConnectionSlots>,
    /// Quotas of clients.
    pub quotas: Arc<Quotas>,
    /// Counters.
    pub metrics: Arc<Metrics>,
    /// Canceled when the service stops accepting requests. In-flight requests still complete.
    pub stopping: CancellationToken,
}
