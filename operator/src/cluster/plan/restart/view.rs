//! The restart planner's view of one node: its desired state, its observed state, and how they differ.

use super::selection::MIN_READY;
use crate::cluster::{
    build::{
        NodeWorkload, Workload,
        pinned::{self, RepairSource},
    },
    observe::{
        Observed,
        pod::{self, condition, is_ready, is_running, readiness},
        rollout_restart,
    },
    spec::{Node, ValidatedCluster},
};
use crate::fault_injection::Bug;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::{
    apps::v1::StatefulSet,
    core::v1::{ConfigMap, Pod},
};
use kube::ResourceExt;
use ottla_api::names;

/// How long a node may be unready before it counts as stuck. It may depend on other nodes that are also
/// starting.
const STUCK_AFTER: SignedDuration = SignedDuration::from_mins(1);

/// The cause of a difference between the rendered and the existing StatefulSet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TemplateChange {
    /// There is no difference, or no StatefulSet yet.
    None,
    /// An operator upgrade or a new node count. The change waits for the user's next spec change or approval.
    /// If only the node count has changed, it waits until scaling is complete.
    Implicit,
    /// A change that the user requested.
    Requested,
}

/// The desired and observed state of a node.
#[derive(Clone)]
pub struct NodeView<'a> {
    /// The desired node.
    pub node: &'a Node,
    /// The rendered StatefulSet and ConfigMap.
    pub rendered: &'a NodeWorkload,
    /// The existing StatefulSet, or its snapshot if it was deleted.
    pub stateful_set: Option<&'a StatefulSet>,
    /// The StatefulSet was deleted although the node was not removed.
    pub is_set_deleted: bool,
    /// The digest of the template with which the node was last ready, if known.
    pub last_ready_template: Option<&'a String>,
    /// The existing ConfigMap.
    pub config_map: Option<&'a ConfigMap>,
    /// The existing pod.
    pub pod: Option<&'a Pod>,
    /// There is no pod, because the API server refuses to create it.
    pub is_pod_refused: bool,
    /// The pod's rack, if rack awareness is enabled.
    pub rack: Option<&'a String>,
    /// The difference between `rendered` and `stateful_set`.
    pub change: TemplateChange,
    /// The pod's template differs from its StatefulSet's.
    pub is_outdated: bool,
    /// The user has requested a restart with an annotation on this pod, or with `kubectl rollout restart`.
    pub has_restart_annotation: bool,
    /// The API server has refused an object that the node depends on.
    pub is_blocked: bool,
    /// The reason why the node must keep its current template for now.
    pub change_blocker: Option<String>,
    /// The reason why the rollout skips the node until the user intervenes.
    pub skip_reason: Option<String>,
}

/// Builds the views of the nodes in the spec.
pub fn views<'a>(
    cluster: &'a ValidatedCluster,
    workload: &'a Workload,
    observed: &'a Observed,
) -> Vec<NodeView<'a>> {
    cluster
        .nodes
        .iter()
        .zip(&workload.nodes)
        .filter(|(node, _)| !workload.awaiting_route.contains(&node.id))
        .map(|(node, rendered)| NodeView::new(node, rendered, observed))
        .map(|view| NodeView {
            rack: view.pod.and_then(|pod| cluster.rack_of(pod, observed)),
            is_blocked: workload.blocked.contains_key(&view.node.id),
            ..view
        })
        .filter(|view| !view.is_blocked || view.stateful_set.is_some())
        .collect()
}

impl<'a> NodeView<'a> {
    fn new(node: &'a Node, rendered: &'a NodeWorkload, observed: &'a Observed) -> Self {
        let stateful_set = pinned::deployed_set(&node.name, observed);
        let is_set_deleted =
            stateful_set.is_some() && observed.stateful_sets.iter().all(|s| s.name_any() != node.name);
        let name = names::pod(&node.name);
        let pod = observed.pods.iter().find(|p| p.name_any() == name);
        let config_map = observed.config_maps.iter().find(|m| m.name_any() == node.name);
        let change = stateful_set.map_or(TemplateChange::None, |stateful_set| {
            classify_change(stateful_set, &rendered.stateful_set)
        });
        let last_ready_template = pinned::last_ready_annotations(rendered, observed)
            .and_then(|annotations| annotations.get(names::LAST_READY_TEMPLATE));

        let rack = None;
        let is_outdated = false;
        let has_restart_annotation = false;
        let change_blocker = None;
        let skip_reason = None;
        let mut view = Self {
            node,
            rendered,
            stateful_set,
            is_set_deleted,
            last_ready_template,
            config_map,
            pod,
            is_pod_refused: pod.is_none() && observed.pod_failures.contains_key(&name),
            rack,
            change,
            is_outdated,
            has_restart_annotation,
            is_blocked: false,
            change_blocker,
            skip_reason,
        };

        let template = stateful_set.and_then(|s| s.annotations().get(names::TEMPLATE_DIGEST));
        let pod_template = pod.map(|p| p.annotations().get(names::TEMPLATE_DIGEST));
        view.is_outdated =
            template.is_some() && pod_template.is_some_and(|pod_template| pod_template != template);
        view.is_outdated |= !view.is_running() && view.lacks_format_step();

        let requested = pod.and_then(|p| p.annotations().get(names::RESTART));
        view.has_restart_annotation = (requested.is_some()
            && requested != view.template_annotation(names::RESTART))
            || view.has_rollout_restart();
        view
    }

    /// Whether `kubectl rollout restart` has requested a restart. The same annotation in `spec.pods` is a
    /// spec change instead.
    fn has_rollout_restart(&self) -> bool {
        self.stateful_set.zip(self.pod).is_some_and(|(set, pod)| {
            rollout_restart::is_requested(set, pod)
                && rollout_restart::restarted_at(set)
                    != rollout_restart::restarted_at(&self.rendered.stateful_set)
        })
    }

    /// The value of the cluster's restart annotation that the pod was created with.
    pub fn applied_manual_restart(&self) -> Option<&'a String> {
        let value = self.pod?.annotations().get(names::RESTART);
        value.filter(|_| !self.is_outdated && value == self.template_annotation(names::RESTART))
    }

    /// Why the node restarts, as the end of a sentence.
    pub fn restart_cause(&self) -> &'static str {
        let pod_value = self.pod.and_then(|pod| pod.annotations().get(names::RESTART));
        let is_for_pod = self.has_restart_annotation && !self.is_outdated;

        if is_for_pod && self.has_rollout_restart() {
            "as requested by kubectl rollout restart"
        } else if is_for_pod {
            "as requested by its pod's annotation"
        } else if self.node.restart.is_some() && self.node.restart.as_ref() != pod_value {
            "as requested by the cluster's annotation ottla.dev/restart"
        } else {
            "to apply the spec change"
        }
    }

    /// An annotation of the StatefulSet's pod template.
    pub fn template_annotation(&self, key: &str) -> Option<&'a String> {
        self.stateful_set?.spec.as_ref()?.template.metadata.as_ref()?.annotations.as_ref()?.get(key)
    }

    /// Whether the pod is ready.
    pub fn is_ready(&self) -> bool {
        self.pod.is_some_and(is_ready)
    }

    /// Whether the pod became ready less than `span` ago. A timestamp far in the future, from a kubelet with
    /// a skewed clock, does not count.
    pub fn became_ready_within(&self, span: SignedDuration, now: Timestamp) -> bool {
        let since = self.pod.and_then(readiness).and_then(|c| c.last_transition_time.as_ref());
        since.is_some_and(|since| now.duration_since(since.0).abs() < span)
    }

    /// Whether the pod has been unready for so long that it is unlikely to recover by itself.
    pub fn is_stuck(&self, now: Timestamp) -> bool {
        let condition = self.pod.and_then(|pod| condition(pod, "Ready"));
        let since = condition.and_then(|ready| ready.last_transition_time.as_ref());
        let since = since.or_else(|| self.pod.and_then(|pod| pod.metadata.creation_timestamp.as_ref()));
        let is_long = since.is_some_and(|since| now.duration_since(since.0).abs() >= STUCK_AFTER);
        !self.is_ready() && is_long && self.pending_readiness_gate().is_none()
    }

    /// Whether the pod is refused, crashing, unschedulable or stuck.
    fn is_failing(&self, now: Timestamp) -> bool {
        let Some(pod) = self.pod else {
            return self.is_pod_refused && !Bug::RefusedPodCountsAsStarting.is_injected();
        };
        let is_unschedulable =
            || condition(pod, "PodScheduled").is_some_and(|scheduled| scheduled.status == "False");
        // A pod that shuts down is still `Ready` for some seconds, with the transition time of its start.
        let is_stopping =
            self.is_terminating(now) && condition(pod, "Ready").is_some_and(|ready| ready.status == "True");
        !self.is_ready()
            && (pod::failing(pod).is_some() || is_unschedulable() || (self.is_stuck(now) && !is_stopping))
    }

    /// Whether the node is down to apply a change, with no sign of failure.
    pub fn is_restarting(&self, now: Timestamp) -> bool {
        !self.is_ready()
            && !self.is_failing(now)
            && self.last_ready_template.is_some()
            && !self.was_ready_with_template()
    }

    /// Whether the node is known to have been ready with its StatefulSet's current template.
    pub fn was_ready_with_template(&self) -> bool {
        self.last_ready_template
            == self.stateful_set.and_then(|set| set.annotations().get(names::TEMPLATE_DIGEST))
    }

    /// Whether the node is failing with a template with which it was never ready, and which the spec no
    /// longer has because the change was reverted.
    pub fn is_broken_by_change(&self, now: Timestamp) -> bool {
        self.change == TemplateChange::Requested && self.is_failing(now) && !self.was_ready_with_template()
    }

    /// The source from which to repair the node without applying the pending change. Returns `None` if it
    /// needs no repair, or if only a change would help. `must_wait` means that the node may not apply the
    /// current spec yet.
    pub fn repair_source(&self, must_wait: bool, now: Timestamp) -> Option<RepairSource> {
        if must_wait && self.is_broken_by_change(now) {
            return self.last_ready_template.map(|_| RepairSource::LastReady);
        }

        let template = &self.stateful_set?.spec.as_ref()?.template;
        let directories_to_format = template
            .metadata
            .as_ref()
            .and_then(|metadata| metadata.annotations.as_ref()?.get(names::DIRECTORIES_TO_FORMAT));
        // If the node's PVC was refused, it does not record the directory IDs.
        let needs_repair = self.is_set_deleted
            || (!self.is_blocked
                && directories_to_format != pinned::directories_to_format(template, self.node).as_ref());
        needs_repair.then_some(RepairSource::Deployed)
    }

    /// Whether the pod is unready although its containers were ready at the kubelet's last report. Then only
    /// the Kubernetes node is known to be unreachable.
    pub fn is_kubelet_unreachable(&self) -> bool {
        let ready = self.pod.and_then(|pod| condition(pod, "ContainersReady"));
        !self.is_ready()
            && ready.is_some_and(|ready| ready.status == "True")
            && self.pending_readiness_gate().is_none()
    }

    /// The readiness gate that an otherwise ready pod is waiting for.
    pub fn pending_readiness_gate(&self) -> Option<&'a str> {
        self.pod.and_then(pod::pending_readiness_gate)
    }

    /// Whether the pod has only just become ready.
    pub fn is_newly_ready(&self, now: Timestamp) -> bool {
        self.became_ready_within(MIN_READY, now)
    }

    /// Whether the pod is terminating, and not stuck on an unreachable Kubernetes node.
    pub fn is_terminating(&self, now: Timestamp) -> bool {
        // `deletionTimestamp` is the end of the grace period.
        let until = self.pod.and_then(|pod| pod.metadata.deletion_timestamp.as_ref());
        until.is_some_and(|until| now.duration_since(until.0) < STUCK_AFTER)
    }

    /// Whether both pods are in the same rack.
    pub fn is_in_same_rack(&self, other: &NodeView<'_>) -> bool {
        self.rack.is_some() && self.rack == other.rack
    }

    /// Whether the node needs neither a new template nor a restart.
    pub fn is_up_to_date(&self) -> bool {
        self.change == TemplateChange::None && !self.needs_new_pod()
    }

    /// Whether the process is running or may be about to.
    pub fn is_running(&self) -> bool {
        self.pod.is_some_and(is_running)
    }

    /// Whether the node has a requested change, and no blocker of its own.
    pub fn may_change(&self) -> bool {
        self.change == TemplateChange::Requested
            && self.change_blocker.is_none()
            && self.skip_reason.is_none()
    }

    /// Whether the pod must be recreated from its StatefulSet's current template.
    pub fn needs_new_pod(&self) -> bool {
        self.is_outdated || self.has_restart_annotation
    }

    /// Whether a directory must be formatted, but the pod was created without that step.
    fn lacks_format_step(&self) -> bool {
        let ids_to_format = self.template_annotation(names::DIRECTORIES_TO_FORMAT);
        ids_to_format.is_some()
            && self
                .pod
                .is_some_and(|pod| pod.annotations().get(names::DIRECTORIES_TO_FORMAT) != ids_to_format)
    }

    /// Describes the node's pending restart for the status.
    pub fn pending_message(&self) -> Option<String> {
        if let Some(why) = &self.skip_reason {
            return Some(format!("is not being restarted: {why}"));
        }

        match self.change {
            TemplateChange::Requested if self.change_blocker.is_some() => self.change_blocker.clone(),
            _ if self.needs_new_pod() => Some(format!("is restarting {}", self.restart_cause())),
            TemplateChange::None => None,
            TemplateChange::Implicit => Some(
                "has a pending restart, because the operator was upgraded or the number of nodes changed; \
                 it restarts with the next spec change, or when the annotation ottla.dev/restart or \
                 ottla.dev/approve is set"
                    .to_owned(),
            ),
            TemplateChange::Requested => {
                Some(format!("is waiting for its turn to restart {}", self.restart_cause()))
            }
        }
    }
}

fn classify_change(existing: &StatefulSet, rendered: &StatefulSet) -> TemplateChange {
    let same = |key| existing.annotations().get(key) == rendered.annotations().get(key);
    match (same(names::TEMPLATE_DIGEST), same(names::SPEC_DIGEST)) {
        (true, _) => TemplateChange::None,
        (false, true) => TemplateChange::Implicit,
        (false, false) => TemplateChange::Requested,
    }
}
