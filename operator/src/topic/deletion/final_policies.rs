//! The `deletionPolicy` that `KafkaTopic`s had when they were deleted. Only the watch's delete event has it
//! reliably: the stored list of deletable topics can miss a last-moment change to `Retain`.

use crate::{topic::resource::Topic, triggers::ClusterKey};
use ottla_api::DeletionPolicy;
use std::{
    collections::{BTreeMap, HashMap},
    mem,
};

/// What a deleted resource asked for its topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FinalPolicy {
    /// It had `Delete`, or it had no policy and had created the topic.
    Delete,
    /// It had `Retain`.
    Retain,
    /// It had no policy and had not created the topic, so the topic is kept.
    Adopted,
}

impl FinalPolicy {
    /// The policy of a resource in a delete event.
    pub fn of(topic: &Topic) -> Self {
        match topic.deletion_policy {
            Some(DeletionPolicy::Delete) => Self::Delete,
            Some(DeletionPolicy::Retain) => Self::Retain,
            None if topic.status_digest.origin().is_created() => Self::Delete,
            None => Self::Adopted,
        }
    }
}

/// The policies by Kafka topic name. For a tenant's resource, the key is prefixed with its namespace.
pub type FinalPolicies = BTreeMap<String, FinalPolicy>;

/// Deletions that no reconciliation has processed yet. A standby keeps the recent ones in case it becomes the
/// leader.
#[derive(Debug, Default)]
pub struct ObservedDeletions {
    recent: HashMap<ClusterKey, FinalPolicies>,
    older: HashMap<ClusterKey, FinalPolicies>,
}

impl ObservedDeletions {
    /// Records the deletion of a `KafkaTopic`.
    pub fn insert(&mut self, cluster: &ClusterKey, topic: &str, policy: FinalPolicy) {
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

        deletions.insert(&key, "expired", FinalPolicy::Delete);
        deletions.expire();
        for topic in ["a", "b", "back"] {
            deletions.insert(&key, topic, FinalPolicy::Delete);
        }
        deletions.expire();
        deletions.insert(&key, "b", FinalPolicy::Retain);
        deletions.remove(&key, "back");

        let expected = [("a".into(), FinalPolicy::Delete), ("b".into(), FinalPolicy::Retain)];
        assert_eq!(deletions.take(&key), expected.into());
        assert!(deletions.take(&key).is_empty());
    }
}
