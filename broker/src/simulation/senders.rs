//! Connects a broker's production inter-broker senders to a [`Mailbox`] instead of sockets. `actors::links`
//! delivers the requests from the mailbox.

use std::sync::{Arc, LazyLock};
use std::time::Duration;

use bytes::Bytes;
use ottla_common::peer::{Connect, Peer, PeerError};
use ottla_controller::{ControllerChannel, ControllerHandle};
use ottla_coordinators::share_state::ShareState;
use ottla_quorum::MetadataImage;
use ottla_wire::{ApiKey, Request, decode_exact, encode_to_bytes};
use parking_lot::Mutex;
use tokio::sync::{oneshot, watch};

use crate::cluster_client::ReadMetadata;
use crate::config::Config;
use crate::coordinator::Coordinator;
use crate::share_leader::Persister;
use crate::telemetry::Metrics;
use crate::transaction_rpc::{LeadershipCheck, MarkerFence, MarkerSender, Verifier};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

pub(super) struct Senders {
    pub(super) mailbox: Mailbox,
    pub(super) images: watch::Sender<Arc<MetadataImage>>,
    pub(super) markers: MarkerSender<Mailbox>,
    pub(super) marker_fence: Arc<MarkerFence>,
    pub(super) verifier: Arc<Verifier<Mailbox>>,
    pub(super) leadership_check: Arc<LeadershipCheck<Mailbox, Mailbox>>,
    pub(super) persister: Arc<Persister<Mailbox>>,
}

impl Senders {
    /// `id` is different for each start of a broker.
    pub(super) fn new(
        config: &Arc<Config>,
        image: &Arc<MetadataImage>,
        id: u64,
        states: Arc<Coordinator<ShareState>>,
    ) -> Self {
        static METRICS: LazyLock<Arc<Metrics>> = LazyLock::new(Arc::default);

        let mailbox = Mailbox::default();
        let (images, changes) = watch::channel(Arc::clone(image));
        let verifier =
            Verifier::new(mailbox.clone(), changes.clone(), &config.producers, Arc::clone(&METRICS));
        // The simulation creates the state topic itself.
        let controller = ControllerChannel::new(ControllerHandle::detached(), "none".into(), REQUEST_TIMEOUT);

        Self {
            markers: MarkerSender::new(mailbox.clone(), changes.clone(), id),
            marker_fence: Arc::default(),
            verifier: Arc::new(verifier),
            leadership_check: Arc::new(LeadershipCheck::with_connections(mailbox.clone(), mailbox.clone())),
            persister: Arc::new(Persister::new(Arc::clone(config), changes, controller, &mailbox, states)),
            mailbox,
            images,
        }
    }
}

/// A broker's queue of outgoing requests.
#[derive(Clone, Default)]
pub(super) struct Mailbox(Arc<Mutex<Vec<Outgoing>>>);

pub(super) enum Outgoing {
    Request(EncodedRequest, oneshot::Sender<Bytes>),
    /// A linearizable read of the metadata.
    ReadMetadata(oneshot::Sender<Arc<MetadataImage>>),
}

#[derive(Clone)]
pub(super) struct EncodedRequest {
    pub(super) to: i32,
    pub(super) key: ApiKey,
    pub(super) version: i16,
    pub(super) body: Bytes,
}

impl Mailbox {
    pub(super) fn take(&self) -> Vec<Outgoing> {
        std::mem::take(&mut *self.0.lock())
    }

    async fn send<T>(&self, outgoing: impl FnOnce(oneshot::Sender<T>) -> Outgoing) -> Option<T> {
        let (reply, response) = oneshot::channel();
        self.0.lock().push(outgoing(reply));
        tokio::time::timeout(REQUEST_TIMEOUT, response).await.ok()?.ok()
    }
}

pub(super) struct SimulatedConnection(i32, Mailbox);

impl Connect for Mailbox {
    type Peer = SimulatedConnection;

    fn peer(&self, node: i32) -> SimulatedConnection {
        SimulatedConnection(node, self.clone())
    }
}

impl Peer for SimulatedConnection {
    async fn call<R: Request + Send>(
        &mut self,
        build: impl FnOnce(i16) -> R + Send,
    ) -> Result<R::Response, PeerError> {
        let version = *R::VERSIONS.end();
        let body = encode_to_bytes(&build(version), version).unwrap();
        let request = EncodedRequest { to: self.0, key: R::KEY, version, body };
        let response = self.1.send(|reply| Outgoing::Request(request, reply)).await;
        Ok(decode_exact(response.ok_or_else(|| PeerError("no response".into()))?, version).unwrap())
    }
}

impl ReadMetadata for Mailbox {
    async fn read(&self) -> Option<Arc<MetadataImage>> {
        self.send(Outgoing::ReadMetadata).await
    }
}
