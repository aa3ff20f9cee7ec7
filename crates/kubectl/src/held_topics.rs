//! Topics that the operator keeps although their resources are gone. No condition has them: its record says
//! whether they are held, and an event says how to go on.

use ottla_api::names;
use serde::Deserialize;

use super::cluster::Cluster;
use super::kubectl::Kubectl;

pub const REASON: &str = "TopicDeletionHeld";

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Event {
    event_time: String,
    message: String,
}

/// None where no topic is held, or the user may not read the record.
pub fn message(kubectl: &Kubectl, cluster: &Cluster) -> Option<String> {
    if !are_held(kubectl, &names::topic_record(&cluster.metadata.name))? {
        return None;
    }
    let fields = format!("--field-selector=involvedObject.uid={},reason={REASON}", cluster.metadata.uid);
    let events: Vec<Event> = kubectl.list(&["events", &fields]).unwrap_or_default();
    let latest = events.into_iter().max_by(|a, b| a.event_time.cmp(&b.event_time));
    let expired = || {
        format!(
            "topics whose KafkaTopics were deleted are retained until you confirm their deletion. \
             ConfigMap {}-topics lists them under `held`. The operator repeats the event with the \
             command every ten minutes",
            cluster.metadata.name
        )
    };
    Some(latest.map_or_else(expired, |it| it.message))
}

/// A long record goes on in further ConfigMaps, and its first one says in how many.
fn are_held(kubectl: &Kubectl, record: &str) -> Option<bool> {
    let first =
        kubectl.run(&["get", "configmap", record, "--output=jsonpath={.data.parts}{.data.held}"]).ok()?;
    let Ok(parts) = first.parse::<u8>() else { return Some(!first.is_empty()) };
    let names = Vec::from_iter((0..parts).map(|part| format!("{record}.{part}")));
    let mut arguments = vec!["get", "configmap", "--ignore-not-found", "--output=jsonpath={..data.held}"];
    arguments.extend(names.iter().map(String::as_str));
    Some(!kubectl.run(&arguments).ok()?.trim().is_empty())
}
