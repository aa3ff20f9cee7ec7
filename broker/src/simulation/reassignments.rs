//! Starts and cancels partition reassignments (KIP-455).

use ottla_coordinators::placement::OFFSETS_TOPIC;
use ottla_quorum::image::resource_type;
use ottla_wire::messages::alter_partition_reassignments_request::{ReassignablePartition, ReassignableTopic};
use ottla_wire::messages::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use ottla_wire::messages::{AlterPartitionReassignmentsRequest, IncrementalAlterConfigsRequest};

use super::Scenario;
use super::checker::Violation;
use super::client::AdminOutcome;
use super::topics::{GROWING_TOPIC, PARTITIONS, TOPIC};
use super::world::SimulatedCluster;

impl SimulatedCluster {
    /// Reassigns a random partition, or cancels its reassignment. Skipped in runs that test undisturbed
    /// rolling restarts.
    pub(super) fn reassign(&mut self) -> Result<(), Violation> {
        if self.starts_fault_free {
            return Ok(());
        }

        let (name, partition_index) = if self.rng.one_in(4) {
            (OFFSETS_TOPIC, 0)
        } else {
            (TOPIC, i32::try_from(self.rng.below(usize::try_from(PARTITIONS).unwrap())).unwrap())
        };
        let replicas = (!self.rng.one_in(5)).then(|| self.random_replicas());
        self.request_reassignment(name, partition_index, replicas)
    }

    /// Adds replicas to the growing topic if it has only one, and otherwise shrinks it back to one.
    pub(super) fn toggle_replication_factor(&mut self) -> Result<(), Violation> {
        let Some(state) =
            self.checker.latest_image.partition(GROWING_TOPIC, 0).filter(|state| !state.is_reassigning())
        else {
            return Ok(());
        };

        let current = state.replicas.clone();
        let is_alone = state.replicas.len() == 1;
        // Prefer a moment when a node is down, because a new replica on it keeps the reassignment pending.
        let may_stall = is_alone && self.nodes.iter().any(|node| node.process.is_none());
        if !may_stall && !self.rng.one_in(4) {
            return Ok(());
        }

        let replicas = if is_alone {
            let others = self.random_replicas().into_iter().filter(|id| !current.contains(id));
            current.iter().copied().chain(others).collect()
        } else {
            vec![current[self.rng.below(current.len())]]
        };
        self.request_reassignment(GROWING_TOPIC, 0, Some(replicas))
    }

    /// Changes `min.insync.replicas` of the growing topic.
    pub(super) fn change_min_isr(&mut self) -> Result<(), Violation> {
        // With a min ISR of 1, ignoring the adding replicas would make no difference.
        if self.active_controller().is_none() || self.settings.scenario == Scenario::IgnoreAddingReplicas {
            return Ok(());
        }

        let value = if self.rng.one_in(2) { "1" } else { "2" };
        self.set_topic_config(GROWING_TOPIC, "min.insync.replicas", value)
    }

    pub(super) fn set_topic_config(&mut self, topic: &str, name: &str, value: &str) -> Result<(), Violation> {
        let Some(node_index) = self.active_controller() else { return Ok(()) };
        self.trace.record(self.now, &[18], || format!("{topic} is to have {name}={value}"));

        let config = AlterableConfig { name: name.into(), value: Some(value.into()), ..Default::default() };
        let resource = AlterConfigsResource {
            resource_type: resource_type::TOPIC,
            resource_name: topic.into(),
            configs: vec![config],
            ..Default::default()
        };
        let request = IncrementalAlterConfigsRequest { resources: vec![resource], ..Default::default() };

        let Some(process) = &self.nodes[node_index].process else { return Ok(()) };
        let handle = process.controller.handle().clone();
        let future = async move {
            drop(handle.incremental_alter_configs(request).await);
            AdminOutcome::Nothing
        };
        self.send_admin_request(node_index, Box::pin(future))
    }

    pub(super) fn request_reassignment(
        &mut self,
        name: &str,
        partition_index: i32,
        replicas: Option<Vec<i32>>,
    ) -> Result<(), Violation> {
        let Some(node_index) = self.active_controller() else { return Ok(()) };
        self.trace.record(self.now, &[16, partition_index.into()], || {
            format!("{name}-{partition_index} is to have the replicas {replicas:?}")
        });

        let partition = ReassignablePartition { partition_index, replicas, ..Default::default() };
        let topic =
            ReassignableTopic { name: name.into(), partitions: vec![partition], ..Default::default() };
        let request = AlterPartitionReassignmentsRequest { topics: vec![topic], ..Default::default() };

        let Some(process) = &self.nodes[node_index].process else { return Ok(()) };
        let handle = process.controller.handle().clone();
        self.record_disruption();
        let future = async move {
            drop(handle.alter_partition_reassignments(request).await);
            AdminOutcome::Nothing
        };
        self.send_admin_request(node_index, Box::pin(future))
    }

    /// Picks at least two nodes, usually three, in random order.
    pub(super) fn random_replicas(&mut self) -> Vec<i32> {
        let mut remaining: Vec<i32> = self.nodes.iter().map(|node| node.id).collect();
        let count = if self.rng.one_in(3) { 2 + self.rng.below(remaining.len() - 1) } else { 3 };
        let pick = |_| {
            let index = self.rng.below(remaining.len());
            remaining.swap_remove(index)
        };
        (0..count).map(pick).collect()
    }
}
