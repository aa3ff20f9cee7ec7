//! Reduces `__share_group_state` to the start offsets that share groups had for one topic.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;
use futures::future::{BoxFuture, ready};
use ottla_log::Offset;
use ottla_log::record_reader::records;
use ottla_wire::batch::{Batch, batches};
use ottla_wire::records::share::{ShareSnapshotKey, ShareSnapshotValue, ShareUpdateKey, ShareUpdateValue};
use ottla_wire::records::{decode_value, split_prefix};
use ottla_wire::{Record as _, Uuid, decode_exact};

use super::damage::with_allow_damaged_hint;
use super::download::{DownloadTarget, download};
use super::groups::GroupOffset;
use super::partition::PartitionPlan;
use super::read::MAX_DECOMPRESSED_BYTES;
use crate::catalog::{Catalog, PartitionKey};
use crate::error::BackupError;
use crate::metadata::SHARE_STATE_TOPIC;
use crate::repository::Repository;
use crate::state::LostRange;

pub(super) struct ShareReplay {
    topic_id: Uuid,
    allows_damaged: bool,
    /// By group and partition. An offset is negative until the group has chosen where to start.
    starts: BTreeMap<(String, i32), i64>,
    pub(super) lost: Vec<LostRange>,
}

/// Replays batches of `__share_group_state` without a store, for the fuzzer.
///
/// # Errors
/// A record cannot be decoded.
pub fn replay_share_state(topic_id: Uuid, content: Bytes) -> Result<(), BackupError> {
    ShareReplay { topic_id, allows_damaged: false, starts: BTreeMap::new(), lost: Vec::new() }
        .append(0, content)
}

impl ShareReplay {
    /// Replays the topic's share state up to the restore point that `catalog` describes.
    pub(super) async fn load(
        repository: &Repository,
        catalog: &Catalog,
        topic_id: Uuid,
        allows_damaged: bool,
    ) -> Result<Self, BackupError> {
        let mut replay = Self { topic_id, allows_damaged, starts: BTreeMap::new(), lost: Vec::new() };
        let Some(topic) = catalog.topics.get(SHARE_STATE_TOPIC) else { return Ok(replay) };

        let plans = (0..topic.partitions).map(|index| PartitionPlan::of(catalog, topic.key(index)));
        let plans: Vec<_> = plans.collect::<Result<_, _>>()?;
        let ranges: Vec<_> = plans.iter().map(|plan| (plan, plan.offsets.clone())).collect();
        for result in download(repository, &ranges, &mut replay).await? {
            result?;
        }
        Ok(replay)
    }

    /// The start offsets in the restored topic, capped at its end, which they can exceed in a partial restore
    /// point.
    pub(super) fn offsets(
        &self,
        new_id: Uuid,
        plans: &BTreeMap<PartitionKey, PartitionPlan>,
    ) -> Vec<GroupOffset> {
        let initialized_starts = self.starts.iter().filter(|(_, start)| **start >= 0);
        let offsets = initialized_starts.filter_map(|((group, index), start)| {
            let partition = PartitionKey::new(new_id, *index);
            let offset = plans.get(&partition)?.offsets.end.0.min(*start);
            Some(GroupOffset {
                group: group.clone(),
                partition,
                offset,
                leader_epoch: -1,
                metadata: String::new(),
            })
        });
        offsets.collect()
    }

    fn apply_batch(&mut self, batch: &Batch) -> Option<()> {
        let header = &batch.header;
        for record in records(batch, MAX_DECOMPRESSED_BYTES).ok()?.filter(|_| !header.is_control()) {
            let record = record.ok()?;
            self.apply(record.key?, record.value)?;
        }
        Some(())
    }

    fn apply(&mut self, key: Bytes, value: Option<Bytes>) -> Option<()> {
        let (kind, key) = split_prefix(key).ok()?;
        if ![ShareSnapshotKey::API_KEY, ShareUpdateKey::API_KEY].contains(&kind) {
            return Some(());
        }
        // Both keys have the same fields.
        let key: ShareSnapshotKey = decode_exact(key, 0).ok()?;
        if key.topic_id != self.topic_id {
            return Some(());
        }

        let key = (key.group_id.to_string(), key.partition);
        match (kind, value) {
            (ShareSnapshotKey::API_KEY, None) => {
                self.starts.remove(&key);
            }
            (ShareSnapshotKey::API_KEY, Some(value)) => {
                let snapshot: ShareSnapshotValue = decode_value(value).ok()?;
                self.starts.insert(key, snapshot.start_offset);
            }
            (_, Some(value)) => {
                let update: ShareUpdateValue = decode_value(value).ok()?;
                if update.start_offset >= 0 {
                    self.starts.entry(key).and_modify(|start| *start = update.start_offset);
                }
            }
            (_, None) => {}
        }
        Some(())
    }
}

impl DownloadTarget for ShareReplay {
    fn append(&mut self, _: usize, content: Bytes) -> Result<(), BackupError> {
        batches(&content)
            .try_for_each(|batch| self.apply_batch(&batch.ok()?))
            .ok_or_else(|| BackupError::Damaged(format!("a record of {SHARE_STATE_TOPIC} cannot be decoded")))
    }

    fn accept_loss(
        &mut self,
        index: usize,
        offsets: Range<Offset>,
        corruption: BackupError,
    ) -> BoxFuture<'_, Result<(), BackupError>> {
        if !self.allows_damaged {
            return Box::pin(ready(Err(with_allow_damaged_hint(corruption))));
        }

        let partition = i32::try_from(index).unwrap_or(i32::MAX);
        self.lost.push(LostRange { topic: SHARE_STATE_TOPIC.to_owned(), partition, offsets });
        Box::pin(ready(Ok(())))
    }
}
