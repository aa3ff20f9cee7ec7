//! Publishes an event for every topic whose config a reconciliation changed.

use super::{
    due::DueTopic,
    plan::{ExistingTopic, TopicStep},
    reconcile::TopicReconciler,
};
use crate::{context::report, kafka::ConfigChange};
use kube::runtime::events::EventType;
use ottla_api::reasons::events::TOPIC_CONFIG_CHANGED;
use ottla_quorum::MetadataImage;
use std::collections::BTreeSet;

/// Publishes events for the config changes among the steps of the `due` topics.
///
/// `after` is the metadata image after the changes. Comparing it with `before` also detects a change whose
/// response was lost, and skips a request that changed nothing. If it is `None`, the topics in `acknowledged`
/// count as changed.
pub async fn publish(
    reconciler: &TopicReconciler<'_>,
    due: &[DueTopic<'_>],
    acknowledged: &BTreeSet<&str>,
    before: &MetadataImage,
    after: Option<&MetadataImage>,
) {
    for entry in due {
        for step in &entry.steps {
            let TopicStep::AlterConfig(changes) = step else { continue };
            let Some(old) = ExistingTopic::of(entry.name, before) else { continue };
            let has_changed = match after.and_then(|image| ExistingTopic::of(entry.name, image)) {
                Some(new) => changes.iter().any(|(key, _)| value(&new, key) != value(&old, key)),
                None => acknowledged.contains(entry.name),
            };

            if has_changed {
                let note = message(entry.name, changes, &old, before.offset());
                tracing::info!(cluster = reconciler.input.key.name, "{note}");
                let object = entry.topic.reference(&reconciler.input.key.namespace);
                report::event(reconciler.context, &object, EventType::Normal, TOPIC_CONFIG_CHANGED, note)
                    .await;
            }
        }
    }
}

fn value<'a>(topic: &'a ExistingTopic, key: &str) -> Option<&'a str> {
    topic.config.iter().find(|(name, _)| ***name == *key).map(|(_, value)| &**value)
}

/// Identical events are suppressed for a while. The offset distinguishes a change that is made twice.
fn message(topic: &str, changes: &[ConfigChange], old: &ExistingTopic, offset: i64) -> String {
    const DEFAULT: &str = "the cluster default";
    let describe = |(key, new): &ConfigChange| {
        format!("{key} from {} to {}", value(old, key).unwrap_or(DEFAULT), new.as_deref().unwrap_or(DEFAULT))
    };
    let changes = changes.iter().map(describe).collect::<Vec<_>>().join("; ");
    format!("changed the config of topic {topic} after metadata offset {offset}: {changes}")
}
