//! Tests of a leader and a follower with real fetch loops, encoded requests and logs, but no sockets.

mod background_jobs;
mod configuration;
mod gaps;

use std::sync::Arc;
use std::sync::atomic::AtomicI64;
use std::time::Duration;

use bytes::Bytes;
use ottla_common::clock;
use ottla_common::peer::{Connect, Peer, PeerError};
use ottla_log::disk::{Disk, StdDisk};
use ottla_log::{AppendOrigin, Offset};
use ottla_quorum::MetadataRecord;
use ottla_quorum::image::MetadataImage;
use ottla_wire::batch::{BatchBuilder, Record};
use ottla_wire::messages::alter_partition_response::{PartitionData, TopicData};
use ottla_wire::messages::{AlterPartitionRequest, AlterPartitionResponse, FetchRequest, ListOffsetsRequest};
use ottla_wire::records::metadata::{
    PartitionChangeRecord, PartitionRecord, RegisterBrokerRecord, TopicRecord,
};
use ottla_wire::{ApiKey, Message, Request, Uuid, decode_exact, encode_to_bytes};
use parking_lot::Mutex;
use tempfile::TempDir;
use tokio::runtime::Handle;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::fetcher::{LogAction, LogCommand};
use super::follow::execute_commands;
use super::session::TopicIdPartition;
use super::test_support::{self, read_raw_batches};
use super::{Replication, propose};
use crate::config::Config;
use crate::fetch_session::FetchSessionCache;
use crate::partition::{LeaderBounds, LogDirectory, Partition, ReplicaManager, RequiredAcks, TopicPartition};
use crate::storage::FileSystem;

const TOPIC: Uuid = Uuid::from_bytes([7; 16]);

/// Brokers 1 and 2. Broker 1 is the leader and the only ISR member.
fn image() -> MetadataImage {
    let mut image = MetadataImage::empty("cluster".into());
    for broker_id in [1, 2] {
        let broker_epoch = i64::from(broker_id) * 100;
        let record = RegisterBrokerRecord { broker_id, broker_epoch, fenced: false, ..Default::default() };
        image.apply(&MetadataRecord::from(record)).unwrap();
    }
    let topic = TopicRecord { name: "t".into(), topic_id: TOPIC, ..Default::default() };
    image.apply(&topic.into()).unwrap();
    image.apply(&partition_record(0).into()).unwrap();
    image
}

fn partition_record(partition_id: i32) -> PartitionRecord {
    PartitionRecord {
        partition_id,
        topic_id: TOPIC,
        replicas: vec![1, 2],
        isr: vec![1],
        leader: 1,
        leader_epoch: 0,
        partition_epoch: 0,
        directories: vec![Uuid::ZERO; 2],
        ..Default::default()
    }
}

struct Node {
    _dir: TempDir,
    config: Config,
    partitions: Arc<ReplicaManager>,
}

impl Node {
    fn new(id: i32, flush_messages: &str) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().display().to_string();
        let id_text = id.to_string();
        let config = Config::from_overrides(&[
            ("log.dirs", &*path),
            ("node.id", &*id_text),
            ("min.insync.replicas", "2"),
            ("replica.fetch.backoff.ms", "20"),
            ("log.flush.interval.messages", flush_messages),
        ])
        .unwrap();

        let disk: Arc<dyn Disk> = Arc::new(StdDisk);
        let file_system = FileSystem::new(Arc::clone(&disk), dir.path(), Some(0));
        let directory_id = Uuid::from_bytes([u8::try_from(id).unwrap(); 16]);
        let path = dir.path().to_owned();
        let directory = LogDirectory::new(path, directory_id, disk, file_system, Arc::new(Notify::new()));
        let loaded =
            ReplicaManager::load(Arc::new(config.clone()), vec![directory], &image(), clock::now()).unwrap();
        Self { _dir: dir, config, partitions: loaded }
    }

    fn partition(&self) -> Arc<Partition> {
        self.partitions.find("t", 0).unwrap()
    }
}

/// An in-memory connection to the leader that encodes and decodes each message.
struct InMemoryPeer {
    partitions: Arc<ReplicaManager>,
    sessions: Arc<FetchSessionCache>,
    version: i16,
    /// Number of upcoming requests that fail.
    failures: Arc<Mutex<usize>>,
}

fn encode_message<M: Message>(message: &M, version: i16) -> Bytes {
    encode_to_bytes(message, version).expect("encodable in this version")
}

impl Peer for InMemoryPeer {
    async fn call<R: Request + Send>(
        &mut self,
        build: impl FnOnce(i16) -> R + Send,
    ) -> Result<R::Response, PeerError> {
        let version = if R::KEY == ApiKey::Fetch { self.version } else { *R::VERSIONS.end() };
        let request = encode_message(&build(version), version);
        tokio::time::sleep(Duration::from_millis(1)).await;

        let left = self.failures.lock().checked_sub(1);
        if let Some(left) = left {
            *self.failures.lock() = left;
            return Err(PeerError("no answer".into()));
        }

        let response = match R::KEY {
            ApiKey::Fetch => {
                let request: FetchRequest = decode_exact(request, version).unwrap();
                encode_message(&test_support::fetch(&self.partitions, &self.sessions, request), version)
            }
            ApiKey::ListOffsets => {
                let request: ListOffsetsRequest = decode_exact(request, version).unwrap();
                encode_message(&test_support::list_offsets(&self.partitions, &request), version)
            }
            other => panic!("{other:?}"),
        };
        Ok(decode_exact(response, version).unwrap())
    }
}

struct InMemoryConnector {
    leader: Arc<ReplicaManager>,
    version: i16,
    failures: Arc<Mutex<usize>>,
}

impl Connect for InMemoryConnector {
    type Peer = InMemoryPeer;

    fn peer(&self, node: i32) -> InMemoryPeer {
        assert_eq!(node, 1, "only the leader is contacted");
        InMemoryPeer {
            partitions: Arc::clone(&self.leader),
            sessions: Arc::new(FetchSessionCache::new(10, 1)),
            version: self.version,
            failures: Arc::clone(&self.failures),
        }
    }
}

/// A controller that expects and accepts the ISR of brokers 1 and 2.
struct Controller {
    partition_epoch: i32,
    failures_left: usize,
}

impl Peer for Controller {
    async fn call<R: Request + Send>(
        &mut self,
        build: impl FnOnce(i16) -> R + Send,
    ) -> Result<R::Response, PeerError> {
        assert_eq!(R::KEY, ApiKey::AlterPartition);
        let request: AlterPartitionRequest = decode_exact(encode_message(&build(3), 3), 3).unwrap();
        if let Some(left) = self.failures_left.checked_sub(1) {
            self.failures_left = left;
            return Err(PeerError("no controller".into()));
        }

        let proposed = &request.topics[0].partitions[0];
        assert_eq!(proposed.partition_epoch, self.partition_epoch);
        let members: Vec<_> = proposed
            .new_isr_with_epochs
            .iter()
            .map(|member| (member.broker_id, member.broker_epoch))
            .collect();
        assert_eq!(members, [(1, 100), (2, 200)]);

        self.partition_epoch += 1;
        let partition = PartitionData {
            leader_id: 1,
            leader_epoch: proposed.leader_epoch,
            isr: members.iter().map(|(id, _)| *id).collect(),
            partition_epoch: self.partition_epoch,
            ..Default::default()
        };
        let topic = TopicData { topic_id: TOPIC, partitions: vec![partition], ..Default::default() };
        let response = AlterPartitionResponse { topics: vec![topic], ..Default::default() };
        Ok(decode_exact(encode_message(&response, 3), 3).unwrap())
    }
}

fn append(partition: &Arc<Partition>, acks: RequiredAcks, value: &'static str) -> Offset {
    let now = clock::now();
    let mut batch = BatchBuilder::new(0);
    batch.push(Record { timestamp: now.0, value: Some(Bytes::from(value)), ..Record::default() });
    let appended = partition.append(batch.build(), AppendOrigin::Client, acks, now).unwrap();
    Offset(appended.last_offset.0 + 1)
}

async fn wait_until(what: &str, condition: impl Fn() -> bool) {
    for _ in 0..2000 {
        if condition() {
            return;
        }
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    panic!("not within ten seconds: {what}");
}

/// A follower catches up, joins the ISR, acknowledges a record, and then becomes the leader.
async fn follow_and_lead(version: i16, flush_messages: &str, failures: usize) {
    let leader = Node::new(1, flush_messages);
    let follower = Node::new(2, flush_messages);
    let tracker = TaskTracker::new();
    let stopping = CancellationToken::new();
    let old = append(&leader.partition(), RequiredAcks::Leader, "before");

    let failures = Arc::new(Mutex::new(failures));
    let connector = InMemoryConnector { leader: Arc::clone(&leader.partitions), version, failures };
    let replication = Replication::new(
        &follower.config,
        Arc::clone(&follower.partitions),
        connector,
        Handle::current(),
        tracker.clone(),
    )
    .with_broker_epoch(Arc::new(AtomicI64::new(if version < 15 { -1 } else { 200 })));

    let empty = MetadataImage::empty("cluster".into());
    let mut current = image();
    replication.apply(&empty, &current);
    wait_until("the follower has caught up", || follower.partition().log_end_offset() == old).await;
    assert_eq!(leader.partition().high_watermark(), Offset(0), "one of two is not enough");

    if version >= 15 {
        let controller = Controller { partition_epoch: 0, failures_left: 1 };
        let context = Arc::clone(leader.partitions.context());
        let epoch = Arc::new(AtomicI64::new(100));
        tracker.spawn(propose(context, epoch, controller, stopping.clone()));
        wait_until("both are in sync", || leader.partition().isr() == [1, 2]).await;

        let end = append(&leader.partition(), RequiredAcks::All, "acknowledged");
        leader.partition().wait_committed(end).await.unwrap();
        assert!(follower.partition().log_end_offset() >= end, "both have it");
        wait_until("the high watermark arrives", || follower.partition().high_watermark() == end).await;
        let start = Offset(0);
        let ours = leader.partition();
        assert_eq!(read_raw_batches(&ours, start, end), read_raw_batches(&follower.partition(), start, end));

        // The metadata first confirms the ISR, and then changes the leader.
        for leader in [-2, 2] {
            let isr = Some(vec![1, 2]);
            let change =
                PartitionChangeRecord { partition_id: 0, topic_id: TOPIC, isr, leader, ..Default::default() };
            let before = current.clone();
            current.apply(&change.into()).unwrap();
            follower.partitions.apply(&before, &current, clock::now());
            replication.apply(&before, &current);
        }
        assert!(follower.partition().leadership().is_leader);
        assert_eq!(append(&follower.partition(), RequiredAcks::All, "next"), Offset(end.0 + 1));
    }

    replication.stop();
    stopping.cancel();
    tracker.close();
    tracker.wait().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_catches_up_is_in_sync_and_leads() {
    follow_and_lead(18, "1000000", 0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_catches_up_with_durable_acks() {
    follow_and_lead(18, "1", 0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_recovers_from_lost_requests() {
    follow_and_lead(18, "1000000", 3).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_supports_older_fetch_versions() {
    follow_and_lead(13, "1000000", 0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn below_min_isr_an_append_is_rejected_or_stays_uncommitted() {
    let leader = Node::new(1, "1000000").partition();
    let now = clock::now();
    let mut batch = BatchBuilder::new(0);
    batch.push(Record { timestamp: now.0, value: Some(Bytes::from("x")), ..Record::default() });
    let error = leader.append(batch.build(), AppendOrigin::Client, RequiredAcks::All, now).unwrap_err();
    assert_eq!(error.code(), ottla_wire::ErrorCode::NotEnoughReplicas);

    let end = append(&leader, RequiredAcks::Leader, "y");
    let waiting = tokio::time::timeout(Duration::from_millis(50), leader.wait_committed(end));
    assert!(waiting.await.is_err(), "no follower has the record");
}

/// A full disk can fail the append that follows a truncation, which leaves the fetch offset stale.
#[test]
fn a_stale_command_resumes_fetching_at_the_log_end() {
    let follower = Node::new(2, "1000000");
    let run = |from: i64, last_epoch, action| {
        let key = TopicIdPartition { topic_id: TOPIC, partition: 0 };
        let name = TopicPartition::new("t", 0);
        let command = LogCommand {
            key,
            name,
            leader_epoch: 0,
            fetch_offset: Offset(from),
            last_epoch,
            action,
            is_stale: false,
        };
        let end = follower.partitions.get(&command.name).unwrap().log_end_offset();
        let (done, position) = execute_commands(&follower.partitions, vec![command], clock::now()).remove(0);
        assert!(done.is_stale || end == Offset(from));
        position.map(|position| position.offset)
    };
    let append = |from: i64, records: usize| {
        let mut batch = BatchBuilder::new(from);
        (0..records).for_each(|_| batch.push(Record::default()));
        let leader = LeaderBounds { high_watermark: Offset(0), log_start: Offset(0) };
        run(
            from,
            ottla_log::LeaderEpoch::NONE,
            LogAction::Append { from: Offset(from), records: batch.build(), leader },
        )
    };

    assert_eq!(append(0, 2), Some(Offset(2)));
    assert_eq!(append(5, 1), Some(Offset(2)), "the stale offset is ignored");
    assert_eq!(append(2, 1), Some(Offset(3)));

    let current =
        follower.partitions.find("t", 0).unwrap().follower_position(clock::now()).unwrap().last_epoch;
    let truncate =
        |from, epoch| run(from, epoch, LogAction::ResetToRange { start: Offset(0), end: Offset(0) });
    assert_eq!(truncate(2, current), Some(Offset(3)), "a former fetcher's truncation");
    assert_eq!(
        truncate(3, ottla_log::LeaderEpoch(7)),
        Some(Offset(3)),
        "other records have the same offsets"
    );
    assert_eq!(truncate(3, current), Some(Offset(0)));
}
