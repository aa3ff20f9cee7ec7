//! The remote segments of one partition. Replicas roll at different offsets, so segments can overlap.
//!
//! "This log" is the replica's log, as described by its leader epoch history (`Lineage`).

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use ottla_log::{EpochStart, LeaderEpoch, Offset};
use ottla_wire::Uuid;
use ottla_wire::batch::HEADER_LEN;

use crate::metadata::{MetadataEvent, StateChange};
use crate::{Lineage, RemoteSegment, SegmentState};

/// The state that results from applying a partition's records in `__remote_log_metadata`.
#[derive(Debug, Clone, Default)]
pub struct RemoteLog {
    segments: BTreeMap<(Offset, Uuid), Arc<RemoteSegment>>,
    starts: HashMap<Uuid, Offset>,
    /// Some records could not be decoded, so a segment that is not here may still exist.
    pub is_partial: bool,
}

/// Why a segment belongs to a log although its last offsets have another leader epoch there.
///
/// A replica learns the epochs from the batches that it copies. After compaction, a new replica sees an epoch
/// start later than the others do, or never sees it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Link {
    /// The segment's last epoch continues in a segment of this log.
    SameEpoch,
    /// A segment of this log follows, and the uploader saw the next epoch start later. The segment should
    /// therefore have no batches at the mismatched offsets, which a reader must check.
    Gap,
}

impl RemoteLog {
    /// Applies the next record. Repeats, and changes that are illegal or of unknown segments, are ignored.
    pub fn apply(&mut self, event: MetadataEvent) {
        match event {
            MetadataEvent::Added(segment) if !self.starts.contains_key(&segment.id) => {
                self.starts.insert(segment.id, segment.offsets.start);
                self.segments.insert((segment.offsets.start, segment.id), Arc::new(segment));
            }
            MetadataEvent::Added(_) => {}
            MetadataEvent::Changed(change) => self.change(change),
        }
    }

    fn change(&mut self, change: StateChange) {
        let Some(key) = self.starts.get(&change.id).map(|start| (*start, change.id)) else { return };
        let Some(segment) = self.segments.get_mut(&key).filter(|segment| segment.state < change.state) else {
            return;
        };

        if change.state != SegmentState::DeleteFinished {
            let segment = Arc::make_mut(segment);
            (segment.state, segment.state_changed_at) = (change.state, change.at);
            segment.was_finished |= change.state == SegmentState::CopyFinished;
            segment.custom_metadata = change.custom_metadata.or(segment.custom_metadata.take());
        } else if segment.state == SegmentState::DeleteStarted {
            self.segments.remove(&key);
            self.starts.remove(&change.id);
        }
    }

    /// The segment with this ID.
    #[must_use]
    pub fn get(&self, id: Uuid) -> Option<&Arc<RemoteSegment>> {
        self.segments.get(&(*self.starts.get(&id)?, id))
    }

    /// The segments in any state, by start offset.
    pub fn all(&self) -> impl DoubleEndedIterator<Item = &Arc<RemoteSegment>> + ExactSizeIterator {
        self.segments.values()
    }

    /// The segments that can be read, by start offset.
    pub fn finished(&self) -> impl DoubleEndedIterator<Item = &Arc<RemoteSegment>> {
        self.all().filter(|segment| segment.state == SegmentState::CopyFinished)
    }

    /// The finished segments with records of this log, each with the end offset of the matching records.
    pub fn usable(&self, lineage: &Lineage) -> impl Iterator<Item = (&Arc<RemoteSegment>, Offset)> {
        self.finished().filter_map(|segment| Some((segment, lineage.usable_end(segment)?)))
    }

    /// A segment to read `offset` from, and the offset where its usable records end.
    #[must_use]
    pub fn find(&self, lineage: &Lineage, offset: Offset) -> Option<(&Arc<RemoteSegment>, Offset)> {
        let earlier = self.segments.range(..(offset.plus(1), Uuid::ZERO)).rev().map(|(_, segment)| segment);
        let mut finished = earlier.filter(|segment| segment.state == SegmentState::CopyFinished);
        finished.find_map(|segment| Some((segment, lineage.usable_end(segment).filter(|end| offset < *end)?)))
    }

    /// The first local offset that is not uploaded. Only whole segments count, because a new replica needs
    /// the producer snapshot at a segment's end.
    #[must_use]
    pub fn uploaded_end(&self, lineage: &Lineage) -> Offset {
        self.finished().fold(lineage.local_start, |end, segment| {
            if segment.offsets.contains(&end) && lineage.contains(segment) {
                segment.offsets.end
            } else {
                end
            }
        })
    }

    /// Like [`Self::uploaded_end`], but for a follower, which cannot upload a segment with its own epochs. It
    /// also accepts a segment that contiguously precedes a segment of this log, because leaders upload in
    /// order.
    #[must_use]
    pub fn covered_end(&self, lineage: &Lineage) -> Offset {
        self.finished().fold(lineage.local_start, |end, segment| {
            let is_linked = || !self.is_partial && self.link(lineage, segment).is_some();
            if segment.offsets.contains(&end) && (lineage.contains(segment) || is_linked()) {
                segment.offsets.end
            } else {
                end
            }
        })
    }

    /// The offset from which finished segments reach `end` without a gap. It ignores the leader epochs, so it
    /// suits only restored records, which are the same in every history.
    #[must_use]
    pub fn contiguous_start(&self, end: Offset) -> Offset {
        self.finished().rev().fold(end, |from, segment| {
            if segment.offsets.end >= from { from.min(segment.offsets.start) } else { from }
        })
    }

    /// The fallback for [`Self::find`]: a segment with `offset` that belongs to this log despite mismatched
    /// epochs.
    pub(crate) fn find_linked(&self, lineage: &Lineage, offset: Offset) -> Option<(&RemoteSegment, Link)> {
        let mut containing = self.finished().filter(|segment| segment.offsets.contains(&offset));
        containing.find_map(|segment| Some((&**segment, self.link(lineage, segment)?)))
    }

    fn link(&self, lineage: &Lineage, segment: &RemoteSegment) -> Option<Link> {
        let last_epoch = |segment: &RemoteSegment| segment.epoch_at(segment.offsets.end.plus(-1));
        let mut current = segment;
        let mut epochs_continue = true;
        loop {
            let next = self.next_segment(lineage, current)?;
            epochs_continue &= next.epoch_at(next.offsets.start)? == last_epoch(current)?;
            if lineage.usable_end(next).is_some() {
                break;
            }
            current = next;
        }
        if epochs_continue {
            return Some(Link::SameEpoch);
        }

        let differs_from = lineage.usable_end(segment).unwrap_or(segment.offsets.start.max(lineage.start));
        (last_epoch(segment)? < lineage.epoch_at(differs_from)?).then_some(Link::Gap)
    }

    /// A finished segment that starts where `segment` ends, if possible one of this log.
    fn next_segment(&self, lineage: &Lineage, segment: &RemoteSegment) -> Option<&RemoteSegment> {
        let start = segment.offsets.end;
        let later = self.segments.range((start, Uuid::ZERO)..).map(|(_, segment)| &**segment);
        let adjacent = later.take_while(|segment| segment.offsets.start == start);
        adjacent
            .filter(|segment| segment.state == SegmentState::CopyFinished)
            .max_by_key(|segment| lineage.usable_end(segment))
    }

    /// As [`ottla_log::LogView::skip_emptied_segments`], below the local log start offset.
    #[must_use]
    pub fn skip_emptied_segments(&self, lineage: &Lineage, mut offset: Offset, up_to: Offset) -> Offset {
        let has_batch = |at: Offset| {
            at >= lineage.local_start || self.find(lineage, at).is_some_and(|(segment, _)| segment.size > 0)
        };
        while offset < lineage.local_start
            && let Some((segment, end)) = self.find(lineage, offset)
            && segment.size == HEADER_LEN as u64
            && end < up_to
            && has_batch(end)
        {
            offset = end;
        }
        offset
    }

    /// The last offset of this log in tiered storage.
    #[must_use]
    pub fn highest_offset(&self, lineage: &Lineage) -> Option<Offset> {
        self.usable(lineage).map(|(_, end)| end.plus(-1)).max()
    }

    /// The first offset that still exists. It is above the log start offset if another leader has expired
    /// segments. It never skips a finished segment, so a corrupt epoch history cannot cause a deletion.
    #[must_use]
    pub fn first_offset(&self, lineage: &Lineage) -> Offset {
        let first = self.usable(lineage).next().map_or(Offset::MAX, |(segment, _)| segment.offsets.start);
        let first = first.min(lineage.local_start).max(lineage.start);
        let skips_segment = self
            .finished()
            .any(|segment| lineage.start < segment.offsets.end && segment.offsets.end <= first);
        if skips_segment || self.is_partial { lineage.start } else { first }
    }

    /// The epochs before the log's first known one, for a replica that has lost its leader epoch checkpoint.
    /// It stops where segments of divergent epoch histories make the result ambiguous.
    #[must_use]
    pub fn missing_epochs(&self, lineage: &Lineage) -> Vec<EpochStart> {
        let unknown = EpochStart { epoch: LeaderEpoch(i32::MAX), start: lineage.end };
        let mut first = lineage.epochs.first().copied().unwrap_or(unknown);
        let mut epochs = Vec::new();
        while first.start > lineage.start
            && let Some(before) = self.epoch_before(first)
        {
            epochs.push(before);
            first = before;
        }

        epochs.reverse();
        epochs
    }

    fn epoch_before(&self, known: EpochStart) -> Option<EpochStart> {
        let offset = known.start.plus(-1);
        let containing = self.finished().filter(|segment| segment.offsets.contains(&offset));
        let entries =
            containing.filter_map(|segment| segment.epochs.iter().rfind(|entry| entry.start <= offset));
        let candidates: Vec<_> = entries.filter(|entry| entry.epoch <= known.epoch).collect();
        let newest = **candidates.iter().max_by_key(|entry| entry.epoch)?;
        let is_certain =
            newest.epoch == known.epoch || candidates.iter().all(|entry| entry.epoch == newest.epoch);
        is_certain.then_some(newest)
    }
}
