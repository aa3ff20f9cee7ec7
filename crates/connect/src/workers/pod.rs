//! The observed state of a worker's pod.

use crate::{json, redaction};
use jiff::Timestamp;
use ottla_api::connect::names;
use serde_json::Value;

/// Annotation of a pod: salted digest of the Secrets, variables and volumes that it was created with.
pub const SECRETS_DIGEST: &str = "ottla.dev/secrets";
/// Annotation of a pod: digest of the identity of its Kafka cluster and its storage topics.
pub const STORAGE_DIGEST: &str = "ottla.dev/storage";
/// Annotation of a pod: the [`qualified_cluster_name`] of the `KafkaCluster` that it was created for.
pub const CLUSTER_NAME: &str = "ottla.dev/cluster-name";
/// Annotation of a pod: the UID of that `KafkaCluster`.
pub const CLUSTER_UID: &str = "ottla.dev/cluster-uid";

/// The reasons for which a container waits in a normal start.
const STARTING_REASONS: [&str; 2] = ["ContainerCreating", "PodInitializing"];

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WorkerPod {
    pub name: String,
    pub uid: String,
    pub ordinal: u16,
    /// The StatefulSet's revision that it was created from.
    pub revision: String,
    pub secrets_digest: String,
    pub storage_digest: String,
    pub cluster_uid: String,
    pub is_terminating: bool,
    /// Since when its REST port is open. That does not mean that the worker is healthy.
    pub ready_since: Option<Timestamp>,
    /// Why it cannot start.
    pub failure: Option<String>,
}

impl WorkerPod {
    /// `None` unless the pod is named like a worker of `connect`.
    pub fn read(pod: &Value, connect: &str) -> Option<Self> {
        let name = json::name(pod);
        let ordinal =
            name.rsplit_once('-')?.1.parse().ok().filter(|ordinal| names::pod(connect, *ordinal) == name)?;
        let is_terminating = json::is_terminating(pod);
        let ready =
            condition(pod, "Ready").filter(|ready| json::text(ready, "/status") == "True" && !is_terminating);

        Some(Self {
            name: name.to_owned(),
            uid: json::uid(pod).to_owned(),
            ordinal,
            revision: json::label(pod, "controller-revision-hash").unwrap_or_default().to_owned(),
            secrets_digest: json::annotation(pod, SECRETS_DIGEST).unwrap_or_default().to_owned(),
            storage_digest: json::annotation(pod, STORAGE_DIGEST).unwrap_or_default().to_owned(),
            cluster_uid: json::annotation(pod, CLUSTER_UID).unwrap_or_default().to_owned(),
            is_terminating,
            ready_since: ready
                .map(|ready| json::text(ready, "/lastTransitionTime").parse().unwrap_or_default()),
            failure: failure(pod).filter(|_| !is_terminating),
        })
    }
}

pub fn qualified_cluster_name(namespace: &str, name: &str) -> String {
    format!("{namespace}/{name}")
}

fn condition<'a>(pod: &'a Value, type_: &str) -> Option<&'a Value> {
    json::items(pod, "/status/conditions").iter().find(|condition| json::text(condition, "/type") == type_)
}

fn failure(pod: &Value) -> Option<String> {
    if let Some(scheduled) = condition(pod, "PodScheduled")
        && json::text(scheduled, "/reason") == "Unschedulable"
    {
        return Some(format!(
            "cannot be scheduled: {}",
            redaction::printable(json::text(scheduled, "/message"))
        ));
    }

    let statuses = ["/status/initContainerStatuses", "/status/containerStatuses"];
    statuses.into_iter().flat_map(|pointer| json::items(pod, pointer)).find_map(|container| {
        let name = json::text(container, "/name");
        match json::text(container, "/state/waiting/reason") {
            reason if reason.is_empty() || STARTING_REASONS.contains(&reason) => None,
            // The kubelet alternates between these two, which must not rewrite the status.
            "ErrImagePull" | "ImagePullBackOff" => {
                Some(format!("cannot pull the image {} of container {name}", json::text(container, "/image")))
            }
            reason => Some(format!("has container {name} in state {reason}")),
        }
    })
}
