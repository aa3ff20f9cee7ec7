//! Keeps a `KafkaTopic` from deleting the records that a cluster's restore has just brought back. Its
//! retention may be from before a change that the backup has. So a shorter one is withheld (not applied)
//! until the spec has matched the topic once.

use super::{
    adoption::is_managed,
    plan::{ExistingTopic, TopicStep},
    resource::Topic,
};
use crate::kafka::ConfigChange;
use ottla_api::{
    KafkaCluster,
    conditions::Outcome,
    reasons::topic::{CLUSTER_NOT_FOUND, CLUSTER_NOT_READY, CONFIG_WITHHELD, RETENTION_WITHHELD},
};
use ottla_backup::protections::retention_limit;
use ottla_definition::retention::LIMITS;
use std::collections::BTreeMap;

const CLEANUP_POLICY: &str = "cleanup.policy";

/// The check for one cluster.
#[derive(Debug)]
pub struct RetentionGuard {
    /// `spec.config`, which has the defaults of the topics.
    properties: BTreeMap<String, String>,
}

impl RetentionGuard {
    /// `None` if the user has consented to shorter retentions.
    pub fn of(cluster: &KafkaCluster) -> Option<Self> {
        let has_consent = cluster.spec.restore.as_ref().is_some_and(|restore| restore.allow_weaker_settings);
        (!has_consent).then(|| Self { properties: cluster.spec.config.rendered().unwrap_or_default() })
    }

    /// Removes the changes that would shorten the retention from `steps`, and returns the condition for them.
    pub fn withhold(
        &self,
        topic: &Topic,
        existing: &ExistingTopic,
        steps: &mut Vec<TopicStep>,
    ) -> Option<Outcome> {
        if !meets_restored_topic(topic, existing) {
            return None;
        }

        let mut differences = Vec::new();
        for step in steps.iter_mut() {
            if let TopicStep::AlterConfig(changes) = step {
                changes.retain(|change| {
                    let difference = self.shortening(change, existing);
                    differences.extend(difference.clone());
                    difference.is_none()
                });
            }
        }
        steps.retain(|step| !matches!(step, TopicStep::AlterConfig(changes) if changes.is_empty()));
        // The reason is the only record of this state, so an invalid spec must not replace it.
        if topic.config.is_err() && topic.status_digest.has_reason(RETENTION_WITHHELD) {
            differences.push("the spec is invalid".to_owned());
        }

        let message = format!(
            "spec.config: would delete restored records, so the topic keeps its retention: {}. Put the topic's \
             values into the spec. To apply shorter ones, change them after that, or set \
             spec.restore.allowWeakerSettings in the KafkaCluster",
            differences.join("; ")
        );
        (!differences.is_empty()).then(|| Outcome::degraded(RETENTION_WITHHELD, message, false))
    }

    fn shortening(&self, (key, wanted): &ConfigChange, existing: &ExistingTopic) -> Option<String> {
        let current = existing.config.get(key.as_str()).map(|value| &**value);
        let wanted = wanted.as_deref();

        let is_shorter = if key == CLEANUP_POLICY {
            let default = self.properties.get("log.cleanup.policy").map_or("delete", String::as_str);
            wanted
                .unwrap_or(default)
                .split(',')
                .any(|policy| !current.unwrap_or(default).contains(policy.trim()))
        } else {
            let limit = LIMITS.iter().find(|limit| limit.topic_key == key)?;
            let default =
                limit.in_properties(|key| self.properties.get(key).cloned()).unwrap_or(limit.default);
            let value = |text: Option<&str>| text.and_then(retention_limit).unwrap_or(default);
            value(wanted) < value(current)
        };
        is_shorter
            .then(|| format!("{key} is {}, not {}", current.unwrap_or("unset"), wanted.unwrap_or("unset")))
    }
}

fn meets_restored_topic(topic: &Topic, existing: &ExistingTopic) -> bool {
    let has_reason = |reason| topic.status_digest.has_reason(reason);
    // Removing the annotation of an export is the consent to its config.
    let has_consent = has_reason(CONFIG_WITHHELD);
    let is_new = topic.generation == Some(1) || !is_managed(topic, existing.id);
    let has_outlived_cluster =
        existing.is_restored && [CLUSTER_NOT_FOUND, CLUSTER_NOT_READY].into_iter().any(has_reason);

    existing.is_from_cluster_restore
        && topic.restore.is_none()
        && !topic.is_applied()
        && !has_consent
        && (is_new || has_outlived_cluster || has_reason(RETENTION_WITHHELD))
}
