//! Real logs, exported to a store in memory. The tests run the background downloads themselves.

mod aiven;
mod amplification;
mod caching;
mod compacted;
mod damage;
mod history;
mod reads;
mod restored;
mod retention;
mod slow_store;

use std::ops::{ControlFlow, Range};
use std::sync::Arc;

use bytes::Bytes;
use futures::executor::block_on;
use futures::future::{BoxFuture, join_all};
use ottla_log::testing::FaultyDisk;
use ottla_log::{
    LeaderEpoch, Log, LogConfig, LogOpenOptions, Offset, SegmentExport, TieringConfig, TimestampMs,
};
use ottla_wire::Uuid;
use ottla_wire::batch::{BatchBuilder, Record};
use parking_lot::Mutex;

use self::slow_store::SlowStore;
use crate::SegmentState::{CopyFinished, DeleteFinished, DeleteStarted};
use crate::metadata::{self, MetadataEvent};
use crate::plan::{LeaderView, NextUpload};
use crate::*;

const NOW: TimestampMs = TimestampMs(1_000_000);
const PREFIX: &str = "prefix/";
const MIB: usize = 1 << 20;

/// One record, whose timestamp is its offset.
fn single_record_batch(mut builder: BatchBuilder, offset: i64, size: usize) -> Bytes {
    // The pattern has 11 bytes, so bytes from a wrong block differ.
    let value = format!("{offset:010},").repeat(size.div_ceil(11));
    builder.push(Record { timestamp: offset, value: Some(value.into()), ..Record::default() });
    builder.build()
}

fn sized_batches(offsets: impl IntoIterator<Item = i64>, epoch: i32, size: usize) -> Vec<Bytes> {
    offsets
        .into_iter()
        .map(|offset| single_record_batch(BatchBuilder::new(offset).leader_epoch(epoch), offset, size))
        .collect()
}

fn batches(offsets: impl IntoIterator<Item = i64>, epoch: i32) -> Vec<Bytes> {
    sized_batches(offsets, epoch, 1)
}

fn transactional(offset: i64, producer: i64) -> Bytes {
    single_record_batch(
        BatchBuilder::new(offset).leader_epoch(0).producer(producer, 0, 0).transactional(true),
        offset,
        1,
    )
}

fn marker(offset: i64, producer: i64, commits: bool) -> Bytes {
    let mut builder =
        BatchBuilder::new(offset).leader_epoch(0).producer(producer, 0, -1).transactional(true).control(true);
    let key = Some(vec![0, 0, 0, commits.into()].into());
    let value = Some(vec![0; 6].into());
    builder.push(Record { timestamp: offset, key, value, ..Record::default() });
    builder.build()
}

/// A replica with `per_segment` batches in each closed segment, and an empty active segment.
fn replica(batches: &[Bytes], per_segment: usize) -> Log {
    let tiering = TieringConfig {
        local_retention_ms: 0,
        local_retention_bytes: -1,
        is_copy_disabled: false,
        copy_lag_ms: 0,
        copy_lag_bytes: -1,
    };
    let config = LogConfig { tiering: Some(tiering), retention_ms: -1, ..LogConfig::default() };
    let disk = Arc::new(FaultyDisk::in_memory());
    let mut log = Log::open("/data/t-0".into(), config, disk, LogOpenOptions::default(), NOW).unwrap();

    for segment in batches.chunks(per_segment) {
        log.append_as_follower(segment.concat().into(), NOW).unwrap();
        log.roll(NOW).unwrap();
    }
    log.flush(NOW).unwrap();
    log
}

fn export(log: &mut Log, base: i64) -> SegmentExport {
    log.export(Offset(base), NOW).unwrap().unwrap()
}

fn read_request(from: i64, max_bytes: usize) -> ReadRequest {
    ReadRequest { offsets: Offset(from)..Offset::MAX, max_bytes, readers: 1 }
}

/// The objects and the metadata of one partition.
struct TieringFixture {
    store: Arc<SlowStore>,
    segments: SegmentStore,
    remote: RemoteLog,
    downloads: Arc<Mutex<Vec<BoxFuture<'static, ()>>>>,
    uploads: u8,
}

impl TieringFixture {
    const CACHE_BYTES: usize = 6 * MIB;

    fn new() -> Self {
        Self::with_cache(Self::CACHE_BYTES)
    }

    fn with_cache(bytes: usize) -> Self {
        let store = Arc::new(SlowStore::default());
        let downloads = Arc::new(Mutex::new(Vec::new()));
        let queue = Arc::clone(&downloads);
        let spawn = Box::new(move |task| queue.lock().push(task));
        let segments = SegmentStore::new(Arc::clone(&store) as _, PREFIX.into(), bytes, spawn);
        Self { store, segments, remote: RemoteLog::default(), downloads, uploads: 0 }
    }

    /// A tier with all these batches, and the replica that has uploaded and then deleted them.
    fn of(batches: &[Bytes], per_segment: usize) -> (Self, Log) {
        let mut tier = Self::new();
        let mut log = replica(batches, per_segment);
        tier.offload(&mut log);
        (tier, log)
    }

    /// Uploads all segments that are due and applies the local retention. Returns the uploaded base offsets.
    fn offload(&mut self, log: &mut Log) -> Vec<i64> {
        let mut bases = Vec::new();
        while let NextUpload::Segment(base) = self.view(log).next_upload() {
            assert!(!bases.contains(&base.0), "{base} is uploaded twice");
            self.upload(export(log, base.0));
            bases.push(base.0);
        }

        log.set_uploaded_end(log.generation(), self.remote.uploaded_end(&Lineage::of(&log.view())));
        log.apply_retention(NOW, log.end_offset()).unwrap();
        assert_eq!(log.local_start_offset(), log.end_offset());
        bases
    }

    fn upload(&mut self, mut export: SegmentExport) {
        self.uploads += 1;
        let partition = ("t".into(), PartitionId { topic_id: Uuid::from_bytes([0x41; 16]), partition: 0 });
        let indexes = export.verify().unwrap();
        let id = Uuid::from_bytes([self.uploads; 16]);
        let segment =
            RemoteSegment::started(partition, (1, id), &export, !indexes.transactions.is_empty(), NOW);

        self.apply(metadata::encode_start(&segment).unwrap());
        block_on(self.segments.upload(&segment, export, indexes)).unwrap();
        self.set_state(&segment, CopyFinished);
    }

    fn apply(&mut self, record: Bytes) {
        self.remote.apply(MetadataEvent::decode(record).unwrap().unwrap());
    }

    fn set_state(&mut self, segment: &RemoteSegment, state: SegmentState) {
        self.apply(metadata::encode_change(segment, state, 1, NOW).unwrap());
    }

    fn view(&self, log: &Log) -> LeaderView {
        let lineage = Lineage::of(&log.view());
        LeaderView {
            pending: log.local_segments(self.remote.uploaded_end(&lineage)).unwrap(),
            lineage,
            remote: Arc::new(self.remote.clone()),
            config: log.config().clone(),
            leader_epoch: log.last_epoch().unwrap(),
            high_watermark: log.end_offset(),
            last_stable_offset: log.end_offset(),
            now: NOW,
        }
    }

    /// The segment at this position in the order of start offsets.
    fn segment(&self, index: usize) -> Arc<RemoteSegment> {
        Arc::clone(self.remote.all().nth(index).unwrap())
    }

    fn keys(&self, index: usize) -> SegmentKeys {
        SegmentKeys::of(PREFIX, &self.segment(index)).unwrap()
    }

    fn object(&self, key: &str) -> Vec<u8> {
        self.store.memory.objects.lock()[key].to_vec()
    }

    fn put(&self, key: &str, content: impl Into<Bytes>) {
        self.store.memory.objects.lock().insert(key.to_owned(), content.into());
    }

    fn clear_cache(&self) {
        self.remote.all().for_each(|segment| self.segments.cache.invalidate(segment.id));
    }

    fn finish_downloads(&self) {
        let downloads = std::mem::take(&mut *self.downloads.lock());
        block_on(join_all(downloads));
    }

    fn reader(&self, log: &Log) -> RemoteReader<'_> {
        RemoteReader {
            store: &self.segments,
            lineage: Lineage::of(&log.view()),
            remote: Arc::new(self.remote.clone()),
        }
    }

    fn read(&self, log: &Log, from: i64, max_bytes: usize) -> Result<RemoteRecords, TieringError> {
        let result = block_on(self.reader(log).records(&read_request(from, max_bytes)));
        self.finish_downloads();
        result
    }

    /// Reads from an offset to the local log start offset.
    #[track_caller]
    fn assert_reads(&self, log: &Log, mut from: i64, expected: &[Bytes]) {
        let mut all = Vec::new();
        while from < log.local_start_offset().0 {
            let records = self.read(log, from, MIB).unwrap();
            assert!(records.next_offset.0 > from);
            from = records.next_offset.0;
            all.extend(records.batches);
        }
        assert!(all == expected.concat(), "the batches differ");
    }

    /// The producers whose aborted transactions have records in `range`.
    fn aborted(&self, log: &Log, range: Range<i64>) -> Result<Vec<i64>, TieringError> {
        let range = Offset(range.start)..Offset(range.end);
        let mut transactions = Vec::new();
        if let ControlFlow::Continue(next) =
            block_on(self.reader(log).aborted(&range, range.start, &mut transactions))?
        {
            assert_eq!(next, log.local_start_offset());
        }
        Ok(transactions.iter().map(|txn| txn.producer_id).collect())
    }
}
