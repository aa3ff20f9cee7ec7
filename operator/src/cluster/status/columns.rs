//! The summaries that `kubectl get` prints. A printer column can show only one field.

use crate::cluster::spec::protections;
use ottla_api::{
    KafkaClusterStatus,
    cluster::{EnforcementMode, SecurityStatus},
    conditions::{self, ConditionType},
    reasons::cluster::SECURITY_NOT_IN_FORCE,
};

/// Derives `readyNodes` and `securityState` from the rest of the status.
pub fn fill(status: &mut KafkaClusterStatus) {
    let ready = status.nodes.iter().filter(|node| node.ready).count();
    status.ready_nodes = (!status.nodes.is_empty()).then(|| format!("{ready}/{}", status.nodes.len()));

    let is_rejected = conditions::is_false_with_reason(
        ConditionType::ConfigurationApplied,
        SECURITY_NOT_IN_FORCE,
        &status.conditions,
    );
    let has_open_listener = status.old_listeners.iter().any(|old| !old.tls || old.authentication.is_none());
    let is_pending = is_rejected || has_open_listener;
    status.security_state =
        status.security.as_ref().map(|security| security_state(security, is_pending).to_owned());
}

fn security_state(security: &SecurityStatus, is_pending: bool) -> &'static str {
    // TLS between the nodes says nothing about what clients can do.
    let for_clients = security.protections.iter().filter(|(name, _)| *name != protections::NODES);
    let modes: Vec<_> = for_clients.map(|(_, mode)| *mode).collect();

    if modes.contains(&EnforcementMode::Trial) {
        "Permissive"
    } else if !modes.contains(&EnforcementMode::Enforced) {
        "None"
    } else if modes.contains(&EnforcementMode::Absent) || !security.overrides.is_empty() {
        "Partial"
    } else if is_pending || !security.pending_nodes.is_empty() {
        "Pending"
    } else {
        "Enforced"
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn filled(status: Value) -> KafkaClusterStatus {
        let mut status = serde_json::from_value(status).unwrap();
        fill(&mut status);
        status
    }

    #[test]
    fn the_columns_of_earlier_releases_keep_their_positions() {
        let crd = <ottla_api::KafkaCluster as kube::CustomResourceExt>::crd();
        let columns = crd.spec.versions[0].additional_printer_columns.iter().flatten();

        let names = Vec::from_iter(columns.map(|column| column.name.as_str()));
        assert_eq!(names, ["Ready", "Reason", "Bootstrap", "Cluster-Id", "Age", "Nodes", "Security"]);
    }

    #[test]
    fn counts_the_ready_nodes() {
        let nodes =
            [true, false, true].map(|ready| json!({"id": 0, "name": "n", "pool": "p", "ready": ready}));
        assert_eq!(filled(json!({"nodes": nodes})).ready_nodes.as_deref(), Some("2/3"));
        assert_eq!(filled(json!({})), KafkaClusterStatus::default());
    }

    #[test]
    fn security_is_pending_while_a_removed_plaintext_listener_serves() {
        let old = json!({"name": "plain", "port": 9092, "type": "internal", "brokers": [0], "tls": false});
        let status = json!({"security": {"protections": {"a.tls": "Enforced"}}, "oldListeners": [old]});
        assert_eq!(filled(status).security_state.as_deref(), Some("Pending"));
    }

    #[test]
    fn security_is_enforced_only_if_every_setting_is_on_every_node() {
        for (tls, authorization, mut security, expected) in [
            ("Enforced", "Enforced", json!({}), "Enforced"),
            ("Enforced", "Enforced", json!({"pendingNodes": [1]}), "Pending"),
            ("Enforced", "Enforced", json!({"overrides": ["spec.config[a]"]}), "Partial"),
            ("Enforced", "Absent", json!({}), "Partial"),
            ("Enforced", "Trial", json!({}), "Permissive"),
            ("Absent", "Absent", json!({}), "None"),
        ] {
            security["protections"] =
                json!({"a.tls": tls, "authorization": authorization, "nodes": "Enforced"});
            assert_eq!(filled(json!({"security": security})).security_state.as_deref(), Some(expected));
        }
    }
}
