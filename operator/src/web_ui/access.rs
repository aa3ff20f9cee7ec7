//! Access control for the web UI. `kubectl port-forward` is authorized by Kubernetes and connects from
//! localhost. Every other client may belong to another tenant.

use super::view::ClusterView;
use ottla_api::{KafkaClusterStatus, cluster::SecurityStatus};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

/// Replaces messages, because they can contain user names or addresses from the spec or from a broker.
const HIDDEN: &str = "(use kubectl port-forward to see the message)";

/// Not every loopback address counts: an Istio sidecar forwards other pods' requests from 127.0.0.6.
pub fn is_local(peer: SocketAddr) -> bool {
    [IpAddr::from(Ipv4Addr::LOCALHOST), Ipv6Addr::LOCALHOST.into()].contains(&peer.ip().to_canonical())
}

/// Removes client addresses, user names, ACLs and the object store's location.
pub fn redact(view: &mut ClusterView) {
    view.invalid.iter_mut().for_each(|error| HIDDEN.clone_into(error));
    view.certificates
        .iter_mut()
        .filter(|certificate| certificate.kind == "user")
        .for_each(|certificate| certificate.name.clear());

    view.status.iter_mut().for_each(redact_status);
}

fn redact_status(status: &mut KafkaClusterStatus) {
    // `open_clients` lists the clients that still connect without TLS or authentication.
    if let Some(SecurityStatus { open_clients, proposed_acls, .. }) = &mut status.security {
        open_clients.clear();
        proposed_acls.clear();
    }
    status.tiered_storage.iter_mut().for_each(|tiering| tiering.location.clear());
    status.backup.iter_mut().for_each(|backup| backup.location.clear());
    status.restore.iter_mut().for_each(|restore| restore.revoked.clear());

    let conditions = status.conditions.iter_mut().map(|condition| &mut condition.message);
    let messages = conditions
        .chain(&mut status.warnings)
        .chain(status.nodes.iter_mut().filter_map(|node| node.pending.as_mut()))
        .chain(status.rollout.iter_mut().filter_map(|rollout| rollout.reason.as_mut()))
        .chain(status.listeners.iter_mut().flat_map(|listener| &mut listener.pending))
        .chain(status.security.iter_mut().flat_map(|security| &mut security.waiting));
    messages.filter(|message| !message.is_empty()).for_each(|message| HIDDEN.clone_into(message));
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn no_message_of_the_status_is_left() {
        let text = "PRIVATE";
        let mut status: KafkaClusterStatus = serde_json::from_value(json!({
            "conditions": [{"type": "Ready", "status": "False", "reason": "ApplyRefused", "message": text,
                "lastTransitionTime": "2026-01-01T00:00:00Z"}],
            "warnings": [text],
            "nodes": [{"id": 0, "name": "demo-main-0", "pool": "main", "ready": true, "pending": text}],
            "rollout": {"state": "Restarting", "reason": text},
            "listeners": [{"name": "plain", "type": "internal", "pending": [text]}],
            "security": {"waiting": [text], "openClients": [text]},
        }))
        .unwrap();
        assert_eq!(json!(status).to_string().matches(text).count(), 7);

        redact_status(&mut status);
        let shown = json!(status).to_string();
        assert!(!shown.contains(text) && shown.contains("ApplyRefused"), "{shown}");
    }
}
