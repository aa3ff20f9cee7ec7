//! Checks of the authentication and authorization settings that involve more than one field.

use super::Invalid;
use ottla_api::{
    KafkaClusterSpec,
    cluster::{SaslMechanism, Target},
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
    use crate::{
        cluster::{observe::Observed, spec::protections},
        fixtures::{cluster, observed_running, validated},
    };
    use ottla_api::cluster::EnforcementMode;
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
    fn a_secured_cluster_requires_tls_between_its_nodes() {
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

        assert!(requires_tls(&secured, &observed_running(&cluster(|_| {}))), "a running cluster is secured");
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
