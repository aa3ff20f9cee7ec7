//! Admission checks for `KafkaTopic`s outside the cluster's namespace. Each needs a grant: a `KafkaTenant`
//! that lists its namespace and whose prefix matches the topic name. Does no I/O.
//!
//! A resource without a grant is rejected and cannot own a topic. A resource that breaks another rule of its
//! tenant remains the owner, so its topic is neither changed nor deleted.

use super::{
    owners,
    plan::{self, ResourcesByTopic, SpecRejection},
    resource::Topic,
};
use crate::{
    context::tenants::Readers,
    tenant::{
        grant_times,
        grants::{self, Grants},
    },
};
use kube::ResourceExt;
use ottla_api::{
    KafkaCluster, KafkaTenant,
    conditions::Outcome,
    reasons::topic::{AUTHORIZATION_NOT_ENFORCED, LIMIT_EXCEEDED, NOT_PERMITTED, UNKNOWN_READER},
    tenant::{TenantUsage, TopicConfigPolicy},
};
use ottla_backup::restore::TenantGrant;
use ottla_log::TimestampMs;
use ottla_quorum::MetadataImage;
use std::{collections::BTreeMap, sync::Arc};

/// Limits one topic's config size. All tenants' topics are batched together, and the controller rejects an
/// oversized request entirely.
const MAX_CONFIG_BYTES: usize = 16 << 10;

/// Whether the resource may manage its topic. While `grants` is unknown, only resources in the cluster's
/// namespace may.
pub fn is_granted(topic: &Topic, grants: Option<&Grants>) -> bool {
    topic.tenant_namespace().is_none() || grants.is_some_and(|grants| tenant_of(topic, grants).is_some())
}

fn tenant_of<'a>(topic: &Topic, grants: &'a Grants) -> Option<&'a KafkaTenant> {
    grants.find(topic.tenant_namespace()?, topic.topic_name())
}

/// The points and the groups that the resource may restore. There is no limit in the cluster's namespace.
///
/// # Errors
/// The time of the grant is unknown.
pub fn restore_grant(topic: &Topic, grants: Option<&Grants>) -> Result<Option<TenantGrant>, String> {
    let Some(namespace) = topic.tenant_namespace() else { return Ok(None) };

    let tenant = grants.and_then(|grants| tenant_of(topic, grants));
    match tenant.and_then(|tenant| Some((tenant, grant_times::earliest_restore_point(tenant, namespace)?))) {
        Some((tenant, time)) => {
            let granted_at = TimestampMs(time.as_millisecond());
            Ok(Some(TenantGrant { prefix: tenant.spec.prefix.clone(), granted_at }))
        }
        None => Err(format!(
            "the KafkaTenant's status.grantedAt has no time for namespace {namespace}, so the backup may \
             hold another team's records; if this persists, ask the cluster's owner to run kubectl ottla \
             restore topic"
        )),
    }
}

/// Groups the permitted resources by topic name. Ownership and limits are not checked if `image` is `None`,
/// but no topic is changed then.
pub fn admit_resources<'a>(
    topics: &'a [Arc<Topic>],
    grants: Option<&Grants>,
    image: Option<&MetadataImage>,
    default_partitions: i64,
) -> ResourcesByTopic<'a> {
    let mut admissions =
        plan::group_by_topic(topics.iter().map(AsRef::as_ref).filter(|topic| is_granted(topic, grants)));
    if let Some(image) = image {
        owners::assign(&mut admissions, image);
    }

    let Some(grants) = grants else { return admissions };
    let resolved = admissions.values_mut().filter(|admission| admission.rejection.is_none());
    let mut tenant_topics: Vec<_> =
        resolved.filter_map(|admission| Some((tenant_of(admission.owner, grants)?, admission))).collect();
    tenant_topics.sort_by_key(|(_, admission)| admission.owner.created);

    let mut usages = BTreeMap::new();
    for (tenant, admission) in tenant_topics {
        let topic = admission.owner;
        let prefix = &tenant.spec.prefix;
        let suspension = grants
            .suspension
            .clone()
            .map(|message| SpecRejection { reason: AUTHORIZATION_NOT_ENFORCED, message });
        let check_policy = || {
            let message = forbidden_restore(topic, tenant).or_else(|| forbidden_config(topic, tenant))?;
            Some(SpecRejection { reason: NOT_PERMITTED, message })
        };
        let check_limits = || {
            let image = image?;
            let usage = usages.entry(prefix).or_insert_with(|| grants::topic_usage(image, prefix));
            let mut reserved = *usage;
            let result = reserve(additional_usage(topic, image, default_partitions), &mut reserved, tenant);
            if admission.is_managed_by_owner(image) && !will_be_rejected(topic, image) {
                *usage = reserved;
            }
            let message = result.err()?;
            Some(SpecRejection { reason: LIMIT_EXCEEDED, message })
        };

        admission.rejection = suspension.or_else(check_policy).or_else(check_limits).map(Box::new);
    }

    admissions
}

/// The value of `num.partitions` in `spec.config`. If it is set some other way, the Kafka controller still
/// enforces the partition limit.
pub fn default_partitions(cluster: &KafkaCluster) -> i64 {
    let config = cluster.spec.config.rendered().unwrap_or_default();
    config.get("num.partitions").and_then(|value| value.trim().parse().ok()).unwrap_or(1)
}

/// Collects `spec.readers`. A conflict without an owner and a failed restore neither grant nor revoke access.
pub fn readers(
    topics: &[Arc<Topic>],
    admissions: &ResourcesByTopic<'_>,
    grants: &Grants,
    image: &MetadataImage,
) -> Readers {
    let mut readers = Readers::default();
    for topic in topics.iter().filter(|topic| !topic.readers.is_empty()) {
        let name = topic.topic_name();
        let may_be_owner = is_granted(topic, Some(grants))
            || topic
                .tenant_namespace()
                .is_some_and(|namespace| grants.is_owner_ambiguous_for(namespace, name));

        let list = match admissions.get(name).filter(|admission| admission.is_managed_by_owner(image)) {
            Some(admission) if admission.owner.name == topic.name => &mut readers.granted,
            None if may_be_owner => &mut readers.frozen,
            _ => continue,
        };
        list.entry(name.to_owned()).or_default().extend(topic.readers.iter().cloned());
    }
    readers
}

/// The condition of a topic whose `spec.readers` has an entry that is not an active tenant.
pub fn unknown_reader(topic: &Topic, grants: &Grants) -> Option<Outcome> {
    let reader = topic
        .readers
        .iter()
        .find(|name| grants.tenants().all(|tenant| tenant.metadata.name.as_ref() != Some(*name)))?;
    let message = format!(
        "spec.readers: no KafkaTenant {reader} is in effect on this cluster, so that entry grants nothing; \
         correct or remove it"
    );
    Some(Outcome::warning(UNKNOWN_READER, message))
}

/// Whether the spec is certain to be rejected. It then must not count toward the tenant's limits.
fn will_be_rejected(topic: &Topic, image: &MetadataImage) -> bool {
    let is_new = topic.restore.is_none() && image.topics.by_name(topic.topic_name()).is_none();
    let replicas = topic.replicas.and_then(|replicas| usize::try_from(replicas).ok()).unwrap_or_default();
    topic.config.is_err() || (is_new && replicas > image.cluster.brokers.len())
}

fn forbidden_restore(topic: &Topic, tenant: &KafkaTenant) -> Option<String> {
    let restore = topic.restore.as_ref()?;
    let prefix = &tenant.spec.prefix;
    let (field, problem) = match &restore.topic {
        Some(source) if !source.starts_with(prefix) => {
            ("topic", format!("{source} does not start with {prefix}"))
        }
        _ if restore.cluster_id.is_some() => {
            ("clusterId", "the tenant has no grant for another cluster".into())
        }
        _ => return None,
    };
    Some(format!(
        "spec.restore.{field}: {problem}; remove it, or ask the cluster's owner to restore the topic"
    ))
}

fn forbidden_config(topic: &Topic, tenant: &KafkaTenant) -> Option<String> {
    let config = topic.config.as_ref().ok()?;
    let name = tenant.name_any();
    if config.iter().map(|(key, value)| key.len() + value.len()).sum::<usize>() > MAX_CONFIG_BYTES {
        return Some(format!("spec.config: a tenant's topic may have {MAX_CONFIG_BYTES} bytes; shorten it"));
    }

    let default = TopicConfigPolicy::default();
    let policy = tenant.spec.topic_config.as_ref().unwrap_or(&default);
    config.iter().find_map(|(key, value)| {
        let problem = forbidden_property(key, value, policy)?;
        Some(format!("spec.config[{key}]: KafkaTenant {name} {problem}"))
    })
}

fn forbidden_property(key: &str, value: &str, policy: &TopicConfigPolicy) -> Option<String> {
    if let Some(max) = policy.max.get(key) {
        let is_within =
            value.trim().parse().is_ok_and(|number| (0..=*max).contains(&number) || inherits(key, number));
        return (!is_within).then(|| format!("allows at most {max}, not {value}; lower it"));
    }

    let Some(allowed) = &policy.allowed else {
        // Empty partitions would fill the disks, or an internal property would override a limited one.
        let is_unsafe = key.starts_with("internal.")
            || (key == "preallocate" && value.trim().eq_ignore_ascii_case("true"));
        return is_unsafe.then(|| "does not list it in spec.topicConfig.allowed; remove it".to_owned());
    };

    allowed.iter().all(|name| name != key).then(|| {
        let all = Vec::from_iter(allowed.iter().chain(policy.max.keys()).map(String::as_str)).join(", ");
        format!("allows only these properties: [{all}]")
    })
}

/// Whether the value is -2, which makes `local.retention.*` inherit `retention.*`. Other negative values mean
/// unlimited.
fn inherits(key: &str, value: i64) -> bool {
    value == -2 && key.starts_with("local.retention.")
}

/// The usage that applying the resource would add to its tenant.
fn additional_usage(topic: &Topic, image: &MetadataImage, default_partitions: i64) -> TenantUsage {
    let desired = topic.partitions.map(i64::from);
    let (topics, partitions) = match image.topics.by_name(topic.topic_name()) {
        None => (1, desired.unwrap_or(default_partitions)),
        Some(existing) => {
            (0, desired.unwrap_or(0) - i64::try_from(existing.partitions.len()).unwrap_or_default())
        }
    };
    TenantUsage { topics, partitions: partitions.max(0), users: 0 }
}

/// Adds `additional` to `usage`, unless that exceeds the tenant's limits.
fn reserve(additional: TenantUsage, usage: &mut TenantUsage, tenant: &KafkaTenant) -> Result<(), String> {
    let limits = tenant.limits();
    let all = [
        ("topics", additional.topics, usage.topics, limits.topics),
        ("partitions", additional.partitions, usage.partitions, limits.partitions),
    ];
    for (limit_name, additional, used, limit) in all {
        // The message omits the current usage. Otherwise every new topic would rewrite the status of all
        // blocked topics.
        if let Some(limit) = limit.filter(|limit| additional > 0 && used.saturating_add(additional) > *limit)
        {
            return Err(format!(
                "KafkaTenant {} is limited to {limit} {limit_name}, and has no room for {additional} more; delete unused \
                 topics, or ask the cluster's owner to raise spec.limits.{limit_name}",
                tenant.name_any()
            ));
        }
    }

    usage.topics += additional.topics;
    usage.partitions = usage.partitions.saturating_add(additional.partitions);
    Ok(())
}

#[cfg(test)]
mod tests;
