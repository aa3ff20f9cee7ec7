//! A follower whose recovery kept a gap between two segments.

use ottla_log::testing::{LogInvariant, with_invariant_disabled};

use super::*;
use crate::partition::FollowerPosition;

/// What compaction left of the offsets 0 to 21.
const SURVIVORS: [i64; 4] = [0, 10, 20, 21];

/// A batch that is so much later than those before it that it starts a segment.
fn batch_at(offset: i64) -> Bytes {
    const MONTH_MS: i64 = 30 * 24 * 3_600_000;
    let mut batch = BatchBuilder::new(offset).leader_epoch(0);
    batch.push(Record { timestamp: (offset + 1) * MONTH_MS, ..Record::default() });
    batch.build()
}

impl Node {
    /// A follower that an earlier release wrote with these batches, after `kill -9`.
    fn recovered_with(offsets: &[i64], image: &MetadataImage) -> Self {
        let Self { _dir, config, partitions } = Self::new(2, "1000000");
        let partition = partitions.find("t", 0).unwrap();
        let leader = LeaderBounds { high_watermark: Offset(0), log_start: Offset(0) };
        with_invariant_disabled(LogInvariant::RollAtLogEnd, || {
            for offset in offsets {
                let end = partition.log_end_offset();
                partition.append_as_follower(0, end, batch_at(*offset), leader, clock::now()).unwrap();
            }
        });

        let directories = partitions.directories().to_vec();
        drop((partition, partitions));
        let partitions = ReplicaManager::load(Arc::new(config.clone()), directories, image, clock::now());
        Self { _dir, config, partitions: partitions.unwrap() }
    }

    fn position(&self) -> FollowerPosition {
        self.partition().follower_position(clock::now()).unwrap()
    }

    /// Executes the leader's answer to a fetch, and returns the next fetch offset and the log end offset.
    fn answer(&self, action: LogAction) -> (i64, i64) {
        let FollowerPosition { offset, last_epoch, .. } = self.position();
        let command = LogCommand {
            key: TopicIdPartition { topic_id: TOPIC, partition: 0 },
            name: self.partition().name().clone(),
            leader_epoch: 0,
            fetch_offset: offset,
            last_epoch,
            action,
            is_stale: false,
        };

        let (_, position) = execute_commands(&self.partitions, vec![command], clock::now()).remove(0);
        (position.expect("the command succeeds").offset.0, self.partition().log_end_offset().0)
    }

    fn answer_with_records(&self, records: Bytes, high_watermark: i64) -> (i64, i64) {
        let leader = LeaderBounds { high_watermark: Offset(high_watermark), log_start: Offset(0) };
        self.answer(LogAction::Append { from: self.position().offset, records, leader })
    }
}

#[test]
fn gaps_that_the_leader_shares_cost_no_record() {
    let follower = Node::recovered_with(&SURVIVORS, &image());
    assert_eq!((follower.position().offset, follower.partition().log_end_offset()), (Offset(1), Offset(22)));

    assert!(follower.position().has_unverified_gap);
    assert_eq!(follower.answer(LogAction::ResetToRange { start: Offset(0), end: Offset(22) }), (1, 22));
    for high_watermark in [0, 1, 22] {
        let after = follower.answer_with_records(Bytes::new(), high_watermark);
        assert_eq!(after, (1, 22), "a throttled fetch decides nothing");
    }

    assert_eq!(follower.answer_with_records(batch_at(10), 22), (11, 22));
    assert_eq!(follower.answer_with_records(batch_at(20), 22), (22, 22));
    assert_eq!(follower.answer_with_records(batch_at(22), 23), (23, 23));
}

#[test]
fn records_that_the_leader_has_in_a_gap_are_fetched_again() {
    let follower = Node::recovered_with(&SURVIVORS, &image());
    assert_eq!(follower.answer_with_records(batch_at(10), 22), (11, 22));

    assert_eq!(follower.answer_with_records(batch_at(15), 22), (11, 11));
    assert_eq!(follower.answer_with_records(batch_at(15), 22), (16, 16));
}

#[test]
fn a_gap_that_the_leader_cannot_confirm_is_truncated() {
    let follower = || Node::recovered_with(&SURVIVORS, &image());
    let leader_ends_at = |end| LogAction::ResetToRange { start: Offset(0), end: Offset(end) };
    assert_eq!(follower().answer(leader_ends_at(1)), (1, 1));
    assert_eq!(follower().answer(leader_ends_at(5)), (1, 1), "the leader has records in the gap");
    assert_eq!(follower().answer(leader_ends_at(15)), (1, 11), "the first gap is still open");
    assert_eq!(follower().answer(LogAction::ResetToRange { start: Offset(5), end: Offset(22) }), (5, 5));
    assert_eq!(follower().answer(LogAction::Bootstrap), (1, 1));
}

#[test]
fn only_an_election_makes_the_gaps_final() {
    let with_leader = |before: &MetadataImage, leader| {
        let mut image = before.clone();
        let isr = Some(vec![leader]);
        let change =
            PartitionChangeRecord { partition_id: 0, topic_id: TOPIC, isr, leader, ..Default::default() };
        image.apply(&change.into()).unwrap();
        image
    };

    let before_the_crash = with_leader(&image(), 2);
    let node = Node::recovered_with(&SURVIVORS, &before_the_crash);
    let demoted = with_leader(&before_the_crash, 1);
    node.partitions.apply(&before_the_crash, &demoted, clock::now());
    assert_eq!(node.position().offset, Offset(1));

    node.partitions.apply(&demoted, &with_leader(&demoted, 2), clock::now());
    let partition = node.partition();
    assert!(!partition.has_unverified_gap());
    assert_eq!(read_raw_batches(&partition, Offset(0), Offset(22)), SURVIVORS.map(batch_at));
}
