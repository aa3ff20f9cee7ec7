//! An external listener must state `tls` and `authentication`, so that the shortest manifest opens nothing.
//! It may omit a field only if it already exists without that protection. The CRD cannot check that.
//!
//! The status names the existing listeners. The PVCs do too, because they outlive the `KafkaCluster`.

use super::{Invalid, Node, ValidatedCluster, protections};
use crate::cluster::observe::{Observed, find_by_name};
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::ResourceExt;
use ottla_api::{
    KafkaCluster,
    cluster::{EnforcementMode, Listener},
    names,
};
use ottla_client::admin::MissingSecurity;
use std::collections::{BTreeMap, BTreeSet};

/// Tells a PVC of a cluster without external listeners from one of a release that did not record them.
const NO_LISTENERS: &str = "none";
/// The fields that protect a listener.
const FIELDS: [(&str, MissingSecurity); 2] =
    [("tls", MissingSecurity::Tls), ("authentication", MissingSecurity::Authentication)];

/// Checks the spec of `resource`, which `cluster` is validated from.
///
/// # Errors
/// The first external listener that would be opened by an omitted field.
pub fn require_stated_security(
    resource: &KafkaCluster,
    cluster: &ValidatedCluster,
    observed: &Observed,
) -> Result<(), Invalid> {
    for listener in resource.spec.listeners.iter().filter(|listener| listener.type_.is_external()) {
        let mut omitted = listener.omitted_security_fields();
        omitted.retain(|field| !exists_without(field, listener, resource, cluster, observed));
        if !omitted.is_empty() {
            return Err(rejection(listener, &omitted));
        }
    }
    Ok(())
}

/// The value of [`names::EXTERNAL_LISTENERS`]. `None` during an adoption, whose rollback would not remove it.
pub fn pvc_annotation(cluster: &ValidatedCluster, observed: &Observed) -> Option<String> {
    if cluster.pending_adoption().is_some() {
        return None;
    }

    let external = cluster.listeners.iter().filter(|listener| listener.type_.is_external());
    let mut entries: BTreeSet<String> =
        external.map(|listener| entry(listener, &cluster.enforcement_modes)).collect();
    // A removed listener exists until its last pod has restarted, so that a revert works.
    if cluster.nodes.iter().any(|node| awaits_restart(node, observed)) {
        for recorded in recorded_entries(&pvcs(cluster, observed)) {
            if entries.iter().all(|entry| key_of(entry) != key_of(recorded)) {
                entries.insert(recorded.to_owned());
            }
        }
    }

    Some(if entries.is_empty() { NO_LISTENERS.to_owned() } else { Vec::from_iter(entries).join(",") })
}

/// Whether the cluster already has a listener of this name and type, on which `field` is not enforced.
fn exists_without(
    field: &str,
    listener: &Listener,
    resource: &KafkaCluster,
    cluster: &ValidatedCluster,
    observed: &Observed,
) -> bool {
    let pvcs = pvcs(cluster, observed);
    let lacks_field = |entry: &str| key_of(entry) == key(listener) && entry.split('+').all(|it| it != field);
    if recorded_entries(&pvcs).into_iter().any(lacks_field) {
        return true;
    }

    if let Some(status) = resource.status.as_ref().filter(|status| !status.listeners.is_empty()) {
        let wanted = (&listener.name, listener.type_);
        if status.listeners.iter().any(|current| (&current.name, current.type_) == wanted) {
            return lacks_field(&entry(listener, &protections::previous_modes(resource)));
        }
        let mut old = status.old_listeners.iter().filter(|old| (&old.name, old.type_) == wanted);
        return old.any(|old| if field == "tls" { !old.tls } else { old.authentication.is_none() });
    }

    // Nothing records the listeners during an adoption, but the source's keep their advertised addresses.
    if cluster.pending_adoption().is_some() {
        return !listener.advertised.is_empty();
    }

    // The cluster is re-created on the PVCs of an earlier release, which may have had any listener.
    !pvcs.is_empty() && pvcs.iter().all(|pvc| !pvc.annotations().contains_key(names::EXTERNAL_LISTENERS))
}

/// The listener's key and its enforced fields, such as `edge=nodeport+tls`.
fn entry(listener: &Listener, modes: &BTreeMap<String, EnforcementMode>) -> String {
    let mut entry = key(listener);
    for (field, kind) in FIELDS {
        if modes.get(&protections::name(&listener.name, kind)) == Some(&EnforcementMode::Enforced) {
            entry.extend(["+", field]);
        }
    }
    entry
}

fn key(listener: &Listener) -> String {
    format!("{}={}", listener.name, listener.type_.as_str())
}

fn key_of(entry: &str) -> &str {
    entry.split_once('+').map_or(entry, |(key, _)| key)
}

fn recorded_entries<'a>(pvcs: &[&'a PersistentVolumeClaim]) -> BTreeSet<&'a str> {
    let values = pvcs.iter().copied().filter_map(|pvc| pvc.annotations().get(names::EXTERNAL_LISTENERS));
    values.filter(|value| *value != NO_LISTENERS).flat_map(|value| value.split(',')).collect()
}

/// The PVCs in use. The retained PVC of a removed node has an outdated annotation.
fn pvcs<'a>(cluster: &ValidatedCluster, observed: &'a Observed) -> Vec<&'a PersistentVolumeClaim> {
    let volumes = cluster.nodes.iter().flat_map(|node| &node.volumes);
    let used: BTreeSet<&String> = volumes.map(|volume| &volume.pvc_name).collect();
    observed.pvcs.iter().filter(|pvc| used.contains(&pvc.name_any())).collect()
}

fn awaits_restart(node: &Node, observed: &Observed) -> bool {
    find_by_name(&observed.stateful_sets, &node.name)
        .is_some_and(|set| set.annotations().get(names::SPEC_DIGEST) != Some(&node.spec_digest))
}

fn rejection(listener: &Listener, omitted: &[&str]) -> Invalid {
    let example = |tls: &str, authentication: &str| {
        let value = |field: &str| if field == "tls" { tls } else { authentication };
        Vec::from_iter(omitted.iter().map(|field| format!("{field}: {}", value(field)))).join(" and ")
    };

    Invalid::Spec {
        field: format!("spec.listeners[{}]", listener.name),
        reason: format!(
            "a listener of type {} is reachable from outside Kubernetes, so it must state {}: set {}. To do \
             without that protection, set {}",
            listener.type_.as_str(),
            omitted.join(" and "),
            example("true", "{type: scram-sha-512}"),
            example("false", "{type: none}"),
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        cluster::{
            build::{self, address::Addresses},
            spec::last_valid,
        },
        fixtures::{cluster, initial_pvcs, observed_running, validated},
    };
    use serde_json::{Value, json};

    fn shortest(name: &str, type_: &str) -> Value {
        json!({"name": name, "port": 9094, "type": type_})
    }

    fn with_listener(listener: &Value) -> KafkaCluster {
        cluster(|spec| spec["listeners"][1] = listener.clone())
    }

    fn internal_only() -> KafkaCluster {
        with_listener(&shortest("external", "internal"))
    }

    fn problem(resource: &KafkaCluster, observed: &Observed) -> Option<String> {
        let cluster = validated(resource, observed).unwrap();
        require_stated_security(resource, &cluster, observed).err().map(|error| error.to_string())
    }

    fn retained(resource: &KafkaCluster) -> Observed {
        Observed { pvcs: initial_pvcs(resource), ..Observed::default() }
    }

    fn of_earlier_release(resource: &KafkaCluster) -> Observed {
        let mut observed = retained(resource);
        for pvc in &mut observed.pvcs {
            pvc.annotations_mut().remove(names::EXTERNAL_LISTENERS).unwrap();
        }
        observed
    }

    #[test]
    fn a_new_external_listener_must_state_both_fields() {
        let problem_of = |listener: &Value| problem(&with_listener(listener), &Observed::default());
        for type_ in ["internal", "cluster-ip", "pod-ip"] {
            assert_eq!(problem_of(&shortest("edge", type_)), None);
        }

        assert_eq!(
            problem_of(&shortest("edge", "nodeport")).unwrap(),
            "spec.listeners[edge]: a listener of type nodeport is reachable from outside Kubernetes, so it must \
             state tls and authentication: set tls: true and authentication: {type: scram-sha-512}. To do \
             without that protection, set tls: false and authentication: {type: none}"
        );

        let mut listener = shortest("edge", "loadbalancer");
        listener["authentication"] = json!({"type": "scram-sha-512"});
        assert!(problem_of(&listener).unwrap().contains("must state tls: set tls: true."));
        listener["tls"] = json!(false);
        assert_eq!(problem_of(&listener), None);

        let mut listener = shortest("edge", "gateway");
        listener["tls"] = json!(true);
        assert!(problem_of(&listener).unwrap().contains("must state authentication: set"));
        listener["authentication"] = json!({"type": "none"});
        assert_eq!(problem_of(&listener), None);
    }

    #[test]
    fn after_an_upgrade_only_the_name_and_type_in_the_status_are_exempt() {
        let observed = of_earlier_release(&cluster(|_| {}));
        let is_exempt = |name: &str, type_: &str| {
            let mut resource = with_listener(&shortest(name, type_));
            let listeners =
                json!([{"name": "old", "type": "nodeport"}, {"name": "inside", "type": "internal"}]);
            let old =
                json!([{"name": "removed", "type": "nodeport", "port": 1, "brokers": [0], "tls": false}]);
            let status = json!({"listeners": listeners, "oldListeners": old});
            resource.status = serde_json::from_value(status).unwrap();
            problem(&resource, &observed).is_none()
        };

        assert!(is_exempt("old", "nodeport"));
        assert!(is_exempt("removed", "nodeport"), "a broker still serves it");
        assert!(!is_exempt("new", "nodeport"));
        assert!(!is_exempt("old", "loadbalancer"));
        assert!(!is_exempt("inside", "nodeport"));
    }

    #[test]
    fn a_cluster_that_is_re_created_on_its_pvcs_keeps_its_listeners_but_gets_no_others() {
        let open = with_listener(&shortest("external", "nodeport"));
        assert_eq!(problem(&open, &retained(&open)), None);
        assert_eq!(problem(&open, &of_earlier_release(&open)), None);

        assert!(problem(&open, &retained(&internal_only())).is_some());
        assert!(problem(&with_listener(&shortest("other", "nodeport")), &retained(&open)).is_some());
    }

    #[test]
    fn omitting_a_field_does_not_open_a_secured_listener() {
        let open = with_listener(&shortest("external", "nodeport"));
        let mut listener = shortest("external", "nodeport");
        listener["authentication"] = json!({"type": "scram-sha-512"});
        let secured = with_listener(&listener);
        assert_eq!(problem(&secured, &retained(&secured)), None, "it never had TLS");
        assert!(problem(&open, &retained(&secured)).unwrap().contains("must state authentication: set"));

        let problem_with_status = |status: Value| {
            let resource = KafkaCluster { status: serde_json::from_value(status).unwrap(), ..open.clone() };
            problem(&resource, &of_earlier_release(&secured))
        };
        let running = |mode: &str| {
            json!({"listeners": [{"name": "external", "type": "nodeport"}],
                "security": {"protections": {"external.authentication": mode}}})
        };
        assert!(problem_with_status(running("Enforced")).is_some());
        assert_eq!(problem_with_status(running("Trial")), None, "permissive mode is being rolled back");

        let removed =
            json!({"name": "external", "type": "nodeport", "port": 9094, "brokers": [0], "tls": true});
        let status =
            json!({"listeners": [{"name": "internal", "type": "internal"}], "oldListeners": [removed]});
        assert!(problem_with_status(status).unwrap().contains("must state tls: set"));
    }

    #[test]
    fn the_retained_pvc_of_a_removed_node_exempts_nothing() {
        let larger = cluster(|spec| spec["nodePools"][0]["replicas"] = json!(2));
        let mut observed = retained(&internal_only());
        observed.pvcs.push(initial_pvcs(&larger).remove(1));

        assert!(problem(&with_listener(&shortest("external", "nodeport")), &observed).is_some());
    }

    #[test]
    fn during_an_adoption_only_the_listeners_of_the_source_are_exempt() {
        let observed = of_earlier_release(&cluster(|_| {}));
        let adoption = json!({"phase": "migrating", "controllerListener": "A", "replicationListener": "B",
            "nodes": []});
        let adopting = ValidatedCluster {
            adoption: Some(serde_json::from_value(adoption).unwrap()),
            ..validated(&cluster(|_| {}), &observed).unwrap()
        };
        let is_exempt = |listener: &Value| {
            require_stated_security(&with_listener(listener), &adopting, &observed).is_ok()
        };

        let mut listener = shortest("external", "nodeport");
        assert!(!is_exempt(&listener));
        listener["advertised"] = json!([{"node": 0, "port": 31000}]);
        assert!(is_exempt(&listener));
        assert_eq!(pvc_annotation(&adopting, &observed), None);
    }

    #[test]
    fn a_removed_listener_is_recorded_until_its_nodes_have_restarted() {
        let annotation =
            |observed: &Observed| pvc_annotation(&validated(&internal_only(), observed).unwrap(), observed);
        let mut observed = observed_running(&cluster(|_| {}));
        assert_eq!(annotation(&observed).unwrap(), "external=nodeport");

        observed.stateful_sets = observed_running(&internal_only()).stateful_sets;
        assert_eq!(annotation(&observed).unwrap(), "none");
    }

    #[test]
    fn the_explicit_form_changes_no_object() {
        let objects = |resource: &KafkaCluster| {
            let observed = Observed::default();
            let cluster = validated(resource, &observed).unwrap();
            let node = build::workload(&cluster, &observed, &Addresses::default()).nodes.remove(0);
            let services = build::prerequisites(&cluster, &observed).services;
            (
                node.stateful_set,
                node.config_map,
                services,
                cluster.enforcement_modes,
                last_valid::data(resource),
            )
        };

        let omitted = shortest("external", "nodeport");
        let mut stated = omitted.clone();
        stated["tls"] = json!(false);
        stated["authentication"] = json!({"type": "none"});
        assert_eq!(objects(&with_listener(&stated)), objects(&with_listener(&omitted)));
    }
}
