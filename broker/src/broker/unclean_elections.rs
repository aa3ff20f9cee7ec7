//! Logs the partitions that this broker leads after an unclean election.
//!
//! The new leader sees the election even if it skips metadata images, because the partition stays in the
//! recovering state until that leader changes the ISR.

use ottla_quorum::image::{LeaderRecoveryState, MetadataImage, PartitionImage};
use tracing::warn;

const PARTITIONS_PER_LINE: usize = 20;
/// The limit for one metadata update. Further partitions are only counted.
const MAX_NAMED_PARTITIONS: usize = 1000;

/// Logs the unclean elections of `node_id` between two images.
pub(super) fn log(old: &MetadataImage, new: &MetadataImage, node_id: i32) {
    let (names, omitted) = elected_partitions(old, new, node_id);

    for line in names.chunks(PARTITIONS_PER_LINE) {
        warn!(
            partitions = line.join(", ").as_str(),
            leader = node_id,
            "unclean leader election: acknowledged records may be lost (see docs/operations/alerts.md)"
        );
    }
    if omitted > 0 {
        warn!(omitted, leader = node_id, "unclean leader election of more partitions than are listed");
    }
}

/// Returns the names up to the limit, and the number of further partitions.
fn elected_partitions(old: &MetadataImage, new: &MetadataImage, node_id: i32) -> (Vec<String>, usize) {
    let mut names = Vec::new();
    let mut omitted = 0;
    for topic in new.topics.changed_since(&old.topics) {
        let old_topic = old.topics.by_id(&topic.id);
        for (index, _) in topic.partitions.iter().filter(|(_, state)| has_unclean_leader(state, node_id)) {
            let before = old_topic.and_then(|topic| topic.partitions.get(index));
            if before.is_some_and(|before| was_elected_earlier(before, node_id)) {
                continue;
            }

            if names.len() < MAX_NAMED_PARTITIONS {
                names.push(format!("{}-{index}", topic.name));
            } else {
                omitted += 1;
            }
        }
    }

    (names, omitted)
}

/// As in the controllers' metric, a sole replica does not count, because no other had more records.
fn has_unclean_leader(state: &PartitionImage, node_id: i32) -> bool {
    state.leader == node_id
        && state.leader_recovery_state == LeaderRecoveryState::Recovering
        && state.replicas.len() > 1
}

/// A partition also stays in the recovering state while its leader restarts and is elected cleanly.
fn was_elected_earlier(before: &PartitionImage, node_id: i32) -> bool {
    before.leader_recovery_state == LeaderRecoveryState::Recovering
        && (before.isr.contains(&node_id) || before.elr.contains(&node_id))
}

#[cfg(test)]
mod tests {
    use ottla_quorum::MetadataRecord;
    use ottla_quorum::image::LeaderRecoveryState::{Recovered, Recovering};
    use ottla_wire::records::metadata::{PartitionRecord, TopicRecord};

    use super::*;

    fn image(partitions: i32, leader: i32, state: LeaderRecoveryState) -> MetadataImage {
        let mut image = MetadataImage::default();
        image.apply(&MetadataRecord::Topic(TopicRecord { name: "t".into(), ..Default::default() })).unwrap();
        for partition_id in 0..partitions {
            let record = PartitionRecord {
                partition_id,
                leader,
                replicas: vec![1, 2],
                isr: vec![leader],
                leader_recovery_state: state.value(),
                ..Default::default()
            };
            image.apply(&MetadataRecord::Partition(record)).unwrap();
        }
        image
    }

    #[test]
    fn only_a_new_unclean_election_of_this_broker_is_named() {
        for (before, after, expected) in [
            ((2, Recovered), (1, Recovering), "t-0"),
            ((2, Recovering), (1, Recovering), "t-0"),
            ((1, Recovered), (1, Recovering), "t-0"),
            ((1, Recovering), (1, Recovering), ""),
            ((2, Recovered), (1, Recovered), ""),
            ((1, Recovered), (2, Recovering), ""),
        ] {
            let (names, _) =
                elected_partitions(&image(1, before.0, before.1), &image(1, after.0, after.1), 1);
            assert_eq!(names.concat(), expected, "from {before:?} to {after:?}");
        }
    }

    #[test]
    fn partitions_beyond_the_limit_are_counted() {
        let (names, omitted) = elected_partitions(&image(5000, 2, Recovered), &image(5000, 1, Recovering), 1);

        assert_eq!((names.len(), omitted), (1000, 4000));
    }
}
