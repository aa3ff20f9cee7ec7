//! A controller for simulations, without a thread or connections. The simulation feeds it messages, sets the
//! time (`ottla_common::clock::set`), and delivers its requests to other nodes.

use std::future::Future;
use std::sync::Arc;
use std::sync::mpsc::Receiver;

use ottla_log::disk::Disk;
use ottla_quorum::{
    CorrelationId, Destination, Inbound, MetadataImage, Quorum, QuorumConfig, QuorumError, QuorumRequest,
};
use ottla_wire::messages::CreateTopicsRequest;
use ottla_wire::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use ottla_wire::records::metadata::PartitionChangeRecord;
use ottla_wire::{Str, Uuid};

use crate::permits::PermitDecision;
use crate::state::Controller;
use crate::task::{ControllerTask, Message, NetworkChannel, now};
use crate::topics::{self, CreateTopicsContext};
use crate::{ControllerHandle, ControllerResult, ControllerSettings};

/// An outbound quorum request.
pub type OutboundQuorumRequest = (Destination, CorrelationId, QuorumRequest);

#[derive(Default)]
struct SentRequests(Vec<OutboundQuorumRequest>);

impl NetworkChannel for SentRequests {
    fn send(&mut self, to: Destination, correlation: CorrelationId, request: QuorumRequest) {
        self.0.push((to, correlation, request));
    }

    fn request_completed(&mut self) {}

    fn in_flight(&self) -> usize {
        0
    }
}

/// A controller in a simulation.
pub struct SimulatedController {
    task: ControllerTask<SentRequests>,
    messages: Receiver<Message>,
    handle: ControllerHandle,
}

impl SimulatedController {
    /// Opens a metadata log with small segments and frequent snapshots.
    pub fn open(settings: ControllerSettings, disk: Arc<dyn Disk>) -> Result<Self, QuorumError> {
        let config = QuorumConfig {
            segment_bytes: 3_000,
            snapshot_bytes: 3_000,
            retention_bytes: 6_000,
            ..settings.quorum()
        };
        let quorum = Quorum::open(config, disk, now())?;

        let (handle, publisher, messages) =
            ControllerHandle::with_channels(settings.identity.cluster_id.clone());
        let controller = Controller::new(quorum, settings, now())?;
        Ok(Self {
            task: ControllerTask::start(controller, publisher, SentRequests::default()),
            messages,
            handle,
        })
    }

    /// The handle to this controller.
    pub fn handle(&self) -> &ControllerHandle {
        &self.handle
    }

    /// Delivers the response to an outbound request, or its failure.
    pub fn deliver_response(&self, inbound: Inbound) {
        self.handle.send(Message::Response(inbound));
    }

    /// Runs one iteration of the controller thread's loop.
    pub fn step(&mut self) -> Result<(), QuorumError> {
        let first = self.messages.try_recv().ok();
        self.task.step(first, &self.messages).map(drop)
    }

    /// Drains the outbound requests.
    pub fn take_sent(&mut self) -> Vec<OutboundQuorumRequest> {
        std::mem::take(&mut self.task.network.0)
    }

    /// The monotonic time in ms at which [`SimulatedController::step`] must run even if no message arrives.
    pub fn next_deadline(&self) -> i64 {
        self.task.controller.next_deadline()
    }

    /// The quorum.
    pub fn quorum(&self) -> &Quorum {
        &self.task.controller.quorum
    }

    /// Whether it is the active controller.
    pub fn is_active(&self) -> bool {
        self.task.controller.is_active()
    }

    /// Resigns the leadership, and queues the requests that notify the other voters.
    pub fn resign(&mut self) -> Result<(), QuorumError> {
        self.task.controller.resign(now())?;
        self.task.publish();
        Ok(())
    }

    /// Closes the metadata log.
    pub fn close(self) -> Result<(), QuorumError> {
        self.task.controller.quorum.close(now().wall)
    }
}

/// Requests a restart permit. Returns the decision and the image that it was based on, once that image is
/// committed. The current metadata may be much newer by then.
pub async fn request_permit(handle: ControllerHandle, node: i32) -> Option<(PermitDecision, MetadataImage)> {
    handle.submit(move |task| Ok((task.request_permit(node, 1), task.image().clone()))).await.ok()
}

/// Elects `leader` for a topic's first partition if it is active and in sync, as a preferred election would.
pub async fn elect_leader(handle: ControllerHandle, name: &'static str, leader: i32) {
    let change = move |image: &MetadataImage| {
        let topic_id = image.topics.by_name(name)?.id;
        let state = image.partition(name, 0)?;
        let is_eligible = state.isr.contains(&leader) && image.active_broker(leader).is_some();
        let record = PartitionChangeRecord { partition_id: 0, topic_id, leader, ..Default::default() };
        (is_eligible && state.leader != leader).then(|| record.into())
    };

    let elected = handle.submit(move |task| {
        task.decide_and_write(|view, _, _| {
            Ok(ControllerResult { records: Vec::from_iter(change(view.image)), response: () })
        })
    });
    drop(elected.await);
}

/// Creates a topic with this ID, and returns whether that succeeded.
pub fn create_topic(
    handle: ControllerHandle,
    name: &str,
    (num_partitions, replication_factor): (i32, i16),
    configs: &[(&str, &str)],
    id: Uuid,
) -> impl Future<Output = bool> + Send + use<> {
    let config = |(name, value): &(&str, &str)| CreatableTopicConfig {
        name: Str::from(*name),
        value: Some(Str::from(*value)),
        ..Default::default()
    };
    let topic = CreatableTopic {
        name: Str::from(name),
        num_partitions,
        replication_factor,
        configs: configs.iter().map(config).collect(),
        ..Default::default()
    };
    let request = CreateTopicsRequest { topics: vec![topic], timeout_ms: 1_000, ..Default::default() };

    async move {
        let created = handle.submit(move |task| {
            let mut context = CreateTopicsContext {
                config: &task.settings.config,
                generate_id: &mut || Ok(id),
                record_mutations: &mut |_| Ok(()),
            };
            let decision = topics::create_topics(task.quorum.image(), &request, &mut context);
            Ok(task.write(decision)?)
        });
        created.await.is_ok_and(|response| response.topics.iter().all(|topic| topic.error_code == 0))
    }
}
