//! CPU and memory requests of the containers.

use super::names;
use crate::cluster::spec::Node;
use k8s_openapi::{
    DeepMerge,
    api::core::v1::{Container, PodTemplateSpec, ResourceRequirements},
    apimachinery::pkg::api::resource::Quantity,
};

/// The resources that the spec sets for this node.
pub fn given(node: &Node) -> Option<ResourceRequirements> {
    node.resources.as_ref().map(|r| ResourceRequirements {
        requests: Some(r.requests.clone()).filter(|m| !m.is_empty()),
        limits: Some(r.limits.clone()).filter(|m| !m.is_empty()),
        claims: None,
    })
}

/// Ensures that the broker and format containers request both CPU and memory.
pub fn complete(template: &mut PodTemplateSpec) {
    let Some(spec) = &mut template.spec else { return };
    let Some(broker) = spec.containers.iter_mut().find(|it| it.name == names::BROKER_CONTAINER) else {
        return;
    };

    let asked = ask_for_the_least(broker);
    let formats = spec.init_containers.iter_mut().flatten().filter(|it| it.name == names::FORMAT_CONTAINER);
    formats.for_each(|it| ask_as_well(it, asked));
}

/// A container without a CPU request is starved under contention, and one without a memory request is evicted
/// first under memory pressure.
fn ask_for_the_least(broker: &mut Container) -> &ResourceRequirements {
    let given = broker.resources.get_or_insert_default();
    for (name, least) in [("cpu", "100m"), ("memory", "128Mi")] {
        // Kubernetes defaults a missing request to the limit.
        if !given.limits.iter().any(|limits| limits.contains_key(name)) {
            let requests = given.requests.get_or_insert_default();
            requests.entry(name.to_owned()).or_insert_with(|| Quantity(least.to_owned()));
        }
    }

    given
}

/// A ResourceQuota rejects a pod if any container lacks requests. The format container runs before the
/// broker, so giving it the same requests does not raise the pod's effective requests.
fn ask_as_well(format: &mut Container, asked: &ResourceRequirements) {
    let own = format.resources.take().unwrap_or_default();
    let is_said = |name: &String| {
        [&own.requests, &own.limits].into_iter().flatten().any(|amounts| amounts.contains_key(name))
    };

    let mut all = ResourceRequirements { claims: None, ..asked.clone() };
    for amounts in [&mut all.requests, &mut all.limits] {
        amounts.iter_mut().for_each(|it| it.retain(|name, _| !is_said(name)));
        amounts.take_if(|it| it.is_empty());
    }

    all.merge_from(own);
    format.resources = Some(all);
}
