//! Forwards Envelope requests to an active controller on another node (KIP-590).

use std::fmt;
use std::sync::Arc;

use futures::future::BoxFuture;
use ottla_common::peer::PeerError;
use ottla_wire::messages::{EnvelopeRequest, EnvelopeResponse};
use parking_lot::Mutex;

use super::channel::ControllerChannel;

/// How many idle connections are kept for later requests.
const MAX_IDLE: usize = 4;

/// A client for an active controller on another node.
pub trait RemoteController: Send + Sync + fmt::Debug {
    /// Sends an Envelope request to the current active controller.
    fn send(&self, request: EnvelopeRequest) -> BoxFuture<'static, Result<EnvelopeResponse, PeerError>>;
}

/// A pool of connections to the active controller, with one connection per in-flight request.
#[derive(Debug)]
pub struct ControllerConnections(Arc<Pool>);

#[derive(Debug)]
struct Pool {
    channel: ControllerChannel,
    idle: Mutex<Vec<ControllerChannel>>,
}

impl ControllerConnections {
    /// Creates a pool whose connections are clones of `channel`.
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
            let result = channel.call_remote(move |_| request).await;

            let mut idle = pool.idle.lock();
            if idle.len() < MAX_IDLE {
                idle.push(channel);
            }
            result
        })
    }
}
