//! Helpers that read a node's state from its pod: whether it is running, ready or blocked.

use jiff::Timestamp;
use k8s_openapi::api::{
    apps::v1::StatefulSet,
    core::v1::{ContainerStateRunning, ContainerStatus, Pod, PodCondition, PodSpec},
};
use kube::ResourceExt;
use ottla_api::names;

/// The status of the broker container, or `None` until the kubelet has picked up the pod.
pub fn container(pod: &Pod) -> Option<&ContainerStatus> {
    let statuses = pod.status.as_ref()?.container_statuses.as_ref()?;
    statuses.iter().find(|status| status.name == names::BROKER_CONTAINER)
}

/// A container that is failing to start, and the reason, such as `CrashLoopBackOff`.
pub fn failing(pod: &Pod) -> Option<(&ContainerStatus, &str)> {
    const FAILURE_REASONS: [&str; 8] = [
        "CrashLoopBackOff",
        "ImagePullBackOff",
        "ErrImagePull",
        "ErrImageNeverPull",
        "InvalidImageName",
        "CreateContainerConfigError",
        "CreateContainerError",
        "RunContainerError",
    ];

    let status = pod.status.as_ref()?;
    let init = status.init_container_statuses.iter().flatten();
    let mut containers = init.chain(status.container_statuses.iter().flatten());
    containers.find_map(|container| {
        let state = container.state.as_ref()?;
        let waiting_reason = state.waiting.as_ref().and_then(|waiting| waiting.reason.as_deref());
        let failed =
            state.terminated.as_ref().filter(|terminated| terminated.exit_code != 0).map(|_| "Failed");
        Some((container, waiting_reason.filter(|reason| FAILURE_REASONS.contains(reason)).or(failed)?))
    })
}

/// Whether the broker container is running right now.
pub fn is_container_running(pod: &Pod) -> bool {
    running(pod).is_some()
}

/// The readiness gate that keeps the pod unready although its containers are ready, for example that of a
/// load balancer that does not route to it yet.
pub fn pending_readiness_gate(pod: &Pod) -> Option<&str> {
    let conditions = pod.status.as_ref()?.conditions.as_ref()?;
    let is_true =
        |kind: &str| conditions.iter().any(|condition| condition.type_ == kind && condition.status == "True");
    let gates = pod.spec.as_ref()?.readiness_gates.as_ref()?;
    let pending = gates.iter().map(|gate| gate.condition_type.as_str()).find(|gate| !is_true(gate));
    pending.filter(|_| is_true("ContainersReady"))
}

/// When the running broker container was started.
pub fn started(pod: &Pod) -> Option<Timestamp> {
    Some(running(pod)?.started_at.as_ref()?.0)
}

fn running(pod: &Pod) -> Option<&ContainerStateRunning> {
    container(pod)?.state.as_ref()?.running.as_ref()
}

/// Whether the pod is `Ready` and not terminating.
pub fn is_ready(pod: &Pod) -> bool {
    readiness(pod).is_some()
}

/// Whether the process is running or may be about to. The kubelet restarts a terminated container
/// immediately, and backs off only after that.
pub fn is_running(pod: &Pod) -> bool {
    let state = container(pod).and_then(|status| status.state.as_ref());
    state.is_some_and(|state| state.running.is_some() || state.terminated.is_some()) || is_ready(pod)
}

/// The pod's `Ready` condition, if it is true and the pod is not terminating.
pub fn readiness(pod: &Pod) -> Option<&PodCondition> {
    let is_live = pod.metadata.deletion_timestamp.is_none();
    condition(pod, "Ready").filter(|ready| is_live && ready.status == "True")
}

/// Whether the pod's data is in an `emptyDir`.
pub fn is_ephemeral(pod: &Pod) -> bool {
    pod.labels().contains_key(names::EPHEMERAL)
}

/// Whether the pod waits at the operator's scheduling gate. It has no volume yet.
pub fn is_gated(pod: &Pod) -> bool {
    pod.spec
        .iter()
        .flat_map(|spec| spec.scheduling_gates.iter().flatten())
        .any(|gate| gate.name == names::FORMAT_GATE)
}

/// Whether the pod has, or is about to get, an `emptyDir` with data.
pub fn may_hold_data(pod: &Pod) -> bool {
    is_ephemeral(pod) && !is_gated(pod)
}

/// One of the pod's conditions. The scheduling gate of an ephemeral pod is not a scheduling failure.
pub fn condition<'a>(pod: &'a Pod, kind: &str) -> Option<&'a PodCondition> {
    let found = pod.status.as_ref()?.conditions.as_ref()?.iter().find(|condition| condition.type_ == kind);
    found.filter(|condition| !(is_ephemeral(pod) && condition.reason.as_deref() == Some("SchedulingGated")))
}

/// Whether the pod has been deleted but still exists.
pub fn is_terminating(pod: &Pod) -> bool {
    pod.metadata.deletion_timestamp.is_some()
}

/// Whether any broker is ready and selected by its Services.
pub fn any_broker_ready(pods: &[Pod]) -> bool {
    let is_in_service =
        |pod: &Pod| [names::BROKER, names::IN_SERVICE].iter().all(|key| pod.labels().contains_key(*key));
    pods.iter().any(|pod| is_in_service(pod) && is_ready(pod))
}

/// Whether a pod or a pod template mounts this PVC.
pub fn mounts(spec: Option<&PodSpec>, pvc: &str) -> bool {
    let volumes = spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
    volumes.filter_map(|volume| volume.persistent_volume_claim.as_ref()).any(|claim| claim.claim_name == pvc)
}

/// Whether the pod template of `set` mounts this PVC.
pub fn template_mounts(set: &StatefulSet, pvc: &str) -> bool {
    mounts(set.spec.as_ref().and_then(|spec| spec.template.spec.as_ref()), pvc)
}

/// Whether the pod template of `set` has this role label.
pub fn template_has_role(set: &StatefulSet, role: &str) -> bool {
    let labels = set.spec.as_ref().and_then(|s| s.template.metadata.as_ref()?.labels.as_ref());
    labels.is_some_and(|labels| labels.contains_key(role))
}
