//! The restarts that `kubectl rollout restart` requests. It annotates a StatefulSet's pod template, which
//! with the `OnDelete` strategy restarts nothing by itself.
//!
//! A StatefulSet can have such an annotation from before release 0.3.0, which recorded it as ignored.

use k8s_openapi::api::{apps::v1::StatefulSet, core::v1::Pod};
use kube::ResourceExt;
use ottla_api::names;

/// Whether the StatefulSet has a request that `pod` predates.
pub fn is_requested(set: &StatefulSet, pod: &Pod) -> bool {
    restarted_at(set).is_some_and(|requested| {
        requested != ignored_value(set) && pod.annotations().get(names::RESTARTED_AT) != Some(requested)
    })
}

/// The value of the annotation [`names::IGNORED_RESTART`].
pub fn ignored_value(set: &StatefulSet) -> &str {
    set.annotations().get(names::IGNORED_RESTART).map_or("", String::as_str)
}

/// The annotation of the pod template.
pub fn restarted_at(set: &StatefulSet) -> Option<&String> {
    set.spec.as_ref()?.template.metadata.as_ref()?.annotations.as_ref()?.get(names::RESTARTED_AT)
}
