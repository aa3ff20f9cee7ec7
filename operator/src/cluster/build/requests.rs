//! CPU and memory requests of the containers.

use super::names;
use crate::cluster::spec::Node;
use k8s_openapi::{
    DeepMerge,
    api::core::v1::{Container, PodTemplateSpec, ResourceRequirements},
    apimachinery::pkg::api::resource::Quantity,
};

/// The resources that the spec sets for this node.
pub fn from_spec(node: &Node) -> Option<ResourceRequirements> {
    node.resources.as_ref().map(|r| ResourceRequirements {
        requests: Some(r.requests.clone()).filter(|m| !m.is_empty()),
        limits: Some(r.limits.clone()).filter(|m| !m.is_empty()),
        claims: None,
    })
}

/// Ensures that the broker and format containers request both CPU and memory.
pub fn fill_defaults(template: &mut PodTemplateSpec) {
    let Some(spec) = &mut template.spec else { return };
    let Some(broker) = spec.containers.iter_mut().find(|container| container.name == names::BROKER_CONTAINER)
    else {
        return;
    };

    let resources = add_minimum_requests(broker);
    let formats = spec
        .init_containers
        .iter_mut()
        .flatten()
        .filter(|container| container.name == names::FORMAT_CONTAINER);
    formats.for_each(|container| inherit_resources(container, resources));
}

/// A container without a CPU request is starved under contention, and one without a memory request is evicted
/// first under memory pressure.
fn add_minimum_requests(broker: &mut Container) -> &ResourceRequirements {
    let resources = broker.resources.get_or_insert_default();
    for (name, minimum) in [("cpu", "100m"), ("memory", "128Mi")] {
        // Kubernetes defaults a missing request to the limit.
        if !resources.limits.iter().any(|limits| limits.contains_key(name)) {
            let requests = resources.requests.get_or_insert_default();
            requests.entry(name.to_owned()).or_insert_with(|| Quantity(minimum.to_owned()));
        }
    }

    resources
}

/// A ResourceQuota rejects a pod if any container lacks requests. The format container runs before the
/// broker, so giving it the same requests does not raise the pod's effective requests.
fn inherit_resources(format: &mut Container, broker: &ResourceRequirements) {
    let overrides = format.resources.take().unwrap_or_default();
    let is_overridden = |name: &String| {
        [&overrides.requests, &overrides.limits]
            .into_iter()
            .flatten()
            .any(|amounts| amounts.contains_key(name))
    };

    let mut merged = ResourceRequirements { claims: None, ..broker.clone() };
    for amounts in [&mut merged.requests, &mut merged.limits] {
        for map in amounts.iter_mut() {
            map.retain(|name, _| !is_overridden(name));
        }
        amounts.take_if(|it| it.is_empty());
    }

    merged.merge_from(overrides);
    format.resources = Some(merged);
}
