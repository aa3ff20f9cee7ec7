//! Reads the ongoing reassignments from the metadata. Those recorded in the status are the operator's, and
//! all others are external.

use super::{layout::Move, name, resize::target_replica_count};
use crate::context::ReplicationFactors;
use ottla_quorum::{MetadataImage, image::PartitionImage};
use ottla_wire::Str;
use std::collections::BTreeSet;

/// The operator's ongoing reassignments, and the first external one.
#[derive(Debug, Default)]
pub struct OngoingMoves {
    /// The operator's reassignments that are still needed.
    pub active: Vec<Move>,
    /// The operator's reassignments that are no longer needed.
    pub obsolete: Vec<(Str, i32)>,
    /// A partition with a reassignment that the operator did not start.
    pub external: Option<String>,
}

impl OngoingMoves {
    /// Classifies the reassignments in `image`. `recorded` names the partitions that the operator is moving.
    pub fn new(
        image: &MetadataImage,
        recorded: &[String],
        leaving: &BTreeSet<i32>,
        new_brokers: &BTreeSet<i32>,
        factors: &ReplicationFactors,
        is_balancing: bool,
    ) -> Self {
        let recorded: BTreeSet<&str> = recorded.iter().map(String::as_str).collect();
        let mut moves = Self::default();
        for topic in image.topics.iter() {
            let factor = factors.get(&topic.name).copied();
            for (index, partition) in
                topic.partitions.iter().filter(|(_, partition)| partition.is_reassigning())
            {
                let name = name(&topic.name, *index);
                if !recorded.contains(name.as_str()) {
                    moves.external.get_or_insert(name);
                } else if is_obsolete(partition, leaving, new_brokers, factor, is_balancing) {
                    moves.obsolete.push((topic.name.clone(), *index));
                } else {
                    moves.active.push(as_move(&topic.name, *index, partition));
                }
            }
        }
        moves
    }
}

fn as_move(topic: &Str, partition: i32, image: &PartitionImage) -> Move {
    let without = |ids: &[i32]| image.replicas.iter().copied().filter(|id| !ids.contains(id)).collect();
    let from = without(&image.adding_replicas);
    let to = without(&image.removing_replicas);
    Move { topic: topic.clone(), partition, from, to }
}

/// A reassignment is obsolete if it adds a replica to a broker that is being removed, or is no longer needed
/// to drain a broker, populate a new one, reach the replication `factor` or balance the load. If only its new
/// replicas are in sync, it cannot be canceled, so it continues.
fn is_obsolete(
    partition: &PartitionImage,
    leaving: &BTreeSet<i32>,
    new_brokers: &BTreeSet<i32>,
    factor: Option<usize>,
    is_balancing: bool,
) -> bool {
    let contains_any = |ids: &[i32], set: &BTreeSet<i32>| ids.iter().any(|id| set.contains(id));
    let adding = &partition.adding_replicas;
    let removing = &partition.removing_replicas;
    let changes_factor = adding.len() != removing.len()
        && factor.is_none_or(|factor| factor == target_replica_count(partition));
    let is_needed = !contains_any(adding, leaving)
        && (contains_any(removing, leaving)
            || contains_any(adding, new_brokers)
            || changes_factor
            || is_balancing);
    !is_needed && partition.isr.iter().any(|id| !adding.contains(id))
}
