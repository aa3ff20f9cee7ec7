//! Passes the zone and region of a Kubernetes node to a broker whose pod lacks these labels, through files in
//! the broker's ConfigMap (docs/dev/decisions/0045).
//!
//! This follows the pods and not the spec, so it goes on under an invalid spec or a blocked rollout. The
//! files are merge-patched, so applying the ConfigMap leaves them alone.

use crate::{
    cluster::observe::{Observed, find_by_name, pod},
    kube_nodes::KubeNodes,
    write::{self, WriteError, Writer},
};
use k8s_openapi::api::core::v1::{ConfigMap, Pod};
use kube::ResourceExt;
use ottla_api::{cluster::TopologyKey, names};
use ottla_config::{HostRack, RackFile};
use serde_json::json;
use std::collections::BTreeMap;

/// Brings the rack files of all brokers up to date.
///
/// # Errors
/// The first write that fails.
pub async fn update(observed: &Observed, writer: &Writer) -> Result<(), WriteError> {
    for map in &observed.config_maps {
        let pod = find_by_name(&observed.pods, &names::pod(&map.name_any()));
        let pod = pod.filter(|pod| kube_node_of(pod).is_some());

        let changes = changed_files(map, pod, observed.kube_nodes.as_ref());
        if !changes.is_empty() {
            let namespace = map.namespace().unwrap_or_default();
            writer
                .patch_if_exists::<ConfigMap>(&namespace, &map.name_any(), &json!({"data": changes}))
                .await?;
        } else if let Some(pod) = pod {
            // This is one reconciliation after the write, so the kubelet has seen the new ConfigMap.
            write::optional(refresh_mount(pod, map, writer).await)?;
        }
    }
    Ok(())
}

/// The new content of each file that changes. `None` removes a file. `pod` is the node's scheduled pod.
fn changed_files(
    map: &ConfigMap,
    pod: Option<&Pod>,
    kube_nodes: Option<&KubeNodes>,
) -> BTreeMap<&'static str, Option<String>> {
    let mut changes = BTreeMap::new();
    for key in TopologyKey::ALL {
        let current = content(map, key).and_then(HostRack::parse);
        let desired = desired_line(key, current, pod, kube_nodes);
        if desired != current {
            changes.insert(key.rack_file(), desired.map(HostRack::to_text));
        }
    }
    changes
}

fn desired_line<'a>(
    key: TopologyKey,
    current: Option<HostRack<'a>>,
    pod: Option<&'a Pod>,
    kube_nodes: Option<&'a KubeNodes>,
) -> Option<HostRack<'a>> {
    let host = match pod {
        Some(pod) => missing_label(pod).and(kube_node_of(pod))?,
        // The next pod may run on the same Kubernetes node, while the operator is down.
        None => current?.host,
    };

    match kube_nodes {
        // An unknown Kubernetes node is either gone, or so new that the broker should keep waiting.
        Some(kube_nodes) => {
            kube_nodes.contains(host).then(|| HostRack { host, rack: kube_nodes.rack(host, key) })
        }
        None => current.filter(|line| line.host == host).or(Some(HostRack { host, rack: None })),
    }
}

/// Makes the kubelet update the file of a waiting broker at once. It would otherwise take a minute.
async fn refresh_mount(pod: &Pod, map: &ConfigMap, writer: &Writer) -> Result<(), WriteError> {
    let Some(text) = missing_label(pod).and_then(|key| content(map, key)) else { return Ok(()) };
    let is_refreshed = pod.annotations().get(names::RACK_FILE_CONTENT).is_some_and(|value| value == text);
    if is_refreshed || pod::is_ready(pod) || pod::is_terminating(pod) {
        return Ok(());
    }

    let change = json!({"metadata": {"uid": pod.uid(), "annotations": {names::RACK_FILE_CONTENT: text}}});
    writer.patch_if_exists::<Pod>(&pod.namespace().unwrap_or_default(), &pod.name_any(), &change).await
}

/// The topology label that the pod's broker needs and the pod lacks.
fn missing_label(pod: &Pod) -> Option<TopologyKey> {
    let variables = pod.spec.as_ref()?.containers.iter().flat_map(|container| container.env.iter().flatten());
    let path = variables
        .filter(|variable| variable.name == RackFile::PATH_VARIABLE)
        .find_map(|variable| variable.value.as_deref())?;

    let key = TopologyKey::ALL.into_iter().find(|key| path.ends_with(key.rack_file()))?;
    pod.labels().get(key.as_str()).is_none_or(String::is_empty).then_some(key)
}

fn kube_node_of(pod: &Pod) -> Option<&str> {
    pod.spec.as_ref()?.node_name.as_deref()
}

fn content(map: &ConfigMap, key: TopologyKey) -> Option<&str> {
    map.data.as_ref()?.get(key.rack_file()).map(String::as_str)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::{cluster, observed_running};

    const ZONE: TopologyKey = TopologyKey::Zone;

    fn pod_on(kube_node: &str) -> Pod {
        let mut pod = observed_running(&cluster(|spec| spec["rack"] = json!({}))).pods.remove(0);
        pod.spec.as_mut().unwrap().node_name = Some(kube_node.to_owned());
        pod
    }

    fn zone_file(current: &str, pod: Option<&Pod>, kube_nodes: Option<&KubeNodes>) -> Option<String> {
        desired_line(ZONE, HostRack::parse(current), pod, kube_nodes).map(HostRack::to_text)
    }

    #[test]
    fn the_file_follows_the_kubernetes_node_and_outlives_the_pod() {
        let node = |name: &str, labels| {
            serde_json::from_value(json!({"metadata": {"name": name, "labels": labels}})).unwrap()
        };
        let nodes = KubeNodes::default()
            .with(&node("one", json!({ZONE.as_str(): "a"})))
            .with(&node("bare", json!({})));
        let file = |current, host: Option<&str>| zone_file(current, host.map(pod_on).as_ref(), Some(&nodes));

        assert_eq!(file("two=b", Some("one")).as_deref(), Some("one=a"));
        assert_eq!(file("one=a", Some("bare")).as_deref(), Some("bare="));
        assert_eq!(file("one=a", Some("new")), None);
        assert_eq!(file("one=a", None).as_deref(), Some("one=a"));
        assert_eq!(file("one=b", None).as_deref(), Some("one=a"), "the Kubernetes node has another label");
        assert_eq!(file("gone=b", None), None, "its name may be used again in another zone");
    }

    #[test]
    fn without_permission_to_read_nodes_a_broker_keeps_its_rack_or_does_not_wait() {
        assert_eq!(zone_file("one=a", Some(&pod_on("one")), None).as_deref(), Some("one=a"));
        assert_eq!(zone_file("one=a", Some(&pod_on("two")), None).as_deref(), Some("two="));
    }

    #[test]
    fn a_pod_with_the_label_gets_no_file() {
        let mut pod = pod_on("one");
        pod.labels_mut().insert(ZONE.as_str().to_owned(), "a".to_owned());
        assert_eq!(zone_file("one=a", Some(&pod), None), None);
    }
}
