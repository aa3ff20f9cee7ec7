//! A cache of recently located batch positions. It saves a read from repeating the search of its lookup, and
//! lets a consumer continue after its last read without an index search.

use super::tail::Place;
use crate::segment::Damage;
use crate::types::Offset;
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::ops::Range;

/// Enough for a few consumers per partition. Each read uses two entries, for its start and its end.
const PLACES: usize = 16;

/// Batch positions, keyed by segment base offset, oldest first. They are valid until the log is truncated or
/// a segment is replaced.
#[derive(Debug, Default)]
pub(super) struct Places {
    /// Segment base offset, batch position, and the number of reads that started there.
    known: Mutex<VecDeque<(Offset, Place, u32)>>,
    damage: Mutex<VecDeque<(Offset, Damage)>>,
}

impl Places {
    /// Caches a batch's position in the segment.
    pub(super) fn note(&self, segment: Offset, place: Place) {
        let mut places = self.known.lock();
        if places.iter().any(|it| (it.0, it.1) == (segment, place)) {
            return;
        }

        if places.len() == PLACES {
            places.pop_front();
        }
        places.push_back((segment, place, 0));
    }

    /// Counts a read that starts at a cached batch, and returns the new count.
    pub(super) fn count_read(&self, segment: Offset, place: Place) -> u32 {
        let mut places = self.known.lock();
        let Some((.., reads)) = places.iter_mut().find(|it| (it.0, it.1) == (segment, place)) else {
            return 1;
        };
        *reads = reads.wrapping_add(1);
        *reads
    }

    pub(super) fn note_damage(&self, segment: Offset, damage: Damage) {
        let mut all = self.damage.lock();
        all.retain(|(base, it)| (*base, it.position) != (segment, damage.position));
        all.push_front((segment, damage));
        all.truncate(PLACES);
    }

    /// A corrupt batch that contains `offset`, although its header has other offsets.
    pub(super) fn damage_hiding(&self, segment: Offset, offset: Offset) -> Option<Damage> {
        let all = self.damage.lock();
        all.iter().find(|(base, it)| *base == segment && it.hidden.contains(&offset)).map(|it| it.1.clone())
    }

    /// The first known corrupt batch within `positions`.
    pub(super) fn damage(&self, segment: Offset, positions: Range<u64>) -> Option<Damage> {
        let all = self.damage.lock();
        let within = all.iter().filter(|(base, it)| *base == segment && positions.contains(&it.position));
        within.map(|(_, damage)| damage).min_by_key(|damage| damage.position).cloned()
    }

    /// The cached batch that contains `offset`.
    pub(super) fn holding(&self, segment: Offset, offset: Offset) -> Option<Place> {
        self.find(segment, |place| place.base_offset <= offset && offset <= place.last_offset)
    }

    /// The cached batch that spans the byte at `position`.
    pub(super) fn across(&self, segment: Offset, position: u64) -> Option<Place> {
        self.find(segment, |place| place.position <= position && position < place.end)
    }

    fn find(&self, segment: Offset, wanted: impl Fn(&Place) -> bool) -> Option<Place> {
        let places = self.known.lock();
        places.iter().find(|(base, place, _)| *base == segment && wanted(place)).map(|(_, place, _)| *place)
    }
}
