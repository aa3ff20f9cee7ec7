//! The `deletionPolicy` that `KafkaTopic`s had when they were deleted. Only the watch's delete event has it
//! reliably: the stored list of deletable topics can miss a last-moment change to `Retain`.

use crate::triggers::ClusterKey;
use ottla_api::DeletionPolicy;
use std::{
    collections::{BTreeMap, HashMap},
    mem,
};

/// The policies by Kafka topic name. For a tenant's resource, the key is prefixed with its namespace.
pub type FinalPolicies = BTreeMap<String, DeletionPolicy>;

/// Deletions that no reconciliation has processed yet. A standby keeps the recent ones in case it becomes the
/// leader.
#[derive(Debug, Default)]
pub struct ObservedDeletions {
    recent: HashMap<ClusterKey, FinalPolicies>,
    older: HashMap<ClusterKey, FinalPolicies>,
}

impl ObservedDeletions {
    /// Records the deletion of a `KafkaTopic`.
    pub fn insert(&mut self, cluster: &ClusterKey, topic: &str, policy: DeletionPolicy) {
        self.recent.entry(cluster.clone()).or_default().insert(topic.to_owned(), policy);
    }

    /// Discards a deletion because the topic has a `KafkaTopic` again.
    pub fn remove(&mut self, cluster: &ClusterKey, topic: &str) {
        for all in [&mut self.recent, &mut self.older] {
            all.get_mut(cluster).and_then(|policies| policies.remove(topic));
        }
    }

    /// Removes and returns the deletions of a cluster.
    pub fn take(&mut self, cluster: &ClusterKey) -> FinalPolicies {
        let mut policies = self.older.remove(cluster).unwrap_or_default();
        policies.extend(self.recent.remove(cluster).unwrap_or_default());
        policies
    }

    /// Drops the deletions from before the previous call.
    pub fn expire(&mut self) {
        self.older = mem::take(&mut self.recent);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_latest_deletion_counts_until_it_expires() {
        let key = ClusterKey { namespace: "shop".into(), name: "demo".into() };
        let mut deletions = ObservedDeletions::default();

        deletions.insert(&key, "expired", DeletionPolicy::Delete);
        deletions.expire();
        for topic in ["a", "b", "back"] {
            deletions.insert(&key, topic, DeletionPolicy::Delete);
        }
        deletions.expire();
        deletions.insert(&key, "b", DeletionPolicy::Retain);
        deletions.remove(&key, "back");

        let expected = [("a".into(), DeletionPolicy::Delete), ("b".into(), DeletionPolicy::Retain)];
        assert_eq!(deletions.take(&key), expected.into());
        assert!(deletions.take(&key).is_empty());
    }
}
