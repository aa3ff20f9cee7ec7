//! Compares the records of both clusters up to the point's end offsets. Batches are copied unchanged, so
//! equal ones have the same checksum, and only the others are decoded.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use futures::{StreamExt as _, stream};
use ottla_log::Offset;
use ottla_wire::Str;
use ottla_wire::batch::{Batch, BatchRecord};

use super::keys::{self, KeyComparison, Keys, TargetTail};
use super::reader::{LogSide, records_in};
use super::{Comparison, PartitionPair, is_compacted, partition_pairs, with_name};
use crate::error::BackupError;
use crate::import::sampling;
use crate::import::source::{OffsetKind, SourceCluster};
use crate::import::topics::delete_retention_ms;

const CONCURRENT_PARTITIONS: usize = 8;
/// About 50 MB for a partition. Each further set of keys costs another read of both logs.
const MAX_UNMATCHED_KEYS: usize = 200_000;

/// A comparison that continues after a failure.
#[derive(Default)]
pub struct RecordComparison {
    pending: Vec<PartitionCheck>,
    report: RecordReport,
}

/// The findings, one for each partition and kind.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct RecordReport {
    /// Records that are changed or missing in the target, or that only the target has.
    pub differences: Vec<String>,
    /// Records that one of the clusters has deleted or overwritten since the point.
    pub not_comparable: Vec<String>,
}

/// Can be read while a comparison runs.
#[derive(Debug, Default)]
pub struct RecordProgress {
    /// The offsets that have been compared or skipped.
    pub offsets: Cell<u64>,
    /// The bytes read from both clusters.
    pub bytes: Cell<u64>,
}

struct PartitionCheck {
    topic: Str,
    index: i32,
    /// What has yet to be compared.
    remaining: Range<Offset>,
    /// The offsets that have been compared or are still there to compare.
    comparable: Range<Offset>,
    expired_offsets: u64,
    /// From then on, a later tombstone can be gone. `None` unless the topic is compacted.
    tombstones_expire_at: Option<i64>,
    /// The keys with a record in only one of the logs.
    unmatched_keys: Keys,
    /// The result for the earlier sets of such keys.
    compared_keys: KeyComparison,
}

impl RecordComparison {
    /// Adds the partitions of one point.
    pub fn add(&mut self, comparison: &Comparison) {
        let catalog = &comparison.catalog;
        for (name, topic) in
            catalog.topics.iter().filter(|(name, _)| comparison.topics.contains(name.as_str()))
        {
            let expiry = comparison.point().0.saturating_add(delete_retention_ms(&topic.configs));
            for (key, stored) in catalog.partitions.range(topic.keys()) {
                self.pending.extend((!stored.offsets().is_empty()).then(|| PartitionCheck {
                    topic: name.as_str().into(),
                    index: key.index,
                    remaining: stored.offsets(),
                    comparable: stored.offsets(),
                    expired_offsets: 0,
                    tombstones_expire_at: is_compacted(topic).then_some(expiry),
                    unmatched_keys: Keys::new(),
                    compared_keys: KeyComparison::default(),
                }));
            }
        }
    }

    /// The number of offsets that are left.
    pub fn remaining_offsets(&self) -> u64 {
        self.pending.iter().map(|check| length(&check.remaining)).fold(0, u64::saturating_add)
    }

    /// Compares all partitions that are left, and returns the findings about all.
    ///
    /// # Errors
    /// A partition is not available. Another call goes on where this one has stopped.
    pub async fn run(
        &mut self,
        (source, target): (&dyn SourceCluster, &dyn SourceCluster),
        progress: &RecordProgress,
    ) -> Result<RecordReport, BackupError> {
        let topics: BTreeSet<_> = self.pending.iter().map(|check| check.topic.clone()).collect();
        let pairs = &partition_pairs(source, target, &topics).await?;
        let run = |mut check: PartitionCheck| async move {
            let pair = pairs.get(&(check.topic.clone(), check.index));
            let result = check.run((source, target), pair, progress).await;
            (check, result)
        };

        let mut failure = None;
        let mut results =
            stream::iter(std::mem::take(&mut self.pending)).map(run).buffer_unordered(CONCURRENT_PARTITIONS);
        while let Some((check, result)) = results.next().await {
            match result {
                Ok(findings) => self.report.add(&check, findings),
                Err(BackupError::Damaged(cause)) => {
                    self.report.add(&check, RecordReport::of_difference(cause));
                }
                Err(error) => {
                    failure = Some(with_name(format_args!("{}-{}", check.topic, check.index), error));
                    self.pending.push(check);
                }
            }
        }
        failure.map_or_else(|| Ok(std::mem::take(&mut self.report).sorted()), Err)
    }
}

impl RecordReport {
    fn of_difference(difference: String) -> Self {
        Self { differences: vec![difference], ..Self::default() }
    }

    fn add(&mut self, check: &PartitionCheck, mut findings: Self) {
        if check.expired_offsets > 0 {
            findings
                .not_comparable
                .push(format!("{} offsets that one cluster has deleted", check.expired_offsets));
        }

        let named = |finding: String| format!("{}-{} has {finding}", check.topic, check.index);
        self.differences.extend(findings.differences.into_iter().map(named));
        self.not_comparable.extend(findings.not_comparable.into_iter().map(named));
    }

    fn sorted(mut self) -> Self {
        self.differences.sort();
        self.not_comparable.sort();
        self
    }
}

impl RecordProgress {
    pub(super) fn add_bytes(&self, bytes: usize) {
        self.bytes.update(|sum| sum.saturating_add(bytes as u64));
    }
}

impl PartitionCheck {
    async fn run(
        &mut self,
        (source, target): (&dyn SourceCluster, &dyn SourceCluster),
        pair: Option<&PartitionPair>,
        progress: &RecordProgress,
    ) -> Result<RecordReport, BackupError> {
        let Some(pair) = pair else {
            return Ok(RecordReport::of_difference("no log in one of the clusters".to_owned()));
        };
        let end = pair.source_offsets.end.min(pair.target_offsets.end);
        if end < self.comparable.end {
            return Ok(RecordReport::of_difference(format!(
                "no records from offset {end} on in one cluster"
            )));
        }
        self.skip_expired(pair.source_offsets.start.max(pair.target_offsets.start), progress);

        let is_compacted = self.tombstones_expire_at.is_some();
        let source = LogSide { cluster: source, partition: &pair.source, is_compacted, progress };
        let target = LogSide { cluster: target, partition: &pair.target, ..source };
        loop {
            let difference = self.compare_batches(source, target).await?;
            if difference.is_some() || self.unmatched_keys.is_empty() {
                self.advance_to(self.remaining.end, progress);
                return Ok(difference.map_or_else(|| self.key_report(), RecordReport::of_difference));
            }
            self.compare_keys(source, target).await?;
        }
    }

    fn skip_expired(&mut self, start: Offset, progress: &RecordProgress) {
        let start = start.min(self.comparable.end);
        self.comparable.start = self.comparable.start.max(start);
        self.expired_offsets += length(&(self.remaining.start..start));
        self.advance_to(start, progress);
    }

    fn advance_to(&mut self, offset: Offset, progress: &RecordProgress) {
        let passed = self.remaining.start..offset.clamp(self.remaining.start, self.remaining.end);
        progress.offsets.update(|sum| sum.saturating_add(length(&passed)));
        self.remaining.start = passed.end;
    }

    /// Returns the first difference, and stops early if many keys are unmatched. Compaction keeps a batch's
    /// base offset.
    async fn compare_batches(
        &mut self,
        source: LogSide<'_>,
        target: LogSide<'_>,
    ) -> Result<Option<String>, BackupError> {
        let mut readers = [source, target].map(|side| side.read(self.remaining.clone()));
        loop {
            let [of_source, of_target] = &mut readers;
            futures::try_join!(of_source.fill(), of_target.fill())?;
            let bases = readers.iter().filter_map(|reader| Some(reader.peek()?.header.base_offset));
            let Some(base) = bases.min().filter(|_| self.unmatched_keys.len() < MAX_UNMATCHED_KEYS) else {
                return Ok(None);
            };

            let batches = readers.each_mut().map(|reader| {
                let is_next = reader.peek().is_some_and(|batch| batch.header.base_offset == base);
                is_next.then(|| reader.advance()).flatten()
            });
            if let Some(difference) = self.compare_batch(&batches)? {
                return Ok(Some(difference));
            }
            let next = batches.iter().flatten().map(|batch| batch.header.next_offset()).min();
            self.advance_to(Offset(next.unwrap_or(base)), source.progress);
        }
    }

    fn compare_batch(&mut self, batches: &[Option<Batch>; 2]) -> Result<Option<String>, BackupError> {
        if let [Some(source), Some(target)] = batches
            && source.header.crc == target.header.crc
        {
            return Ok(None);
        }

        let mut by_offset = BTreeMap::<i64, (Option<BatchRecord>, Option<BatchRecord>)>::new();
        let [source, target] =
            batches.each_ref().map(|it| it.as_ref().map(|it| records_in(it, &self.comparable)));
        for record in source.transpose()?.into_iter().flatten() {
            let offset = record.offset;
            by_offset.entry(offset).or_default().0 = Some(record);
        }
        for record in target.transpose()?.into_iter().flatten() {
            let offset = record.offset;
            by_offset.entry(offset).or_default().1 = Some(record);
        }

        for (offset, records) in by_offset {
            let difference = match records {
                (Some(source), Some(target)) if source == target => continue,
                (Some(_), Some(_)) => "another record than the source",
                (source, target) if self.tombstones_expire_at.is_some() => {
                    self.unmatched_keys
                        .extend(source.or(target).and_then(|record| record.key).map(Vec::from));
                    continue;
                }
                (Some(_), None) => "no record",
                (None, _) => "a record that the source lacks",
            };
            return Ok(Some(format!("{difference} at offset {offset}")));
        }
        Ok(None)
    }

    async fn compare_keys(&mut self, source: LogSide<'_>, target: LogSide<'_>) -> Result<(), BackupError> {
        let partitions = std::slice::from_ref(target.partition);
        let end = sampling::offsets(target.cluster, partitions, OffsetKind::End)
            .await
            .take(target.partition.key)?;
        let can_have_expired = self.tombstones_expire_at.is_some_and(|at| at <= target.cluster.now().0);
        let tail = TargetTail { end, may_lack_tombstones: can_have_expired && end > self.comparable.end };
        let result =
            keys::compare((source, target), self.comparable.clone(), tail, &self.unmatched_keys).await?;

        self.compared_keys.differing.extend(result.differing);
        self.compared_keys.overwritten += result.overwritten;
        self.unmatched_keys.clear();
        Ok(())
    }

    fn key_report(&self) -> RecordReport {
        let result = &self.compared_keys;
        let mut report = RecordReport::default();
        if let Some(first) = result.differing.first() {
            let count = result.differing.len();
            report
                .differences
                .push(format!("another latest value for {count} keys, first for that of offset {first}"));
        }
        if result.overwritten > 0 {
            report.not_comparable.push(format!("{} keys that were written again since", result.overwritten));
        }
        report
    }
}

fn length(offsets: &Range<Offset>) -> u64 {
    offsets.end.0.saturating_sub(offsets.start.0).max(0).unsigned_abs()
}
