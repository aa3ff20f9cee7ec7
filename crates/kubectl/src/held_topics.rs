//! Topics whose KafkaTopics were deleted, but that the operator retains until the user confirms their
//! deletion. No condition reports them: the operator's topic ConfigMap lists them under `held`, and an event
//! explains how to proceed.

use ottla_api::names;
use ottla_api::reasons::cluster::TOPIC_DELETION_HELD;
use serde::Deserialize;

use super::cluster::Cluster;
use super::kubectl::Kubectl;

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Event {
    event_time: String,
    message: String,
}

/// Returns `None` if no deletion awaits confirmation, or the user may not read the ConfigMap.
pub fn message(kubectl: &Kubectl, cluster: &Cluster) -> Option<String> {
    if !has_held_topics(kubectl, &names::topic_record(&cluster.metadata.name))? {
        return None;
    }

    let fields =
        format!("--field-selector=involvedObject.uid={},reason={TOPIC_DELETION_HELD}", cluster.metadata.uid);
    let events: Vec<Event> = kubectl.list(&["events", &fields]).unwrap_or_default();
    let latest = events.into_iter().max_by(|a, b| a.event_time.cmp(&b.event_time));

    let fallback = || {
        format!(
            "topics whose KafkaTopics were deleted are retained until you confirm their deletion. \
             ConfigMap {}-topics lists them under `held`. The operator repeats the event with the \
             command every ten minutes",
            cluster.metadata.name
        )
    };
    Some(latest.map_or_else(fallback, |event| event.message))
}

/// A large topic ConfigMap is sharded. The main ConfigMap then stores the shard count in `parts`.
fn has_held_topics(kubectl: &Kubectl, config_map: &str) -> Option<bool> {
    let first =
        kubectl.run(&["get", "configmap", config_map, "--output=jsonpath={.data.parts}{.data.held}"]).ok()?;
    let Ok(parts) = first.parse::<u8>() else { return Some(!first.is_empty()) };

    let names = Vec::from_iter((0..parts).map(|part| format!("{config_map}.{part}")));
    let mut arguments = vec!["get", "configmap", "--ignore-not-found", "--output=jsonpath={..data.held}"];
    arguments.extend(names.iter().map(String::as_str));
    Some(!kubectl.run(&arguments).ok()?.trim().is_empty())
}
