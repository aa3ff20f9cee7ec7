//! The end of a backup: what its cluster had become when it wrote its newest point. The restore of an
//! earlier point takes from it who may have access, and how far the offsets have got.

use std::collections::BTreeMap;

use ottla_log::Offset;
use ottla_wire::batch::crc32c;
use serde::{Deserialize, Serialize};

use crate::catalog::{Catalog, IMPORTED, PartitionKey, PointId, TopicEntry};
use crate::codec::encode;
use crate::error::BackupError;
use crate::metadata::is_group_topic;
use crate::repository::Repository;

/// The object with the [`EndOfWrites`].
const END_OF_WRITES: &str = "end-of-writes";

/// A point that was taken after all writes had ended.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct EndOfWrites {
    point: PointId,
    /// The checksum of its end offsets.
    checksum: u32,
}

/// The newest state, without the index of its records.
#[derive(Debug)]
pub(super) struct BackupEnd {
    pub(super) point: PointId,
    pub(super) records: Vec<Vec<u8>>,
    pub(super) topics: BTreeMap<String, TopicEntry>,
    end_offsets: BTreeMap<PartitionKey, Offset>,
    /// Whether the restored point has every record that the cluster has ever acknowledged.
    pub(super) is_reached: bool,
}

impl BackupEnd {
    /// Stands in for an end that cannot be read.
    pub(super) fn of(catalog: &Catalog) -> Self {
        Self {
            point: catalog.id(),
            records: catalog.metadata_records().cloned().collect(),
            topics: catalog.topics.clone(),
            end_offsets: catalog
                .partitions
                .iter()
                .map(|(key, stored)| (*key, stored.offsets().end))
                .collect(),
            is_reached: false,
        }
    }

    /// The end offset of a partition. Clients know its topic by name, so that may be a later topic.
    pub(super) fn end_offset(&self, topic: &str, index: i32) -> Offset {
        let key = self.topics.get(topic).map(|entry| entry.key(index));
        key.and_then(|key| self.end_offsets.get(&key)).copied().unwrap_or_default()
    }
}

impl Repository {
    /// Records that the cluster accepts no further writes after this point.
    pub(crate) async fn record_end_of_writes(&self, catalog: &Catalog) -> Result<(), BackupError> {
        let end = EndOfWrites { point: catalog.id(), checksum: end_checksum(catalog) };
        self.write(&self.key(END_OF_WRITES), encode(&end)).await
    }

    /// The end of the backup that has the point `restored`.
    pub(super) async fn end_after(&self, restored: &Catalog) -> Result<BackupEnd, BackupError> {
        let later = self.later_catalog(restored).await?;
        self.end_at(restored, later.as_ref().unwrap_or(restored)).await
    }

    /// Like [`Self::end_after`], but for a deleted topic it is the last state that has the topic.
    pub(super) async fn end_of_topic(
        &self,
        restored: &Catalog,
        topic: &str,
    ) -> Result<BackupEnd, BackupError> {
        let Some(newest) = self.later_catalog(restored).await? else {
            return self.end_at(restored, restored).await;
        };
        let Some(last) = newest.last_point_of_deleted(topic) else {
            return self.end_at(restored, &newest).await;
        };

        drop(newest);
        let later = if last > restored.id() { self.state_at(last.sequence).await? } else { None };
        Ok(BackupEnd::of(later.as_ref().unwrap_or(restored)))
    }

    async fn later_catalog(&self, restored: &Catalog) -> Result<Option<Catalog>, BackupError> {
        if self.is_newest(restored.id()).await? { Ok(None) } else { self.newest_catalog().await.map(Some) }
    }

    async fn end_at(&self, restored: &Catalog, newest: &Catalog) -> Result<BackupEnd, BackupError> {
        let end_of_writes = match self.read::<EndOfWrites>(&self.key(END_OF_WRITES)).await {
            Err(BackupError::Damaged(_)) => None,
            read => Some(read?),
        };

        // Brokers take later points only when they serve again. An import's agent goes on after the cut-over.
        let is_reached = end_of_writes.is_some_and(|end| {
            (end.point == newest.id() || newest.header.next_producer_id == IMPORTED)
                && [restored, newest].into_iter().all(|catalog| end_checksum(catalog) == end.checksum)
        });
        Ok(BackupEnd { is_reached, ..BackupEnd::of(newest) })
    }
}

/// Leaves out the groups' topics, which a restore rewrites.
pub(crate) fn end_checksum(catalog: &Catalog) -> u32 {
    let mut bytes = Vec::new();
    for (_, topic) in catalog.topics.iter().filter(|(name, _)| !is_group_topic(name)) {
        for (key, stored) in catalog.partitions.range(topic.keys()) {
            bytes.extend(key.topic_id().as_bytes());
            bytes.extend(stored.offsets().end.0.to_be_bytes());
        }
    }
    crc32c(&bytes)
}
