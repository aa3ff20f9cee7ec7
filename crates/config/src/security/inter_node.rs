//! Settings for connections to other nodes: the protocol of their listener, and this node's keystores and
//! SASL user for that listener name.

use super::sasl;
use super::ssl::{self, ListenerTls, Secret};
use crate::listener::ProtocolMap;
use crate::reader::Reader;
use crate::{ConfigError, ListenerName, Mechanism, SecurityProtocol};

const BROKER_MECHANISM: &str = "sasl.mechanism.inter.broker.protocol";
const CONTROLLER_MECHANISM: &str = "sasl.mechanism.controller.protocol";

/// The client-side security settings for connecting to one listener of other nodes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct InterNodeSecurity {
    /// The keystore and truststore, if the listener uses TLS.
    pub tls: Option<ListenerTls>,
    /// The credentials, if the listener uses SASL.
    pub sasl: Option<NodeSaslCredentials>,
}

/// The SASL credentials that a node uses to authenticate to other nodes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeSaslCredentials {
    /// The mechanism.
    pub mechanism: Mechanism,
    /// The user.
    pub user: String,
    /// The user's password.
    pub password: Secret,
}

/// The settings for connecting to brokers on `inter.broker.listener.name`.
///
/// # Errors
/// A required TLS or SASL setting is missing.
pub(crate) fn to_brokers(
    read: &Reader<'_>,
    protocols: &ProtocolMap,
    listener: &ListenerName,
) -> Result<InterNodeSecurity, ConfigError> {
    read_security(read, protocols, listener, BROKER_MECHANISM)
}

/// The settings for connecting to controllers on the first of `controller.listener.names`.
///
/// # Errors
/// A required setting is missing, or the mechanism is SCRAM. SCRAM credentials are stored in the metadata,
/// which is unavailable until the controllers have formed a quorum.
pub(crate) fn to_controllers(
    read: &Reader<'_>,
    protocols: &ProtocolMap,
    listener: &ListenerName,
) -> Result<InterNodeSecurity, ConfigError> {
    let security = read_security(read, protocols, listener, CONTROLLER_MECHANISM)?;
    if security.sasl.as_ref().is_some_and(|login| login.mechanism != Mechanism::Plain) {
        let reason = "SCRAM credentials are not available until the controller quorum has formed: use PLAIN, or a \
         listener with SSL and ssl.client.auth=required";
        return Err(read.invalid(CONTROLLER_MECHANISM, reason.to_owned()));
    }

    Ok(security)
}

fn read_security(
    read: &Reader<'_>,
    protocols: &ProtocolMap,
    listener: &ListenerName,
    mechanism_key: &str,
) -> Result<InterNodeSecurity, ConfigError> {
    let protocol = protocols.get(listener).copied().unwrap_or(SecurityProtocol::Plaintext);
    let tls = protocol.has_tls().then(|| ssl::for_listener(read, listener, protocol)).transpose()?;
    if tls.as_ref().is_some_and(|tls| tls.truststore.is_none()) {
        return Err(ConfigError::Conflict(format!(
            "listener {listener} uses TLS between nodes, but no CA is trusted: set ssl.truststore.location"
        )));
    }

    let sasl = protocol.has_sasl().then(|| login(read, listener, mechanism_key)).transpose()?;
    Ok(InterNodeSecurity { tls, sasl })
}

fn login(read: &Reader<'_>, listener: &ListenerName, key: &str) -> Result<NodeSaslCredentials, ConfigError> {
    let mechanism_name = read.text(key);
    let password_based =
        Mechanism::from_name(&mechanism_name).filter(|parsed| *parsed != Mechanism::OAuthBearer);
    let mechanism = password_based.ok_or_else(|| {
        let known = "PLAIN, SCRAM-SHA-256, SCRAM-SHA-512";
        read.invalid(key, format!("{mechanism_name} is not supported between nodes: use one of {known}"))
    })?;

    let (key, module) = sasl::login_module(read, listener, mechanism)?;
    let option = |name: &str| module.options.get(name).cloned();
    match (option("username"), option("password")) {
        (Some(user), Some(password)) => {
            Ok(NodeSaslCredentials { mechanism, user, password: Secret(password) })
        }
        _ => Err(read.invalid_secret(
            &key,
            "username and password are required to authenticate to other nodes".to_owned(),
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::{KAFKA_SAMPLE_PROPERTIES, from_file};

    const LISTENERS: &str = "listeners=INTERNAL://:9092,CONTROLLER://:9093\n\
        advertised.listeners=INTERNAL://localhost:9092\ninter.broker.listener.name=INTERNAL\n\
        listener.security.protocol.map=INTERNAL:SASL_SSL,CONTROLLER:SSL\n\
        sasl.enabled.mechanisms=SCRAM-SHA-512\nssl.keystore.location=/keys.p12\n";
    const SCRAM: &str = "sasl.mechanism.inter.broker.protocol=SCRAM-SHA-512\n";
    const TRUST: &str = "ssl.truststore.location=/trust.p12\n";
    const LOGIN: &str = "listener.name.internal.scram-sha-512.sasl.jaas.config=\
        org.apache.kafka.common.security.scram.ScramLoginModule required username=\"admin\" password=\"secret\";\n";

    fn load(lines: &str) -> Result<(InterNodeSecurity, InterNodeSecurity), String> {
        let loaded = from_file(&format!("{KAFKA_SAMPLE_PROPERTIES}{LISTENERS}{lines}"), &[]);
        loaded
            .map(|node| (node.config.inter_broker_security, node.config.controller_security))
            .map_err(|errors| errors.to_string())
    }

    #[test]
    fn inter_node_security_follows_the_listeners_protocol() {
        let (brokers, controllers) = load(&format!("{SCRAM}{TRUST}{LOGIN}")).unwrap();
        assert!(brokers.tls.is_some() && controllers.tls.is_some());
        let login = brokers.sasl.clone().unwrap();
        assert_eq!((login.mechanism, &*login.user), (Mechanism::ScramSha512, "admin"));
        assert_eq!(controllers.sasl, None);
        assert!(!format!("{brokers:?}").contains("secret"));
    }

    #[test]
    fn reports_missing_or_unsupported_settings_without_leaking_passwords() {
        let controllers = "listener.security.protocol.map=INTERNAL:SSL,CONTROLLER:SASL_SSL\n\
            sasl.mechanism.controller.protocol=SCRAM-SHA-512\nlistener.name.controller.scram-sha-512.sasl.jaas.config=\
            org.apache.kafka.common.security.scram.ScramLoginModule required username=\"admin\" password=\"secret\";\n";
        for (lines, expected) in [
            (format!("{SCRAM}{LOGIN}"), "no CA is trusted: set ssl.truststore.location"),
            (TRUST.to_owned(), "GSSAPI is not supported between nodes"),
            (format!("{SCRAM}{TRUST}"), "listener.name.internal.scram-sha-512.sasl.jaas.config"),
            (
                format!("{SCRAM}{TRUST}{}", LOGIN.replace("username", "name")),
                "username and password are required",
            ),
            (format!("{TRUST}{controllers}"), "SCRAM credentials are not available until"),
        ] {
            let error = load(&lines).map(|_| ()).unwrap_err();
            assert!(error.contains(expected) && !error.contains("secret"), "{lines}: {error}");
        }
    }
}
