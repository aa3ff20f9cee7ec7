//! Computes the status of a tenant, and the partition limits that Kafka enforces. Does no I/O.

use super::grants::Grants;
use kube::ResourceExt;
use ottla_api::{
    KafkaTenant,
    conditions::Outcome,
    reasons::{
        Reason,
        tenant::{AUTHORIZATION_NOT_ENFORCED, INVALID_NAMESPACE, LIMIT_EXCEEDED, LIMIT_NOT_ENFORCED},
    },
    tenant::{KafkaTenantStatus, TenantUsage},
};
use std::collections::BTreeSet;

/// The maximum length of `status.unmanagedUsers`.
const MAX_UNMANAGED_USERS: usize = 100;

/// The value of the broker property with the partition limits. `None` if no tenant has a limit. A prefix
/// whose owner is ambiguous keeps its entry from the `current` value.
pub fn partition_limits(grants: &Grants, current: &str) -> Option<String> {
    let limit =
        |tenant: &KafkaTenant| Some(format!("{}:{}", tenant.spec.prefix, tenant.limits().partitions?));
    let retained_entries =
        current.split(',').filter(|entry| grants.is_owner_ambiguous(entry)).map(str::to_owned);
    Some(Vec::from_iter(grants.tenants().filter_map(limit).chain(retained_entries)).join(","))
        .filter(|limits| !limits.is_empty())
}

/// Sets the list of users that exist in Kafka but have no `KafkaUser`.
pub fn set_unmanaged_users(status: &mut KafkaTenantStatus, users: Option<&BTreeSet<String>>) {
    status.unmanaged_users = users.into_iter().flatten().take(MAX_UNMANAGED_USERS).cloned().collect();
    status.unmanaged_user_count =
        users.and_then(|users| i64::try_from(users.len()).ok()).filter(|count| *count > 0);
}

/// The status inputs that all tenants of a cluster share.
pub struct TenantStatusInputs<'a> {
    /// The tenants.
    pub grants: &'a Grants,
    /// The namespaces that the operator watches. Empty means all.
    pub watched_namespaces: &'a [String],
    /// Why Kafka does not enforce the partition limits.
    pub limits_error: Option<String>,
}

/// The condition of an active tenant.
pub fn outcome(tenant: &KafkaTenant, usage: TenantUsage, inputs: &TenantStatusInputs<'_>) -> Outcome {
    if let Some(explanation) = &inputs.grants.suspension {
        return Outcome::degraded(AUTHORIZATION_NOT_ENFORCED, explanation, false);
    }

    let unenforced = inputs.limits_error.as_ref().filter(|_| tenant.limits().partitions.is_some());
    let unenforced = unenforced.map(|error| {
        let message = format!(
            "spec.limits.partitions does not apply to Kafka clients, because the brokers rejected it: {error}"
        );
        (LIMIT_NOT_ENFORCED, message)
    });

    let problem =
        unenforced.or_else(|| wrong_namespace(tenant, inputs)).or_else(|| exceeded_limit(tenant, usage));
    match problem {
        Some((reason, message)) => Outcome::warning(reason, message),
        None => Outcome::ready(format!("the tenant can use names that start with {}", tenant.spec.prefix)),
    }
}

fn wrong_namespace(tenant: &KafkaTenant, inputs: &TenantStatusInputs<'_>) -> Option<(Reason, String)> {
    tenant.spec.namespaces.iter().find_map(|name| {
        let problem = if tenant.namespace().as_ref() == Some(name) {
            "is the cluster's own namespace, where the prefix and the limits restrict no resource; remove it"
        } else if !inputs.watched_namespaces.is_empty() && !inputs.watched_namespaces.contains(name) {
            "is not watched by the operator; add it to the Helm value watchNamespaces"
        } else {
            return None;
        };
        Some((INVALID_NAMESPACE, format!("spec.namespaces: {name} {problem}")))
    })
}

fn exceeded_limit(tenant: &KafkaTenant, usage: TenantUsage) -> Option<(Reason, String)> {
    let limits = tenant.limits();
    let all = [
        ("topics", usage.topics, limits.topics),
        ("partitions", usage.partitions, limits.partitions),
        ("users", usage.users, limits.users),
    ];

    all.into_iter().find_map(|(name, used, limit)| {
        let limit = limit.filter(|limit| used > *limit)?;
        let message = format!(
            "spec.limits.{name}: the tenant has {used} {name}, and the limit is {limit}. They stay, but no \
             more are added"
        );
        Some((LIMIT_EXCEEDED, message))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::{secured_cluster, tenant};
    use ottla_api::conditions::State;
    use ottla_quorum::MetadataImage;
    use serde_json::json;

    #[test]
    fn the_list_of_unmanaged_users_is_bounded() {
        let mut status = KafkaTenantStatus::default();
        let users: BTreeSet<_> = (0..150).map(|index| format!("red.{index}")).collect();
        set_unmanaged_users(&mut status, Some(&users));
        assert_eq!(status.unmanaged_users.len(), 100);
        assert_eq!(status.unmanaged_user_count, Some(150));

        set_unmanaged_users(&mut status, Some(&BTreeSet::new()));
        assert_eq!(status, KafkaTenantStatus::default());
    }

    #[test]
    fn only_tenants_in_effect_have_a_partition_limit() {
        let limited =
            |name, age, prefix| tenant(name, age, &json!({"prefix": prefix, "limits": {"partitions": age}}));
        let limits_of = |tenants| {
            partition_limits(&Grants::new(&secured_cluster(), tenants, &MetadataImage::default()), "")
        };
        let tenants = vec![limited("b", 3, "b."), limited("a", 2, "a-"), limited("c", 1, "b.c.")];
        assert_eq!(limits_of(tenants).as_deref(), Some("a-:2,b.:3"));
        assert_eq!(limits_of(vec![tenant("a", 0, &json!({}))]), None);
    }

    #[test]
    fn a_tenant_reports_why_its_spec_is_not_in_effect() {
        let red = tenant("red", 0, &json!({"limits": {"partitions": 4}}));
        let grants = Grants::new(&secured_cluster(), vec![red.clone()], &MetadataImage::default());
        let condition = |partitions, watched_namespaces: &[String], limits_error| {
            let inputs = TenantStatusInputs { grants: &grants, watched_namespaces, limits_error };
            let outcome = outcome(&red, TenantUsage { partitions, ..TenantUsage::default() }, &inputs);
            (outcome.reason.as_str(), outcome.state)
        };

        assert_eq!(condition(4, &[], None), ("Ready", State::Ready));
        assert_eq!(condition(5, &[], None), ("LimitExceeded", State::ReadyWithWarning));
        assert_eq!(condition(4, &["shop".into()], None).0, "InvalidNamespace");
        assert_eq!(condition(4, &[], Some("unknown property".into())).0, "LimitNotEnforced");
    }
}
