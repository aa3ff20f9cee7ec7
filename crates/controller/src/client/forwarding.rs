//! Sends Envelopes to the active controller, if that is another node (KIP-590).

use std::fmt;
use std::sync::Arc;

use futures::future::BoxFuture;
use ottla_common::peer::PeerError;
use ottla_wire::messages::{EnvelopeRequest, EnvelopeResponse};
use parking_lot::Mutex;

use super::channel::ControllerChannel;

/// How many idle connections are kept for later requests.
const MAX_IDLE: usize = 4;

/// The active controller, if that is another node.
pub trait RemoteController: Send + Sync + fmt::Debug {
    /// Sends an Envelope to the node that is the active controller now.
    fn send(&self, request: EnvelopeRequest) -> BoxFuture<'static, Result<EnvelopeResponse, PeerError>>;
}

/// Connections to the active controller: one for each request in progress.
#[derive(Debug)]
pub struct ControllerConnections(Arc<Pool>);

#[derive(Debug)]
struct Pool {
    channel: ControllerChannel,
    idle: Mutex<Vec<ControllerChannel>>,
}

impl ControllerConnections {
    /// Makes connections like `channel`.
    pub fn new(channel: ControllerChannel) -> Self {
        Self(Arc::new(Pool { channel, idle: Mutex::default() }))
    }
}

impl RemoteController for ControllerConnections {
    fn send(&self, request: EnvelopeRequest) -> BoxFuture<'static, Result<EnvelopeResponse, PeerError>> {
        let pool = Arc::clone(&self.0);
        Box::pin(async move {
            let idle = pool.idle.lock().pop();
            let mut channel = idle.unwrap_or_else(|| pool.channel.clone());
            let result = channel.remote(move |_| request).await;
            let mut idle = pool.idle.lock();
            if idle.len() < MAX_IDLE {
                idle.push(channel);
            }
            result
        })
    }
}
