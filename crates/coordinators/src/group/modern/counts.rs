//! A multiset: reference counts by key.

use std::collections::BTreeMap;

/// Keys with a count above zero.
#[derive(Debug, Clone)]
pub(in crate::group) struct Counts<K>(BTreeMap<K, u32>);

impl<K: Ord + Clone> Counts<K> {
    /// Increments the counts of `new`, and decrements the counts of `old`.
    pub(in crate::group) fn replace<'a>(
        &mut self,
        old: impl IntoIterator<Item = &'a K>,
        new: impl IntoIterator<Item = &'a K>,
    ) where
        K: 'a,
    {
        for key in new {
            *self.0.entry(key.clone()).or_default() += 1;
        }
        for key in old {
            match self.0.get_mut(key) {
                Some(count) if *count > 1 => *count -= 1,
                _ => drop(self.0.remove(key)),
            }
        }
    }

    pub(in crate::group) fn get(&self, key: &K) -> u32 {
        self.0.get(key).copied().unwrap_or(0)
    }

    pub(in crate::group) fn contains(&self, key: &K) -> bool {
        self.0.contains_key(key)
    }

    pub(in crate::group) fn keys(&self) -> impl Iterator<Item = &K> {
        self.0.keys()
    }
}

impl<K> Default for Counts<K> {
    fn default() -> Self {
        Self(BTreeMap::new())
    }
}
