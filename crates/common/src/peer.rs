//! Traits for sending requests to other nodes. The broker implements them over TCP, and the simulations over
//! an in-memory network.

use std::future::Future;

use ottla_wire::Request;
use ottla_wire::messages::{AlterPartitionRequest, AlterPartitionResponse};

/// A request failed without a response. The next request opens a new connection.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct PeerError(pub String);

/// A connection to another broker. It connects on the first request, and reconnects after a failure.
pub trait Peer: Send + 'static {
    /// Sends a request in the highest version that both sides support, and waits for the response. `build`
    /// creates the request for that version.
    ///
    /// # Errors
    /// The connection failed, the request timed out, or the response cannot be decoded.
    fn call<R: Request + Send>(
        &mut self,
        build: impl FnOnce(i16) -> R + Send,
    ) -> impl Future<Output = Result<R::Response, PeerError>> + Send;
}

/// Creates connections to brokers.
pub trait Connect: Send + Sync + 'static {
    /// The connection type.
    type Peer: Peer;

    /// A connection to broker `node`. It looks up the address in the metadata each time it connects.
    fn peer(&self, node: i32) -> Self::Peer;
}

/// Sends a leader's ISR changes to the active controller.
pub trait AlterPartitionClient: Send + 'static {
    /// Sends AlterPartition. `build` creates the request for the negotiated version.
    ///
    /// # Errors
    /// There is no active controller, or it is unreachable or does not respond.
    fn alter_partition(
        &mut self,
        build: impl FnOnce(i16) -> AlterPartitionRequest + Send,
    ) -> impl Future<Output = Result<AlterPartitionResponse, PeerError>> + Send;
}

impl<P: Peer> AlterPartitionClient for P {
    async fn alter_partition(
        &mut self,
        build: impl FnOnce(i16) -> AlterPartitionRequest + Send,
    ) -> Result<AlterPartitionResponse, PeerError> {
        self.call(build).await
    }
}
