//! The restarts that `kubectl rollout restart` requests. It annotates a StatefulSet's pod template, which
//! with the `OnDelete` strategy restarts nothing by itself.
//!
//! Releases before 0.3.0 ignore that annotation, so a StatefulSet can have one from long ago. The operator
//! records the value that it finds first as ignored, so that its own upgrade restarts no pod.

use k8s_openapi::api::{apps::v1::StatefulSet, core::v1::Pod};
use kube::ResourceExt;
use ottla_api::names;

/// Whether the StatefulSet has a request that `pod` predates.
pub fn is_requested(set: &StatefulSet, pod: &Pod) -> bool {
    restarted_at(set).is_some_and(|requested| {
        requested != ignored_value(set) && pod.annotations().get(names::RESTARTED_AT) != Some(requested)
    })
}

/// The value that the annotation [`names::IGNORED_RESTART`] has, or must get.
pub fn ignored_value(set: &StatefulSet) -> &str {
    set.annotations().get(names::IGNORED_RESTART).or_else(|| restarted_at(set)).map_or("", String::as_str)
}

/// The annotation of the pod template.
pub fn restarted_at(set: &StatefulSet) -> Option<&String> {
    set.spec.as_ref()?.template.metadata.as_ref()?.annotations.as_ref()?.get(names::RESTARTED_AT)
}
