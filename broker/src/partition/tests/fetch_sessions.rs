//! Tests consumers' fetch sessions against random changes of a partition: a session skips only unchanged
//! partitions, and new records wake the long poll. The cluster simulation checks the same for followers.

use futures::FutureExt as _;
use ottla_common::fault_injection::{Invariant, with_disabled};
use ottla_common::transaction::Marker;
use ottla_testkit::Rng;
use ottla_wire::messages::FetchRequest;
use ottla_wire::messages::fetch_request::{FetchPartition, FetchTopic};

use super::*;
use crate::fetch_session::{FetchSessionCache, PartitionKey};
use crate::replication::test_support::ServedFetch;

const FOLLOWER: i32 = 2;

struct Scenario {
    fixture: Fixture,
    partition: Arc<Partition>,
    rng: Rng,
    /// The transactional producer, which changes with each transaction, and its next sequence.
    producer: (i64, i32),
    sessions: FetchSessionCache,
    request: FetchRequest,
}

impl Scenario {
    fn new(seed: u64) -> Self {
        let mut fixture = Fixture::new(1, &[]);
        let mut rng = Rng::new(seed);
        let partition = fixture.create(0);
        if rng.one_in(2) {
            let both = Some(vec![NODE, FOLLOWER]);
            fixture.change(PartitionChangeRecord { replicas: both.clone(), isr: both, ..Default::default() });
        }

        let request =
            FetchRequest { min_bytes: 1, session_epoch: 0, topics: topics_at(0, 0), ..Default::default() };
        Self { fixture, partition, rng, producer: (0, 0), sessions: FetchSessionCache::new(1, seed), request }
    }

    fn apply_random_change(&mut self) {
        let partition = &self.partition;
        let now = clock::now();
        let (producer_id, sequence) = self.producer;

        match self.rng.below(20) {
            0 => drop(append(partition, 1).unwrap()),
            1 => {
                let mut batch = BatchBuilder::new(0).producer(producer_id, 0, sequence).transactional(true);
                batch.push(Record { timestamp: now.0, ..Record::default() });
                partition.append(batch.build(), AppendOrigin::Client, RequiredAcks::Leader, now).unwrap();
                self.producer.1 += 1;
            }
            2..=4 if sequence > 0 => {
                let commit = self.rng.one_in(2);
                let transaction_version = 1;
                let marker = Marker {
                    producer_id,
                    producer_epoch: 0,
                    coordinator_epoch: 0,
                    commit,
                    transaction_version,
                };
                partition.append_marker(marker, now).unwrap();
                self.producer = (producer_id + 1, 0);
            }
            5 => drop(partition.delete_records(Some(partition.last_stable_offset())).unwrap()),
            6..=9 => {
                let offset = partition.log_end_offset();
                let log_start = partition.log_start_offset();
                let replica = FOLLOWER;
                let broker_epoch = NO_BROKER_EPOCH;
                partition.record_follower_fetch(
                    &FollowerFetch { replica, broker_epoch, offset, log_start, at: Millis(0) },
                    -1,
                );
            }
            10 if self.rng.one_in(4) => self.fixture.elect(NODE),
            _ => {}
        }
    }

    /// One request, with a change before it, one during its poll and one before its response.
    fn fetch(&mut self) -> Result<(), String> {
        self.apply_random_change();
        let partition = Arc::clone(&self.partition);
        let find = |_: &PartitionKey| Ok(Arc::clone(&partition));
        self.request.isolation_level ^= i8::from(self.rng.one_in(20));
        let context = self.fixture.partitions.context();

        let mut fetch = ServedFetch::begin(find, &self.sessions, self.request.clone(), context).unwrap();
        let mut result = fetch.read();
        if !fetch.pending.is_complete(&result) {
            let (waiter, _) = fetch.pending.watch(&result);
            self.apply_random_change();
            fetch.pending.refresh(find);
            result = fetch.read();
            if result.bytes > 0 && waiter.woken().now_or_never().is_none() {
                return Err("not woken".to_owned());
            }
        }
        fetch.missed_change(find).map_or(Ok(()), Err)?;

        let is_committed = self.request.isolation_level == 1;
        let next = if is_committed { partition.last_stable_offset() } else { partition.high_watermark() };
        let advances_offset = fetch.pending.is_complete(&result);
        self.request.topics =
            if advances_offset { topics_at(next.0, partition.leadership().epoch) } else { Vec::new() };

        self.apply_random_change();
        self.request.session_id = fetch.finish(&self.sessions, result).session_id;
        self.request.session_epoch += 1;
        Ok(())
    }
}

fn topics_at(fetch_offset: i64, current_leader_epoch: i32) -> Vec<FetchTopic> {
    let partition = FetchPartition {
        fetch_offset,
        current_leader_epoch,
        partition_max_bytes: i32::MAX,
        ..Default::default()
    };
    vec![FetchTopic { topic_id: TOPIC, partitions: vec![partition], ..Default::default() }]
}

fn run() -> Result<(), String> {
    (0..10).try_for_each(|seed| {
        let mut scenario = Scenario::new(seed);
        (0..500).try_for_each(|_| scenario.fetch()).map_err(|error| format!("seed {seed}: {error}"))
    })
}

#[test]
fn a_consumers_session_misses_no_change_and_no_wakeup() {
    assert_eq!(run(), Ok(()));
    assert!(with_disabled(Invariant::WakeFetchSessions, run).unwrap_err().contains("not woken"));
    assert!(with_disabled(Invariant::MarkFetchSessionsDirty, run).unwrap_err().contains("skips"));
}

/// A follower that sends its fetches with or without a session.
struct FollowerClient {
    partition: Arc<Partition>,
    sessions: FetchSessionCache,
    request: FetchRequest,
}

impl FollowerClient {
    fn new(partition: &Arc<Partition>, id: i32, session_epoch: i32) -> Self {
        let mut request = FetchRequest { min_bytes: 1, session_epoch, ..Default::default() };
        request.replica_state.replica_id = id;
        Self { partition: Arc::clone(partition), sessions: FetchSessionCache::new(1, 0), request }
    }

    /// Runs `meanwhile` during the long poll. Returns whether the response comes before the deadline.
    fn fetch(&mut self, offset: i64, meanwhile: impl FnOnce()) -> bool {
        let find = |_: &PartitionKey| Ok(Arc::clone(&self.partition));
        let mut request = self.request.clone();
        self.request.topics = topics_at(offset, -1);
        let is_known = request.session_epoch > 0 && request.topics == self.request.topics;
        request.topics = if is_known { Vec::new() } else { topics_at(offset, -1) };

        let mut fetch = ServedFetch::begin(find, &self.sessions, request, self.partition.context()).unwrap();
        let mut result = fetch.read();
        let (waiter, _) = fetch.pending.watch(&result);
        meanwhile();
        if waiter.woken().now_or_never().is_some() {
            fetch.pending.refresh(find);
            result = fetch.read();
        }

        let completes_early = fetch.pending.is_complete(&result);
        self.request.session_id = fetch.finish(&self.sessions, result).session_id;
        self.request.session_epoch += i32::from(self.request.session_epoch >= 0);
        completes_early
    }
}

#[test]
fn with_follower_fetching_a_new_high_watermark_wakes_each_follower_once() {
    for (has_follower_fetching, session_epoch) in [(true, 0), (true, -1), (false, 0), (false, -1)] {
        let selector = if has_follower_fetching { ottla_config::RACK_AWARE } else { "" };
        let mut fixture = Fixture::new(1, &[("replica.selector.class", selector)]);
        let partition = fixture.create(0);
        let all = Some(vec![NODE, 2, 3, 4]);
        fixture.change(PartitionChangeRecord { replicas: all.clone(), isr: all, ..Default::default() });
        let mut followers = [2, 3, 4].map(|id| FollowerClient::new(&partition, id, session_epoch));

        for end in 1..=3 {
            append(&partition, 1).unwrap();
            assert!(followers.iter_mut().all(|follower| follower.fetch(end - 1, || ())));

            let [between_fetches, waiting, last] = &mut followers;
            assert!(!between_fetches.fetch(end, || ()));
            assert_eq!(
                waiting.fetch(end, || assert_eq!(last.fetch(end, || ()), has_follower_fetching)),
                has_follower_fetching
            );
            assert_eq!(between_fetches.fetch(end, || ()), has_follower_fetching);

            assert!(!followers.iter_mut().any(|follower| follower.fetch(end, || ())), "no busy loop");
        }
    }
}
