//! Access control for the web UI. `kubectl port-forward` is authorized by Kubernetes and connects from
//! localhost. Every other client may belong to another tenant.

use super::view::ClusterView;
use ottla_api::cluster::SecurityStatus;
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

    let Some(status) = &mut view.status else { return };
    // `open_clients` lists the clients that still connect without TLS or authentication.
    if let Some(SecurityStatus { open_clients, proposed_acls, .. }) = &mut status.security {
        open_clients.clear();
        proposed_acls.clear();
    }
    status.tiered_storage.iter_mut().for_each(|tiering| tiering.location.clear());
    status.backup.iter_mut().for_each(|backup| backup.location.clear());
    status.restore.iter_mut().for_each(|restore| restore.revoked.clear());

    let messages = status.conditions.iter_mut().map(|condition| &mut condition.message);
    messages.filter(|message| !message.is_empty()).for_each(|message| HIDDEN.clone_into(message));
}
