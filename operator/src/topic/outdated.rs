//! Handles `KafkaTopic`s from a manifest export that is older than the restored backup.
//!
//! If such a resource differs from the restored topic in a property that protects data, that property was
//! changed after the export. The old value could delete records at once, so it is withheld (not applied).
//! The condition reason records that across edits of the spec, so no other problem may replace it.

use super::{
    adoption::is_managed,
    plan::{ExistingTopic, SpecRejection},
    resource::Topic,
};
use crate::kafka::{ConfigChange, configs};
use ottla_api::{
    conditions::{Outcome, REASON_SEPARATOR},
    reasons::topic::{CONFIG_WITHHELD, CONFLICT, TOPIC_EXISTS},
    user::EXPORTED_AT,
};

/// Removes the outdated `changes`, and returns the rejection that names them.
pub fn withhold_config(
    topic: &Topic,
    existing: &ExistingTopic,
    changes: &mut Vec<ConfigChange>,
) -> Option<SpecRejection> {
    if !may_be_outdated(topic, existing) {
        return None;
    }

    let mut differences = Vec::new();
    changes.retain(|(key, value)| {
        let Some(exported) = value.as_ref().filter(|_| protects_data(key)) else { return true };
        let restored = existing.config.get(key.as_str()).map_or("unset", |value| &**value);
        differences.push(format!("{key} is {restored}, not {exported}"));
        false
    });
    if differences.is_empty() {
        return None;
    }

    let message = format!(
        "spec.config: the restored backup is newer than this exported KafkaTopic, and the topic keeps its \
         settings: {}. Put these into the spec, or remove the annotation {EXPORTED_AT} to apply the spec",
        differences.join("; ")
    );
    Some(SpecRejection { reason: CONFIG_WITHHELD, message })
}

/// Whether the status reports a withheld config, and the user has not removed the annotation since.
pub fn is_withheld(topic: &Topic) -> bool {
    topic.exported_at_ms.is_some() && topic.status_digest.has_reason(CONFIG_WITHHELD)
}

/// While a config is withheld, reports another problem under the reason `ConfigWithheld`.
pub fn with_withheld_reason(topic: &Topic, existing: &ExistingTopic, outcome: Outcome) -> Outcome {
    // A resource that does not own its topic records no topic ID, so it is checked again once it does.
    if [CONFIG_WITHHELD, CONFLICT, TOPIC_EXISTS].contains(&outcome.reason)
        || !may_be_outdated(topic, existing)
    {
        return outcome;
    }

    let withheld = if let Ok(config) = &topic.config {
        let mut changes = configs::changes(config, &*existing.config, |_| false);
        let Some(rejection) = withhold_config(topic, existing, &mut changes) else { return outcome };
        rejection.message
    } else {
        "spec.config: cannot be compared with the restored topic".to_owned()
    };

    let message = format!("{withheld}{REASON_SEPARATOR}{}: {}", outcome.reason, outcome.message);
    Outcome::degraded(CONFIG_WITHHELD, message, false)
}

/// Whether the export is older than the backup, and the spec has not matched the restored topic yet. After
/// that, a difference is an edit or a manual change.
fn may_be_outdated(topic: &Topic, existing: &ExistingTopic) -> bool {
    let (Some(exported), Some(restored)) = (topic.exported_at_ms, existing.cluster_restored_to_ms) else {
        return false;
    };

    let is_unmatched = topic.generation == Some(1) || !is_managed(topic, existing.id) || is_withheld(topic);
    exported < restored && is_unmatched && !topic.is_applied()
}

/// Whether changing this topic config can delete records or make them less durable.
fn protects_data(key: &str) -> bool {
    const KEYS: [&str; 8] = [
        "cleanup.policy",
        "delete.retention.ms",
        "file.delete.delay.ms",
        "max.compaction.lag.ms",
        "min.cleanable.dirty.ratio",
        "min.compaction.lag.ms",
        "min.insync.replicas",
        "unclean.leader.election.enable",
    ];
    const PREFIXES: [&str; 5] = ["flush.", "local.retention.", "message.timestamp.", "remote.", "retention."];
    KEYS.contains(&key) || PREFIXES.iter().any(|prefix| key.starts_with(prefix))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        fixtures,
        topic::{
            origin::Origin,
            plan::{TopicStep, plan},
            resource::Overrides,
            status::{
                digest::StatusDigest,
                update::{ObservedTopic, StatusUpdate},
            },
        },
    };
    use jiff::Timestamp;
    use ottla_api::reasons::topic::{CLUSTER_NOT_READY, INVALID_CONFIG, LIMIT_EXCEEDED, NOT_PERMITTED};
    use serde_json::json;
    use std::{collections::BTreeMap, sync::Arc};

    /// The topic in a cluster that was restored to the time 5.
    fn restored() -> ExistingTopic {
        ExistingTopic {
            config: Arc::new(BTreeMap::from([("retention.bytes".into(), "900".into())])),
            cluster_restored_to_ms: Some(5),
            ..ExistingTopic::default()
        }
    }

    fn exported(exported_at_ms: Option<i64>) -> Topic {
        let config = json!({"retention.bytes": 100, "cleanup.policy": "delete", "segment.bytes": 2_000_000});
        Topic { exported_at_ms, ..fixtures::topic("orders", 0, &json!({"config": config})) }
    }

    /// The resource after its status has reported `outcome`, and its spec was edited.
    fn edited_after(topic: Topic, outcome: Outcome) -> Topic {
        let observed = ObservedTopic::Exists(restored().id, 1);
        let adopted = Overrides::default();
        let update =
            StatusUpdate::new(&topic, outcome, observed, Origin::Adopted, &adopted, Timestamp::UNIX_EPOCH);
        let status_digest = StatusDigest::of(&update.unwrap().status);
        Topic { status_digest, generation: topic.generation.map(|generation| generation + 1), ..topic }
    }

    /// The properties that are changed, and the rejection.
    fn planned(topic: &Topic) -> (Vec<String>, Option<SpecRejection>) {
        let plan = plan(topic, Some(&restored()));
        let [TopicStep::AlterConfig(changes)] = &plan.steps[..] else { panic!("{plan:?}") };
        (changes.iter().map(|(key, _)| key.clone()).collect(), plan.rejected)
    }

    #[test]
    fn an_older_export_changes_no_property_that_protects_data() {
        let (changed, rejection) = planned(&exported(Some(4)));
        assert_eq!(changed, ["segment.bytes"]);

        let message = rejection.unwrap().message;
        assert!(
            message.contains("cleanup.policy is unset, not delete; retention.bytes is 900, not 100"),
            "{message}"
        );
    }

    #[test]
    fn a_newer_export_an_edit_of_an_applied_spec_and_a_resource_without_the_annotation_are_applied() {
        let edited = edited_after(exported(Some(4)), Outcome::ready(""));
        let confirmed = edited_after(exported(None), Outcome::degraded(CONFIG_WITHHELD, "", false));
        for topic in [exported(Some(5)), edited, exported(None), confirmed] {
            let (changed, rejection) = planned(&topic);
            assert_eq!((changed.len(), rejection), (3, None));
        }
    }

    #[test]
    fn neither_an_edit_nor_another_problem_applies_a_withheld_config() {
        let mut topic = Topic { generation: Some(2), ..exported(Some(4)) };
        assert_eq!(planned(&topic).0, ["segment.bytes"], "it was edited before its first status");

        for reason in [CONFIG_WITHHELD, LIMIT_EXCEEDED, NOT_PERMITTED, INVALID_CONFIG] {
            let outcome = with_withheld_reason(&topic, &restored(), Outcome::degraded(reason, "why", false));
            assert!(outcome.message.ends_with("why"), "{outcome:?}");
            topic = edited_after(topic, outcome);
            assert_eq!(planned(&topic).0, ["segment.bytes"], "{reason}");
        }

        let paused = Outcome::degraded(CLUSTER_NOT_READY, "", false);
        assert!(StatusUpdate::conditions_only(&topic, paused, Timestamp::UNIX_EPOCH).is_none());

        topic.config = fixtures::topic("orders", 0, &json!({"config": {"retention.bytes": 900}})).config;
        assert_eq!(with_withheld_reason(&topic, &restored(), Outcome::ready("")), Outcome::ready(""));
    }
}
