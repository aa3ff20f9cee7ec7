//! A fetch loop whose rolls and truncations take as long as the test wants.

use std::ops::Range;

use ottla_common::clock::Millis;
use ottla_wire::Records;
use ottla_wire::messages::FetchResponse;
use ottla_wire::messages::fetch_response::{EpochEndOffset, FetchableTopicResponse, PartitionData};

use super::*;
use crate::replication::background_jobs::MAX_RUNNING;
use crate::replication::fetcher::{FetchSettings, FollowerAssignment};
use crate::replication::{FetchAction, FetchLoop, LogWork};

const PARTITIONS: i32 = 20;
/// A batch with this timestamp rolls a segment that begins at time 1.
const ROLL_TIMESTAMP: i64 = 1 << 40;

struct Follower {
    node: Node,
    fetch_loop: FetchLoop,
    jobs: Vec<LogWork>,
    now: Millis,
}

impl Follower {
    /// Each partition has one record, and a fetch is in flight.
    fn new(max_bytes: i32) -> Self {
        let node = Node::new(2, "1000000");
        let mut new = image();
        (1..PARTITIONS).for_each(|index| new.apply(&partition_record(index).into()).unwrap());
        node.partitions.apply(&image(), &new, clock::now());

        let settings = FetchSettings {
            node_id: 2,
            max_wait_ms: 500,
            min_bytes: 1,
            max_bytes,
            partition_max_bytes: max_bytes,
            backoff_ms: 1000,
        };
        let fetch_loop = FetchLoop::new(1, settings, Arc::clone(&node.partitions));
        let mut follower = Self { node, fetch_loop, jobs: Vec::new(), now: Millis(0) };

        (0..PARTITIONS).for_each(|index| follower.follow(index, 0));
        follower.next_fetch(0).unwrap();
        follower.respond(0..PARTITIONS, &record(0, 1)).unwrap();
        follower
    }

    fn follow(&self, partition: i32, leader_epoch: i32) {
        let followed = FollowerAssignment { name: TopicPartition::new("t", partition), leader_epoch };
        self.fetch_loop.inbox.push(TopicIdPartition { topic_id: TOPIC, partition }, Some(followed));
    }

    /// Returns `None` if the loop waits.
    fn next_fetch(&mut self, after_ms: i64) -> Option<FetchRequest> {
        self.now = self.now.plus(after_ms);
        loop {
            match self.fetch_loop.next_action(200, self.now) {
                FetchAction::Work(work) => self.run(work),
                FetchAction::Background(work) => self.jobs.push(work),
                FetchAction::Fetch(request) => return Some(request),
                FetchAction::Wait => return None,
                FetchAction::ListOffsets(_) => panic!("no offset is out of range"),
            }
        }
    }

    fn respond(&mut self, indexes: Range<i32>, data: &PartitionData) -> Option<FetchRequest> {
        let partitions =
            indexes.map(|partition_index| PartitionData { partition_index, ..data.clone() }).collect();
        let responses = vec![FetchableTopicResponse { topic_id: TOPIC, partitions, ..Default::default() }];
        self.fetch_loop.on_fetch_response(
            Ok(FetchResponse { session_id: 5, responses, ..Default::default() }),
            self.now,
        );
        self.next_fetch(0)
    }

    fn run(&mut self, work: LogWork) {
        self.fetch_loop.on_work_done(work.run(&self.node.partitions, clock::now()), self.now);
    }

    fn finish_job(&mut self) {
        let job = self.jobs.remove(0);
        self.run(job);
    }
}

fn record(offset: i64, timestamp: i64) -> PartitionData {
    let mut batch = BatchBuilder::new(offset);
    batch.push(Record { timestamp, ..Record::default() });
    PartitionData { records: Some(Records::Bytes(batch.build())), ..Default::default() }
}

fn offsets(request: &FetchRequest) -> Vec<(i32, i64)> {
    let partitions = request.topics.iter().flat_map(|topic| &topic.partitions);
    partitions.map(|partition| (partition.partition, partition.fetch_offset)).collect()
}

#[test]
fn a_quick_roll_misses_no_fetch() {
    let mut follower = Follower::new(10_000);
    assert_eq!(follower.respond(0..1, &record(1, ROLL_TIMESTAMP)), None);
    follower.finish_job();

    let next = follower.next_fetch(0).unwrap();
    assert_eq!((offsets(&next), next.max_wait_ms, next.session_epoch), (vec![(0, 2)], 500, 2));
    assert_eq!(follower.node.partition().segment_count(), 2);
}

#[test]
fn other_partitions_are_fetched_during_a_slow_roll() {
    let mut follower = Follower::new(10_000);
    follower.respond(0..1, &record(1, ROLL_TIMESTAMP));

    let without = follower.next_fetch(20).unwrap();
    assert_eq!(without.forgotten_topics_data[0].partitions, [0]);
    assert!(without.max_wait_ms < 10);
    assert_eq!(offsets(&follower.respond(1..2, &record(1, 1)).unwrap()), [(1, 2)]);

    follower.finish_job();
    let resumed = follower.respond(0..0, &PartitionData::default()).unwrap();
    assert_eq!((offsets(&resumed), resumed.max_wait_ms, resumed.session_epoch), (vec![(0, 2)], 500, 4));
}

#[test]
fn other_partitions_are_fetched_while_a_log_is_locked() {
    let mut follower = Follower::new(10_000);
    follower.node.partition().while_locked(|| {
        follower.follow(0, 0);
        follower.respond(0..0, &PartitionData::default()).unwrap();
        follower.respond(0..2, &record(1, 1));
        assert_eq!(offsets(&follower.next_fetch(20).unwrap()), [(1, 2)]);
    });

    follower.finish_job();
    assert_eq!(follower.node.partition().log_end_offset(), Offset(2));
}

#[test]
fn a_new_leader_epoch_waits_for_the_partitions_job() {
    let mut follower = Follower::new(10_000);
    follower.respond(0..1, &record(1, ROLL_TIMESTAMP));
    follower.follow(0, 1);
    assert_eq!(offsets(&follower.next_fetch(20).unwrap()), []);

    follower.finish_job();
    let resumed = follower.respond(0..0, &PartitionData::default()).unwrap();
    assert_eq!(offsets(&resumed), [(0, 2)]);
    assert_eq!(resumed.topics[0].partitions[0].current_leader_epoch, 1);
}

#[test]
fn the_truncations_of_a_response_are_one_job() {
    let mut follower = Follower::new(10_000);
    let diverging_epoch = EpochEndOffset { epoch: 0, end_offset: 0, ..Default::default() };
    follower.respond(0..3, &PartitionData { diverging_epoch, ..Default::default() });
    assert_eq!(follower.jobs.len(), 1);

    follower.finish_job();
    assert_eq!(offsets(&follower.next_fetch(0).unwrap())[..4], [(0, 0), (1, 0), (2, 0), (3, 1)]);
}

#[test]
fn threads_and_memory_are_bounded() {
    // The limit is between the sizes of 18 and 19 batches.
    let size = i32::try_from(record(1, ROLL_TIMESTAMP).records.unwrap().len()).unwrap();
    let mut follower = Follower::new(size * 9);
    follower.respond(0..19, &record(1, ROLL_TIMESTAMP));
    assert_eq!((follower.next_fetch(1000), follower.jobs.len()), (None, MAX_RUNNING));

    follower.finish_job();
    assert_eq!(offsets(&follower.next_fetch(0).unwrap()), [(0, 2)]);
    assert_eq!(follower.jobs.len(), MAX_RUNNING);
}
