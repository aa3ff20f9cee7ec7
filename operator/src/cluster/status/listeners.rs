//! The status of the client listeners: their addresses, the old ones that still serve, and why clients cannot
//! use one yet.

use super::StatusInputs;
use crate::cluster::spec::listener_changes::{OldListener, OldState};
use ottla_api::{
    KafkaClusterStatus,
    cluster::{Listener, ListenerStatus, OldListenerStatus},
    ids::NodeId,
    names,
    reasons::{
        Reason,
        cluster::{
            ADDRESS_PENDING, BROKER_UNREACHED, CERTIFICATE_ENDING, CERTIFICATE_PENDING,
            LISTENER_AWAITS_RESTART, LISTENER_AWAITS_SECURITY,
        },
    },
};

/// `status.listeners`.
pub fn current(inputs: &StatusInputs<'_>) -> Vec<ListenerStatus> {
    let StatusInputs { cluster, observed, actions, .. } = *inputs;
    let status = |listener: &Listener| {
        // Users' Secrets and Connect workers move to an address as soon as it is published.
        let is_served = !cluster.listener_changes.is_unserved(listener);
        ListenerStatus {
            name: listener.name.clone(),
            type_: listener.type_,
            bootstrap_servers: actions.addresses.bootstrap(cluster, listener, observed).filter(|_| is_served),
            security_protocol: Some(listener.security_protocol().name().to_owned()),
            sasl_mechanism: listener.mechanisms().first().copied().map(str::to_owned),
            trust_secret: listener.tls().then(|| names::trust_secret(&cluster.name)),
            pending: actions.addresses.pending(cluster, listener),
        }
    };
    cluster.listeners.iter().map(status).collect()
}

/// `status.oldListeners`.
pub fn old(inputs: &StatusInputs<'_>) -> Vec<OldListenerStatus> {
    let StatusInputs { cluster, observed, actions, .. } = *inputs;
    let status = |OldListener { listener, state, brokers }: &OldListener| {
        let bootstrap = actions.addresses.bootstrap(cluster, listener, observed);
        let authentication = listener.authentication();
        OldListenerStatus {
            name: listener.name.clone(),
            port: listener.port,
            type_: listener.type_,
            brokers: brokers.iter().map(|id| id.0).collect(),
            bootstrap_servers: bootstrap.filter(|_| *state != OldState::Closed),
            tls: listener.tls(),
            authentication: authentication.map(|authentication| authentication.type_),
            mechanisms: authentication.map(|it| it.mechanisms.clone()).unwrap_or_default(),
        }
    };
    cluster.listener_changes.old.iter().map(status).collect()
}

/// The reason and message if clients cannot reach every broker on every listener.
pub fn problem(status: &KafkaClusterStatus, inputs: &StatusInputs<'_>) -> Option<(Reason, String)> {
    let pending = status.listeners.iter().filter(|listener| !listener.pending.is_empty());
    let pending: Vec<_> = pending
        .map(|listener| format!("listener {}: {}", listener.name, listener.pending.join(", ")))
        .collect();
    if !pending.is_empty() {
        return Some((
            inputs.actions.addresses.routes.reason().unwrap_or(ADDRESS_PENDING),
            pending.join("; "),
        ));
    }

    let failures = |(id, error): (&NodeId, &String)| {
        format!("failed to update the advertised listeners of node {id}: {error}; will retry")
    };
    let failures: Vec<_> = inputs.actions.address_updates.unreachable.iter().map(failures).collect();
    if !failures.is_empty() {
        return Some((BROKER_UNREACHED, failures.join("; ")));
    }

    if let Some(id) = inputs.actions.address_updates.expiring.first() {
        let message = format!(
            "node {id} presents a certificate that expires within two weeks, and has not loaded the \
             renewed one from its Secret; check the node's log for the error"
        );
        return Some((CERTIFICATE_ENDING, message));
    }

    let missing_certificates = |id: &NodeId| format!("node {id} has no certificate for its new address yet");
    let missing_certificates: Vec<_> =
        inputs.actions.address_updates.awaiting_certificate.iter().map(missing_certificates).collect();
    if !missing_certificates.is_empty() {
        return Some((CERTIFICATE_PENDING, missing_certificates.join("; ")));
    }

    incomplete_change(inputs)
}

fn incomplete_change(inputs: &StatusInputs<'_>) -> Option<(Reason, String)> {
    let changes = &inputs.cluster.listener_changes;
    if let Some(name) = changes.held.first() {
        let message = format!(
            "listener {name} is exposed as before until all nodes enforce its TLS and authentication"
        );
        return Some((LISTENER_AWAITS_SECURITY, message));
    }

    inputs.cluster.listeners.iter().find_map(|listener| {
        let ids: Vec<_> = changes.brokers_without(listener).iter().map(|id| id.0).collect();
        let message = format!("listener {}: brokers {ids:?} get it with their restart", listener.name);
        (!ids.is_empty()).then_some((LISTENER_AWAITS_RESTART, message))
    })
}
