//! The differences between `spec.listeners` and what the brokers serve (docs/dev/decisions/0050).
//!
//! A Service changes at once. A broker gets other listeners only with a restart, and other security settings
//! only when it reloads its Secret. So an old listener stays exposed while a broker has it, and a listener is
//! exposed more widely only once the brokers protect it.

mod hold;

use super::{Node, ValidatedCluster, protections};
use crate::{
    cluster::observe::{
        Observed,
        bound_ports::{self, Ports},
    },
    fault_injection::Bug,
};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use ottla_api::{
    KafkaCluster,
    cluster::{EnforcementMode, Listener},
    ids::NodeId,
    names,
};
use ottla_client::admin::MissingSecurity;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The listener changes that are not complete. The default has none.
#[derive(Clone, Debug, Default)]
pub struct ListenerChanges {
    /// As [`bound_ports::of_brokers`] returns them.
    ports: BTreeMap<NodeId, Vec<Ports>>,
    /// One entry per name and port that a broker still has, and the spec no longer.
    pub old: Vec<OldListener>,
    /// The listeners that keep their previous exposure until all nodes have loaded their security settings.
    pub held: BTreeSet<String>,
}

/// A listener as some brokers still have it.
#[derive(Clone, Debug, PartialEq)]
pub struct OldListener {
    /// Its last settings, with the port that those brokers bind.
    pub listener: Listener,
    /// What became of it.
    pub state: OldState,
    /// The brokers that bind it, or can start with it.
    pub brokers: BTreeSet<NodeId>,
}

/// What became of an old listener.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OldState {
    /// The spec has it on another port.
    Moved,
    /// The spec does not have it. It keeps its Services, routes and NetworkPolicy.
    Removed,
    /// The spec does not have it, and it admitted anonymous clients from outside. It keeps nothing.
    Closed,
}

/// A listener as the previous reconciliation exposed it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct RecordedListener {
    /// Its settings.
    pub listener: Listener,
    /// Whether it is [`OldState::Closed`].
    #[serde(rename = "closed")]
    pub is_closed: bool,
    /// Whether it is one of [`ListenerChanges::held`].
    #[serde(rename = "held")]
    pub is_held: bool,
}

/// Finds the incomplete changes of `cluster`, and gives the held listeners their previous exposure.
pub fn resolve(
    cluster: &mut ValidatedCluster,
    resource: &KafkaCluster,
    previous: &[RecordedListener],
    observed: &Observed,
) {
    let mut changes = ListenerChanges { ports: bound_ports::of_brokers(observed), ..Default::default() };
    for node in &cluster.nodes {
        for ports in changes.ports.get_mut(&node.id).into_iter().flatten() {
            restore_port_names(ports, node, &cluster.listeners);
        }
    }

    for listener in &mut cluster.listeners {
        let Some(before) = previous.iter().find(|before| before.listener.name == listener.name) else {
            continue;
        };
        let is_bound = !changes.bindings(listener).is_empty();
        if is_bound && hold::must_wait(before, listener, resource) {
            *listener = hold::with_previous_exposure(listener, before);
            changes.held.insert(listener.name.clone());
        }
    }

    for listener in &cluster.listeners {
        changes.add_old(listener, OldState::Moved);
    }
    for before in previous {
        if cluster.listeners.iter().all(|listener| listener.name != before.listener.name) {
            let is_closed = before.is_closed || is_open_to_outside(&before.listener, resource);
            changes.add_old(&before.listener, if is_closed { OldState::Closed } else { OldState::Removed });
        }
    }
    cluster.listener_changes = changes;
}

/// `podOverrides` can rename a listener's container port.
fn restore_port_names(ports: &mut Ports, node: &Node, listeners: &[Listener]) {
    for renamed in node.container().into_iter().flat_map(|container| container.ports.iter().flatten()) {
        if let Some(listener) = listeners.iter().find(|listener| listener.port == renamed.container_port)
            && renamed.name.as_ref().and_then(|name| ports.get(name)) == Some(&listener.port)
        {
            ports.insert(names::container_port(&listener.name), listener.port);
        }
    }
}

/// Permissive mode admits anonymous clients too.
fn is_open_to_outside(listener: &Listener, resource: &KafkaCluster) -> bool {
    let setting = protections::name(&listener.name, MissingSecurity::Authentication);
    let is_permissive = protections::previous_modes(resource).get(&setting) == Some(&EnforcementMode::Trial);
    listener.type_.is_external() && (listener.authentication().is_none() || is_permissive)
}

impl ListenerChanges {
    /// The pod port that a Service or NetworkPolicy of the listener points to, for one broker or for all.
    ///
    /// While a pod can have something else on the listener's port, it is the port's name, which each pod
    /// resolves for itself. Otherwise it is the number, because some load balancers are replaced when their
    /// target port changes, and some network plugins handle names poorly.
    pub fn target_port(&self, listener: &Listener, broker: Option<NodeId>) -> IntOrString {
        let name = names::container_port(&listener.name);
        let selected = self.ports.iter().filter(|(id, _)| broker.is_none_or(|broker| broker == **id));
        let mut revisions = selected.flat_map(|(_, revisions)| revisions);
        let is_old = self
            .old
            .iter()
            .any(|old| old.listener.name == listener.name && old.listener.port == listener.port);
        let is_settled = !is_old && revisions.all(|ports| ports.get(&name) == Some(&listener.port));

        if is_settled || Bug::ServiceTargetsPortNumber.is_injected() {
            IntOrString::Int(listener.port)
        } else {
            IntOrString::String(name)
        }
    }

    /// Whether the broker's pod, or else its next pod, has the listener on its port.
    pub fn serves(&self, broker: NodeId, listener: &Listener) -> bool {
        let current = self.ports.get(&broker).and_then(|revisions| revisions.first());
        current.is_some_and(|ports| ports.get(&names::container_port(&listener.name)) == Some(&listener.port))
    }

    /// The brokers that get the listener only with their restart.
    pub fn brokers_without(&self, listener: &Listener) -> Vec<NodeId> {
        let name = names::container_port(&listener.name);
        let lacks_it = |revisions: &[Ports]| revisions.first().is_some_and(|it| !it.contains_key(&name));
        self.ports.iter().filter(|(_, revisions)| lacks_it(revisions)).map(|(id, _)| *id).collect()
    }

    /// Whether there are brokers, and none has the listener yet.
    pub fn is_unserved(&self, listener: &Listener) -> bool {
        !self.ports.is_empty() && self.brokers_without(listener).len() == self.ports.len()
    }

    /// Whether the spec no longer has a listener of this name.
    pub fn is_removed(&self, listener: &Listener) -> bool {
        self.old.iter().any(|old| old.listener.name == listener.name && old.state != OldState::Moved)
    }

    /// The old listeners that clients can still reach, of one broker or of all.
    pub fn reachable(&self, broker: Option<NodeId>) -> impl Iterator<Item = &Listener> {
        let reachable = self.old.iter().filter(|old| old.state != OldState::Closed);
        reachable
            .filter(move |old| broker.is_none_or(|id| old.brokers.contains(&id)))
            .map(|old| &old.listener)
    }

    /// By port, the brokers that have or can start with a listener of this name.
    fn bindings(&self, listener: &Listener) -> BTreeMap<i32, BTreeSet<NodeId>> {
        let name = names::container_port(&listener.name);
        let mut bindings = BTreeMap::<i32, BTreeSet<NodeId>>::new();
        for (id, revisions) in &self.ports {
            for port in revisions.iter().filter_map(|ports| ports.get(&name)) {
                bindings.entry(*port).or_default().insert(*id);
            }
        }
        bindings
    }

    fn add_old(&mut self, listener: &Listener, state: OldState) {
        for (port, brokers) in self.bindings(listener) {
            if state != OldState::Moved || port != listener.port {
                let mut listener = listener.clone();
                listener.port = port;
                self.old.push(OldListener { listener, state, brokers });
            }
        }
    }
}

impl ValidatedCluster {
    /// The listeners that have Services and a NetworkPolicy: the spec's, then the removed ones that a broker
    /// still has. Each name occurs once.
    pub fn exposed_listeners(&self) -> Vec<&Listener> {
        let mut exposed = Vec::from_iter(&self.listeners);
        for old in self.listener_changes.reachable(None) {
            if exposed.iter().all(|listener| listener.name != old.name) {
                exposed.push(old);
            }
        }
        exposed
    }

    /// The brokers that have an address on one of the [exposed listeners](Self::exposed_listeners).
    pub fn brokers_of<'a>(&'a self, listener: &'a Listener) -> impl Iterator<Item = &'a Node> {
        let changes = &self.listener_changes;
        self.brokers().filter(move |node| {
            !changes.is_removed(listener)
                || changes.reachable(Some(node.id)).any(|old| old.name == listener.name)
        })
    }

    /// The listeners that the next reconciliation cannot derive from the spec.
    pub fn listeners_to_record(&self) -> Vec<RecordedListener> {
        let changes = &self.listener_changes;
        let held = self.listeners.iter().filter(|listener| changes.held.contains(&listener.name));
        let mut recorded: Vec<_> = held
            .map(|listener| RecordedListener { listener: listener.clone(), is_closed: false, is_held: true })
            .collect();

        for old in changes.old.iter().filter(|old| old.state != OldState::Moved) {
            if recorded.iter().all(|other| other.listener.name != old.listener.name) {
                let is_closed = old.state == OldState::Closed;
                recorded.push(RecordedListener { listener: old.listener.clone(), is_closed, is_held: false });
            }
        }
        recorded
    }
}

#[cfg(test)]
mod tests;
