//! The last offset of each key, in bounded memory.
//!
//! An open-addressing hash table with 24 bytes per slot. It stores a 128-bit hash instead of the key. The
//! hash is randomly keyed, so that clients cannot craft collisions.

use crate::types::Offset;
use std::fmt;
use std::hash::{BuildHasher, Hasher, RandomState};

/// Kafka's default of `log.cleaner.io.buffer.load.factor`.
pub const DEFAULT_LOAD_FACTOR: f64 = 0.9;

/// The two halves of the hash, and the offset plus one. An empty slot is all zeros.
type Slot = [u64; 3];

const SLOT_BYTES: usize = size_of::<Slot>();
const EMPTY: u64 = 0;

/// Maps keys to their latest offsets. Untouched pages use no physical memory.
pub struct OffsetMap {
    slots: Vec<Slot>,
    max_entries: usize,
    entries: usize,
    latest: Offset,
    hashers: [RandomState; 2],
}

impl fmt::Debug for OffsetMap {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("OffsetMap")
            .field("slots", &self.slots.len())
            .field("entries", &self.entries)
            .field("latest", &self.latest)
            .finish_non_exhaustive()
    }
}

impl OffsetMap {
    /// Creates a map of at most `bytes` bytes, with no more slots than `keys` keys need. `start` is the first
    /// offset to be mapped.
    #[must_use]
    pub fn new(bytes: usize, load_factor: f64, keys: usize, start: Offset) -> Self {
        let load_factor =
            if load_factor > 0.0 && load_factor <= 1.0 { load_factor } else { DEFAULT_LOAD_FACTOR };
        let needed = scale(keys, 1.0 / load_factor).saturating_add(1);
        let slots = (bytes / SLOT_BYTES).min(needed).max(2);
        // One slot stays empty, so that probing always terminates.
        let max_entries = scale(slots, load_factor).clamp(1, slots - 1);

        Self {
            slots: vec![[EMPTY; 3]; slots],
            max_entries,
            entries: 0,
            latest: start.plus(-1),
            hashers: [RandomState::new(), RandomState::new()],
        }
    }

    /// Records `offset` for `key`. Returns `false` if the key is new and the map is full.
    pub fn put(&mut self, key: &[u8], offset: Offset) -> bool {
        let hash = self.hash(key);
        let at = self.find(hash);
        let full = self.entries >= self.max_entries;
        let Some(slot) = self.slots.get_mut(at) else { return false };

        if slot[2] == EMPTY {
            if full {
                return false;
            }
            self.entries += 1;
        }

        *slot = [hash.0, hash.1, encode_offset(offset)];
        self.latest = self.latest.max(offset);
        true
    }

    /// The latest offset of `key`, if it is in the map.
    #[must_use]
    pub fn get(&self, key: &[u8]) -> Option<Offset> {
        let slot = self.slots.get(self.find(self.hash(key)))?;
        let offset = slot[2].checked_sub(1)?;
        i64::try_from(offset).ok().map(Offset)
    }

    /// The last offset that the map covers.
    #[must_use]
    pub fn latest(&self) -> Offset {
        self.latest
    }

    /// Marks all offsets up to `offset` as covered.
    pub fn advance_latest(&mut self, offset: Offset) {
        self.latest = self.latest.max(offset);
    }

    /// Number of keys.
    #[must_use]
    pub fn len(&self) -> usize {
        self.entries
    }

    /// Whether there is no key.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.entries == 0
    }

    /// Size of the table in bytes.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.slots.len() * SLOT_BYTES
    }

    /// Fraction of the slots in use, from 0 to 1.
    #[must_use]
    #[expect(clippy::cast_precision_loss, reason = "an approximate ratio is enough")]
    pub fn utilization(&self) -> f64 {
        self.entries as f64 / self.slots.len() as f64
    }

    fn hash(&self, key: &[u8]) -> (u64, u64) {
        let [first, second] = &self.hashers;
        let half = |state: &RandomState| {
            let mut hasher = state.build_hasher();
            hasher.write(key);
            hasher.finish()
        };
        (half(first), half(second))
    }

    /// The slot that has the hash, or the empty one where it belongs.
    fn find(&self, hash: (u64, u64)) -> usize {
        let count = self.slots.len();
        let mut at = usize::try_from(hash.0 % u64::try_from(count).unwrap_or(1)).unwrap_or_default();
        while let Some(slot) = self.slots.get(at) {
            if slot[2] == EMPTY || (slot[0], slot[1]) == hash {
                break;
            }
            at = if at + 1 == count { 0 } else { at + 1 };
        }
        at
    }
}

fn encode_offset(offset: Offset) -> u64 {
    u64::try_from(offset.0).unwrap_or_default().saturating_add(1)
}

#[expect(
    clippy::cast_precision_loss,
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "saturates, and a slot more or less does not matter"
)]
fn scale(count: usize, factor: f64) -> usize {
    (count as f64 * factor) as usize
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::HashMap;

    #[test]
    fn matches_a_hash_map_of_full_keys() {
        let mut map = OffsetMap::new(24 * 1000, 0.9, usize::MAX, Offset(5));
        assert_eq!((map.latest(), map.bytes()), (Offset(4), 24_000));

        let mut model = HashMap::new();
        for i in 0..5_000u64 {
            let key = (i * 7919 % 800).to_be_bytes();
            let offset = Offset(i64::try_from(i).unwrap() + 5);
            assert!(map.put(&key, offset));
            model.insert(key, offset);
        }

        assert_eq!((map.len(), map.latest()), (model.len(), Offset(5004)));
        for (key, offset) in &model {
            assert_eq!(map.get(key), Some(*offset));
        }
        assert_eq!(map.get(b"another"), None);
    }

    #[test]
    fn full_map_only_updates_existing_keys_and_does_not_grow() {
        let mut map = OffsetMap::new(24 * 10, 0.5, usize::MAX, Offset::ZERO);
        let put = |map: &mut OffsetMap, key: u8, offset| map.put(&[key], Offset(offset));
        assert!((0..5).all(|key| put(&mut map, key, i64::from(key))));
        assert!(!put(&mut map, 5, 5));
        assert!(put(&mut map, 3, 6));
        assert_eq!((map.get(&[3]), map.get(&[5]), map.latest()), (Some(Offset(6)), None, Offset(6)));
        assert_eq!((map.bytes(), map.len()), (240, 5));

        let mut full = OffsetMap::new(24 * 4, 1.0, usize::MAX, Offset::ZERO);
        assert!((0..3).all(|key| put(&mut full, key, 1)) && !put(&mut full, 9, 1));
        assert_eq!(full.get(&[200]), None, "probing terminates");
    }

    #[test]
    fn size_is_limited_by_the_possible_key_count() {
        assert!(OffsetMap::new(128 << 20, 0.9, 1000, Offset::ZERO).bytes() < 30_000);

        let mut one = OffsetMap::new(0, 0.9, 0, Offset::ZERO);
        assert!(one.put(b"k", Offset(1)), "at least one key always fits");
    }
}
