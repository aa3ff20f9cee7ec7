//! Changes replication factors. A topic's factor comes from its `KafkaTopic`, or from the number of brokers
//! for internal topics and for those that were created with the default.

use super::{
    layout::{Move, PartitionLayout, ReplicaLayout},
    slots::MoveSlots,
};
use crate::context::ReplicationFactors;
use ottla_quorum::{MetadataImage, image::PartitionImage};
use std::cmp::Reverse;

/// Plans as many moves as there are free slots.
pub fn moves(layout: &mut ReplicaLayout, factors: &ReplicationFactors, slots: &mut MoveSlots) -> Vec<Move> {
    let moves = slots.fill(layout, |layout, part, free_slots| {
        resized(layout, part, *factors.get(&part.topic)?, free_slots)
    });
    moves.into_iter().map(|(_, planned)| planned).collect()
}

/// Whether any partition's target replica count differs from its desired replication factor.
pub fn is_due(image: &MetadataImage, factors: &ReplicationFactors) -> bool {
    let topics = factors.iter().filter_map(|(name, size)| Some((image.topics.by_name(name)?, *size)));
    topics.into_iter().any(|(topic, size)| {
        topic.partitions.values().any(|partition| target_replica_count(partition) != size)
    })
}

/// A partition's replica count once its ongoing reassignment has finished.
pub fn target_replica_count(partition: &PartitionImage) -> usize {
    partition.replicas.len().saturating_sub(partition.removing_replicas.len())
}

/// The partition's replicas after adding or removing some to reach `size`. Returns `None` if no change is
/// needed or no target broker is available now.
fn resized(
    layout: &ReplicaLayout,
    part: &PartitionLayout,
    size: usize,
    slots: &MoveSlots,
) -> Option<Vec<i32>> {
    if part.is_moving || size == 0 || part.replicas.len() == size {
        return None;
    }

    let mut replicas = part.replicas.clone();
    while replicas.len() > size {
        replicas.remove(replica_to_remove(layout, &replicas)?);
    }
    while replicas.len() < size {
        replicas.push(layout.pick_target(part, &replicas, slots)?);
    }
    Some(replicas)
}

/// The position of the replica to remove. In order of priority: it adds nothing to the rack spread, its
/// broker is being removed, it is not the preferred leader, its broker has the most replicas.
fn replica_to_remove(layout: &ReplicaLayout, replicas: &[i32]) -> Option<usize> {
    let order = |(position, id): &(usize, i32)| {
        let others = replicas.iter().copied().filter(|other| other != id);
        let is_eligible = layout.eligible_brokers().any(|eligible| eligible == *id);
        (
            Reverse(layout.rack_count(others)),
            is_eligible,
            *position == 0,
            Reverse(layout.replica_count(*id)),
            Reverse(*position),
        )
    };

    let all = replicas.iter().copied().enumerate();
    all.min_by_key(order).map(|(position, _)| position)
}
