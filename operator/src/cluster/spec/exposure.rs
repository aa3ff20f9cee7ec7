//! A listener that newly gets an external type must state `tls` and `authentication`, so that the shortest
//! manifest opens nothing. The CRD cannot check that, because it must admit the manifests of existing
//! listeners.
//!
//! The status names the existing listeners. The PVCs do too, because they outlive the `KafkaCluster`.

use super::{Invalid, Node, ValidatedCluster};
use crate::cluster::observe::{Observed, find_by_name};
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::ResourceExt;
use ottla_api::{KafkaCluster, cluster::Listener, names};
use std::collections::BTreeSet;

/// Tells a PVC of a cluster without external listeners from one of a release that did not record them.
const NO_LISTENERS: &str = "none";

/// Checks the spec of `resource`, which `cluster` is validated from.
///
/// # Errors
/// The first new external listener that omits one of the fields.
pub fn require_stated_security(
    resource: &KafkaCluster,
    cluster: &ValidatedCluster,
    observed: &Observed,
) -> Result<(), Invalid> {
    for listener in resource.spec.listeners.iter().filter(|listener| listener.type_.is_external()) {
        let omitted = listener.omitted_security_fields();
        if !omitted.is_empty() && !exists(listener, resource, cluster, observed) {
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
    let mut entries: BTreeSet<String> = external.map(entry).collect();
    // A removed listener exists until its last pod has restarted, so that a revert works.
    if cluster.nodes.iter().any(|node| awaits_restart(node, observed)) {
        entries.extend(recorded_entries(&pvcs(cluster, observed)).into_iter().map(str::to_owned));
    }

    Some(if entries.is_empty() { NO_LISTENERS.to_owned() } else { Vec::from_iter(entries).join(",") })
}

/// Whether the cluster already has a listener of this name and type.
fn exists(
    listener: &Listener,
    resource: &KafkaCluster,
    cluster: &ValidatedCluster,
    observed: &Observed,
) -> bool {
    let pvcs = pvcs(cluster, observed);
    if recorded_entries(&pvcs).contains(entry(listener).as_str()) {
        return true;
    }

    if let Some(status) = resource.status.as_ref().filter(|status| !status.listeners.is_empty()) {
        let current = status.listeners.iter().map(|current| (&current.name, current.type_));
        let old = status.old_listeners.iter().map(|old| (&old.name, old.type_));
        return current.chain(old).any(|reported| reported == (&listener.name, listener.type_));
    }

    // Nothing records the listeners during an adoption, but the source's keep their advertised addresses.
    if cluster.pending_adoption().is_some() {
        return !listener.advertised.is_empty();
    }

    // The cluster is re-created on the PVCs of an earlier release, which may have had any listener.
    !pvcs.is_empty() && pvcs.iter().all(|pvc| !pvc.annotations().contains_key(names::EXTERNAL_LISTENERS))
}

fn entry(listener: &Listener) -> String {
    format!("{}={}", listener.name, listener.type_.as_str())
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
