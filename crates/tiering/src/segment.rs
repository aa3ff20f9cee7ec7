//! One upload of a segment, as `__remote_log_metadata` describes it.

use std::ops::Range;

use bytes::Bytes;
use ottla_log::{EpochStart, LeaderEpoch, Offset, SegmentExport, TimestampMs};
use ottla_wire::{Str, Uuid};

/// A partition, by its topic's ID.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct PartitionId {
    /// The topic's ID.
    pub topic_id: Uuid,
    /// The partition's index.
    pub partition: i32,
}

/// The states of a remote segment, with Kafka's numbers. A segment never goes back to an earlier one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum SegmentState {
    /// Some of its objects may exist.
    CopyStarted = 0,
    /// It can be read.
    CopyFinished = 1,
    /// Some of its objects may still exist.
    DeleteStarted = 2,
    /// Its objects are gone.
    DeleteFinished = 3,
}

/// A segment in tiered storage.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RemoteSegment {
    /// The topic's name.
    pub topic: Str,
    /// The partition.
    pub partition: PartitionId,
    /// Random for each attempt to upload.
    pub id: Uuid,
    /// Never empty. Kafka's end offset is the last one in this range.
    pub offsets: Range<Offset>,
    /// Its length in bytes.
    pub size: u64,
    /// Its largest timestamp.
    pub max_timestamp: TimestampMs,
    /// Its leader epochs, oldest first.
    pub epochs: Vec<EpochStart>,
    /// Whether it may have a transaction index.
    pub has_aborts: bool,
    /// The storage plugin's own data, which can override the object keys.
    pub custom_metadata: Option<Bytes>,
    /// The broker that uploaded it.
    pub broker_id: i32,
    /// Its state.
    pub state: SegmentState,
    /// When it entered that state.
    pub state_changed_at: TimestampMs,
    /// Whether the upload ever finished. If not, it may still be writing objects.
    pub was_finished: bool,
}

impl RemoteSegment {
    /// An upload of `export` that starts now.
    #[must_use]
    pub fn started(
        (topic, partition): (Str, PartitionId),
        (broker_id, id): (i32, Uuid),
        export: &SegmentExport,
        has_aborts: bool,
        now: TimestampMs,
    ) -> Self {
        Self {
            topic,
            partition,
            id,
            offsets: export.offsets.clone(),
            size: export.size,
            max_timestamp: export.max_timestamp,
            epochs: export.epochs.clone(),
            has_aborts,
            custom_metadata: None,
            broker_id,
            state: SegmentState::CopyStarted,
            state_changed_at: now,
            was_finished: false,
        }
    }

    /// The offset up to which this segment matches a log whose epoch end offsets are given by `end_of`. Two
    /// logs that have one offset under the same epoch agree on all offsets before it.
    pub fn common_end(&self, end_of: impl Fn(LeaderEpoch) -> Option<Offset>) -> Offset {
        let mut end = self.offsets.end;
        for entry in self.epochs.iter().rev() {
            match end_of(entry.epoch).map(|epoch_end| epoch_end.min(end)) {
                Some(common) if common > entry.start => return common,
                _ => end = end.min(entry.start),
            }
        }
        self.offsets.start
    }

    /// The leader epoch of one of its offsets.
    #[must_use]
    pub fn epoch_at(&self, offset: Offset) -> Option<LeaderEpoch> {
        let entry = self.epochs.iter().rfind(|entry| entry.start <= offset)?;
        self.offsets.contains(&offset).then_some(entry.epoch)
    }
}
