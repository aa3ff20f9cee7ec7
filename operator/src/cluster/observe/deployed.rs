//! The image and roles of each node, for the web UI.

use super::Observed;
use crate::context::stats::DeployedNode;
use k8s_openapi::{api::core::v1::PodSpec, apimachinery::pkg::apis::meta::v1::ObjectMeta};
use ottla_api::{cluster::Role, names};
use std::collections::BTreeMap;

/// By node ID. A node without a pod has the values that its StatefulSet would start it with.
pub fn nodes(observed: &Observed) -> BTreeMap<i32, DeployedNode> {
    let templates = observed.stateful_sets.iter().filter_map(|set| {
        let template = &set.spec.as_ref()?.template;
        Some((names::pool_and_id(set)?.1.0, node(template.metadata.as_ref()?, template.spec.as_ref()?)))
    });
    let pods = observed.pods.iter();
    let pods =
        pods.filter_map(|pod| Some((names::pool_and_id(pod)?.1.0, node(&pod.metadata, pod.spec.as_ref()?))));

    let mut all: BTreeMap<_, _> = templates.collect();
    all.extend(pods);
    all
}

fn node(metadata: &ObjectMeta, spec: &PodSpec) -> DeployedNode {
    let container = spec.containers.iter().find(|container| container.name == names::BROKER_CONTAINER);
    let has = |label: &str| metadata.labels.as_ref().is_some_and(|labels| labels.contains_key(label));
    let roles = [(names::BROKER, Role::Broker), (names::CONTROLLER, Role::Controller)];
    DeployedNode {
        image: container.and_then(|container| container.image.clone()),
        roles: roles.into_iter().filter(|(label, _)| has(label)).map(|(_, role)| role).collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::{cluster, observed_running};
    use serde_json::json;

    #[test]
    fn a_pod_takes_precedence_over_its_stateful_set() {
        let mut observed = observed_running(&cluster(|spec| spec["image"] = json!("broker:new")));
        observed.pods = observed_running(&cluster(|spec| spec["image"] = json!("broker:old"))).pods;
        observed.pods[0].metadata.labels.as_mut().unwrap().remove(names::CONTROLLER);
        let expected = |image: &str, roles| [(0, DeployedNode { image: Some(image.into()), roles })].into();
        let running: BTreeMap<_, _> = expected("broker:old", vec![Role::Broker]);
        assert_eq!(nodes(&observed), running);
        observed.pods.clear();
        assert_eq!(nodes(&observed), expected("broker:new", vec![Role::Broker, Role::Controller]));
    }
}
