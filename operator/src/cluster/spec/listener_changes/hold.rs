//! A listener is exposed more widely only once the brokers enforce its TLS and authentication.

use super::RecordedListener;
use crate::cluster::spec::protections;
use ipnet::IpNet;
use ottla_api::{
    KafkaCluster,
    cluster::{EnforcementMode, Listener, ListenerExposure, ListenerType, Target},
    network::Peer,
};
use ottla_client::admin::MissingSecurity;

/// Whether `listener` admits more clients than `before`, and a broker may not protect it yet.
pub(super) fn must_wait(before: &RecordedListener, listener: &Listener, resource: &KafkaCluster) -> bool {
    let is_enforced = is_enforced(listener, resource);
    if is_enforced && (!has_security(listener) || is_loaded_by_all_nodes(resource)) {
        return false;
    }

    // A changed selector may as well be narrower, which must not wait for a node that is down. So it counts
    // only while the listener gains security.
    let gains_security = before.is_held || !is_enforced;
    lifts_restriction(before, listener) || (gains_security && adds_source(&before.listener, listener))
}

/// The port and security of `listener`, exposed as `before`. Its new restrictions apply at once.
pub(super) fn with_previous_exposure(listener: &Listener, before: &RecordedListener) -> Listener {
    let old = &before.listener;
    let mut held = if before.is_closed {
        Listener::new(listener.name.clone(), listener.port, ListenerType::Internal)
    } else if old.type_.is_external() && !listener.type_.is_external() {
        listener.clone()
    } else {
        old.clone()
    };

    held.port = listener.port;
    held.set_security(listener.tls(), listener.authentication().cloned());
    held.certificate_secret.clone_from(&listener.certificate_secret);
    held.alternative_names.clone_from(&listener.alternative_names);

    held.allow_from = narrowed(&old.allow_from, &listener.allow_from, peer_includes);
    if held.type_ == ListenerType::Loadbalancer {
        held.load_balancer_source_ranges =
            narrowed(&old.load_balancer_source_ranges, &listener.load_balancer_source_ranges, range_includes);
    }
    held
}

fn has_security(listener: &Listener) -> bool {
    listener.tls() || listener.authentication().is_some()
}

/// Whether the status has the listener's TLS and authentication as enforced. Permissive mode admits anonymous
/// clients, so it counts only if that is the user's target.
fn is_enforced(listener: &Listener, resource: &KafkaCluster) -> bool {
    let modes = protections::previous_modes(resource);
    let target = resource.spec.security.as_ref().and_then(|security| security.target);
    let has = |kind| match modes.get(&protections::name(&listener.name, kind)) {
        Some(EnforcementMode::Enforced) => true,
        Some(EnforcementMode::Trial) => target == Some(Target::Open),
        Some(EnforcementMode::Absent) | None => false,
    };

    (!listener.tls() || has(MissingSecurity::Tls))
        && (listener.authentication().is_none() || has(MissingSecurity::Authentication))
}

/// Whether the status shows that all nodes have loaded the security settings of the current spec.
fn is_loaded_by_all_nodes(resource: &KafkaCluster) -> bool {
    let status = resource.status.as_ref();
    let status = status.filter(|status| status.observed_generation >= resource.metadata.generation);
    status.and_then(|status| status.security.as_ref()).is_some_and(|it| it.pending_nodes.is_empty())
}

/// Whether the listener gets an external type, or loses all of its `allowFrom` or source ranges.
fn lifts_restriction(before: &RecordedListener, listener: &Listener) -> bool {
    // A field that counts here also belongs in `adds_source` and `with_previous_exposure`.
    let ListenerExposure {
        type_,
        allow_from,
        source_ranges,
        parent_refs: _,
        load_balancer_class: _,
        annotations: _,
    } = listener.exposure();
    let old = before.listener.exposure();

    let is_newly_external = type_.is_external() && (before.is_closed || type_ != old.type_);
    let lifts_allow_from = allow_from.is_empty() && !old.allow_from.is_empty();
    let lifts_source_ranges =
        type_ == ListenerType::Loadbalancer && source_ranges.is_empty() && !old.source_ranges.is_empty();
    is_newly_external || lifts_allow_from || lifts_source_ranges
}

fn adds_source(old: &Listener, listener: &Listener) -> bool {
    let ranges = &listener.load_balancer_source_ranges;
    narrowed(&old.allow_from, &listener.allow_from, peer_includes) != listener.allow_from
        || (listener.type_ == ListenerType::Loadbalancer
            && narrowed(&old.load_balancer_source_ranges, ranges, range_includes) != *ranges)
}

/// The sources of `new` that `old` admits too. An empty list admits all, so `old` stays if there are none.
fn narrowed<T: Clone>(old: &[T], new: &[T], includes: impl Fn(&T, &T) -> bool) -> Vec<T> {
    let is_admitted = |source: &&T| old.is_empty() || old.iter().any(|outer| includes(outer, source));
    let common: Vec<T> = new.iter().filter(is_admitted).cloned().collect();
    if common.is_empty() { old.to_vec() } else { common }
}

fn peer_includes(outer: &Peer, inner: &Peer) -> bool {
    match (&outer.ip_block, &inner.ip_block) {
        (Some(outer), Some(inner)) => {
            range_includes(&outer.cidr, &inner.cidr)
                && outer.except.iter().all(|range| inner.except.contains(range))
        }
        _ => outer == inner,
    }
}

fn range_includes<T: AsRef<str>>(outer: &T, inner: &T) -> bool {
    match (outer.as_ref().parse::<IpNet>(), inner.as_ref().parse::<IpNet>()) {
        (Ok(outer), Ok(inner)) => outer.contains(&inner),
        _ => outer.as_ref() == inner.as_ref(),
    }
}
