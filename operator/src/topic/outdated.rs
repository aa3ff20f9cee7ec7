//! Handles `KafkaTopic`s from a manifest export that is older than the restored backup.
//!
//! If such a resource differs from the restored topic in a property that protects data, that property was
//! changed after the export. The old value could delete records at once, so it is withheld (not applied).

use super::{
    adoption::protects_data,
    plan::{ExistingTopic, SpecRejection},
    resource::Topic,
};
use crate::kafka::ConfigChange;
use ottla_api::user::EXPORTED_AT;

/// Condition reason of an exported resource whose topic's config was changed after the export.
const CONFIG_WITHHELD: &str = "ConfigWithheld";

/// Removes the outdated `changes`, and returns the rejection that names them.
pub fn withhold_config(
    topic: &Topic,
    existing: &ExistingTopic,
    changes: &mut Vec<ConfigChange>,
) -> Option<SpecRejection> {
    // An edited spec is no longer the export's. Once it has been applied, a difference is a manual change.
    let is_as_exported = topic.generation == Some(1) && !topic.is_applied();
    if !is_as_exported || existing.cluster_restored_to_ms? <= topic.exported_at_ms? {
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
         settings: {}. Correct the spec, or remove the annotation {EXPORTED_AT} to apply it",
        differences.join("; ")
    );
    Some(SpecRejection { reason: CONFIG_WITHHELD, message })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        fixtures,
        topic::plan::{TopicStep, plan},
    };
    use serde_json::json;
    use std::{collections::BTreeMap, sync::Arc};

    /// The properties that are changed, and the rejection. The cluster was restored to the time 5.
    fn planned(exported_at_ms: Option<i64>, generation: i64) -> (Vec<String>, Option<SpecRejection>) {
        let config = json!({"retention.bytes": 100, "cleanup.policy": "delete", "segment.bytes": 2_000_000});
        let topic = fixtures::topic("orders", 0, &json!({"config": config}));
        let existing = ExistingTopic {
            config: Arc::new(BTreeMap::from([("retention.bytes".into(), "900".into())])),
            cluster_restored_to_ms: Some(5),
            ..ExistingTopic::default()
        };

        let plan = plan(&Topic { exported_at_ms, generation: Some(generation), ..topic }, Some(&existing));
        let [TopicStep::AlterConfig(changes)] = &plan.steps[..] else { panic!("{plan:?}") };
        (changes.iter().map(|(key, _)| key.clone()).collect(), plan.rejected)
    }

    #[test]
    fn an_older_export_changes_no_property_that_protects_data() {
        let (changed, rejection) = planned(Some(4), 1);
        assert_eq!(changed, ["segment.bytes"]);

        let message = rejection.unwrap().message;
        assert!(
            message.contains("cleanup.policy is unset, not delete; retention.bytes is 900, not 100"),
            "{message}"
        );
    }

    #[test]
    fn a_newer_export_an_edited_spec_and_a_resource_without_the_annotation_are_applied() {
        for (exported_at_ms, generation) in [(Some(5), 1), (Some(4), 2), (None, 1)] {
            let (changed, rejection) = planned(exported_at_ms, generation);
            assert_eq!((changed.len(), rejection), (3, None));
        }
    }
}
