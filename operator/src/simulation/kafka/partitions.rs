//! Topics and partitions: placement, ISRs, leaders and reassignments.

use super::Kafka;
use crate::{ids, simulation::world::Ms};
use ottla_quorum::{
    MetadataVersion,
    image::{ConfigResource, PartitionImage, TopicImage, directory_id},
};
use ottla_testkit::Rng;
use ottla_wire::{
    ErrorCode, Str, Uuid,
    records::metadata::{ConfigRecord, PartitionRecord, TopicRecord},
};
use std::sync::Arc;

const MIN_ISR: &str = "min.insync.replicas";

impl Kafka {
    pub fn partitions(&self) -> impl Iterator<Item = (&Arc<TopicImage>, i32, &PartitionImage)> {
        self.image.topics.iter().flat_map(|topic| {
            topic.partitions.iter().map(move |(index, partition)| (topic, *index, &**partition))
        })
    }

    /// The effective `min.insync.replicas`, which is at most the number of replicas.
    pub fn min_isr(&self, topic: &str, partition: &PartitionImage) -> usize {
        let topic_override = self.image.configs.topic(topic).get(MIN_ISR).map(ToString::to_string);
        let configured =
            topic_override.or_else(|| self.setting(MIN_ISR)).map_or(1, |value| value.parse().unwrap());
        partition.replicas.len().min(configured)
    }

    /// Creates a topic. Without `replicas` it gets the default replication factor.
    pub fn create_topic(
        &mut self,
        name: &str,
        partitions: i32,
        replicas: Option<usize>,
        rng: &mut Rng,
    ) -> Result<(), ErrorCode> {
        let replicas =
            replicas.unwrap_or_else(|| self.setting("default.replication.factor").unwrap().parse().unwrap());
        if self.image.topics.by_name(name).is_some() {
            return Err(ErrorCode::TopicAlreadyExists);
        }
        if replicas > self.image.cluster.brokers.len() || self.serving_brokers().next().is_none() {
            return Err(ErrorCode::InvalidReplicationFactor);
        }

        let topic_id = ids::random();
        self.append(TopicRecord { name: name.into(), topic_id, ..Default::default() });
        (0..partitions).for_each(|index| self.add_partition(topic_id, index, replicas, rng));
        Ok(())
    }

    pub fn configure(&mut self, resource: &ConfigResource, name: &str, value: Option<Str>) {
        let resource_type = resource.resource_type;
        let resource_name = resource.name.clone();
        self.append(ConfigRecord {
            resource_type,
            resource_name,
            name: name.into(),
            value,
            ..Default::default()
        });
    }

    /// Adds a partition. Fenced brokers are used only if there are too few others.
    pub(super) fn add_partition(&mut self, topic_id: Uuid, partition_id: i32, count: usize, rng: &mut Rng) {
        let record = self.place_partition(topic_id, partition_id, count, rng);
        self.append(record);
    }

    pub(super) fn place_partition(
        &self,
        topic_id: Uuid,
        partition_id: i32,
        count: usize,
        rng: &mut Rng,
    ) -> PartitionRecord {
        let is_active = |id: &i32| {
            self.image
                .active_broker(*id)
                .is_some_and(|broker| !self.lost_volume_epochs.contains(&broker.epoch))
        };
        let mut replicas: Vec<_> = self.image.cluster.brokers.keys().copied().collect();
        let first = rng.below(replicas.len());
        replicas.rotate_left(first);
        replicas.sort_by_key(|id| !is_active(id));
        replicas.truncate(count);

        let isr: Vec<_> = replicas.iter().copied().filter(is_active).collect();
        let leader = isr.first().copied().unwrap_or(-1);
        PartitionRecord { partition_id, topic_id, replicas, isr, leader, ..Default::default() }
    }

    /// Clients use groups and transactions, so the coordinators create their topics as soon as they can.
    pub(super) fn create_internal_topics(&mut self, rng: &mut Rng) {
        for name in ["__consumer_offsets", "__transaction_state"] {
            let missing = self.image.topics.by_name(name).is_none().then(|| self.serving_brokers().next());
            let Some(config) = missing.flatten().map(|id| &self.nodes[&id].config) else { continue };
            let transactions = &config.transaction_coordinator;
            let is_offsets = name == "__consumer_offsets";
            let replicas =
                if is_offsets { config.offsets.replication_factor } else { transactions.replication_factor };
            let replicas = usize::try_from(replicas).unwrap();
            let min_isr = transactions.min_isr.to_string();

            if self.serving_brokers().count() >= replicas
                && self.create_topic(name, 2, Some(replicas), rng).is_ok()
                && !is_offsets
            {
                self.configure(&ConfigResource::topic(name.into()), MIN_ISR, Some(min_isr.into()));
            }
        }
    }

    pub(super) fn maintain_partitions(&mut self, now: Ms, rng: &mut Rng) {
        let next = |(topic, index, partition): (&Arc<TopicImage>, i32, &PartitionImage)| {
            let is_settled = partition.isr.len() == partition.replicas.len()
                && partition.leader >= 0
                && !partition.is_reassigning();
            let needs_update =
                !is_settled || partition.isr.iter().any(|id| self.image.active_broker(*id).is_none());
            needs_update
                .then(|| (topic.id, index, self.next_state(partition, now, rng)))
                .filter(|(_, _, next)| next != partition)
        };
        let changed: Vec<_> = self.partitions().filter_map(next).collect();
        for (topic, index, next) in changed {
            self.append_partition(topic, index, next);
        }
    }

    fn next_state(&self, partition: &PartitionImage, now: Ms, rng: &mut Rng) -> PartitionImage {
        let is_active = |id: &i32| self.image.active_broker(*id).is_some();
        let mut next = partition.clone();
        if next.directories.contains(&directory_id::LOST) {
            return next;
        }

        // The last replica in the ISR stays there, since only it is known to have every record.
        if next.isr.iter().any(is_active) {
            next.isr.retain(is_active);
        }
        if !(is_active(&next.leader) && next.isr.contains(&next.leader)) {
            next.leader = next.isr.iter().copied().find(is_active).unwrap_or(-1);
        }

        for id in partition.replicas.iter().filter(|id| !partition.isr.contains(id) && is_active(id)) {
            let has_caught_up = self.broker(*id).is_some_and(|broker| now >= broker.caught_up_at);
            if self.broker(next.leader).is_some()
                && has_caught_up
                && (!next.adding_replicas.contains(id) || rng.one_in(4))
            {
                next.isr.push(*id);
            }
        }

        let is_in_target = |id: &i32| !partition.removing_replicas.contains(id);
        let target: Vec<_> = next.replicas.iter().copied().filter(is_in_target).collect();
        let isr: Vec<_> = next.isr.iter().copied().filter(is_in_target).collect();
        let shrinks = next.removing_replicas.len() > next.adding_replicas.len();
        let is_copied =
            next.adding_replicas.iter().all(|id| isr.contains(id)) && (!shrinks || isr.len() == target.len());
        if next.is_reassigning() && is_copied && !isr.is_empty() {
            let leader = if isr.contains(&next.leader) { next.leader } else { isr[0] };
            next = PartitionImage {
                replicas: target,
                isr,
                leader,
                adding_replicas: Vec::new(),
                removing_replicas: Vec::new(),
                ..next
            };
        }
        next
    }

    /// Starts a reassignment, or cancels it if there is no `target`.
    pub(super) fn reassign(
        &mut self,
        topic: &str,
        index: i32,
        target: Option<Vec<i32>>,
    ) -> Result<(), ErrorCode> {
        let mut next =
            (**self.image.partition(topic, index).ok_or(ErrorCode::UnknownTopicOrPartition)?).clone();
        let without = |all: &[i32], others: &[i32]| {
            all.iter().copied().filter(|id| !others.contains(id)).collect::<Vec<_>>()
        };
        let original = without(&next.replicas, &next.adding_replicas);
        let target = target.or_else(|| next.is_reassigning().then(|| original.clone()));
        let target = target.ok_or(ErrorCode::NoReassignmentInProgress)?;
        if target.iter().any(|id| self.image.broker(*id).is_none()) {
            return Err(ErrorCode::InvalidReplicaAssignment);
        }

        (next.adding_replicas, next.removing_replicas) =
            (without(&target, &original), without(&original, &target));
        next.replicas = [target, next.removing_replicas.clone()].concat();
        next.isr.retain(|id| next.replicas.contains(id));
        if !next.isr.contains(&next.leader) {
            next.leader = -1;
        }

        self.append_partition(self.image.topics.by_name(topic).unwrap().id, index, next);
        Ok(())
    }

    pub(super) fn elect_preferred(&mut self, topic: &str, index: i32) {
        let Some(partition) = self.image.partition(topic, index) else { return };
        let leader = partition.replicas[0];
        if leader != partition.leader
            && partition.isr.contains(&leader)
            && self.image.active_broker(leader).is_some()
        {
            let next = PartitionImage { leader, ..(**partition).clone() };
            self.append_partition(self.image.topics.by_name(topic).unwrap().id, index, next);
        }
    }

    /// A broker has come back with an empty directory. Where it was the last in-sync replica, it stays in the
    /// ISR, and the partition is offline.
    pub(super) fn replace_directory(&mut self, id: i32) {
        let sole_isr_partitions = self.partitions().filter(|(_, _, partition)| partition.isr == [id]);
        let sole_isr_partitions: Vec<_> = sole_isr_partitions
            .map(|(topic, index, partition)| (topic.id, index, partition.clone()))
            .collect();
        self.drop_from_isrs(id);
        for (topic, index, mut offline) in sole_isr_partitions {
            (offline.leader, offline.directories) = (-1, vec![directory_id::LOST; offline.replicas.len()]);
            self.append(offline.to_record(topic, index, MetadataVersion::LATEST));
        }
    }

    /// Moves a lost replica to its broker's current directory.
    pub(super) fn assign_directory(&mut self, topic: Uuid, index: i32) {
        let partition = PartitionImage::clone(&self.image.topics.by_id(&topic).unwrap().partitions[&index]);
        self.append_partition(topic, index, partition);
    }

    /// A broker's directory has failed, or it has come back with an empty one.
    pub fn drop_from_isrs(&mut self, id: i32) {
        let affected = self.partitions().filter(|(_, _, partition)| partition.isr.contains(&id));
        for (topic, index, mut next) in
            affected.map(|(topic, index, partition)| (topic.id, index, partition.clone())).collect::<Vec<_>>()
        {
            next.isr.retain(|replica| *replica != id);
            next.leader = if next.leader == id { -1 } else { next.leader };
            self.append_partition(topic, index, next);
        }
    }

    fn append_partition(&mut self, topic: Uuid, index: i32, mut partition: PartitionImage) {
        partition.directories = vec![directory_id::MIGRATING; partition.replicas.len()];
        partition.partition_epoch += 1;
        self.append(partition.to_record(topic, index, MetadataVersion::LATEST));
    }
}
