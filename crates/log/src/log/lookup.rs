//! Looking up an offset ahead of a read, so that a slow disk holds up neither the log's lock nor its caller's
//! thread.

use super::Log;
use super::places::Places;
use super::tail::Place;
use crate::error::LogError;
use crate::segment::{BatchAt, SegmentView};
use crate::types::Offset;
use std::sync::Arc;

/// Finds where in the segment a [`Log::read`] from an offset on begins and ends, and remembers that for the
/// read. Needs no access to the log.
#[derive(Debug)]
pub struct Lookup {
    offset: Offset,
    segment: SegmentView,
    places: Arc<Places>,
}

impl Log {
    /// The look-up to run before a read from `offset` on. `None` if the read finds its way from memory: at
    /// the end, among the newest batches, and out of range.
    ///
    /// # Errors
    /// Files cannot be opened.
    pub fn lookup(&self, offset: Offset) -> Result<Option<Lookup>, LogError> {
        if offset < self.start || offset >= self.end || self.tail.find(offset).is_some() {
            return Ok(None);
        }
        let segment = self.floor(offset).and_then(|floor| self.segments.get(&floor));
        let Some(segment) = segment else { return Ok(None) };
        Ok(Some(Lookup { offset, segment: segment.view()?, places: Arc::clone(&self.places) }))
    }
}

impl Lookup {
    /// Looks up what a read of `max_bytes` needs, and returns about how many bytes that read will give. May
    /// wait for the disk.
    ///
    /// # Errors
    /// When files cannot be read, or have changed meanwhile. The read itself will report it.
    pub fn run(&self, max_bytes: usize) -> Result<usize, LogError> {
        let base = self.segment.base();
        let known = self.places.holding(base, self.offset);
        let first = match known {
            Some(known) => known,
            None => match self.segment.find(self.offset)? {
                Some(batch) => self.noted(&batch),
                None => return Ok(0),
            },
        };
        let limit = first.position.saturating_add(u64::try_from(max_bytes).unwrap_or(u64::MAX));
        self.verify(first, known.is_none(), limit);
        if limit < self.segment.size()
            && self.places.across(base, limit).is_none()
            && let Some(batch) = self.segment.across(limit)?
        {
            self.noted(&batch);
        }
        let found = limit.min(self.segment.size()) - first.position;
        Ok(usize::try_from(found).unwrap_or(usize::MAX))
    }

    /// Records are sent unread, so CRCs are checked where a reader may have met damage. A consumer then asks
    /// for exactly that batch, and a follower repeats its request.
    fn verify(&self, first: Place, is_seek: bool, limit: u64) {
        let reads = self.places.count_read(self.segment.base(), first);
        let crcs_end = match reads {
            4.. if reads.is_power_of_two() => limit.max(first.end),
            _ if is_seek => first.end,
            _ => first.position,
        };
        if let Some(damage) = self.segment.first_damage(first.position, first.base_offset, crcs_end) {
            self.places.note_damage(self.segment.base(), damage);
        }
    }

    fn noted(&self, batch: &BatchAt) -> Place {
        let place = Place::from(batch);
        self.places.note(self.segment.base(), place);
        place
    }
}
