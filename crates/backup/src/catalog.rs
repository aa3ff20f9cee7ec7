//! The backup's index. A restore point ([`Point`]) is an immutable delta to the previous one, and a
//! [`Catalog`] is the cluster state after applying all deltas so far. Both locate records by *extents*: byte
//! ranges in *packs*, the objects that contain the record batches.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Range, RangeInclusive};

use ottla_log::{LeaderEpoch, Offset, TimestampMs};
use ottla_wire::Uuid;
use serde::{Deserialize, Serialize};

use crate::error::BackupError;
use crate::extent::{Extent, PackId, total_bytes};

/// An import does not know the source's next producer ID, and marks its points with this one.
pub(crate) const IMPORTED: i64 = -1;
/// An entry among the metadata records of an import whose source may have ACLs. Release 0.2.0 cannot decode
/// it, so it does not finish a restore that it has not checked.
pub(crate) const NEEDS_ACL_CHECK: &[u8] = b"\xff\xff\xff\xff\xffimported";

/// A partition, by its topic's ID.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct PartitionKey {
    topic_id: [u8; 16],
    /// The partition's number.
    pub index: i32,
}

/// A restore point's sequence number and time.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct PointId {
    /// Counts from 1.
    pub sequence: u64,
    /// Everything in the point was committed by then. It rises unless a clock was set back.
    pub time: TimestampMs,
}

/// The fields that every restore point stores in full, not as a delta.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PointHeader {
    pub(crate) id: PointId,
    /// Identifies the writer by a nonce that was committed to the metadata log before this point was written.
    pub(crate) writer: u64,
    pub(crate) interval_ms: i64,
    /// Why the point is partial, which means that some partitions are behind.
    pub(crate) problem: Option<String>,
    /// The partition and producer ID of each open transaction that is being committed. A restore aborts all
    /// others.
    pub(crate) committing: BTreeSet<(PartitionKey, i64)>,
    /// [`IMPORTED`] in the points of an import.
    pub(crate) next_producer_id: i64,
    /// Points below this sequence number have expired.
    pub(crate) oldest: u64,
}

/// The changes since the previous point.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Point {
    pub(crate) header: PointHeader,
    /// Topic changes by name. `None` removes the topic, and an entry with a different ID replaces it.
    pub(crate) topics: Vec<(String, Option<TopicEntry>)>,
    pub(crate) removed_records: Vec<Vec<u8>>,
    pub(crate) added_records: Vec<Vec<u8>>,
    /// A partition can have several changes.
    pub(crate) partitions: Vec<(PartitionKey, PartitionChange)>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct TopicEntry {
    pub(crate) id: [u8; 16],
    pub(crate) partitions: i32,
    pub(crate) replicas: i16,
    pub(crate) configs: BTreeMap<String, String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum PartitionChange {
    /// The leader changed. Only the first `keep` extents match the new leader's log.
    Leader { epoch: LeaderEpoch, keep: usize },
    /// Sets the log start offset, and removes the extents below it.
    Start(Offset),
    /// Consecutive extents, which replace those that they overlap.
    Extents(Vec<Extent>),
}

/// One partition at one point.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartitionBackup {
    /// The leader epoch whose log this is a prefix of.
    pub(crate) leader_epoch: Option<LeaderEpoch>,
    pub(crate) start: Offset,
    /// Contiguous, starting with the extent that contains `start`.
    pub(crate) extents: Vec<Extent>,
}

/// A deleted topic that can still be restored from earlier restore points.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeletedTopic {
    /// Its name.
    pub name: String,
    /// The last restore point that contains the topic.
    pub last_point: PointId,
}

/// The cluster at one point.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Catalog {
    pub(crate) header: PointHeader,
    pub(crate) first_complete: Option<PointId>,
    /// The newest complete point up to this one.
    pub last_complete: Option<PointId>,
    pub(crate) topics: BTreeMap<String, TopicEntry>,
    /// Metadata records, in Kafka's encoding: ACLs, users, quotas and configs other than those of topics.
    pub(crate) records: BTreeSet<Vec<u8>>,
    pub(crate) partitions: BTreeMap<PartitionKey, PartitionBackup>,
    /// Oldest first.
    pub deleted: Vec<DeletedTopic>,
    /// Packs referenced by a later point than the one they were uploaded for, with that later sequence
    /// number.
    pub(crate) late_packs: BTreeMap<PackId, u64>,
}

impl PartitionKey {
    /// The partition of a topic.
    pub fn new(topic_id: Uuid, index: i32) -> Self {
        Self { topic_id: *topic_id.as_bytes(), index }
    }

    /// The keys of all partitions of a topic.
    pub(crate) fn all_of(topic_id: Uuid) -> RangeInclusive<Self> {
        Self::new(topic_id, 0)..=Self::new(topic_id, i32::MAX)
    }

    /// Its topic's ID.
    pub fn topic_id(self) -> Uuid {
        Uuid::from_bytes(self.topic_id)
    }
}

impl Point {
    /// The pack of each extent with records that this point adds.
    pub(crate) fn packs(&self) -> impl Iterator<Item = PackId> {
        let added = self.partitions.iter().filter_map(|(_, change)| match change {
            PartitionChange::Extents(extents) => Some(extents),
            _ => None,
        });
        added.flatten().filter(|extent| extent.bytes > 0).map(|extent| extent.pack)
    }
}

impl TopicEntry {
    pub(crate) fn key(&self, index: i32) -> PartitionKey {
        PartitionKey { topic_id: self.id, index }
    }

    /// The keys of all its partitions.
    pub(crate) fn keys(&self) -> RangeInclusive<PartitionKey> {
        PartitionKey::all_of(Uuid::from_bytes(self.id))
    }
}

impl PartitionBackup {
    /// From the log start offset to the end of the last extent.
    pub fn offsets(&self) -> Range<Offset> {
        self.start..self.extents.last().map_or(self.start, |extent| extent.offsets.end)
    }

    /// Returns false if the change leaves a gap or an overlap.
    fn apply(&mut self, change: &PartitionChange) -> bool {
        match change {
            PartitionChange::Leader { epoch, keep } => {
                self.leader_epoch = Some(*epoch);
                self.extents.truncate(*keep);
            }
            PartitionChange::Start(start) => self.start = *start,
            PartitionChange::Extents(new) => {
                let Some((first, last)) = new.first().zip(new.last()) else { return false };
                let from = self.extents.partition_point(|extent| extent.offsets.end <= first.offsets.start);
                let to =
                    self.extents.partition_point(|extent| extent.offsets.start < last.offsets.end).max(from);
                self.extents.splice(from..to, new.iter().cloned());

                let with_neighbors = self.extents.iter().skip(from.saturating_sub(1)).take(new.len() + 2);
                if !with_neighbors.is_sorted_by(|one, next| one.offsets.end == next.offsets.start) {
                    return false;
                }
            }
        }

        self.extents.drain(..self.extents.partition_point(|extent| extent.offsets.end <= self.start));
        self.extents.first().is_none_or(|first| first.offsets.start <= self.start)
    }
}

impl Catalog {
    /// The last restore point applied to this catalog.
    pub fn id(&self) -> PointId {
        self.header.id
    }

    /// Why the point is partial. `None` if it is complete.
    pub fn problem(&self) -> Option<&str> {
        self.header.problem.as_deref()
    }

    /// The size of all records.
    pub fn bytes(&self) -> u64 {
        total_bytes(self.extents())
    }

    /// The approximate memory usage.
    pub fn index_bytes(&self) -> u64 {
        let size = |extent: &Extent| {
            size_of::<Extent>() + size_of_val(&*extent.aborted) + size_of_val(&*extent.open)
        };
        self.extents().map(|extent| size(extent) as u64).sum()
    }

    /// The pack of each extent that has records.
    pub(crate) fn packs(&self) -> impl Iterator<Item = PackId> {
        self.extents().filter(|extent| extent.bytes > 0).map(|extent| extent.pack)
    }

    /// The names of the topics.
    pub fn topics(&self) -> impl ExactSizeIterator<Item = &str> {
        self.topics.keys().map(String::as_str)
    }

    /// The last point that has a topic which no longer exists.
    pub(crate) fn last_point_of_deleted(&self, name: &str) -> Option<PointId> {
        let deleted = self.deleted.iter().rfind(|topic| topic.name == name);
        deleted.filter(|_| !self.topics.contains_key(name)).map(|topic| topic.last_point)
    }

    /// The metadata records that a restore applies.
    pub(crate) fn metadata_records(&self) -> impl Iterator<Item = &Vec<u8>> {
        self.records.iter().filter(|record| *record != NEEDS_ACL_CHECK)
    }

    pub(crate) fn extents(&self) -> impl Iterator<Item = &Extent> {
        self.partitions.values().flat_map(|partition| &partition.extents)
    }

    /// Advances to the next point.
    ///
    /// # Errors
    /// The point does not follow from this state, which is then unusable.
    pub fn apply(&mut self, point: &Point) -> Result<(), BackupError> {
        if Some(point.header.id.sequence) != self.id().sequence.checked_add(1) {
            return Err(self.mismatch());
        }
        point.partitions.iter().try_for_each(|(key, change)| self.change_partition(*key, change))?;
        self.finish(point);
        Ok(())
    }

    /// The first part of [`Self::apply`], which the coordinator runs while it builds the point.
    pub(crate) fn change_partition(
        &mut self,
        key: PartitionKey,
        change: &PartitionChange,
    ) -> Result<(), BackupError> {
        if let PartitionChange::Extents(extents) = change {
            let sequence = self.id().sequence + 1;
            let late = extents.iter().filter(|extent| extent.pack.sequence < sequence);
            self.late_packs.extend(late.map(|extent| (extent.pack, sequence)));
        }
        if self.partitions.entry(key).or_default().apply(change) { Ok(()) } else { Err(self.mismatch()) }
    }

    /// The rest of [`Self::apply`].
    pub(crate) fn finish(&mut self, point: &Point) {
        for (name, entry) in &point.topics {
            let replaced =
                self.topics.remove(name).filter(|old| entry.as_ref().is_none_or(|new| new.id != old.id));
            if let Some(old) = replaced {
                self.partitions.extract_if(old.keys(), |_, _| true).for_each(drop);
                self.deleted.push(DeletedTopic { name: name.clone(), last_point: self.id() });
            }
            self.topics.extend(entry.clone().map(|entry| (name.clone(), entry)));
        }
        for record in &point.removed_records {
            self.records.remove(record);
        }
        self.records.extend(point.added_records.iter().cloned());

        // `late_packs` can have millions of entries, so a replay must not scan it for every point.
        if point.header.oldest != self.header.oldest {
            self.late_packs.retain(|_, since| *since > point.header.oldest);
        }

        self.header = point.header.clone();
        if self.header.problem.is_none() {
            self.last_complete = Some(self.id());
            self.first_complete = self.first_complete.or(self.last_complete);
        }
        self.deleted.retain(|topic| topic.last_point.sequence >= point.header.oldest);
    }

    fn mismatch(&self) -> BackupError {
        BackupError::Damaged(format!("the point after number {} does not follow from it", self.id().sequence))
    }
}
