//! Limits duplicate entries, so that a small request cannot cause a huge response.

use std::collections::HashMap;
use std::hash::Hash;

const MAX_OCCURRENCES: usize = 16;

/// How often each key has occurred so far.
pub(super) type Occurrences<K> = HashMap<K, usize>;

/// Keeps at most [`MAX_OCCURRENCES`] entries per key. More would give the client no new information. Entries
/// without a key are always kept.
pub(super) fn limit<T, K: Eq + Hash>(entries: &mut Vec<T>, key: impl Fn(&T) -> Option<K>) {
    limit_with(&mut Occurrences::new(), entries, key);
}

/// As [`limit`], for entries that are spread over several lists.
pub(super) fn limit_with<T, K: Eq + Hash>(
    occurrences: &mut Occurrences<K>,
    entries: &mut Vec<T>,
    key: impl Fn(&T) -> Option<K>,
) {
    entries.retain(|entry| {
        let Some(key) = key(entry) else { return true };
        let count = occurrences.entry(key).or_default();
        *count += 1;
        *count <= MAX_OCCURRENCES
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_duplicates_and_preserves_order() {
        let mut entries: Vec<u8> = [vec![1, 2], vec![1; 100], vec![0; 30], vec![3, 2]].concat();
        limit(&mut entries, |entry| (*entry > 0).then_some(*entry));
        assert_eq!(entries, [vec![1, 2], vec![1; 15], vec![0; 30], vec![3, 2]].concat());
    }
}
