//! The grants as of the last user reconciliation. A grant is a namespace's permission to use a
//! `KafkaTenant`'s prefix. Does no I/O.
//!
//! A `KafkaTenant` has no finalizer, so the operator detects revoked grants by comparing with this record.

use crate::tenant::{grants::Grants, withdrawals::NamespaceGrant};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The active grants, and the revocations that are still in progress.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct GrantRecord {
    /// The UID of the `KafkaCluster`.
    pub cluster: String,
    /// Its cluster ID in Kafka.
    pub cluster_id: String,
    /// Whether the record has been through a restore, so that it may lack users.
    pub is_restored: bool,
    /// When this cluster first read the deleted-user lists in the tenants' namespaces, in Unix seconds.
    #[serde(rename = "notesReadAt")]
    pub deleted_users_read_at: i64,
    /// The grants in effect.
    pub granted: BTreeSet<NamespaceGrant>,
    /// Revoked grants whose tombstones may not be in Kafka yet.
    pub withdrawn: BTreeSet<NamespaceGrant>,
    /// Revoked prefixes, which have lost all their namespaces. Their users without a `KafkaUser` must be
    /// revoked too.
    #[serde(rename = "ended")]
    pub revoked_prefixes: BTreeSet<String>,
}

impl GrantRecord {
    /// Whether there is nothing to store.
    pub fn is_empty(&self) -> bool {
        self.granted.is_empty() && self.withdrawn.is_empty()
    }

    /// Returns the record updated to the current `grants`. A prefix whose owner is ambiguous is left
    /// unchanged.
    pub fn updated_to(&self, grants: &Grants) -> Self {
        let mut granted: BTreeSet<_> =
            self.granted.iter().filter(|grant| grants.is_owner_ambiguous(&grant.prefix)).cloned().collect();
        for tenant in grants.tenants() {
            let grant = |namespace| NamespaceGrant { prefix: tenant.spec.prefix.clone(), namespace };
            granted.extend(tenant.spec.namespaces.iter().cloned().map(grant));
        }
        let withdrawn: BTreeSet<_> =
            self.granted.union(&self.withdrawn).filter(|grant| !granted.contains(*grant)).cloned().collect();

        // Giving a revoked prefix to other namespaces does not cancel the revocation of its previous users.
        let previous = self.granted.iter().filter(|grant| !self.revoked_prefixes.contains(&grant.prefix));
        let mut revoked_prefixes: BTreeSet<_> = withdrawn.iter().map(|grant| grant.prefix.clone()).collect();
        for grant in previous.chain(&self.withdrawn) {
            if granted.contains(grant) || grants.find(&grant.namespace, &grant.prefix).is_some() {
                revoked_prefixes.remove(&grant.prefix);
            }
        }
        Self {
            cluster: self.cluster.clone(),
            cluster_id: self.cluster_id.clone(),
            is_restored: self.is_restored,
            deleted_users_read_at: self.deleted_users_read_at,
            granted,
            withdrawn,
            revoked_prefixes,
        }
    }

    /// Whether a user name, without `CN=`, has a revoked prefix.
    pub fn has_revoked_prefix(&self, name: &str) -> bool {
        self.revoked_prefixes
            .iter()
            .any(|prefix| name.starts_with(prefix) && !self.is_narrowed_to(prefix, name))
    }

    /// Whether a namespace that has lost `prefix` now has a longer prefix that still covers `name`.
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
    fn prefix_is_revoked_when_none_of_its_namespaces_keeps_it() {
        let first = grants("red.eu.", &["a", "b"]);
        let record = GrantRecord::default().updated_to(&first);

        for (changed, withdrawn, is_revoked) in [
            (grants("red.eu.", &["a"]), 1, false),
            (grants("red.", &["a"]), 2, false),
            (grants("red.eu.", &[]), 2, true),
            (grants("red.eu.", &["c"]), 2, true),
        ] {
            let next = record.updated_to(&changed);
            assert_eq!(next.withdrawn.len(), withdrawn);
            assert_eq!(next.has_revoked_prefix("red.eu.app"), is_revoked);
            assert_eq!(next.updated_to(&changed), next);
            assert!(
                !next.updated_to(&first).has_revoked_prefix("red.eu.app"),
                "the removal was undone in time"
            );
        }
    }

    #[test]
    fn narrowing_a_prefix_revokes_only_the_names_outside_it() {
        let record = GrantRecord::default().updated_to(&grants("red.", &["a"]));

        let narrowed = record.updated_to(&grants("red.eu.", &["a"]));
        assert!(narrowed.has_revoked_prefix("red.us.app"));
        assert!(!narrowed.has_revoked_prefix("red.eu.app"));

        assert!(record.updated_to(&grants("red.eu.", &["b"])).has_revoked_prefix("red.eu.app"));
    }
}
