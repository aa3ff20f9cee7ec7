//! The listeners that the clients of a cluster's users connect to.

use super::scram::Mechanism;
use crate::{certificates::text, context::Context};
use k8s_openapi::api::core::v1::Secret;
use kube::ResourceExt;
use ottla_api::{
    KafkaCluster,
    cluster::{self, Listener, ListenerType, SaslMechanism},
    names,
    user::AuthenticationType,
};

/// The connection settings of one listener.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct ClientListener {
    /// The bootstrap servers.
    pub bootstrap: String,
    /// Whether the listener uses TLS.
    pub uses_tls: bool,
    /// The type of `KafkaUser` that can authenticate here. `None` unless there is exactly one.
    pub user_type: Option<AuthenticationType>,
    /// The mechanisms of a listener of type `sasl`, which accepts every user with a password.
    pub mechanisms: Vec<SaslMechanism>,
    /// Whether the listener is internal to the Kubernetes cluster.
    pub is_internal: bool,
}

/// The listeners of a cluster that have an address, and the CAs that their clients must trust.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct ClientListeners {
    /// The listeners, in the order of the spec.
    pub listeners: Vec<ClientListener>,
    /// The SCRAM credentials that every user with a password needs for the listeners of type `sasl`, whether
    /// those have an address or not.
    pub credentials: Vec<AuthenticationType>,
    /// The CAs that sign the nodes' certificates, as PEM. Empty if no listener uses TLS.
    pub ca_bundle: String,
    /// Whether some brokers may not have applied these listener settings yet.
    pub is_changing: bool,
}

impl ClientListener {
    /// The SASL mechanism for a user's clients: the one that matches the user's type if the listener offers
    /// it, otherwise the strongest.
    pub fn mechanism(&self, type_: AuthenticationType) -> SaslMechanism {
        let is_256 = type_ == AuthenticationType::ScramSha256;
        let preferred = if is_256 { SaslMechanism::ScramSha256 } else { SaslMechanism::ScramSha512 };
        self.mechanisms
            .iter()
            .copied()
            .min_by_key(|mechanism| (*mechanism != preferred, *mechanism))
            .unwrap_or(preferred)
    }
}

impl ClientListeners {
    /// The listener for users of this type, preferring internal ones. On a tie, a listener of type `sasl`
    /// comes last, so that adding one does not move existing clients.
    pub fn for_user_type(&self, type_: AuthenticationType) -> Option<&ClientListener> {
        let type_ = if type_ == AuthenticationType::TlsExternal { AuthenticationType::Tls } else { type_ };
        let accepts = |listener: &&ClientListener| {
            listener.user_type == Some(type_) || is_accepted(type_, &listener.mechanisms)
        };
        self.listeners
            .iter()
            .filter(accepts)
            .min_by_key(|listener| (!listener.is_internal, listener.user_type.is_none()))
    }
}

/// Reads the connection settings for clients of `cluster`. `secret` caches its CA bundle.
///
/// # Errors
/// Fails if the CA Secret cannot be read.
pub async fn read(
    cluster: &KafkaCluster,
    secret: &mut Option<Secret>,
    context: &Context,
) -> Result<ClientListeners, kube::Error> {
    let listeners = listeners(cluster);
    let mut ca_bundle = String::new();
    if listeners.iter().any(|listener| listener.uses_tls) {
        let namespace = cluster.namespace().unwrap_or_default();
        let name = names::trust_secret(&cluster.name_any());
        context.secret_versions.refresh(secret, context.writer.client(), &namespace, &name).await?;
        let trusted = secret.as_ref().and_then(|secret| text(secret, names::CA_FILE));
        ca_bundle.push_str(trusted.unwrap_or_default());
    }

    Ok(ClientListeners {
        listeners,
        credentials: credentials(cluster),
        ca_bundle,
        is_changing: is_changing(cluster),
    })
}

fn is_accepted(type_: AuthenticationType, mechanisms: &[SaslMechanism]) -> bool {
    !mechanisms.is_empty() && Mechanism::of(type_).is_some()
}

/// PLAIN needs no credential of its own: brokers check it against either hash.
fn credentials(cluster: &KafkaCluster) -> Vec<AuthenticationType> {
    let all = [
        (SaslMechanism::ScramSha512, AuthenticationType::ScramSha512),
        (SaslMechanism::ScramSha256, AuthenticationType::ScramSha256),
    ];
    let is_offered =
        |mechanism| cluster.spec.listeners.iter().any(|listener| listener.lists_mechanism(mechanism));
    all.into_iter().filter(|(mechanism, _)| is_offered(*mechanism)).map(|(_, type_)| type_).collect()
}

fn is_changing(cluster: &KafkaCluster) -> bool {
    cluster.status.as_ref().is_some_and(|status| {
        let is_status_stale = status.observed_generation != cluster.metadata.generation;
        status.security.as_ref().is_some_and(|security| is_status_stale || !security.pending_nodes.is_empty())
    })
}

/// Whether the spec has a listener for users of this type, with an address or not.
pub fn has_listener(cluster: &KafkaCluster, type_: AuthenticationType) -> bool {
    let type_ = if type_ == AuthenticationType::TlsExternal { AuthenticationType::Tls } else { type_ };
    cluster
        .spec
        .listeners
        .iter()
        .filter_map(Listener::authentication)
        .any(|auth| type_of(auth.type_) == Some(type_) || is_accepted(type_, &auth.mechanisms))
}

/// The listeners that have an address. While one has none, clients can stay on the old ones.
fn listeners(cluster: &KafkaCluster) -> Vec<ClientListener> {
    let bootstrap_servers = |listener: &Listener| {
        let mut statuses = cluster.status.iter().flat_map(|status| &status.listeners);
        statuses.find(|status| status.name == listener.name)?.bootstrap_servers.clone()
    };
    let client_listener = |listener: &Listener| {
        Some(ClientListener {
            bootstrap: bootstrap_servers(listener)?,
            uses_tls: listener.tls(),
            user_type: listener.authentication().and_then(|auth| type_of(auth.type_)),
            mechanisms: listener.authentication().map(|auth| auth.mechanisms.clone()).unwrap_or_default(),
            is_internal: listener.type_ == ListenerType::Internal,
        })
    };

    let mut all: Vec<_> = cluster.spec.listeners.iter().filter_map(client_listener).collect();
    if all.len() < cluster.spec.listeners.len() {
        all.extend(cluster.status.iter().flat_map(|status| &status.old_listeners).filter_map(old_listener));
    }
    all
}

fn old_listener(old: &cluster::OldListenerStatus) -> Option<ClientListener> {
    Some(ClientListener {
        bootstrap: old.bootstrap_servers.clone()?,
        uses_tls: old.tls,
        user_type: old.authentication.and_then(type_of),
        mechanisms: old.mechanisms.clone(),
        is_internal: old.type_ == ListenerType::Internal,
    })
}

fn type_of(type_: cluster::AuthenticationType) -> Option<AuthenticationType> {
    Some(match type_ {
        cluster::AuthenticationType::ScramSha512 => AuthenticationType::ScramSha512,
        cluster::AuthenticationType::ScramSha256 => AuthenticationType::ScramSha256,
        cluster::AuthenticationType::Tls => AuthenticationType::Tls,
        cluster::AuthenticationType::Oauth | cluster::AuthenticationType::Sasl => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use AuthenticationType::{ScramSha512, Tls, TlsExternal};
    use serde_json::json;

    #[test]
    fn selects_a_listener_with_matching_authentication_and_prefers_internal_ones() {
        let client_listener = |bootstrap: &str, user_type, is_internal| ClientListener {
            bootstrap: bootstrap.to_owned(),
            uses_tls: true,
            user_type,
            mechanisms: Vec::new(),
            is_internal,
        };
        let listeners = vec![
            client_listener("open", None, true),
            client_listener("outside", Some(ScramSha512), false),
            client_listener("inside", Some(ScramSha512), true),
            client_listener("certified", Some(Tls), false),
        ];
        let client_listeners = ClientListeners { listeners, ..ClientListeners::default() };

        let bootstrap_for =
            |type_| client_listeners.for_user_type(type_).map(|listener| &*listener.bootstrap);
        assert_eq!(bootstrap_for(ScramSha512), Some("inside"));
        assert_eq!((bootstrap_for(Tls), bootstrap_for(TlsExternal)), (Some("certified"), Some("certified")));
        assert_eq!(bootstrap_for(AuthenticationType::ScramSha256), None);
    }

    #[test]
    fn a_sasl_listener_accepts_all_passwords_and_needs_its_credentials_before_it_has_an_address() {
        let cluster = crate::fixtures::cluster(|spec| {
            spec["listeners"][0]["authentication"] =
                json!({"type": "sasl", "mechanisms": ["plain", "scram-sha-256"]});
        });
        assert!(has_listener(&cluster, ScramSha512) && !has_listener(&cluster, Tls));
        assert_eq!(credentials(&cluster), [AuthenticationType::ScramSha256]);
    }

    #[test]
    fn clients_stay_on_a_renamed_listener_until_a_broker_has_the_new_one() {
        let mut cluster = crate::fixtures::cluster(|spec| {
            spec["listeners"] = json!([{"name": "new", "port": 9092, "type": "internal",
                "authentication": {"type": "scram-sha-512"}}]);
        });
        let old = json!({"name": "old", "port": 9092, "type": "internal", "brokers": [0], "tls": false,
            "authentication": "scram-sha-512", "bootstrapServers": "old:9092"});

        for (address, expected) in [(None, "old:9092"), (Some("new:9092"), "new:9092")] {
            let new = json!({"name": "new", "type": "internal", "bootstrapServers": address});
            cluster.status =
                serde_json::from_value(json!({"listeners": [new], "oldListeners": [old]})).unwrap();
            let all = ClientListeners { listeners: listeners(&cluster), ..ClientListeners::default() };
            assert_eq!(all.for_user_type(ScramSha512).unwrap().bootstrap, expected);
        }
    }

    #[test]
    fn a_listener_is_used_only_once_it_has_an_address() {
        let mut cluster = crate::fixtures::cluster(|spec| {
            spec["listeners"][0]["tls"] = true.into();
            spec["listeners"][0]["authentication"] = json!({"type": "tls"});
        });
        assert_eq!(listeners(&cluster), []);
        assert!(has_listener(&cluster, TlsExternal) && !has_listener(&cluster, ScramSha512));

        let status =
            json!({"listeners": [{"name": "internal", "type": "internal", "bootstrapServers": "demo:9092"}]});
        cluster.status = Some(serde_json::from_value(status).unwrap());
        let expected = ClientListener {
            bootstrap: "demo:9092".to_owned(),
            uses_tls: true,
            user_type: Some(Tls),
            mechanisms: Vec::new(),
            is_internal: true,
        };
        assert_eq!(listeners(&cluster), [expected]);
    }
}
