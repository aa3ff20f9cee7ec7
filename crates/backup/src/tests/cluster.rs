//! A deterministic cluster of one broker, with a topic `t` whose batches have one record each.

use std::collections::{BTreeMap, VecDeque};
use std::future::ready;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use ottla_common::clock::Millis;
use ottla_common::transaction::Marker;
use ottla_log::{LeaderEpoch, Offset, TimestampMs};
use ottla_quorum::{MetadataImage, MetadataRecord};
use ottla_wire::Uuid;
use ottla_wire::batch::{BatchBuilder, Record, patch_base_offset, patch_leader_epoch};
use ottla_wire::messages::DescribeClusterResponse;
use ottla_wire::records::metadata::{PartitionRecord, RegisterBrokerRecord, TopicRecord};
use parking_lot::Mutex;

use crate::coordinator::{BackupCluster, BackupFuture};
use crate::metadata::TRANSACTIONS_TOPIC;
use crate::protocol::{
    BackupCall as _, BackupRequest, BrokerProbe, EpochHistory, EpochsRequest, MetadataChange,
    PartitionSample, PauseTransactionsRequest, PausedCoordinator, ProbeRequest, ResumeTransactionsRequest,
    SampleScope, StoreCheckRequest, failure,
};
use crate::upload::{LeaderLogs, UploadRequest, upload};
use crate::{BackupError, PartitionKey, Repository};

pub const BROKER: i32 = 1;
const TOPIC_ID: Uuid = Uuid::from_bytes([1; 16]);
const START: TimestampMs = TimestampMs(1_800_000_000_000);

pub struct FakeCluster {
    pub state: Mutex<ClusterState>,
    /// The broker's view of the backup.
    pub repository: Repository,
}

#[derive(Default)]
pub struct ClusterState {
    pub now: TimestampMs,
    pub monotonic: Millis,
    /// The wall clock is set back by this much during the next sample.
    pub clock_reset_ms: i64,
    pub image: MetadataImage,
    /// The producers whose transaction in `t-0` the coordinator has committed.
    pub committing: Vec<i64>,
    pub hook: Option<Hook>,
    pub refuses_store_checks: bool,
    pub ignores_store_checks: bool,
    pub memory_bytes: Option<u64>,
    /// How long each of the next samples stalls after it has read the end offsets.
    pub sample_stalls_ms: VecDeque<i64>,
    /// Uploads reach their time limit after this many reads.
    pub reads_left: Option<usize>,
    logs: BTreeMap<i32, FakeLog>,
    nonce_counter: u64,
    /// The time that the reads of the last upload took.
    pub upload_ms: i64,
}

/// Changes `t-0` once, before the first matching request.
pub struct Hook {
    pub before: fn(&BackupRequest) -> bool,
    pub run: fn(&mut FakeLog),
}

#[derive(Default)]
pub struct FakeLog {
    pub start: Offset,
    pub batches: BTreeMap<Offset, Vec<u8>>,
    pub is_compacted: bool,
    pub fails_reads: bool,
    pub read_ms: i64,
    /// The records below this offset come from another backup.
    pub restored_end: Offset,
    end: Offset,
    epochs: EpochHistory,
    compaction_count: u64,
}

pub fn key(index: i32) -> PartitionKey {
    PartitionKey::new(TOPIC_ID, index)
}

impl FakeLog {
    pub fn append(&mut self, value: &str) {
        self.push_record(BatchBuilder::new(0), value);
    }

    pub fn append_transactional(&mut self, producer_id: i64, value: &str) {
        self.push_record(BatchBuilder::new(0).producer(producer_id, 0, 0).transactional(true), value);
    }

    pub fn end_transaction(&mut self, producer_id: i64, commit: bool) {
        let marker =
            Marker { producer_id, producer_epoch: 0, coordinator_epoch: 0, commit, transaction_version: 0 };
        self.push(marker.batch(START).into());
    }

    /// Removes records as the cleaner does.
    pub fn compact(&mut self, offsets: Range<i64>) {
        self.batches.retain(|offset, _| !offsets.contains(&offset.0));
        self.compaction_count += 1;
    }

    pub fn truncate(&mut self, end: i64) {
        self.batches.retain(|offset, _| offset.0 < end);
        self.end = Offset(end);
    }

    fn epoch(&self) -> LeaderEpoch {
        self.epochs.last().map_or(LeaderEpoch::NONE, |entry| entry.0)
    }

    fn push_record(&mut self, mut batch: BatchBuilder, value: &str) {
        batch.push(Record { timestamp: START.0, value: Some(value.to_owned().into()), ..Record::default() });
        self.push(batch.build().into());
    }

    fn push(&mut self, mut batch: Vec<u8>) {
        patch_base_offset(&mut batch, self.end.0).unwrap();
        patch_leader_epoch(&mut batch, self.epoch().0).unwrap();
        self.batches.insert(self.end, batch);
        self.end.0 += 1;
    }

    fn sample(&self, key: PartitionKey) -> PartitionSample {
        let compacted_bytes =
            self.is_compacted.then(|| self.batches.values().map(|batch| batch.len() as u64).sum());
        PartitionSample { key, epoch: self.epoch(), start: self.start, end: self.end, compacted_bytes }
    }
}

impl ClusterState {
    pub fn advance(&mut self, ms: i64) {
        self.now.0 += ms;
        self.monotonic.0 += ms;
    }

    pub fn log(&mut self, index: i32) -> &mut FakeLog {
        self.logs.entry(index).or_default()
    }

    pub fn apply(&mut self, record: &MetadataRecord) {
        self.image.apply(record).unwrap();
    }

    pub fn add_topic(&mut self, name: &str, topic_id: Uuid) {
        self.apply(&MetadataRecord::Topic(TopicRecord { name: name.into(), topic_id, ..Default::default() }));
    }

    /// Starts the next leader epoch of a partition of `t`.
    pub fn elect(&mut self, index: i32, leader: i32) {
        let log = self.log(index);
        let epoch = log.epoch().0 + 1;
        log.epochs.push((LeaderEpoch(epoch), log.end));
        self.set_partition(key(index), leader, epoch);
    }

    fn set_partition(&mut self, key: PartitionKey, leader: i32, leader_epoch: i32) {
        let topic_id = key.topic_id();
        let partition_id = key.index;
        let replicas = vec![BROKER];
        let record =
            PartitionRecord { topic_id, partition_id, replicas, leader, leader_epoch, ..Default::default() };
        self.apply(&MetadataRecord::Partition(record));
    }

    fn handle_request(&self, request: &BackupRequest) -> DescribeClusterResponse {
        match request {
            BackupRequest::Sample(scope) => {
                let logs = self.logs.iter().filter(|_| scope.includes("t"));
                SampleScope::respond(&Ok(logs
                    .map(|(index, log)| log.sample(key(*index)))
                    .collect::<Vec<_>>()))
            }
            BackupRequest::Hold(_) => {
                let committing = self.committing.iter().map(|id| ("t".to_owned(), 0, *id)).collect();
                PauseTransactionsRequest::respond(&Ok(vec![PausedCoordinator {
                    index: 0,
                    epoch: LeaderEpoch(0),
                    committing,
                }]))
            }
            BackupRequest::Release(_) => ResumeTransactionsRequest::respond(&Ok(vec![0_i32])),
            BackupRequest::Epochs(EpochsRequest(partitions)) => {
                let histories = partitions.iter().map(|(key, _)| Some(self.logs[&key.index].epochs.clone()));
                EpochsRequest::respond(&Ok(histories.collect::<Vec<_>>()))
            }
            BackupRequest::Probe(_) => {
                ProbeRequest::respond(&Ok(BrokerProbe { now: self.now, memory_bytes: self.memory_bytes }))
            }
            other => panic!("unexpected request: {other:?}"),
        }
    }
}

impl FakeCluster {
    pub fn new(repository: Repository, partitions: i32) -> Self {
        let mut state = ClusterState { now: START, ..ClusterState::default() };
        let broker = RegisterBrokerRecord { broker_id: BROKER, fenced: false, ..Default::default() };
        state.apply(&MetadataRecord::RegisterBroker(broker));

        let transactions = Uuid::from_bytes([2; 16]);
        state.add_topic(TRANSACTIONS_TOPIC, transactions);
        state.set_partition(PartitionKey::new(transactions, 0), BROKER, 0);

        state.add_topic("t", TOPIC_ID);
        (0..partitions).for_each(|index| state.elect(index, BROKER));

        Self { state: Mutex::new(state), repository }
    }
}

impl BackupCluster for FakeCluster {
    fn now(&self) -> TimestampMs {
        self.state.lock().now
    }

    fn monotonic(&self) -> Millis {
        self.state.lock().monotonic
    }

    fn nonce(&self) -> u64 {
        let mut state = self.state.lock();
        state.nonce_counter += 1;
        // Leave a gap, because an upload increments its nonce for each object.
        state.nonce_counter << 16
    }

    fn fresh_image(&self) -> BackupFuture<'_, Arc<MetadataImage>> {
        Box::pin(ready(Ok(Arc::new(self.state.lock().image.clone()))))
    }

    fn call(&self, _: i32, request: BackupRequest) -> BackupFuture<'_, DescribeClusterResponse> {
        let mut state = self.state.lock();
        if let Some(hook) = state.hook.take_if(|hook| (hook.before)(&request)) {
            (hook.run)(state.log(0));
        }
        if matches!(request, BackupRequest::Release(_)) {
            let stall_ms = state.sample_stalls_ms.pop_front();
            state.advance(stall_ms.unwrap_or(0));
            state.now.0 -= std::mem::take(&mut state.clock_reset_ms);
        }

        match BackupRequest::from_kafka(&request.wrap()).unwrap() {
            BackupRequest::Upload(request) => {
                state.upload_ms = 0;
                Box::pin(
                    async move { Ok(UploadRequest::respond(&upload(&self.repository, self, request).await)) },
                )
            }
            BackupRequest::CheckStore(_) if state.refuses_store_checks => {
                Box::pin(ready(Ok(failure(BackupError::Refused("unknown request".to_owned())))))
            }
            BackupRequest::CheckStore(_) if state.ignores_store_checks => {
                Box::pin(ready(Err(BackupError::unavailable("it does not respond"))))
            }
            BackupRequest::CheckStore(request) => Box::pin(async move {
                Ok(StoreCheckRequest::respond(&Ok(self.repository.check_store(&request).await.err())))
            }),
            other => Box::pin(ready(Ok(state.handle_request(&other)))),
        }
    }

    fn commit_change(&self, change: MetadataChange) -> BackupFuture<'_, ()> {
        let MetadataChange::State(entries) = &change else { panic!("unexpected change: {change:?}") };
        for entry in entries.iter() {
            self.state.lock().apply(&entry.record());
        }
        Box::pin(ready(Ok(())))
    }
}

impl LeaderLogs for FakeCluster {
    fn read(
        &self,
        key: PartitionKey,
        epoch: LeaderEpoch,
        offsets: Range<Offset>,
    ) -> BackupFuture<'_, (Bytes, u64)> {
        let mut state = self.state.lock();
        state.reads_left = state.reads_left.map(|count| count.saturating_sub(1));
        let read_ms = state.log(key.index).read_ms;
        state.upload_ms += read_ms;

        let log = state.log(key.index);
        assert_eq!(epoch, log.epoch());
        if log.fails_reads {
            return Box::pin(ready(Err(BackupError::unavailable("the disk failed"))));
        }
        let batches: Vec<_> = log.batches.range(offsets).take(8).map(|(_, batch)| batch.as_slice()).collect();
        Box::pin(ready(Ok((Bytes::from(batches.concat()), log.compaction_count))))
    }

    /// Does nothing: the limit on the log cleaner can expire, so a backup must not depend on it.
    fn limit_cleaner(&self, _: PartitionKey, _: Offset, _: Option<Offset>) {}

    fn is_out_of_time(&self) -> bool {
        self.state.lock().reads_left == Some(0)
    }

    /// Passes once all writes that do not stall have finished.
    fn transfer_deadline(&self) -> futures::future::BoxFuture<'_, ()> {
        Box::pin(async {
            for _ in 0..1000 {
                super::store::yield_once().await;
            }
        })
    }

    fn elapsed_ms(&self) -> i64 {
        self.state.lock().upload_ms
    }

    fn is_restoring(&self, key: PartitionKey, offset: Offset) -> bool {
        offset < self.state.lock().log(key.index).restored_end
    }
}
