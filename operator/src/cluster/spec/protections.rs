//! Computes the stage of each security setting ("protection"): absent, permissive (`Trial`) or enforced. The
//! stage depends on the spec and on the previous stage. Only `target: open` makes an enforced setting
//! permissive again.

use ottla_api::{
    KafkaCluster, KafkaClusterStatus,
    cluster::{EnforcementMode, Target},
};
use ottla_client::admin::MissingSecurity;
use std::collections::BTreeMap;

/// The setting for ACL authorization.
pub const AUTHORIZATION: &str = "authorization";
/// The setting that requires TLS between nodes.
pub const NODES: &str = "nodes";

/// The name of the setting that makes a listener require TLS or authentication.
pub fn name(listener: &str, kind: MissingSecurity) -> String {
    let suffix = if kind == MissingSecurity::Tls { "tls" } else { "authentication" };
    format!("{}.{suffix}", listener.to_lowercase())
}

/// The desired enforcement mode of each security setting.
pub fn desired_modes(
    cluster: &KafkaCluster,
    requires_inter_node_tls: bool,
) -> BTreeMap<String, EnforcementMode> {
    let spec = &cluster.spec;
    let target = spec.security.as_ref().and_then(|security| security.target);
    let before = previous_modes(cluster);

    let listener_settings = spec.listeners.iter().flat_map(|listener| {
        [
            (name(&listener.name, MissingSecurity::Tls), listener.tls()),
            (name(&listener.name, MissingSecurity::Authentication), listener.authentication().is_some()),
        ]
    });
    let settings = listener_settings.chain([(AUTHORIZATION.to_owned(), spec.authorization.is_some())]);

    let staged = settings.map(|(name, is_enabled)| {
        let stage = match (is_enabled, target, before.get(&name)) {
            (false, ..) => EnforcementMode::Absent,
            (_, Some(Target::Open), _)
            | (_, Some(_), Some(EnforcementMode::Absent | EnforcementMode::Trial)) => EnforcementMode::Trial,
            // Includes settings without a previous stage, because a new cluster or listener has no clients to
            // migrate.
            _ => EnforcementMode::Enforced,
        };
        (name, stage)
    });
    staged
        .chain([(
            NODES.to_owned(),
            if requires_inter_node_tls { EnforcementMode::Enforced } else { EnforcementMode::Absent },
        )])
        .collect()
}

/// The modes that the previous reconciliation recorded in the status.
pub fn previous_modes(cluster: &KafkaCluster) -> BTreeMap<String, EnforcementMode> {
    let Some(status) = &cluster.status else { return BTreeMap::new() };
    status.security.as_ref().map_or_else(|| legacy_modes(status), |security| security.protections.clone())
}

/// A status without security protocols is from a release that had no security settings.
fn legacy_modes(status: &KafkaClusterStatus) -> BTreeMap<String, EnforcementMode> {
    let unsecured = status.listeners.iter().filter(|listener| listener.security_protocol.is_none());
    let names = unsecured.flat_map(|listener| {
        [
            name(&listener.name, MissingSecurity::Tls),
            name(&listener.name, MissingSecurity::Authentication),
            AUTHORIZATION.to_owned(),
        ]
    });
    names.map(|name| (name, EnforcementMode::Absent)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use EnforcementMode::{Absent, Enforced, Trial};
    use serde_json::{Value, json};

    fn modes_for(target: Option<&str>, status: Value) -> [EnforcementMode; 3] {
        let mut cluster = crate::fixtures::cluster(|spec| {
            spec["security"] = json!({"target": target});
            spec["listeners"][0]["tls"] = json!(true);
            spec["listeners"][1]["tls"] = json!(true);
        });
        cluster.status = serde_json::from_value(status).unwrap();

        let all = desired_modes(&cluster, false);
        ["internal.tls", "external.tls", AUTHORIZATION].map(|name| all[name])
    }

    #[test]
    fn securing_one_listener_never_relaxes_another() {
        let partly_secured =
            || json!({"security": {"protections": {"internal.tls": "Absent", "external.tls": "Enforced"}}});
        assert_eq!(modes_for(Some("closed"), partly_secured()), [Trial, Enforced, Absent]);
        assert_eq!(modes_for(Some("trial"), partly_secured()), [Trial, Enforced, Absent]);
        assert_eq!(modes_for(Some("open"), partly_secured()), [Trial, Trial, Absent]);
        assert_eq!(modes_for(None, partly_secured()), [Enforced, Enforced, Absent]);
    }

    #[test]
    fn new_clusters_and_listeners_start_enforced() {
        assert_eq!(modes_for(Some("closed"), Value::Null), [Enforced, Enforced, Absent]);
        let earlier = json!({"listeners": [{"name": "internal", "type": "internal"}]});
        assert_eq!(modes_for(Some("closed"), earlier), [Trial, Enforced, Absent]);
    }
}
