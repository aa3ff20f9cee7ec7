//! An ordered map whose clones share their entries, so that a change to an image costs the same whatever the
//! number of topics.

use std::cmp::Ordering;
use std::sync::Arc;

/// A change copies one chunk of up to 32 entries, and the path to it.
pub(super) type SharedMap<K, V> = immutable_chunkmap::map::Map<K, V, 32>;

/// A key with its old and new value.
pub(super) type Change<'a, K, V> = (&'a K, Option<&'a Arc<V>>, Option<&'a Arc<V>>);

/// The entries that the maps do not share, in order. The values of such an entry may still be equal.
pub(super) fn changes<'a, K: Ord + Clone, V>(
    old: &'a SharedMap<K, Arc<V>>,
    new: &'a SharedMap<K, Arc<V>>,
) -> Vec<Change<'a, K, V>> {
    let mut changes = Vec::new();
    if std::ptr::eq(old, new) {
        return changes;
    }

    let mut old = old.into_iter().peekable();
    let mut new = new.into_iter().peekable();
    loop {
        let (key, order) = match (old.peek(), new.peek()) {
            (None, None) => return changes,
            (Some((before, _)), Some((after, _))) if std::ptr::eq(*before, *after) => {
                (*after, Ordering::Equal)
            }
            (Some((before, _)), Some((after, _))) => (*before.min(after), before.cmp(after)),
            (Some((before, _)), None) => (*before, Ordering::Less),
            (None, Some((after, _))) => (*after, Ordering::Greater),
        };

        let before = old.next_if(|_| order.is_le()).map(|(_, value)| value);
        let after = new.next_if(|_| order.is_ge()).map(|(_, value)| value);
        if before.map(Arc::as_ptr) != after.map(Arc::as_ptr) {
            changes.push((key, before, after));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    proptest! {
        /// Brokers delete the topics that `changes` reports as gone, so the library is checked, too.
        #[test]
        fn maps_and_their_changes_match_a_btree_map(rounds in vec(vec((0..400_u16, 0..4_u8), 0..200), 1..8)) {
            let (mut map, mut model, mut value) = (SharedMap::new(), BTreeMap::new(), 0);
            for round in rounds {
                let (old_map, old_model) = (map.clone(), model.clone());
                for (key, operation) in round {
                    value += 1;
                    let (replaced, expected) = match operation {
                        0 => (map.remove_cow(&key), model.remove(&key)),
                        1 => (
                            map.get_mut_cow(&key).map(|slot| std::mem::replace(slot, Arc::new(value))),
                            model.get_mut(&key).map(|slot| std::mem::replace(slot, Arc::new(value))),
                        ),
                        _ => (map.insert_cow(key, Arc::new(value)), model.insert(key, Arc::new(value))),
                    };
                    prop_assert_eq!(replaced, expected);
                    prop_assert!(map.range(key..).take(40).eq(model.range(key..).take(40)));
                }
                prop_assert_eq!(map.len(), model.len());
                prop_assert!(map.into_iter().eq(&model) && old_map.into_iter().eq(&old_model));
                let keys = Vec::from_iter(0..400);
                let all = keys.iter().map(|key| (key, old_model.get(key), model.get(key)));
                prop_assert_eq!(changes(&old_map, &map), Vec::from_iter(all.filter(|change| change.1 != change.2)));
            }
        }
    }
}
