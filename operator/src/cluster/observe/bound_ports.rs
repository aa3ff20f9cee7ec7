//! The ports that each broker binds. A broker's listeners are fixed when its pod is created, and the pod's
//! container ports are named after them.

use super::{
    Observed, find_by_name,
    last_served::{self, LastReadySnapshot},
};
use k8s_openapi::{
    api::{apps::v1::StatefulSet, core::v1::PodSpec},
    apimachinery::pkg::apis::meta::v1::ObjectMeta,
};
use kube::ResourceExt;
use ottla_api::{ids::NodeId, names};
use std::collections::BTreeMap;

/// The ports of one pod or pod template, by name.
pub type Ports = BTreeMap<String, i32>;

/// For each broker, the ports of its pod, then those of each template that its next pod can have.
pub fn of_brokers(observed: &Observed) -> BTreeMap<NodeId, Vec<Ports>> {
    let mut all = BTreeMap::<NodeId, Vec<Ports>>::new();
    let mut add = |node: Option<(String, NodeId)>, ports: Option<Ports>| {
        if let (Some((_, id)), Some(ports)) = (node, ports) {
            all.entry(id).or_default().push(ports);
        }
    };

    for pod in &observed.pods {
        add(names::pool_and_id(pod), broker_ports(Some(&pod.metadata), pod.spec.as_ref()));
    }
    for set in observed.stateful_sets.iter().chain(&observed.deleted_stateful_sets) {
        let rollback = rollback_snapshot(set, observed);
        let deployed = set.spec.as_ref().map(|spec| &spec.template);
        for template in deployed.into_iter().chain(rollback.as_ref().map(LastReadySnapshot::template)) {
            add(names::pool_and_id(set), broker_ports(template.metadata.as_ref(), template.spec.as_ref()));
        }
    }
    all
}

/// The revision that the node returns to if it never becomes ready with its deployed one.
fn rollback_snapshot(set: &StatefulSet, observed: &Observed) -> Option<LastReadySnapshot> {
    let annotations = last_served::newest(Some(set), find_by_name(&observed.config_maps, &set.name_any()))?;
    if annotations.get(names::LAST_READY_TEMPLATE) == set.annotations().get(names::TEMPLATE_DIGEST) {
        return None;
    }
    LastReadySnapshot::from_annotations(annotations)
}

/// `None` for a dedicated controller.
fn broker_ports(metadata: Option<&ObjectMeta>, spec: Option<&PodSpec>) -> Option<Ports> {
    if !metadata?.labels.as_ref()?.contains_key(names::BROKER) {
        return None;
    }

    let container = spec?.containers.iter().find(|container| container.name == names::BROKER_CONTAINER)?;
    let ports = container.ports.as_ref()?.iter();
    Some(ports.filter_map(|port| Some((port.name.clone()?, port.container_port))).collect())
}
