//! One node as a restart sees it: what is rendered, what is there, and how they differ.

use super::turn::SETTLING;
use crate::cluster::{
    build::{
        NodeWorkload, Workload,
        kept::{self, Keeps},
    },
    observe::{
        Observed,
        pod::{self, condition, is_ready, is_running, readiness},
    },
    spec::{Node, ValidatedCluster},
};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::{
    apps::v1::StatefulSet,
    core::v1::{ConfigMap, Pod},
};
use kube::ResourceExt;
use ottla_api::names;

/// So long a node that does not serve is waited for before its restart is thought to help: it may need
/// others, which start as well.
const START: SignedDuration = SignedDuration::from_mins(1);

/// How what is rendered differs from what is there.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change {
    /// Not at all, or nothing is there yet.
    None,
    /// By another release of the operator, or by the number of nodes: waits until the user asks for
    /// something or consents to it. A change by the number of nodes alone waits until scaling is complete.
    Unasked,
    /// By what the user asked for.
    Asked,
}

/// A node.
#[derive(Clone)]
pub struct View<'a> {
    /// As it is to be.
    pub node: &'a Node,
    /// What it is rendered to.
    pub rendered: &'a NodeWorkload,
    /// Its set, where there is one; the one that it had, where that is lost.
    pub set: Option<&'a StatefulSet>,
    /// Nobody has let the node go, and its set is gone.
    pub is_lost: bool,
    /// Digest of the template that it last served with, where that is known.
    pub served: Option<&'a String>,
    /// What it was configured with.
    pub map: Option<&'a ConfigMap>,
    /// Its pod.
    pub pod: Option<&'a Pod>,
    /// Where that is, if racks are told apart.
    pub rack: Option<&'a String>,
    /// Between what is rendered and its set.
    pub change: Change,
    /// The pod has another template than its set.
    pub is_behind: bool,
    /// Somebody wants this very pod to be made anew.
    pub is_told: bool,
    /// Why it keeps the roles that it has for now.
    pub held: Option<String>,
    /// Why it keeps all that it has until somebody decides otherwise.
    pub kept: Option<String>,
}

/// Of all nodes that are asked for.
pub fn views<'a>(
    cluster: &'a ValidatedCluster,
    workload: &'a Workload,
    observed: &'a Observed,
) -> Vec<View<'a>> {
    cluster
        .nodes
        .iter()
        .zip(&workload.nodes)
        .filter(|(node, _)| !workload.unrouted.contains(&node.id))
        .map(|(node, rendered)| View::new(node, rendered, observed))
        .map(|view| View { rack: view.pod.and_then(|pod| cluster.rack_of(pod)), ..view })
        .collect()
}

impl<'a> View<'a> {
    fn new(node: &'a Node, rendered: &'a NodeWorkload, observed: &'a Observed) -> Self {
        let set = kept::present(&node.name, observed);
        let is_lost = set.is_some() && observed.stateful_sets.iter().all(|s| s.name_any() != node.name);
        let name = names::pod(&node.name);
        let pod = observed.pods.iter().find(|p| p.name_any() == name);
        let map = observed.config_maps.iter().find(|m| m.name_any() == node.name);
        let change = set.map_or(Change::None, |set| change(set, &rendered.stateful_set));
        let served = kept::noted(rendered, observed).and_then(|it| it.get(names::SERVED));
        let rack = None;
        let is_behind = false;
        let is_told = false;
        let held = None;
        let kept = None;
        let mut view = Self {
            node,
            rendered,
            set,
            is_lost,
            served,
            map,
            pod,
            rack,
            change,
            is_behind,
            is_told,
            held,
            kept,
        };
        let template = set.and_then(|s| s.annotations().get(names::TEMPLATE));
        let has = pod.map(|p| p.annotations().get(names::TEMPLATE));
        view.is_behind = template.is_some() && has.is_some_and(|has| has != template);
        view.is_behind |= !view.is_running() && view.lacks_formatting();
        let wish = pod.and_then(|p| p.annotations().get(names::RESTART));
        view.is_told = wish.is_some() && wish != view.of_template(names::RESTART);
        view
    }

    /// An annotation of the set's template.
    pub fn of_template(&self, key: &str) -> Option<&'a String> {
        self.set?.spec.as_ref()?.template.metadata.as_ref()?.annotations.as_ref()?.get(key)
    }

    /// Its pod serves.
    pub fn is_ready(&self) -> bool {
        self.pod.is_some_and(is_ready)
    }

    /// It has become ready less than `span` ago. A kubelet whose clock is far off is not waited for.
    pub fn is_new(&self, span: SignedDuration, now: Timestamp) -> bool {
        let since = self.pod.and_then(readiness).and_then(|c| c.last_transition_time.as_ref());
        since.is_some_and(|since| now.duration_since(since.0).abs() < span)
    }

    /// It has not served for so long that it does not come up by itself, as far as is known.
    pub fn is_stuck(&self, now: Timestamp) -> bool {
        let condition = self.pod.and_then(|pod| condition(pod, "Ready"));
        let since = condition.and_then(|it| it.last_transition_time.as_ref());
        let since = since.or_else(|| self.pod.and_then(|pod| pod.metadata.creation_timestamp.as_ref()));
        let is_long = since.is_some_and(|since| now.duration_since(since.0).abs() >= START);
        !self.is_ready() && is_long && self.closed_gate().is_none()
    }

    /// It does not come up with what it has, by itself and as far as is known.
    fn fails(&self, now: Timestamp) -> bool {
        let Some(pod) = self.pod else { return false };
        let is_refused = || condition(pod, "PodScheduled").is_some_and(|it| it.status == "False");
        // A pod that shuts down is still `Ready` for some seconds, with the transition time of its start.
        let is_stopping = self.is_going(now) && condition(pod, "Ready").is_some_and(|it| it.status == "True");
        !self.is_ready()
            && (pod::failing(pod).is_some() || is_refused() || (self.is_stuck(now) && !is_stopping))
    }

    /// It is away to take a change, and nothing says that it does not come back.
    pub fn is_restarting(&self, now: Timestamp) -> bool {
        !self.is_ready() && !self.fails(now) && self.served.is_some() && !self.has_served()
    }

    /// It has served with what its set has, as far as is known.
    pub fn has_served(&self) -> bool {
        self.served == self.set.and_then(|set| set.annotations().get(names::TEMPLATE))
    }

    /// It fails with a template that it has never served with, and that nobody asks for any more: a change
    /// was taken back.
    pub fn is_broken_by_change(&self, now: Timestamp) -> bool {
        self.change == Change::Asked && self.fails(now) && !self.has_served()
    }

    /// With what it is made whole while it does not change; none where nothing is wrong with it, or nothing
    /// but a change would help. One that `waits` has no turn yet in which it would take what is asked for
    /// now.
    pub fn keeps(&self, waits: bool, now: Timestamp) -> Option<Keeps> {
        if waits && self.is_broken_by_change(now) {
            return self.served.map(|_| Keeps::Served);
        }
        let template = &self.set?.spec.as_ref()?.template;
        let formats = template.metadata.as_ref().and_then(|it| it.annotations.as_ref()?.get(names::FORMATS));
        let is_due = self.is_lost || formats != kept::to_format(template, self.node).as_ref();
        is_due.then_some(Keeps::Present)
    }

    /// Its containers were ready when its machine was last heard of: only the machine is known to be away.
    pub fn is_silent(&self) -> bool {
        let ready = self.pod.and_then(|pod| condition(pod, "ContainersReady"));
        !self.is_ready() && ready.is_some_and(|it| it.status == "True") && self.closed_gate().is_none()
    }

    /// It serves, and waits for a gate of its pod.
    pub fn closed_gate(&self) -> Option<&'a str> {
        self.pod.and_then(pod::closed_gate)
    }

    /// It has become ready only now.
    pub fn is_settling(&self, now: Timestamp) -> bool {
        self.is_new(SETTLING, now)
    }

    /// Its pod is on its way out, and not held up by a machine that is away.
    pub fn is_going(&self, now: Timestamp) -> bool {
        // When its grace period ends.
        let until = self.pod.and_then(|pod| pod.metadata.deletion_timestamp.as_ref());
        until.is_some_and(|until| now.duration_since(until.0) < START)
    }

    /// Both are in the same rack.
    pub fn is_near(&self, other: &View<'_>) -> bool {
        self.rack.is_some() && self.rack == other.rack
    }

    /// It has all that it is to have.
    pub fn is_done(&self) -> bool {
        self.change == Change::None && !self.is_released()
    }

    /// Its process serves, or may be about to.
    pub fn is_running(&self) -> bool {
        self.pod.is_some_and(is_running)
    }

    /// It is to take a changed spec, and nothing of its own keeps it.
    pub fn may_change(&self) -> bool {
        self.change == Change::Asked && self.held.is_none() && self.kept.is_none()
    }

    /// It has to be made anew: with the template that its set has.
    pub fn is_released(&self) -> bool {
        self.is_behind || self.is_told
    }

    /// A directory has to be formatted, and the pod was made before that was so.
    fn lacks_formatting(&self) -> bool {
        let due = self.of_template(names::FORMATS);
        due.is_some() && self.pod.is_some_and(|pod| pod.annotations().get(names::FORMATS) != due)
    }

    /// What is still to be done to it.
    pub fn pending(&self) -> Option<String> {
        if let Some(why) = &self.kept {
            return Some(format!("is not being restarted: {why}"));
        }
        let told = match self.change {
            Change::Asked if self.held.is_some() => self.held.as_deref(),
            _ if self.is_behind => Some("is restarting to apply the spec change"),
            _ if self.is_told => Some("is restarting as requested by its pod's annotation"),
            Change::None => None,
            Change::Unasked => Some(
                "has a pending restart, because the operator was upgraded or the number of nodes changed; \
                 it restarts with the next spec change, or when the annotation ottla.dev/restart or \
                 ottla.dev/approve is set",
            ),
            Change::Asked => Some("is waiting for its turn to apply the spec change"),
        };
        told.map(str::to_owned)
    }
}

fn change(present: &StatefulSet, rendered: &StatefulSet) -> Change {
    let same = |key| present.annotations().get(key) == rendered.annotations().get(key);
    match (same(names::TEMPLATE), same(names::REQUEST)) {
        (true, _) => Change::None,
        (false, true) => Change::Unasked,
        (false, false) => Change::Asked,
    }
}
