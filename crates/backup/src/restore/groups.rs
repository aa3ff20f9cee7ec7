//! Reduces `__consumer_offsets` to what a restored cluster keeps: committed offsets, and which partitions
//! each share group has state for. Members are left out, so that running consumers join again and rewind.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;
use futures::future::{BoxFuture, ready};
use ottla_log::record_reader::records;
use ottla_log::{Offset, TimestampMs};
use ottla_wire::batch::{Batch, BatchBuilder, Record, batches};
use ottla_wire::records::group::{
    LegacyOffsetCommitKey, OffsetCommitKey, OffsetCommitValue, ShareGroupMetadataKey,
    ShareGroupStatePartitionMetadataKey,
};
use ottla_wire::records::{decode_value, encode_key, encode_value, split_prefix};
use ottla_wire::{Record as _, Uuid, decode_exact};
use serde::{Deserialize, Serialize};

use super::damage::with_allow_damaged_hint;
use super::download::{DownloadTarget, download};
use super::partition::PartitionPlan;
use super::read::MAX_DECOMPRESSED_BYTES;
use crate::catalog::{Catalog, PartitionKey};
use crate::error::BackupError;
use crate::extent::marker_commits;
use crate::metadata::OFFSETS_TOPIC;
use crate::repository::Repository;
use crate::state::LostRange;

/// The version of an offset's value that has a topic ID.
const OFFSET_VERSION: i16 = 4;
const BATCH_BYTES: usize = 128 << 10;

/// A group's committed offset.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupOffset {
    /// The group's ID.
    pub group: String,
    /// The partition.
    pub partition: PartitionKey,
    /// The next offset to consume.
    pub offset: i64,
    /// The leader epoch of the record before it, or -1.
    pub leader_epoch: i32,
    /// The metadata string of the commit.
    pub metadata: String,
}

/// The groups of one partition of `__consumer_offsets`.
pub(super) struct GroupState {
    /// The committed offsets, each with its topic name.
    pub(super) offsets: Vec<(String, GroupOffset)>,
    share_records: Vec<(Bytes, Bytes)>,
    /// Skipped corrupt ranges. A group whose last commit is in one gets an earlier offset, or none.
    pub(super) lost: Vec<LostRange>,
}

/// The offset and the value of each key's newest record.
type Values = BTreeMap<Bytes, (i64, Option<Bytes>)>;

#[derive(Default)]
struct GroupReplay {
    committed: Values,
    /// By producer ID.
    pending: BTreeMap<i64, Values>,
    allows_damaged: bool,
    lost: Vec<LostRange>,
}

/// Replays each partition of `__consumer_offsets` up to the restore point that `catalog` describes.
pub(super) async fn load(
    repository: &Repository,
    catalog: &Catalog,
    allows_damaged: bool,
) -> Result<Vec<GroupState>, BackupError> {
    let Some(topic) = catalog.topics.get(OFFSETS_TOPIC) else { return Ok(Vec::new()) };
    let plans = (0..topic.partitions).map(|index| PartitionPlan::of(catalog, topic.key(index)));
    let plans: Vec<_> = plans.collect::<Result<_, _>>()?;
    let ranges: Vec<_> = plans.iter().map(|plan| (plan, plan.offsets.clone())).collect();
    let mut replays: Vec<_> =
        plans.iter().map(|_| GroupReplay { allows_damaged, ..GroupReplay::default() }).collect();
    let results = download(repository, &ranges, &mut replays).await?;
    replays
        .into_iter()
        .zip(results)
        .map(|(replay, result)| result.and_then(|()| replay.finish(catalog)))
        .collect()
}

impl DownloadTarget for Vec<GroupReplay> {
    fn append(&mut self, index: usize, content: Bytes) -> Result<(), BackupError> {
        let Some(replay) = self.get_mut(index) else { return Ok(()) };
        batches(&content).try_for_each(|batch| replay.apply(&batch.ok()?)).ok_or_else(undecodable)
    }

    fn accept_loss(
        &mut self,
        index: usize,
        offsets: Range<Offset>,
        corruption: BackupError,
    ) -> BoxFuture<'_, Result<(), BackupError>> {
        let Some(replay) = self.get_mut(index).filter(|replay| replay.allows_damaged) else {
            return Box::pin(ready(Err(with_allow_damaged_hint(corruption))));
        };

        let partition = i32::try_from(index).unwrap_or(i32::MAX);
        replay.lost.push(LostRange { topic: OFFSETS_TOPIC.to_owned(), partition, offsets });
        Box::pin(ready(Ok(())))
    }
}

impl GroupReplay {
    fn apply(&mut self, batch: &Batch) -> Option<()> {
        let header = &batch.header;
        if header.is_control() {
            if let Some(commits) = marker_commits(batch) {
                self.end_transaction(header.producer_id, commits);
            }
            return Some(());
        }

        for record in records(batch, MAX_DECOMPRESSED_BYTES).ok()? {
            let record = record.ok()?;
            let Some(key) = record.key.and_then(restorable_key) else { continue };
            let value = (header.base_offset, record.value.as_deref().map(Bytes::copy_from_slice));
            let values = if header.is_transactional() {
                self.pending.entry(header.producer_id).or_default()
            } else {
                &mut self.committed
            };
            values.insert(key, value);
        }

        Some(())
    }

    fn end_transaction(&mut self, producer_id: i64, commits: bool) {
        for (key, value) in self.pending.remove(&producer_id).filter(|_| commits).unwrap_or_default() {
            // As in compaction, the later record wins, and not the later commit.
            if self.committed.get(&key).is_none_or(|existing| existing.0 < value.0) {
                self.committed.insert(key, value);
            }
        }
    }

    fn finish(self, catalog: &Catalog) -> Result<GroupState, BackupError> {
        let mut state =
            GroupState { offsets: Vec::new(), share_records: Vec::new(), lost: LostRange::merged(self.lost) };
        for (key, value) in self.committed.into_iter().filter_map(|(key, (_, value))| Some((key, value?))) {
            match split_prefix(key.clone()) {
                Ok((OffsetCommitKey::API_KEY, key)) => {
                    let (key, value) =
                        decode_exact(key, 0).ok().zip(decode_value(value).ok()).ok_or_else(undecodable)?;
                    state.offsets.extend(restored_offset(catalog, &key, &value));
                }
                _ => state.share_records.push((key, value)),
            }
        }
        Ok(state)
    }
}

/// Returns the key in the current format, or `None` if its record type is not restored.
fn restorable_key(key: Bytes) -> Option<Bytes> {
    let (kind, rest) = split_prefix(key).ok()?;
    let kind = match kind {
        LegacyOffsetCommitKey::API_KEY | OffsetCommitKey::API_KEY => OffsetCommitKey::API_KEY,
        ShareGroupMetadataKey::API_KEY | ShareGroupStatePartitionMetadataKey::API_KEY => kind,
        _ => return None,
    };
    Some([&kind.to_be_bytes()[..], &rest].concat().into())
}

/// Returns `None` if the restore point lacks the topic.
fn restored_offset(
    catalog: &Catalog,
    key: &OffsetCommitKey,
    value: &OffsetCommitValue,
) -> Option<(String, GroupOffset)> {
    let partition = catalog.topics.get(&*key.topic)?.key(key.partition);
    let end = catalog.partitions.get(&partition).map_or(0, |stored| stored.offsets().end.0);
    let is_ahead = catalog.problem().is_some() && value.offset > end;
    let (offset, leader_epoch) = if is_ahead { (end, -1) } else { (value.offset, value.leader_epoch) };

    let group = key.group.to_string();
    let metadata = value.metadata.to_string();
    let is_same_topic = [Uuid::ZERO, partition.topic_id()].contains(&value.topic_id);
    is_same_topic
        .then(|| (key.topic.to_string(), GroupOffset { group, partition, offset, leader_epoch, metadata }))
}

impl GroupState {
    /// A new log with this state. The offsets count as committed `now`, so that they do not expire at once.
    pub(super) fn into_log(self, now: TimestampMs) -> Result<PartitionPlan, BackupError> {
        let mut records = self.share_records;
        for (topic, committed) in self.offsets {
            let key = OffsetCommitKey {
                group: committed.group.into(),
                topic: topic.into(),
                partition: committed.partition.index,
            };
            let value = OffsetCommitValue {
                offset: committed.offset,
                leader_epoch: committed.leader_epoch,
                metadata: committed.metadata.into(),
                commit_timestamp: now.0,
                topic_id: committed.partition.topic_id(),
                ..Default::default()
            };
            records.push(
                encode_key(&key)
                    .ok()
                    .zip(encode_value(&value, OFFSET_VERSION).ok())
                    .ok_or_else(undecodable)?,
            );
        }

        let mut plan = PartitionPlan::default();
        let mut records = records.into_iter();
        while records.len() > 0 {
            let mut batch = BatchBuilder::new(0);
            while batch.size_in_bytes() < BATCH_BYTES
                && let Some((key, value)) = records.next()
            {
                batch.push(Record {
                    timestamp: now.0,
                    key: Some(key),
                    value: Some(value),
                    headers: Vec::new(),
                });
            }
            plan.add_batch(batch.build().into())?;
        }

        Ok(plan)
    }
}

fn undecodable() -> BackupError {
    BackupError::Damaged(format!("a record of {OFFSETS_TOPIC} cannot be decoded"))
}
