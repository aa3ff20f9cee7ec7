//! The target replica assignment: each partition's brokers once all ongoing reassignments have finished, and
//! the resulting counts per broker.

use super::{slots::MoveSlots, target_replicas};
use ottla_quorum::image::MetadataImage;
use ottla_wire::Str;
use std::{
    cmp::Ordering,
    collections::{BTreeMap, BTreeSet, HashMap},
    ops::Range,
};

/// A reassignment of one partition. The preferred leader is the first replica.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Move {
    /// The topic.
    pub topic: Str,
    /// The partition.
    pub partition: i32,
    /// The current replicas.
    pub from: Vec<i32>,
    /// The target replicas.
    pub to: Vec<i32>,
}

impl Move {
    /// The brokers that get a new replica.
    pub fn added(&self) -> impl Iterator<Item = i32> {
        self.to.iter().copied().filter(|id| !self.from.contains(id))
    }
}

/// A partition's target assignment.
#[derive(Clone, Debug)]
pub struct PartitionLayout {
    /// The topic's name.
    pub topic: Str,
    topic_number: usize,
    index: i32,
    /// The target replicas.
    pub replicas: Vec<i32>,
    /// A reassignment is in progress and must finish before another starts.
    pub is_moving: bool,
}

impl PartitionLayout {
    /// The preferred leader.
    pub fn preferred_leader(&self) -> Option<i32> {
        self.replicas.first().copied()
    }
}

/// The assignment of all partitions, with replica and leader counts per broker.
#[derive(Clone, Debug)]
pub struct ReplicaLayout {
    /// In the order of topics and partitions.
    pub partitions: Vec<PartitionLayout>,
    /// The brokers that may receive replicas, with their racks.
    eligible: BTreeMap<i32, Option<Str>>,
    racks: HashMap<i32, Option<Str>>,
    replicas: HashMap<i32, usize>,
    leaders: HashMap<i32, usize>,
    replicas_of_topic: HashMap<(usize, i32), usize>,
    leaders_of_topic: HashMap<(usize, i32), usize>,
    /// The partition count of each topic.
    partition_counts: Vec<usize>,
}

impl ReplicaLayout {
    /// Builds the layout from the metadata. Only the `eligible` brokers may receive replicas.
    pub fn new(image: &MetadataImage, eligible: &BTreeSet<i32>) -> Self {
        let rack = |id: i32| image.broker(id).and_then(|broker| broker.rack.clone());
        let mut layout = Self {
            partitions: Vec::new(),
            eligible: eligible.iter().map(|id| (*id, rack(*id))).collect(),
            racks: image.cluster.brokers.keys().map(|id| (*id, rack(*id))).collect(),
            replicas: HashMap::new(),
            leaders: HashMap::new(),
            replicas_of_topic: HashMap::new(),
            leaders_of_topic: HashMap::new(),
            partition_counts: image.topics.iter().map(|topic| topic.partitions.len()).collect(),
        };

        for (topic_number, topic) in image.topics.iter().enumerate() {
            for (index, partition) in &topic.partitions {
                let replicas = target_replicas(partition);
                let topic = topic.name.clone();
                let is_moving = partition.is_reassigning();
                layout.update_counts(topic_number, &replicas, true);
                layout.partitions.push(PartitionLayout {
                    topic,
                    topic_number,
                    index: *index,
                    replicas,
                    is_moving,
                });
            }
        }
        layout
    }

    fn update_counts(&mut self, topic: usize, replicas: &[i32], is_added: bool) {
        let change = |count: &mut usize| *count = if is_added { *count + 1 } else { count.saturating_sub(1) };
        for id in replicas {
            change(self.replicas.entry(*id).or_default());
            change(self.replicas_of_topic.entry((topic, *id)).or_default());
        }
        if let Some(first) = replicas.first() {
            change(self.leaders.entry(*first).or_default());
            change(self.leaders_of_topic.entry((topic, *first)).or_default());
        }
    }

    /// Assigns a partition to the replicas `to`, and returns the move.
    pub fn reassign(&mut self, partition_index: usize, to: Vec<i32>) -> Option<Move> {
        let assignment = self.partitions.get_mut(partition_index)?;
        let from = std::mem::replace(&mut assignment.replicas, to.clone());
        assignment.is_moving = true;

        let topic = assignment.topic.clone();
        let topic_number = assignment.topic_number;
        let partition = assignment.index;
        self.update_counts(topic_number, &from, false);
        self.update_counts(topic_number, &to, true);
        Some(Move { topic, partition, from, to })
    }

    /// The brokers that may receive replicas.
    pub fn eligible_brokers(&self) -> impl Iterator<Item = i32> {
        self.eligible.keys().copied()
    }

    /// The index range of each topic's partitions.
    pub fn topics(&self) -> Vec<Range<usize>> {
        let runs = self.partitions.chunk_by(|one, next| one.topic_number == next.topic_number);
        let ends = runs.scan(0, |end, run| {
            let start = *end;
            *end += run.len();
            Some(start..*end)
        });
        ends.collect()
    }

    /// Picks the broker for an additional replica of `partition`, given its `existing` replicas. Among the
    /// brokers that maximize the rack spread, it prefers the fewest replicas of the topic, then the fewest
    /// overall. Returns `None` if there is no candidate or the best one has reached its limit of concurrent
    /// moves.
    pub fn pick_target(
        &self,
        partition: &PartitionLayout,
        existing: &[i32],
        slots: &MoveSlots,
    ) -> Option<i32> {
        let racks = |id: i32| self.rack_count(existing.iter().copied().chain([id]));
        let candidates = || self.eligible_brokers().filter(|id| !existing.contains(id));
        let max_racks = candidates().map(racks).max()?;

        // Wait for a busy broker, because a substitute would permanently host too much of the topic.
        let order = |id: &i32| {
            (
                self.topic_replica_count(partition, *id),
                self.topic_leader_count(partition, *id),
                self.replica_count(*id),
                *id,
            )
        };
        candidates()
            .filter(|id| racks(*id) == max_racks)
            .min_by_key(order)
            .filter(|id| slots.has_free_on(*id))
    }

    /// The number of replicas on a broker.
    pub fn replica_count(&self, broker: i32) -> usize {
        self.replicas.get(&broker).copied().unwrap_or_default()
    }

    /// The number of replicas of `partition`'s topic on a broker.
    pub fn topic_replica_count(&self, partition: &PartitionLayout, broker: i32) -> usize {
        self.replicas_of_topic.get(&(partition.topic_number, broker)).copied().unwrap_or_default()
    }

    /// The number of partitions of which a broker is the preferred leader.
    pub fn leader_count(&self, broker: i32) -> usize {
        self.leaders.get(&broker).copied().unwrap_or_default()
    }

    /// The number of partitions of `partition`'s topic of which a broker is the preferred leader.
    pub fn topic_leader_count(&self, partition: &PartitionLayout, broker: i32) -> usize {
        self.leaders_of_topic.get(&(partition.topic_number, broker)).copied().unwrap_or_default()
    }

    /// Compares a broker's leader count in `partition`'s topic with an even share.
    pub fn compare_to_leader_share(&self, partition: &PartitionLayout, broker: i32) -> Ordering {
        let partition_count = self.partition_counts.get(partition.topic_number).copied().unwrap_or_default();
        (self.topic_leader_count(partition, broker) * self.eligible.len()).cmp(&partition_count)
    }

    /// An even share of the replicas, rounded up.
    pub fn replica_share(&self) -> usize {
        self.eligible_brokers()
            .map(|id| self.replica_count(id))
            .sum::<usize>()
            .div_ceil(self.eligible.len().max(1))
    }

    /// An even share of the leaderships, rounded up.
    pub fn leader_share(&self) -> usize {
        self.eligible_brokers()
            .map(|id| self.leader_count(id))
            .sum::<usize>()
            .div_ceil(self.eligible.len().max(1))
    }

    /// The number of racks that these brokers span.
    pub fn rack_count(&self, brokers: impl Iterator<Item = i32>) -> usize {
        brokers.map(|id| self.racks.get(&id)).collect::<BTreeSet<_>>().len()
    }

    /// Whether both brokers are in the same rack, in a cluster with several racks.
    pub fn share_a_rack(&self, one: i32, other: i32) -> bool {
        self.racks.get(&one) == self.racks.get(&other) && self.rack_count(self.eligible_brokers()) > 1
    }
}
