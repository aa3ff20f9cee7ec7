//! The last offset of each key, in bounded memory.
//!
//! An open-addressing hash table with 24 bytes per slot. It stores a 128-bit hash instead of the key. The
//! hash is randomly keyed, so that clients cannot craft collisions.

use crate::types::Offset;
use std::fmt;
use std::hash::{BuildHasher, DefaultHasher, Hasher, RandomState};
use std::io::{self, Write};

/// Kafka's default of `log.cleaner.io.buffer.load.factor`.
pub const DEFAULT_LOAD_FACTOR: f64 = 0.9;

/// The two halves of the hash, and the offset plus one. An empty slot is all zeros.
type Slot = [u64; 3];

const SLOT_BYTES: usize = size_of::<Slot>();
const EMPTY: u64 = 0;

/// The two halves of a key's hash.
pub(super) type KeyHash = (u64, u64);

/// The random hash function of one map.
#[derive(Clone, Debug, Default)]
pub(super) struct KeyHashing(RandomState);

/// Hashes one key, which may arrive in any number of pieces.
pub(super) struct KeyHasher(DefaultHasher);

impl KeyHashing {
    #[inline]
    pub(super) fn start(&self) -> KeyHasher {
        KeyHasher(self.0.build_hasher())
    }
}

impl KeyHasher {
    /// SipHash has 256 bits of state, so one more byte gives an independent second half.
    #[inline]
    pub(super) fn finish(mut self) -> KeyHash {
        let first = self.0.finish();
        self.0.write_u8(0);
        (first, self.0.finish())
    }
}

impl Write for KeyHasher {
    #[inline]
    fn write(&mut self, piece: &[u8]) -> io::Result<usize> {
        self.0.write(piece);
        Ok(piece.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Maps keys to their latest offsets. Untouched pages use no physical memory.
pub(super) struct OffsetMap {
    slots: Vec<Slot>,
    max_entries: usize,
    entries: usize,
    latest: Offset,
    hashing: KeyHashing,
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
    pub(super) fn new(bytes: usize, load_factor: f64, keys: usize, start: Offset) -> Self {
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
            hashing: KeyHashing::default(),
        }
    }

    /// The hash function for the keys of this map.
    pub(super) fn hashing(&self) -> &KeyHashing {
        &self.hashing
    }

    /// Records `offset` for a key. Returns `false` if the key is new and the map is full.
    pub(super) fn put(&mut self, hash: KeyHash, offset: Offset) -> bool {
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

    /// The latest offset of a key, if it is in the map.
    pub(super) fn get(&self, hash: KeyHash) -> Option<Offset> {
        let slot = self.slots.get(self.find(hash))?;
        let offset = slot[2].checked_sub(1)?;
        i64::try_from(offset).ok().map(Offset)
    }

    /// Loads the slots of keys that are about to be used. Each is a cache miss, and in this loop the CPU
    /// waits for all of them at once.
    pub(super) fn prefetch(&self, keys: impl Iterator<Item = KeyHash>) {
        let slots = keys.filter_map(|hash| self.slots.get(self.first_slot(hash)));
        std::hint::black_box(slots.fold(0, |all, slot| all ^ slot[0] ^ slot[2]));
    }

    /// The last offset that the map covers.
    pub(super) fn latest(&self) -> Offset {
        self.latest
    }

    /// Marks all offsets up to `offset` as covered.
    pub(super) fn advance_latest(&mut self, offset: Offset) {
        self.latest = self.latest.max(offset);
    }

    /// Size of the table in bytes.
    pub(super) fn bytes(&self) -> usize {
        self.slots.len() * SLOT_BYTES
    }

    /// Fraction of the slots in use, from 0 to 1.
    #[expect(clippy::cast_precision_loss, reason = "an approximate ratio is enough")]
    pub(super) fn utilization(&self) -> f64 {
        self.entries as f64 / self.slots.len() as f64
    }

    /// The slot that has the hash, or the empty one where it belongs.
    fn find(&self, hash: KeyHash) -> usize {
        let count = self.slots.len();
        let mut at = self.first_slot(hash);
        while let Some(slot) = self.slots.get(at) {
            if slot[2] == EMPTY || (slot[0], slot[1]) == hash {
                break;
            }
            at = if at + 1 == count { 0 } else { at + 1 };
        }
        at
    }

    /// Scales the hash to the table's size, which is faster than a remainder.
    fn first_slot(&self, hash: KeyHash) -> usize {
        let scaled = (u128::from(hash.0) * self.slots.len() as u128) >> u64::BITS;
        usize::try_from(scaled).unwrap_or_default()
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

    impl OffsetMap {
        fn hash(&self, pieces: &[&[u8]]) -> KeyHash {
            let mut hasher = self.hashing.start();
            for piece in pieces.iter() {
                hasher.write_all(piece).unwrap();
            }
            hasher.finish()
        }

        fn put_key(&mut self, key: &[u8], offset: Offset) -> bool {
            self.put(self.hash(&[key]), offset)
        }

        fn get_key(&self, key: &[u8]) -> Option<Offset> {
            self.get(self.hash(&[key]))
        }
    }

    /// The standard library does not promise this, but compaction depends on it.
    #[test]
    fn a_hash_does_not_depend_on_where_the_key_is_split() {
        let map = OffsetMap::new(0, 0.9, 0, Offset::ZERO);
        let key: Vec<u8> = (0..70).collect();
        let whole = map.hash(&[&key]);
        assert_ne!(whole.0, whole.1);

        for first in 0..key.len() {
            for second in first..key.len() {
                assert_eq!(map.hash(&[&key[..first], &key[first..second], &key[second..]]), whole);
            }
        }
    }

    #[test]
    fn matches_a_hash_map_of_full_keys() {
        let mut map = OffsetMap::new(24 * 1000, 0.9, usize::MAX, Offset(5));
        assert_eq!((map.latest(), map.bytes()), (Offset(4), 24_000));

        let mut model = HashMap::new();
        for i in 0..5_000u64 {
            let key = (i * 7919 % 800).to_be_bytes();
            let offset = Offset(i64::try_from(i).unwrap() + 5);
            assert!(map.put_key(&key, offset));
            model.insert(key, offset);
        }

        assert_eq!((map.entries, map.latest()), (model.len(), Offset(5004)));
        for (key, offset) in &model {
            assert_eq!(map.get_key(key), Some(*offset));
        }
        assert_eq!(map.get_key(b"another"), None);
    }

    #[test]
    fn full_map_only_updates_existing_keys_and_does_not_grow() {
        let mut map = OffsetMap::new(24 * 10, 0.5, usize::MAX, Offset::ZERO);
        let put = |map: &mut OffsetMap, key: u8, offset| map.put_key(&[key], Offset(offset));
        assert!((0..5).all(|key| put(&mut map, key, i64::from(key))));
        assert!(!put(&mut map, 5, 5));
        assert!(put(&mut map, 3, 6));
        assert_eq!((map.get_key(&[3]), map.get_key(&[5]), map.latest()), (Some(Offset(6)), None, Offset(6)));
        assert_eq!((map.bytes(), map.entries), (240, 5));

        let mut full = OffsetMap::new(24 * 4, 1.0, usize::MAX, Offset::ZERO);
        assert!((0..3).all(|key| put(&mut full, key, 1)) && !put(&mut full, 9, 1));
        assert_eq!(full.get_key(&[200]), None, "probing terminates");
    }

    #[test]
    fn size_is_limited_by_the_possible_key_count() {
        assert!(OffsetMap::new(128 << 20, 0.9, 1000, Offset::ZERO).bytes() < 30_000);

        let mut one = OffsetMap::new(0, 0.9, 0, Offset::ZERO);
        assert!(one.put_key(b"k", Offset(1)), "at least one key always fits");
    }
}
