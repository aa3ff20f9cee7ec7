//! Checks that a restore plan can be executed, without a cluster and without writing to the store. A *pack*
//! is a backup object with record batches, and an *extent* is one partition's part of a pack.

use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use futures::future::{BoxFuture, ready};
use ottla_log::disk::Disk;
use ottla_log::{Log, LogConfig, LogOpenOptions, Offset, RestoredPrefix, TimestampMs};
use ottla_wire::batch::batches;

use super::damage::report_losses;
use super::download::{DownloadTarget, download};
use super::partition::PartitionPlan;
use super::plan::RestorePlan;
use crate::catalog::PartitionKey;
use crate::error::BackupError;
use crate::extent::{Extent, PackId};
use crate::metadata::decode_record;
use crate::repository::Repository;
use crate::state::LostRange;

/// How much to verify.
pub struct VerifyOptions<'a> {
    /// The approximate total to read. If the backup is larger, only the newest part of each partition is
    /// read.
    pub max_bytes: u64,
    /// Called with the bytes read so far and the total bytes to read.
    pub progress: &'a (dyn Fn(u64, u64) + Sync),
}

/// Reads the records, and checks their checksums and offsets and that every transaction ends.
/// It also checks that the packs that it does not read exist. Returns the bytes that it has read.
///
/// # Errors
/// The store failed, the backup is damaged, or the point has expired meanwhile.
pub async fn verify(
    repository: &Repository,
    plan: &RestorePlan,
    options: VerifyOptions<'_>,
) -> Result<u64, BackupError> {
    repository.unless_expired(plan.point, scan_plan(repository, plan, options).await).await
}

async fn scan_plan(
    repository: &Repository,
    plan: &RestorePlan,
    options: VerifyOptions<'_>,
) -> Result<u64, BackupError> {
    plan.records.iter().try_for_each(|record| decode_record(record).map(drop))?;
    let losses = Losses::of_missing_packs(repository, plan).await?;

    let total = plan.bytes().max(1);
    let mut ranges = Vec::new();
    let mut scanned = Vec::new();
    for partition in plan.partitions.values() {
        let count = partition.extents.len();
        let extents_to_read =
            (count as u128 * u128::from(options.max_bytes.min(total))).div_ceil(total.into());
        let first = partition
            .extents
            .get(count - usize::try_from(extents_to_read).unwrap_or(count))
            .unwrap_or(&partition.added);
        ranges.push((partition, first.offsets.start..partition.offsets.end));
        scanned.push(Extent::at(first.offsets.start));
    }
    let total =
        ranges.iter().fold(0_u64, |sum, (partition, range)| sum.saturating_add(partition.bytes_in(range)));
    let mut scan = Scan { scanned, losses, read: 0, total, progress: options.progress };
    let results = download(repository, &ranges, &mut scan).await?;
    scan.losses.into_result()?;

    let mut failures =
        plan.partitions.keys().zip(results).filter_map(|(key, result)| Some((key, result.err()?)));
    match failures.next() {
        None => Ok(total),
        Some((key, BackupError::Damaged(cause))) => {
            let affected = plan.format_partition_names([key].into_iter().chain(failures.map(|(key, _)| key)));
            Err(BackupError::Damaged(format!("{cause}. Damaged partitions: {affected}")))
        }
        Some((_, error)) => Err(error),
    }
}

/// The records in missing and corrupt packs.
struct Losses<'a> {
    plan: &'a RestorePlan,
    partitions: Vec<(&'a PartitionKey, &'a PartitionPlan)>,
    missing: Vec<PackId>,
    first_missing: Option<String>,
    first_corrupt: Option<String>,
    ranges: Vec<LostRange>,
}

impl<'a> Losses<'a> {
    async fn of_missing_packs(repository: &Repository, plan: &'a RestorePlan) -> Result<Self, BackupError> {
        let missing = repository.missing_packs_of(plan).await?;
        Ok(Self {
            plan,
            partitions: plan.partitions.iter().collect(),
            first_missing: missing.first().map(|pack| format!("{} is missing", repository.pack_key(*pack))),
            first_corrupt: None,
            ranges: [plan.ranges_in(&missing), plan.lost.clone()].concat(),
            missing,
        })
    }

    fn add(&mut self, index: usize, offsets: Range<Offset>, cause: String) {
        let Some(&(key, partition)) = self.partitions.get(index) else { return };
        if partition
            .extents_in(&offsets)
            .first()
            .is_some_and(|extent| self.missing.binary_search(&extent.pack).is_ok())
        {
            return;
        }

        let topic = self.plan.topics.iter().find(|topic| topic.id == *key.topic_id().as_bytes());
        let topic = topic.map(|topic| topic.name.clone()).unwrap_or_default();
        self.ranges.push(LostRange { topic, partition: key.index, offsets });
        self.first_corrupt.get_or_insert(cause);
    }

    fn into_result(self) -> Result<(), BackupError> {
        let causes: Vec<_> = self.first_missing.into_iter().chain(self.first_corrupt).collect();
        if causes.is_empty() {
            return Ok(());
        }
        Err(report_losses(&causes.join(", and "), &LostRange::merged(self.ranges)))
    }
}

struct Scan<'a> {
    losses: Losses<'a>,
    /// A summary of each partition's batches so far.
    scanned: Vec<Extent>,
    read: u64,
    total: u64,
    progress: &'a (dyn Fn(u64, u64) + Sync),
}

impl DownloadTarget for Scan<'_> {
    fn append(&mut self, index: usize, content: Bytes) -> Result<(), BackupError> {
        let Some(scanned) = self.scanned.get_mut(index) else { return Ok(()) };
        for batch in batches(&content) {
            let next = scanned.offsets.end;
            let batch =
                batch.ok().filter(|batch| batch.header.base_offset >= next.0 && batch.verify_crc().is_ok());
            scanned.push(
                &batch
                    .ok_or_else(|| BackupError::Damaged(format!("the batch at offset {next} is corrupt")))?,
            );
        }
        scanned.aborted.clear();

        self.read += content.len() as u64;
        (self.progress)(self.read.min(self.total), self.total);
        Ok(())
    }

    fn accept_loss(
        &mut self,
        index: usize,
        offsets: Range<Offset>,
        damage: BackupError,
    ) -> BoxFuture<'_, Result<(), BackupError>> {
        let BackupError::Damaged(cause) = damage else { return Box::pin(ready(Err(damage))) };
        self.losses.add(index, offsets, cause);
        Box::pin(ready(Ok(())))
    }

    fn finish(&mut self, index: usize) -> Result<(), BackupError> {
        let open_transaction = self.scanned.get(index).and_then(|extent| extent.open.first());
        open_transaction.map_or(Ok(()), |transaction| {
            Err(BackupError::Damaged(format!(
                "the transaction at offset {} has no marker",
                transaction.first
            )))
        })
    }
}

/// Restores one partition into a new directory, in the same way as a broker.
///
/// # Errors
/// The store or the disk failed, or the backup is damaged.
pub async fn restore_log(
    repository: &Repository,
    plan: &PartitionPlan,
    (disk, directory): (Arc<dyn Disk>, &Path),
    now: TimestampMs,
) -> Result<Log, BackupError> {
    let open_options = LogOpenOptions {
        restored_range: Some((plan.offsets.start, plan.offsets.end)),
        ..LogOpenOptions::default()
    };
    let mut log = Log::open(directory.to_owned(), LogConfig::default(), disk, open_options, now)
        .map_err(BackupError::unavailable)?;

    if let Some(mut prefix) = log.begin_restore(now).map_err(BackupError::unavailable)? {
        download(repository, &[(plan, prefix.remaining())], &mut prefix)
            .await?
            .into_iter()
            .collect::<Result<(), _>>()?;
        let sealed = prefix.seal().map_err(BackupError::unavailable)?;
        log.finish_restore(sealed, now).map_err(BackupError::unavailable)?;
    }
    Ok(log)
}

impl DownloadTarget for RestoredPrefix {
    fn append(&mut self, _: usize, batches: Bytes) -> Result<(), BackupError> {
        self.push(&batches).map_err(BackupError::unavailable)
    }
}
