//! Determines a cluster's active tenants, and the tenant that a topic or user name belongs to. A
//! `KafkaTenant` grants namespaces the use of all names with its prefix. Does no I/O.
//!
//! The prefixes of active tenants never overlap, so a name has at most one tenant.

use super::prefixes::{self, PrefixOwnership};
use crate::{
    cluster::spec::{enforcement, protections},
    ownership::{OwnedKind, OwnerRecords},
    triggers::ClusterKey,
};
use kube::ResourceExt;
use ottla_api::{
    KafkaCluster, KafkaTenant,
    cluster::EnforcementMode,
    conditions::Outcome,
    reasons::topic::{NOT_PERMITTED, TENANTS_UNKNOWN},
    tenant::TenantUsage,
};
use ottla_quorum::MetadataImage;
use std::{collections::BTreeMap, ops::Bound};

/// The tenants of one cluster.
#[derive(Clone, Debug)]
pub struct Grants {
    cluster: ClusterKey,
    by_prefix: BTreeMap<String, KafkaTenant>,
    /// Tenants that are inactive because of a prefix conflict, each with its condition message.
    pub overlapping: Vec<(KafkaTenant, String)>,
    /// The prefixes whose owner is ambiguous: several tenants use them, and none is recorded as the owner.
    ambiguous_prefixes: Vec<String>,
    /// The owners of conflicting prefixes. They must be saved before a tenant's resources are applied.
    pub owners: OwnerRecords,
    /// Set to the reason if the cluster does not enforce ACLs. Tenants' resources are then not applied.
    pub suspension: Option<String>,
    /// `spec.authorization.superUsers`.
    pub super_users: Vec<String>,
}

impl Grants {
    /// Resolves prefix conflicts. Among tenants whose prefixes overlap, at most one is active.
    pub fn new(cluster: &KafkaCluster, mut tenants: Vec<KafkaTenant>, image: &MetadataImage) -> Self {
        let mut grants = Self {
            cluster: ClusterKey::of(cluster),
            by_prefix: BTreeMap::new(),
            overlapping: Vec::new(),
            ambiguous_prefixes: Vec::new(),
            owners: OwnerRecords::read(OwnedKind::Prefix, image),
            suspension: suspension_reason(cluster),
            super_users: cluster
                .spec
                .authorization
                .iter()
                .flat_map(|authorization| &authorization.super_users)
                .cloned()
                .collect(),
        };

        tenants.retain(|tenant| tenant.metadata.deletion_timestamp.is_none());
        let verdicts = prefixes::assign(&mut tenants, &mut grants.owners, image);
        for (tenant, verdict) in tenants.into_iter().zip(verdicts) {
            let prefix = tenant.spec.prefix.clone();
            match verdict {
                PrefixOwnership::Owner => drop(grants.by_prefix.insert(prefix, tenant)),
                PrefixOwnership::Rejected(message) => grants.overlapping.push((tenant, message)),
                PrefixOwnership::Ambiguous(message) => {
                    grants.ambiguous_prefixes.push(prefix);
                    grants.overlapping.push((tenant, message));
                }
            }
        }
        grants
    }

    /// The active tenants.
    pub fn tenants(&self) -> impl Iterator<Item = &KafkaTenant> {
        self.by_prefix.values()
    }

    /// The tenant that lets `namespace` use `name`.
    pub fn find(&self, namespace: &str, name: &str) -> Option<&KafkaTenant> {
        self.tenant_of_name(name).filter(|tenant| tenant.includes(namespace))
    }

    /// The active tenant whose prefix matches `name`.
    pub fn tenant_of_name(&self, name: &str) -> Option<&KafkaTenant> {
        let (prefix, tenant) =
            self.by_prefix.range::<str, _>((Bound::Unbounded, Bound::Included(name))).next_back()?;
        name.starts_with(prefix).then_some(tenant)
    }

    /// Whether several tenants claim the prefix of `name`, and none is known to own it. Nothing under such a
    /// prefix may be changed or revoked.
    pub fn is_owner_ambiguous(&self, name: &str) -> bool {
        self.ambiguous_prefixes.iter().any(|prefix| name.starts_with(prefix))
            && self.tenant_of_name(name).is_none()
    }

    /// Whether the owner of the prefix of `name` is ambiguous, and one of the competing tenants includes
    /// `namespace`.
    pub fn is_owner_ambiguous_for(&self, namespace: &str, name: &str) -> bool {
        self.is_owner_ambiguous(name)
            && self
                .overlapping
                .iter()
                .any(|(tenant, _)| tenant.includes(namespace) && name.starts_with(&tenant.spec.prefix))
    }

    /// The condition of a resource for which [`Self::find`] returns no tenant. `field` is the spec field that
    /// contains `name`.
    pub fn rejection(&self, namespace: &str, name: &str, field: &str) -> Outcome {
        let matching_tenants = self.tenants().filter(|tenant| tenant.includes(namespace));
        let prefixes =
            Vec::from_iter(matching_tenants.map(|tenant| tenant.spec.prefix.as_str())).join(" or ");
        let ClusterKey { namespace: cluster_namespace, name: cluster } = &self.cluster;

        let message = match prefixes.is_empty() {
            _ if self.is_owner_ambiguous_for(namespace, name) => format!(
                "{field}: several KafkaTenants in namespace {cluster_namespace} claim the prefix of {name}, so nothing \
                 under it is changed; ask the cluster's owner to resolve the conflict"
            ),
            true => format!(
                "spec.clusterNamespace: no KafkaTenant in namespace {cluster_namespace} grants namespace {namespace} \
                 access to KafkaCluster {cluster}; ask the cluster's owner for one"
            ),
            false => format!(
                "{field}: {name} does not start with {prefixes}, as namespace {namespace} must on KafkaCluster \
                 {cluster}; create the resource again with such a name"
            ),
        };
        Outcome::degraded(NOT_PERMITTED, message, false)
    }
}

/// The condition of a resource from another namespace while its cluster's tenants are unknown.
pub fn tenants_unknown(cluster: &ClusterKey) -> Outcome {
    let message = format!(
        "the operator has not read the KafkaTenants in namespace {} yet; if this persists, check their \
         conditions and the operator's log",
        cluster.namespace
    );
    Outcome::progressing(TENANTS_UNKNOWN, message)
}

/// The topics and partitions under a prefix, whether they have a resource or not.
pub fn topic_usage(image: &MetadataImage, prefix: &str) -> TenantUsage {
    let mut usage = TenantUsage::default();
    for topic in image.topics.with_prefix(prefix) {
        usage.topics += 1;
        usage.partitions += i64::try_from(topic.partitions.len()).unwrap_or_default();
    }
    usage
}

fn suspension_reason(cluster: &KafkaCluster) -> Option<String> {
    let security = cluster.status.as_ref().and_then(|status| status.security.as_ref());
    let stage = security.and_then(|security| security.protections.get(protections::AUTHORIZATION));
    let weakening_override = security
        .and_then(|security| security.overrides.iter().find(|entry| enforcement::weakens_acls(entry)));

    let problem = match (&cluster.spec.authorization, stage) {
        (None, _) => "it has no spec.authorization",
        (_, Some(EnforcementMode::Enforced)) => weakening_override?,
        _ => "status.security.protections.authorization is not Enforced yet",
    };
    Some(format!(
        "KafkaCluster {} must enforce ACLs before tenants can make changes, but {problem}",
        cluster.name_any()
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::{secured_cluster, tenant};
    use serde_json::json;

    #[test]
    fn the_older_of_two_new_tenants_gets_an_unused_prefix() {
        for (prefix, overlaps) in [("shop.eu.", true), ("shop_", true), ("shop.", true), ("shop-", false)] {
            let tenants = vec![tenant("a", 1, &json!({"prefix": prefix})), tenant("shop", 2, &json!({}))];
            let grants = Grants::new(&secured_cluster(), tenants, &MetadataImage::default());
            assert_eq!(grants.overlapping.len(), usize::from(overlaps), "{prefix}");
            assert_eq!(grants.find("a", &format!("{prefix}x")).is_some(), !overlaps, "{prefix}");
            assert!(grants.find("shop", "shop.x").is_some());
        }
    }

    #[test]
    fn a_rejection_names_the_missing_grant_or_the_prefix() {
        let grants =
            Grants::new(&secured_cluster(), vec![tenant("red", 0, &json!({}))], &MetadataImage::default());
        assert!(grants.find("red", "blue.x").or(grants.find("red", "reda")).is_none());
        assert!(grants.rejection("red", "blue.x", "f").message.contains("blue.x does not start with red."));
        assert!(grants.find("blue", "red.x").is_none());
        assert!(grants.rejection("blue", "red.x", "f").message.contains("grants namespace blue"));
    }

    #[test]
    fn tenants_are_suspended_unless_acls_are_enforced_for_everything() {
        assert_eq!(suspension_reason(&secured_cluster()), None);
        assert!(suspension_reason(&crate::fixtures::cluster(|_| {})).unwrap().contains("spec.authorization"));

        let with = |security| {
            let status = serde_json::from_value(json!({"security": security})).unwrap();
            suspension_reason(&KafkaCluster { status, ..secured_cluster() })
        };
        assert!(with(json!({"protections": {"authorization": "Trial"}})).unwrap().contains("not Enforced"));

        let config = [("allow.everyone.if.no.acl.found".to_owned(), "true".to_owned())].into();
        let overrides = enforcement::check(&secured_cluster().spec, &config, &[]).unwrap();
        let weakened = with(json!({"protections": {"authorization": "Enforced"}, "overrides": overrides}));
        assert!(weakened.unwrap().contains("allow.everyone.if.no.acl.found"));
    }
}
