//! The grants that a cluster's users were last reconciled with. Pure.
//!
//! A `KafkaTenant` has no finalizer, so this is how the operator finds out that a grant has ended.

use crate::tenant::{grants::Grants, withdrawals::NamespaceGrant};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The recorded grants, and the removals that are not finished.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct GrantRecord {
    /// The UID of the `KafkaCluster`.
    pub cluster: String,
    /// Its cluster ID in Kafka.
    pub cluster_id: String,
    /// Whether the record has been through a restore, so that it may lack users.
    pub is_restored: bool,
    /// When this cluster first read the teams' notes of deleted users, in Unix seconds.
    pub notes_read_at: i64,
    /// The grants in effect.
    pub granted: BTreeSet<NamespaceGrant>,
    /// Removed grants that may not be noted in Kafka yet.
    pub withdrawn: BTreeSet<NamespaceGrant>,
    /// Prefixes that have lost all their namespaces. Their users without a resource are to be revoked.
    pub ended: BTreeSet<String>,
}

impl GrantRecord {
    /// Whether there is nothing to store.
    pub fn is_empty(&self) -> bool {
        self.granted.is_empty() && self.withdrawn.is_empty()
    }

    /// The record once `grants` are in effect. A prefix without a known owner stays as it is.
    pub fn follow(&self, grants: &Grants) -> Self {
        let mut granted: BTreeSet<_> =
            self.granted.iter().filter(|grant| grants.is_undecided(&grant.prefix)).cloned().collect();
        for tenant in grants.tenants() {
            let grant = |namespace| NamespaceGrant { prefix: tenant.spec.prefix.clone(), namespace };
            granted.extend(tenant.spec.namespaces.iter().cloned().map(grant));
        }
        let withdrawn: BTreeSet<_> =
            self.granted.union(&self.withdrawn).filter(|grant| !granted.contains(*grant)).cloned().collect();

        // A team that receives an ended prefix does not keep the previous team's users alive.
        let previous = self.granted.iter().filter(|grant| !self.ended.contains(&grant.prefix));
        let mut ended: BTreeSet<_> = withdrawn.iter().map(|grant| grant.prefix.clone()).collect();
        for grant in previous.chain(&self.withdrawn) {
            if granted.contains(grant) || grants.find(&grant.namespace, &grant.prefix).is_some() {
                ended.remove(&grant.prefix);
            }
        }
        Self {
            cluster: self.cluster.clone(),
            cluster_id: self.cluster_id.clone(),
            is_restored: self.is_restored,
            notes_read_at: self.notes_read_at,
            granted,
            withdrawn,
            ended,
        }
    }

    /// Whether a name, without `CN=`, has a prefix that has ended.
    pub fn has_ended(&self, name: &str) -> bool {
        self.ended.iter().any(|prefix| name.starts_with(prefix) && !self.is_narrowed_to(prefix, name))
    }

    /// Whether a namespace that has lost `prefix` has a longer one that still covers `name`.
    fn is_narrowed_to(&self, prefix: &str, name: &str) -> bool {
        self.granted.iter().filter(|grant| name.starts_with(&grant.prefix)).any(|grant| {
            self.withdrawn
                .contains(&NamespaceGrant { prefix: prefix.to_owned(), namespace: grant.namespace.clone() })
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::{secured_cluster, tenant};
    use ottla_quorum::MetadataImage;
    use serde_json::json;

    fn grants(prefix: &str, namespaces: &[&str]) -> Grants {
        let tenants = vec![tenant("red", 0, &json!({"prefix": prefix, "namespaces": namespaces}))];
        Grants::new(&secured_cluster(), tenants, &MetadataImage::default())
    }

    #[test]
    fn a_prefix_ends_when_none_of_its_namespaces_keeps_it() {
        let first = grants("red.eu.", &["a", "b"]);
        let record = GrantRecord::default().follow(&first);

        for (changed, withdrawn, has_ended) in [
            (grants("red.eu.", &["a"]), 1, false),
            (grants("red.", &["a"]), 2, false),
            (grants("red.eu.", &[]), 2, true),
            (grants("red.eu.", &["c"]), 2, true),
        ] {
            let next = record.follow(&changed);
            assert_eq!(next.withdrawn.len(), withdrawn);
            assert_eq!(next.has_ended("red.eu.app"), has_ended);
            assert_eq!(next.follow(&changed), next);
            assert!(!next.follow(&first).has_ended("red.eu.app"), "the removal was undone in time");
        }
    }

    #[test]
    fn a_narrower_prefix_ends_only_the_names_outside_it() {
        let record = GrantRecord::default().follow(&grants("red.", &["a"]));

        let narrowed = record.follow(&grants("red.eu.", &["a"]));
        assert!(narrowed.has_ended("red.us.app"));
        assert!(!narrowed.has_ended("red.eu.app"));

        assert!(record.follow(&grants("red.eu.", &["b"])).has_ended("red.eu.app"));
    }
}
