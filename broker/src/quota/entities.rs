//! Per-entity quota state, with eviction of idle entities. An entity is a user, a client ID or an IP address.

use std::collections::HashMap;
use std::hash::Hash;

/// The minimum number of entities at which idle ones are evicted.
const MIN_SWEEP_SIZE: usize = 1024;

/// The state of each quota entity.
#[derive(Debug)]
pub(super) struct QuotaEntities<K, V> {
    states: HashMap<K, V>,
    /// The number of entities that triggers the next eviction.
    sweep_at: usize,
}

impl<K, V> Default for QuotaEntities<K, V> {
    fn default() -> Self {
        Self { states: HashMap::new(), sweep_at: MIN_SWEEP_SIZE }
    }
}

impl<K: Eq + Hash, V: Default> QuotaEntities<K, V> {
    /// Returns the entity's state, creating it if needed. Evicts idle entities first if `sweep_at` is
    /// reached.
    pub(super) fn get_or_create(&mut self, entity: K, is_idle: impl Fn(&mut V) -> bool) -> &mut V {
        if self.states.len() >= self.sweep_at {
            self.states.retain(|_, state| !is_idle(state));
            self.sweep_at = MIN_SWEEP_SIZE.max(self.states.len() * 2);
        }
        self.states.entry(entity).or_default()
    }

    /// The entity's state, if there is one.
    pub(super) fn get_mut(&mut self, entity: &K) -> Option<&mut V> {
        self.states.get_mut(entity)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn evicts_idle_entities() {
        let mut entities: QuotaEntities<usize, usize> = QuotaEntities::default();
        for entity in 0..100_000 {
            *entities.get_or_create(entity, |state| *state % 100 > 0) = entity;
        }
        assert!((1000..4 * MIN_SWEEP_SIZE).contains(&entities.states.len()), "{}", entities.states.len());
        assert_eq!(entities.get_mut(&500).copied(), Some(500));
    }
}
