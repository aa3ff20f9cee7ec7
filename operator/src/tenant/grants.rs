//! Which tenants of a cluster are in effect, and which of them a name belongs to. Pure.
//!
//! The prefixes of the tenants in effect never overlap, so a name has at most one tenant.

use crate::{
    cluster::spec::{enforcement, protections},
    triggers::ClusterKey,
};
use kube::ResourceExt;
use ottla_api::{KafkaCluster, KafkaTenant, cluster::Stage, conditions::Outcome, tenant::TenantUsage};
use ottla_quorum::MetadataImage;
use std::{collections::BTreeMap, ops::Bound};

/// Condition reason of a resource that no tenant allows.
pub const NOT_PERMITTED: &str = "NotPermitted";
/// Condition reason of a resource that does not fit into its tenant's limits.
pub const LIMIT_EXCEEDED: &str = "LimitExceeded";
/// Condition reason while the cluster does not enforce ACLs.
pub const NOT_ENFORCED: &str = "AuthorizationNotEnforced";

/// The tenants of one cluster.
#[derive(Clone, Debug)]
pub struct Grants {
    cluster: ClusterKey,
    by_prefix: BTreeMap<String, KafkaTenant>,
    /// Tenants without effect, each with the reason.
    pub overlapping: Vec<(KafkaTenant, String)>,
    /// Why the cluster does not isolate tenants now. Their resources then change nothing.
    pub suspension: Option<String>,
    /// `spec.authorization.superUsers`.
    pub super_users: Vec<String>,
}

impl Grants {
    /// Of two tenants whose prefixes overlap, the older one is in effect.
    pub fn new(cluster: &KafkaCluster, mut tenants: Vec<KafkaTenant>) -> Self {
        tenants.retain(|it| it.metadata.deletion_timestamp.is_none());
        tenants.sort_by_cached_key(|it| (it.creation_timestamp(), it.name_any()));
        let (mut by_prefix, mut overlapping) = (BTreeMap::<_, KafkaTenant>::new(), Vec::new());
        for tenant in tenants {
            match by_prefix.values().find(|it| overlap(&it.spec.prefix, &tenant.spec.prefix)) {
                Some(older) => {
                    let message = format!(
                        "spec.prefix: {} overlaps the prefix {} of the older KafkaTenant {}, so this one has \
                         no effect; create it again with another prefix",
                        tenant.spec.prefix,
                        older.spec.prefix,
                        older.name_any()
                    );
                    overlapping.push((tenant, message));
                }
                None => drop(by_prefix.insert(tenant.spec.prefix.clone(), tenant)),
            }
        }
        let super_users = cluster.spec.authorization.iter().flat_map(|it| &it.super_users).cloned().collect();
        let suspension = suspension(cluster);
        Self { cluster: ClusterKey::of(cluster), by_prefix, overlapping, suspension, super_users }
    }

    /// The tenants that are in effect.
    pub fn tenants(&self) -> impl Iterator<Item = &KafkaTenant> {
        self.by_prefix.values()
    }

    /// The tenant that lets `namespace` use `name`.
    pub fn find(&self, namespace: &str, name: &str) -> Option<&KafkaTenant> {
        let (prefix, tenant) =
            self.by_prefix.range::<str, _>((Bound::Unbounded, Bound::Included(name))).next_back()?;
        (name.starts_with(prefix) && tenant.includes(namespace)).then_some(tenant)
    }

    /// The condition of a resource for which [`Self::find`] has no tenant. `field` sets its name in Kafka.
    pub fn rejection(&self, namespace: &str, name: &str, field: &str) -> Outcome {
        let granted = self.tenants().filter(|it| it.includes(namespace));
        let prefixes = Vec::from_iter(granted.map(|it| it.spec.prefix.as_str())).join(" or ");
        let ClusterKey { namespace: home, name: cluster } = &self.cluster;
        let message = match prefixes.is_empty() {
            true => format!(
                "spec.clusterNamespace: no KafkaTenant in namespace {home} grants namespace {namespace} \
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
pub fn unknown(cluster: &ClusterKey) -> Outcome {
    let message = format!(
        "the operator has not read the KafkaTenants in namespace {} yet; if this persists, check their \
         conditions and the operator's log",
        cluster.namespace
    );
    Outcome::progressing("TenantsUnknown", message)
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

/// Kafka rejects topics that differ only in `.` and `_`, so one tenant could block another's names.
fn overlap(left: &str, right: &str) -> bool {
    let unify = |byte| if byte == b'_' { b'.' } else { byte };
    left.bytes().zip(right.bytes()).all(|(left, right)| unify(left) == unify(right))
}

fn suspension(cluster: &KafkaCluster) -> Option<String> {
    let security = cluster.status.as_ref().and_then(|it| it.security.as_ref());
    let stage = security.and_then(|it| it.protections.get(protections::AUTHORIZATION));
    let weakening = security.and_then(|it| it.overrides.iter().find(|it| enforcement::weakens_acls(it)));
    let problem = match (&cluster.spec.authorization, stage) {
        (None, _) => "it has no spec.authorization",
        (_, Some(Stage::Enforced)) => weakening?,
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
    fn the_older_of_two_overlapping_tenants_is_in_effect() {
        for (prefix, overlaps) in [("shop.eu.", true), ("shop_", true), ("shop.", true), ("shop-", false)] {
            let tenants = vec![tenant("a", 1, &json!({"prefix": prefix})), tenant("shop", 2, &json!({}))];
            let grants = Grants::new(&secured_cluster(), tenants);
            assert_eq!(grants.overlapping.len(), usize::from(overlaps), "{prefix}");
            assert_eq!(grants.find("a", &format!("{prefix}x")).is_some(), !overlaps, "{prefix}");
            assert!(grants.find("shop", "shop.x").is_some());
        }
    }

    #[test]
    fn a_rejection_names_the_missing_grant_or_the_prefix() {
        let grants = Grants::new(&secured_cluster(), vec![tenant("red", 0, &json!({}))]);
        assert!(grants.find("red", "blue.x").or(grants.find("red", "reda")).is_none());
        assert!(grants.rejection("red", "blue.x", "f").message.contains("blue.x does not start with red."));
        assert!(grants.find("blue", "red.x").is_none());
        assert!(grants.rejection("blue", "red.x", "f").message.contains("grants namespace blue"));
    }

    #[test]
    fn tenants_are_suspended_unless_acls_are_enforced_for_everything() {
        assert_eq!(suspension(&secured_cluster()), None);
        assert!(suspension(&crate::fixtures::cluster(|_| {})).unwrap().contains("spec.authorization"));
        let with = |security| {
            let status = serde_json::from_value(json!({"security": security})).unwrap();
            suspension(&KafkaCluster { status, ..secured_cluster() })
        };
        assert!(with(json!({"protections": {"authorization": "Trial"}})).unwrap().contains("not Enforced"));
        let config = [("allow.everyone.if.no.acl.found".to_owned(), "true".to_owned())].into();
        let overrides = enforcement::check(&secured_cluster().spec, &config, &[]).unwrap();
        let weakened = with(json!({"protections": {"authorization": "Enforced"}, "overrides": overrides}));
        assert!(weakened.unwrap().contains("allow.everyone.if.no.acl.found"));
    }
}
