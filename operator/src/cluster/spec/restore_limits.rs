//! Describes how a spec protects the cluster's records. The backup stores that, and the brokers of a restored
//! cluster refuse to serve with less.

use super::{ValidatedCluster, configuration, protections};
use ottla_api::{
    cluster::{EnforcementMode, Listener, ListenerExposure, ListenerType},
    network::NetworkPolicies,
};
use ottla_backup::protections::{Limits, ListenerLimits, Protections};
use ottla_client::admin::MissingSecurity;
use ottla_definition::retention::LIMITS;
use serde::Serialize;
use serde_json::json;

const CLEANUP_POLICY: &str = "log.cleanup.policy";

/// The protections of `cluster`. A setting in permissive mode protects nothing yet.
pub fn of(cluster: &ValidatedCluster) -> Protections {
    let listener = |listener: &Listener| {
        let limits =
            ListenerLimits { clients: client_limits(cluster, listener), external: external_limits(listener) };
        (listener.name.clone(), limits)
    };

    Protections {
        access: access_limits(cluster),
        listeners: cluster.listeners.iter().map(listener).collect(),
        retention: retention_limits(cluster),
        ..Protections::default()
    }
}

/// The brokers themselves compare whether ACLs are enforced, which also works on servers.
fn access_limits(cluster: &ValidatedCluster) -> Limits {
    let mut limits = Limits::default();
    let super_users = cluster.authorization.iter().flat_map(|authorization| &authorization.super_users);
    if cluster.has_enforcement_mode(protections::AUTHORIZATION, EnforcementMode::Enforced) {
        limits.allow_only("spec.authorization.superUsers", super_users.cloned());
    }

    if cluster.is_secured() {
        let fields =
            cluster.security_overrides.iter().filter_map(|text| Some(text.split_once(": ")?.0.to_owned()));
        limits.allow_only("the override of security settings", fields);
    }
    if cluster.network_policies == NetworkPolicies::Enabled {
        limits.require("spec.networkPolicies");
    }

    // An earlier CA would make the certificates valid again that were distrusted with it.
    if let Some(ca) = cluster.security.clients_ca.as_ref().filter(|ca| ca.trust_former == Some(false)) {
        let setting = "spec.security.clientsCa.generation with trustFormer: false";
        limits.minimums.insert(setting.to_owned(), ca.generation.unwrap_or_default());
    }
    limits
}

fn client_limits(cluster: &ValidatedCluster, listener: &Listener) -> Limits {
    let is_enforced = |kind| {
        cluster.has_enforcement_mode(&protections::name(&listener.name, kind), EnforcementMode::Enforced)
    };

    let mut limits = Limits::default();
    if is_enforced(MissingSecurity::Tls) {
        limits.require("tls");
    }
    if let Some(authentication) =
        listener.authentication().filter(|_| is_enforced(MissingSecurity::Authentication))
    {
        let certificates = listener.requires_client_certificates().then(|| "tls".to_owned());
        let mechanisms = listener.mechanisms().into_iter().map(str::to_owned);
        let trusted = authentication.trust_secret.iter().map(|secret| format!("trustSecret {secret}"));
        let oauth = authentication
            .oauth
            .iter()
            .map(|oauth| format!("issuer {} for {}", oauth.issuer, oauth.audience));
        limits.allow_only("authentication", mechanisms.chain(certificates).chain(trusted).chain(oauth));
    }
    if cluster.network_policies == NetworkPolicies::Enabled {
        allow_listed(&mut limits, "allowFrom", listener.allow_from.iter().map(|peer| peer.masked()));
    }
    limits
}

fn external_limits(listener: &Listener) -> Option<Limits> {
    // `allow_from` also limits the clients inside Kubernetes, so it is among the `client_limits`.
    let ListenerExposure {
        type_,
        parent_refs,
        load_balancer_class,
        source_ranges,
        annotations,
        allow_from: _,
    } = listener.exposure();
    if !type_.is_external() {
        return None;
    }

    let mut limits = Limits::default();
    limits.allow_only("type", [type_.as_str().to_owned()]);
    allow_listed(&mut limits, "parentRefs", parent_refs);
    if type_ == ListenerType::Loadbalancer {
        let ranges = source_ranges.iter().map(|range| ottla_api::network::masked(range));
        allow_listed(&mut limits, "loadBalancerSourceRanges", ranges);
        allow_listed(&mut limits, "loadBalancerClass", load_balancer_class);

        // This is how cloud providers keep a load balancer off the internet.
        for (key, value) in annotations {
            let says_internal = format!("{key} {value}").to_lowercase().contains("internal");
            if says_internal && value != "false" {
                limits.require(&format!("the annotation {key}: {value}"));
            }
        }
    }
    Some(limits)
}

/// An empty list allows everything.
fn allow_listed<T: Serialize>(limits: &mut Limits, setting: &str, items: impl IntoIterator<Item = T>) {
    let values = Vec::from_iter(items.into_iter().map(|item| json!(item).to_string()));
    if !values.is_empty() {
        limits.allow_only(setting, values);
    }
}

fn retention_limits(cluster: &ValidatedCluster) -> Limits {
    let brokers = Vec::from_iter(cluster.brokers().map(|node| configuration::all_properties(cluster, node)));

    let mut limits = Limits::default();
    for limit in LIMITS {
        let of_brokers = brokers.iter().map(|properties| {
            limit.in_properties(|key| properties.get(key).map(ToString::to_string)).unwrap_or(limit.default)
        });
        limits.minimums.insert(limit.property(), of_brokers.min().unwrap_or(limit.default));
    }

    let policies =
        brokers.iter().map(|properties| properties.get(CLEANUP_POLICY).copied().unwrap_or("delete"));
    let policies =
        policies.flat_map(|list| list.split(',')).map(str::trim).filter(|policy| !policy.is_empty());
    limits.allow_only(CLEANUP_POLICY, policies.map(str::to_owned));
    limits
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{cluster::observe::Observed, fixtures};
    use serde_json::Value;

    fn secured(spec: &mut Value) {
        spec["authorization"] = json!({"type": "simple", "superUsers": ["ada"]});
        spec["config"] = json!({"log.retention.hours": 720});
        spec["listeners"] = json!([{
            "name": "edge", "port": 9094, "type": "loadbalancer", "tls": true,
            "authentication": {"type": "scram-sha-512"},
            "loadBalancerSourceRanges": ["10.0.0.0/8"],
            "metadata": {"annotations": {"example.com/scheme": "internal"}},
        }]);
    }

    fn differences(field: &str, value: Value) -> String {
        let protections = |change: &dyn Fn(&mut Value)| {
            of(&fixtures::validated(&fixtures::cluster(change), &Observed::default()).unwrap())
        };
        let backup = protections(&secured);
        let restored = protections(&|spec| {
            secured(spec);
            let (parent, key) = field.rsplit_once('/').unwrap();
            spec.pointer_mut(parent).unwrap()[key] = value.clone();
        });
        [restored.wider_access(&backup), restored.shorter_retention(&backup)].concat().join("; ")
    }

    #[test]
    fn each_way_to_open_a_cluster_or_to_shorten_its_retention_is_a_difference() {
        for (field, value, expected) in [
            ("/authorization/superUsers", json!(["ada", "eve"]), "superUsers adds eve"),
            ("/networkPolicies", json!("Disabled"), "spec.networkPolicies is missing"),
            ("/security", json!({"target": "open"}), "authentication is missing"),
            ("/config/allow.everyone.if.no.acl.found", json!(true), "adds spec.config[allow.everyone"),
            ("/config/log.retention.hours", json!(1), "log.retention.ms is 3600000 instead of 2592000000"),
            ("/config/log.retention.bytes", json!(9), "log.retention.bytes is 9 instead of unlimited"),
            ("/config/log.cleanup.policy", json!("compact"), "log.cleanup.policy adds compact"),
            ("/nodePools/0/config", json!({"log.retention.minutes": 1}), "log.retention.ms is 60000"),
            ("/listeners/0/tls", json!(false), "listener edge: tls is missing"),
            ("/listeners/0/authentication", json!({"type": "none"}), "authentication is missing"),
            ("/listeners/0/authentication", json!({"type": "tls"}), "authentication adds tls"),
            ("/listeners/0/loadBalancerSourceRanges", json!(["0.0.0.0/0"]), "adds \"0.0.0.0/0\""),
            ("/listeners/0/metadata", json!({}), "the annotation example.com/scheme: internal is missing"),
        ] {
            let found = differences(field, value);
            assert!(found.contains(expected), "{field}: {found}");
        }
    }

    #[test]
    fn a_stricter_spec_or_another_size_is_no_difference() {
        for (field, value) in [
            ("/authorization/superUsers", json!([])),
            ("/config/log.retention.hours", json!(-1)),
            ("/nodePools/0/replicas", json!(3)),
            ("/listeners/0/name", json!("renamed")),
            ("/listeners/0/allowFrom", json!([{"podSelector": {}}])),
        ] {
            assert_eq!(differences(field, value), "", "{field}");
        }
    }
}
