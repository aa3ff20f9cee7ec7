//! Traits for sending requests to other nodes. The broker implements them over TCP, and the simulations over
//! an in-memory network.

use std::future::Future;

use ottla_wire::Request;
use ottla_wire::messages::{AlterPartitionRequest, AlterPartitionResponse};

/// Why a request got no answer. The next request opens a new connection.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct PeerError(pub String);

/// A connection to another broker. It opens with the first request, and again after a failure.
pub trait Peer: Send + 'static {
    /// Sends a request in the newest version that both sides know, and waits for the answer. `build` makes
    /// the request for that version.
    ///
    /// # Errors
    /// There is no connection, no answer in time, or the answer cannot be decoded.
    fn call<R: Request + Send>(
        &mut self,
        build: impl FnOnce(i16) -> R + Send,
    ) -> impl Future<Output = Result<R::Response, PeerError>> + Send;
}

/// Makes connections to brokers.
pub trait Connect: Send + Sync + 'static {
    /// The kind of connection.
    type Peer: Peer;

    /// A connection to the broker `node`. It goes to the address that the metadata has when it opens.
    fn peer(&self, node: i32) -> Self::Peer;
}

/// The active controller, which leaders ask to change ISRs.
pub trait AsksForIsrs: Send + 'static {
    /// Sends AlterPartition. `build` makes the request for the version that both sides know.
    ///
    /// # Errors
    /// No controller is active, or it cannot be reached or does not answer.
    fn alter_partition(
        &mut self,
        build: impl FnOnce(i16) -> AlterPartitionRequest + Send,
    ) -> impl Future<Output = Result<AlterPartitionResponse, PeerError>> + Send;
}

impl<P: Peer> AsksForIsrs for P {
    async fn alter_partition(
        &mut self,
        build: impl FnOnce(i16) -> AlterPartitionRequest + Send,
    ) -> Result<AlterPartitionResponse, PeerError> {
        self.call(build).await
    }
}
