//! Checks of the authentication and authorization settings that involve more than one field.

use super::{Invalid, Node, protections};
use crate::cluster::observe::Observed;
use k8s_openapi::api::{apps::v1::StatefulSet, core::v1::ConfigMap};
use kube::ResourceExt;
use ottla_api::{
    KafkaCluster, KafkaClusterSpec,
    cluster::{EnforcementMode, SaslMechanism, Target},
    names,
};

/// Rejects listeners without authentication, for operators that run with `requireAuthentication`.
///
/// # Errors
/// The first such listener.
pub fn require_authentication(spec: &KafkaClusterSpec) -> Result<(), Invalid> {
    if spec.security.as_ref().is_some_and(|security| security.target == Some(Target::Open)) {
        let reason = "open allows anonymous clients, but the operator runs with requireAuthentication: set \
            it to closed";
        return Err(Invalid::Spec { field: "spec.security.target".to_owned(), reason: reason.to_owned() });
    }

    let Some(anonymous) = spec.listeners.iter().find(|listener| listener.authentication().is_none()) else {
        return Ok(());
    };
    Err(Invalid::Spec {
        field: format!("spec.listeners[{}].authentication", anonymous.name),
        reason: "is required, because the operator runs with requireAuthentication: set a type other than \
            none, such as scram-sha-512"
            .to_owned(),
    })
}

/// Whether nodes accept only TLS connections from each other. This applies to clusters with authentication or
/// authorization. Nodes of an earlier release only support plaintext, so it takes effect once all nodes run
/// the desired image, and then stays in effect.
pub fn requires_inter_node_tls(
    cluster: &KafkaCluster,
    image: &str,
    nodes: &[Node],
    observed: &Observed,
) -> bool {
    if let Some(adoption) = &cluster.spec.adoption {
        return !adoption.is_pending() || adoption.sasl_secret.is_none();
    }

    let line = format!("{}=false", names::PLAINTEXT_BETWEEN_NODES);
    let disables_plaintext = |map: &ConfigMap| {
        let text = map.data.as_ref().and_then(|data| data.get(names::CONFIG_FILE));
        text.is_some_and(|text| text.lines().any(|candidate| candidate == line))
    };

    let has_image = |set: &StatefulSet| {
        let node = nodes.iter().find(|node| node.name == set.name_any());
        let image = node.and_then(|node| node.container()?.image.as_deref()).unwrap_or(image);
        let pod = set.spec.as_ref().and_then(|spec| spec.template.spec.as_ref());
        let mut containers = pod.iter().flat_map(|pod| &pod.containers);
        containers.any(|container| {
            container.name == names::BROKER_CONTAINER && container.image.as_deref() == Some(image)
        })
    };
    // Pods are compared by template digest, because an admission webhook may have rewritten their image name.
    let is_current = |set: &StatefulSet| {
        let pod = observed.pods.iter().find(|pod| pod.name_any() == names::pod(&set.name_any()));
        let template = set.annotations().get(names::TEMPLATE_DIGEST);
        has_image(set) && pod.is_none_or(|pod| pod.annotations().get(names::TEMPLATE_DIGEST) == template)
    };

    let was_enforced = protections::previous_modes(cluster).get(protections::NODES)
        == Some(&EnforcementMode::Enforced)
        || observed.config_maps.iter().any(disables_plaintext);
    let spec = &cluster.spec;
    let is_secured = spec.authorization.is_some()
        || spec.listeners.iter().any(|listener| listener.authentication().is_some());
    is_secured && (was_enforced || observed.stateful_sets.iter().all(is_current))
}

/// Warnings about valid but probably unintended settings, starting with the security `overrides`.
pub fn warnings(spec: &KafkaClusterSpec, overrides: &[String]) -> Vec<String> {
    let mut warnings = overrides.to_vec();
    for listener in &spec.listeners {
        let field = format!("spec.listeners[{}]", listener.name);
        if spec.authorization.is_some() && listener.authentication().is_none() {
            warnings.push(format!(
                "{field}: authorization is enabled, but this listener has no authentication, so its \
                 clients get the ACLs of User:ANONYMOUS; set authentication"
            ));
        }
        if listener.authentication().is_some() && !listener.tls() {
            let exposed = if listener.lists_mechanism(SaslMechanism::Plain) {
                "PLAIN passwords and traffic"
            } else {
                "traffic"
            };
            warnings.push(format!(
                "{field}.authentication: TLS is disabled, so {exposed} can be intercepted and sessions \
                 hijacked; set tls: true"
            ));
        }
    }

    warnings
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::{cluster, observed_running, validated};
    use serde_json::{Value, json};

    fn secured(spec: &mut Value) {
        spec["listeners"][1]["tls"] = json!(true);
        spec["listeners"][1]["authentication"] = json!({"type": "scram-sha-512"});
        spec["authorization"] = json!({"type": "simple", "superUsers": ["ada"]});
    }

    #[test]
    fn rejects_the_super_users_property_if_authorization_is_enabled() {
        let rejection = |change: &dyn Fn(&mut Value)| {
            let both = |spec: &mut Value| {
                spec["config"]["super.users"] = json!("User:eve");
                change(spec);
            };
            validated(&cluster(both), &Observed::default()).err().map(|error| error.to_string())
        };

        assert_eq!(rejection(&|_| {}), None, "harmless without authorization");
        assert!(rejection(&secured).unwrap().contains("set spec.authorization.superUsers"));
    }

    #[test]
    fn require_authentication_rejects_anonymous_listeners() {
        let rejection = |change: &dyn Fn(&mut Value)| {
            require_authentication(&cluster(change).spec).err().map(|error| error.to_string())
        };
        let all = |spec: &mut Value| {
            secured(spec);
            spec["listeners"][0]["authentication"] = json!({"type": "scram-sha-512"});
        };

        assert_eq!(rejection(&all), None);
        let message = rejection(&secured).unwrap();
        assert!(message.contains("spec.listeners[internal].authentication"), "{message}");

        let stated = |spec: &mut Value| {
            all(spec);
            spec["listeners"][1]["authentication"] = json!({"type": "none"});
        };
        let message = rejection(&stated).unwrap();
        assert!(message.contains("spec.listeners[external].authentication"), "{message}");
    }

    #[test]
    fn requires_inter_node_tls_once_all_nodes_support_it() {
        let requires_tls = |change: &dyn Fn(&mut Value), observed: &Observed| {
            validated(&cluster(change), observed)
                .unwrap()
                .has_enforcement_mode(protections::NODES, EnforcementMode::Enforced)
        };

        let none = Observed::default();
        assert!(!requires_tls(&|_| {}, &none));
        assert!(requires_tls(&secured, &none), "a new cluster requires it from the start");
        let authentication_only =
            |spec: &mut Value| spec["listeners"][1]["authentication"] = json!({"type": "scram-sha-256"});
        assert!(requires_tls(&authentication_only, &none));

        let upgraded = |spec: &mut Value| {
            secured(spec);
            spec["image"] = json!("ottla-broker:2");
        };
        let mut observed = observed_running(&cluster(|_| {}));
        assert!(requires_tls(&secured, &observed));
        assert!(!requires_tls(&upgraded, &observed), "the previous release may not support TLS");

        let already_enforced = json!({
            "metadata": {"name": "demo-main-0"},
            "data": {"server.properties": "node.id=0\nottla.nodes.plaintext.enable=false\n"},
        });
        observed.config_maps = vec![serde_json::from_value(already_enforced).unwrap()];
        assert!(requires_tls(&upgraded, &observed), "once enforced, it stays enforced");
    }

    #[test]
    fn warns_about_listeners_without_authentication_or_tls() {
        let warnings_for =
            |change: &dyn Fn(&mut Value)| validated(&cluster(change), &Observed::default()).unwrap().warnings;
        assert_eq!(warnings_for(&|_| {}), Vec::<String>::new());

        let [anonymous] = warnings_for(&secured).try_into().unwrap();
        assert!(
            anonymous.starts_with(
                "spec.listeners[internal]: authorization is enabled, but this listener has no authentication"
            ),
            "{anonymous}"
        );

        let plaintext =
            |spec: &mut Value| spec["listeners"][1]["authentication"] = json!({"type": "scram-sha-512"});
        let [plaintext] = warnings_for(&plaintext).try_into().unwrap();
        assert!(
            plaintext.starts_with("spec.listeners[external].authentication: TLS is disabled"),
            "{plaintext}"
        );
    }
}
