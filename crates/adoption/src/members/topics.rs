//! Turns Strimzi's topics into KafkaTopics with their live settings.

use std::collections::{BTreeMap, BTreeSet};

use kube::ResourceExt as _;
use ottla_api::{DeletionPolicy, KafkaTopic};
use serde_json::{Value, json};

use super::{list_strimzi_resources, name_conflict_message, report};
use crate::error::Result;
use crate::findings::Findings;
use crate::json::{self, merged};
use crate::kinds::{STRIMZI_TOPICS, TOPICS};
use crate::plan::AdoptionPlan;
use crate::platform::{KafkaProperties, NodeEndpoint, Platform};
use crate::resources;

pub(crate) const MANAGED_ANNOTATION: &str = "strimzi.io/managed";

/// The KafkaTopics that do not exist yet.
pub(super) fn read(
    platform: &dyn Platform,
    plan: &AdoptionPlan,
    broker: &NodeEndpoint,
    findings: &mut Findings,
) -> Result<Vec<KafkaTopic>> {
    let mut old = list_strimzi_resources(platform, plan, STRIMZI_TOPICS)?;
    old.retain(|topic| {
        !json::is_terminating(topic) && json::annotation(topic, MANAGED_ANNOTATION) != Some("false")
    });
    let old =
        filter_unmigrated(old, &resources::list::<KafkaTopic>(platform, TOPICS)?, plan.name(), findings);
    if old.is_empty() {
        return Ok(Vec::new());
    }

    let live = platform.metadata(broker)?.topics;
    let configs = platform.topic_configs(broker, &Vec::from_iter(live.keys().cloned()))?;
    let translate = |old: &Value| {
        let name = topic_name(old);
        let spec = match live.get(name).zip(configs.get(name)) {
            Some((partitions, config)) => live_spec(old, partitions.len() as u64, &config.explicit),
            None => json::at(old, "/spec").clone(),
        };
        let mut current = json::entries(old, "");
        current.insert("spec".to_owned(), merged(&spec, &json!({"topicName": name})));

        let mut spec = report(ottla_convert::live::topic(&Value::from(current), plan.name()), findings)?;
        spec.topic_name = Some(name.to_owned());
        spec.deletion_policy = Some(DeletionPolicy::Retain);
        Some(KafkaTopic::new(json::name(old), spec))
    };
    Ok(old.iter().filter_map(translate).collect())
}

fn topic_name(old: &Value) -> &str {
    json::at(old, "/spec/topicName").as_str().unwrap_or(json::name(old))
}

/// Keeps one Strimzi resource per topic that has no Ottla KafkaTopic yet. A duplicate that Strimzi rejects
/// must not take effect.
fn filter_unmigrated(
    mut old: Vec<Value>,
    existing_topics: &[KafkaTopic],
    cluster: &str,
    findings: &mut Findings,
) -> Vec<Value> {
    let is_ours = |topic: &KafkaTopic| {
        let namespace = &topic.spec.cluster_namespace;
        topic.spec.cluster == cluster && (namespace.is_none() || *namespace == topic.metadata.namespace)
    };
    let by_name: BTreeMap<_, _> =
        existing_topics.iter().map(|topic| (topic.name_any(), is_ours(topic))).collect();
    let mut managed_topics: BTreeSet<_> =
        existing_topics.iter().filter(|topic| is_ours(topic)).map(KafkaTopic::topic_name).collect();

    old.sort_by_cached_key(|topic| {
        (
            !json::is_condition_true(topic, "Ready"),
            json::text(topic, "/metadata/creationTimestamp").to_owned(),
        )
    });
    old.retain(|resource| {
        let topic = topic_name(resource);
        match by_name.get(json::name(resource)) {
            None if managed_topics.insert(topic.to_owned()) => return true,
            None => {
                let name = json::name(resource);
                findings
                    .warnings
                    .insert(format!("KafkaTopic/{name} is dropped: another one manages {topic}"));
            }
            Some(false) => {
                findings.blockers.insert(name_conflict_message(TOPICS, json::name(resource)));
            }
            Some(true) => {}
        }
        false
    });
    old
}

/// Builds a Strimzi spec from the live settings, plus any edit that is pending because the topic operator is
/// stopped.
fn live_spec(old: &Value, partitions: u64, config: &KafkaProperties) -> Value {
    let live = json!({"partitions": partitions, "config": config});
    if json::is_generation_observed(old) || !json::is_condition_true(old, "Ready") {
        return live;
    }
    let partitions = json::at(old, "/spec/partitions").as_u64().max(Some(partitions));
    merged(&live, &json!({"partitions": partitions, "config": json::entries(old, "/spec/config")}))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn topic_keeps_live_settings_and_applies_pending_edit() {
        let config = [("retention.ms".to_owned(), "-1".to_owned())].into();
        let spec = |status: Value| {
            let edit = json!({"partitions": 4, "config": {"segment.ms": 5}});
            live_spec(&json!({"metadata": {"generation": 2}, "spec": edit, "status": status}), 3, &config)
        };
        let ready =
            |at| json!({"observedGeneration": at, "conditions": [{"type": "Ready", "status": "True"}]});
        let live = json!({"partitions": 3, "config": {"retention.ms": "-1"}});

        assert_eq!(spec(ready(2)), live);
        assert_eq!(spec(Value::Null), live, "no topic operator has ever applied it");
        assert_eq!(
            spec(ready(1)),
            json!({"partitions": 4, "config": {"retention.ms": "-1", "segment.ms": 5}})
        );
    }

    #[test]
    fn a_duplicate_that_strimzi_rejects_is_dropped() {
        let topic = |name: &str, ready: &str| {
            let status = json!({"conditions": [{"type": "Ready", "status": ready}]});
            json!({"metadata": {"name": name}, "spec": {"topicName": "ledger"}, "status": status})
        };
        let old = vec![topic("clicks", "False"), topic("ledger", "True")];
        let mut findings = Findings::default();
        assert_eq!(filter_unmigrated(old, &[], "demo", &mut findings), [topic("ledger", "True")]);
        assert!(findings.warnings.first().unwrap().starts_with("KafkaTopic/clicks is dropped"));
    }
}
