//! Restores a partition with injected I/O errors, full disks and power failures, and compares the result with
//! a fault-free restore.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use ottla_backup::restore::{PartitionPlan, download};
use ottla_backup::{BackupError, Repository};
use ottla_log::{
    AbortedTxn, Log, LogConfig, LogOpenOptions, Offset, RestoredPrefix, TimestampMs, segment_bytes,
};
use ottla_testkit::{FaultyDisk, Rng};
use ottla_wire::batch::{Batch, batches};

const NOW: TimestampMs = TimestampMs(0);
const FAULTY_ATTEMPTS: usize = 3;

/// The content and the aborted transactions of each segment in tiered storage, by its base offset.
type RemoteSegments = BTreeMap<Offset, (Bytes, Vec<AbortedTxn>)>;

struct FaultyReplica<'a> {
    repository: &'a Repository,
    plan: &'a PartitionPlan,
    disk: FaultyDisk,
    segment_bytes: u32,
    /// For a tiered topic, the maximum bytes to stage on the local disk at a time.
    chunk_bytes: Option<u64>,
    remote_segments: RemoteSegments,
}

pub(super) async fn check_faulty_downloads(
    repository: &Repository,
    plan: &PartitionPlan,
    intact: &Log,
    rng: &mut Rng,
) -> Result<(), BackupError> {
    let size = usize::try_from(intact.size()).unwrap();
    let mut replica = FaultyReplica {
        repository,
        plan,
        disk: FaultyDisk::in_memory(),
        segment_bytes: u32::try_from(200 + size / (1 + rng.below(8))).unwrap(),
        chunk_bytes: rng.one_in(2).then_some(intact.size() / 5),
        remote_segments: RemoteSegments::new(),
    };
    drop(replica.open()?);
    replica.disk.make_durable();

    for _ in 0..FAULTY_ATTEMPTS {
        replica.disk.fail_after_changes(Some(rng.below(200)));
        replica.disk.set_space_left(rng.one_in(3).then(|| rng.below(size + 1)));
        drop(replica.restore().await);

        replica.disk.fail_after_changes(None);
        replica.disk.set_space_left(None);
        if rng.one_in(2) {
            replica.disk.cut_power(rng.next_u64()).unwrap();
        }
    }

    let log = replica.restore().await?;
    let actual = if replica.chunk_bytes.is_some() { replica.tiered_batches() } else { local_batches(&log) };
    let mut expected = local_batches(intact);
    if replica.chunk_bytes.is_some() && expected.len() > actual.len() {
        expected.pop_if(|(bytes, _)| is_end_filler(bytes));
    }
    if actual == expected {
        return Ok(());
    }

    let first = actual.iter().zip(&expected).take_while(|(actual, expected)| actual == expected).count();
    let describe =
        |(bytes, is_aborted): &(Bytes, bool)| (batches(bytes).next().unwrap().unwrap().header, *is_aborted);
    Err(BackupError::Damaged(format!(
        "an interrupted download (chunks of {:?} bytes) has {:?} instead of {:?}",
        replica.chunk_bytes,
        actual.get(first).map(describe),
        expected.get(first).map(describe)
    )))
}

impl FaultyReplica<'_> {
    fn open(&self) -> Result<Log, BackupError> {
        let config = LogConfig { segment_bytes: self.segment_bytes, ..LogConfig::default() };
        let restored_range = Some((self.plan.offsets.start, self.plan.offsets.end));
        let options = LogOpenOptions { restored_range, ..LogOpenOptions::default() };
        Log::open("/restored".into(), config, Arc::new(self.disk.clone()), options, NOW)
            .map_err(BackupError::unavailable)
    }

    async fn restore(&mut self) -> Result<Log, BackupError> {
        let mut log = self.open()?;
        match self.chunk_bytes {
            Some(bytes) => while self.copy_chunk(&log, bytes).await? {},
            None => self.fill_log(&mut log).await?,
        }
        Ok(log)
    }

    async fn fill_log(&self, log: &mut Log) -> Result<(), BackupError> {
        let Some(interrupted) = log.interrupted_restore() else { return Ok(()) };
        let mut prefix = match interrupted.resume(NOW).map_err(BackupError::unavailable)? {
            Some(resumed) => resumed,
            None => log.begin_restore(NOW).map_err(BackupError::unavailable)?.unwrap(),
        };

        self.fill(&mut prefix).await?;
        log.finish_restore(prefix.seal().map_err(BackupError::unavailable)?, NOW)
            .map_err(BackupError::unavailable)
    }

    /// Returns whether there may be more to copy.
    async fn copy_chunk(&mut self, log: &Log, max_bytes: u64) -> Result<bool, BackupError> {
        let mut copied_from = self.remote_segments.keys().next().copied().unwrap_or(self.plan.offsets.end);
        if copied_from <= self.plan.offsets.start {
            return Ok(false);
        }

        let chunk = self.plan.newest_chunk(&(self.plan.offsets.start..copied_from), max_bytes);
        let staging = log.begin_staging(&chunk.offsets, &chunk.open_transactions, NOW);
        let mut prefix = staging.map_err(BackupError::unavailable)?;
        self.fill(&mut prefix).await?;

        let mut staged = prefix.into_staged().map_err(BackupError::unavailable)?;
        while let Some((export, indexes)) = staged.export_next().map_err(BackupError::unavailable)? {
            assert_eq!(export.offsets.end, copied_from);
            assert_eq!(export.epochs[0].start, export.offsets.start);

            let content = export.read(0..export.size).map_err(BackupError::unavailable)?;
            let aborted = segment_bytes::aborted_transactions(&Bytes::from(indexes.transactions)).unwrap();
            copied_from = export.offsets.start;
            self.remote_segments.insert(copied_from, (content, aborted));
        }
        Ok(!staged.is_empty())
    }

    async fn fill(&self, prefix: &mut RestoredPrefix) -> Result<(), BackupError> {
        let ranges = [(self.plan, prefix.remaining())];
        download(self.repository, &ranges, prefix).await?.into_iter().collect()
    }

    fn tiered_batches(&self) -> Vec<(Bytes, bool)> {
        let all = self.remote_segments.values().flat_map(|(content, _)| batches(content)).map(Result::unwrap);
        let retained = all.filter(|batch| batch.header.next_offset() > self.plan.offsets.start.0).collect();
        let aborted: Vec<_> =
            self.remote_segments.values().flat_map(|(_, aborted)| aborted).copied().collect();
        flag_aborted(retained, &aborted)
    }
}

/// A local log whose last offsets have no records ends with such a batch, so that followers can fetch up to
/// its end. A remote segment needs none, because its metadata has the end.
fn is_end_filler(bytes: &Bytes) -> bool {
    let header = batches(bytes).next().unwrap().unwrap().header;
    (header.record_count, header.last_offset_delta, header.max_timestamp) == (0, 0, TimestampMs::NONE.0)
}

fn local_batches(log: &Log) -> Vec<(Bytes, bool)> {
    flag_aborted(read_all(log), &log.aborted_transactions(log.start_offset(), log.end_offset()).unwrap())
}

/// Each batch, and whether it has aborted records.
fn flag_aborted(log_batches: Vec<Batch>, aborted: &[AbortedTxn]) -> Vec<(Bytes, bool)> {
    let with_flag = |batch: Batch| {
        let header = batch.header;
        let covers = |txn: &AbortedTxn| {
            txn.producer_id == header.producer_id
                && (txn.first_offset.0..txn.last_offset.0).contains(&header.base_offset)
        };
        (batch.bytes, !header.is_control() && aborted.iter().any(covers))
    };
    log_batches.into_iter().map(with_flag).collect()
}

pub(super) fn read_all(log: &Log) -> Vec<Batch> {
    let mut log_batches = Vec::new();
    let mut next = log.start_offset();

    loop {
        let slice = log.read(next, 1 << 20, log.end_offset(), true).unwrap();
        log_batches.extend(batches(&slice.records.read().unwrap()).map(Result::unwrap));
        if std::mem::replace(&mut next, slice.next_offset) == slice.next_offset {
            return log_batches;
        }
    }
}
