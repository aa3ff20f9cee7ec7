//! Computes the stage of each security setting ("protection"): absent, permissive (`Trial`) or enforced. The
//! stage depends on the spec and on the previous stage. Only `target: open` makes an enforced setting
//! permissive again.

use ottla_api::{
    KafkaCluster, KafkaClusterSpec,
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
pub fn desired_modes(cluster: &KafkaCluster) -> BTreeMap<String, EnforcementMode> {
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
    let nodes =
        if requires_inter_node_tls(spec) { EnforcementMode::Enforced } else { EnforcementMode::Absent };
    staged.chain([(NODES.to_owned(), nodes)]).collect()
}

/// Whether nodes accept only TLS connections from each other. This applies to clusters with authentication or
/// authorization, and to adopted ones unless their old nodes still need SASL.
fn requires_inter_node_tls(spec: &KafkaClusterSpec) -> bool {
    if let Some(adoption) = &spec.adoption {
        return !adoption.is_pending() || adoption.sasl_secret.is_none();
    }
    spec.authorization.is_some() || spec.listeners.iter().any(|listener| listener.authentication().is_some())
}

/// The modes that the previous reconciliation recorded in the status.
pub fn previous_modes(cluster: &KafkaCluster) -> BTreeMap<String, EnforcementMode> {
    let security = cluster.status.as_ref().and_then(|status| status.security.as_ref());
    security.map(|security| security.protections.clone()).unwrap_or_default()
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

        let all = desired_modes(&cluster);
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
        let before = json!({"security": {"protections": {"internal.tls": "Absent"}}});
        assert_eq!(modes_for(Some("closed"), before), [Trial, Enforced, Absent]);
    }
}
