//! Renders a node's `security.properties`, which configures TLS, authentication and authorization. The file
//! is stored in the node's Secret, so that it arrives together with the certificates that it refers to. The
//! node reloads it at runtime (docs/dev/decisions/0020).

use super::{names, properties};
use crate::cluster::spec::{Node, ValidatedCluster, configuration, protections};
use ottla_api::cluster::{EnforcementMode, Listener, OAuth, SaslMechanism};
use ottla_client::admin::MissingSecurity;
use std::{collections::BTreeMap, fmt};

const AUTHORIZER: &str = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";
const PROTOCOLS: &str = "listener.security.protocol.map";
/// Checks PLAIN passwords against the SCRAM credentials. It is in this file, and not in `server.properties`,
/// so that a node never has the mechanism without it.
const PLAIN_BY_SCRAM: &str = "ottla.sasl.plain.scram.credentials";
/// The properties that make a listener accept clients without TLS or authentication.
const PERMISSIVE_KEYS: [(MissingSecurity, &str); 2] = [
    (MissingSecurity::Tls, "ottla.plaintext.enable"),
    (MissingSecurity::Authentication, "ottla.anonymous.enable"),
];

/// Added to the `server.properties` of a secured cluster. An older release that ignores the security file
/// would accept every client. With these lines it either fails to start or denies everything. Adding them
/// restarts no node.
pub const FAIL_CLOSED_LINES: [&str; 2] = [
    "ottla.security.config.path=/etc/ottla-admin/security.properties",
    "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
];

/// The lines of the file, by key.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct SecurityFile(BTreeMap<String, String>);

impl SecurityFile {
    /// Renders the settings that depend only on the spec. Properties set in `spec.config` are omitted, so
    /// that the user's values take effect.
    pub fn of(cluster: &ValidatedCluster, node: &Node) -> Self {
        let mut file = Self::default();
        let internal = [cluster.replication_listener(), cluster.controller_listener()]
            .map(|name| format!("{name}:PLAINTEXT"));
        let mut protocols = Vec::from(internal);
        for listener in cluster.listeners.iter().filter(|_| node.is_broker()) {
            protocols.push(format!(
                "{}:{}",
                names::kafka_listener(&listener.name),
                listener.security_protocol()
            ));
            file.add_listener(cluster, listener);
            if listener.lists_mechanism(SaslMechanism::Plain) {
                file.set(PLAIN_BY_SCRAM, "true");
            }
        }
        file.set(PROTOCOLS, &protocols.join(","));

        file.add_authorizer(cluster);
        if cluster.has_enforcement_mode(protections::NODES, EnforcementMode::Enforced) {
            file.set(names::PLAINTEXT_BETWEEN_NODES, "false");
        }
        if node.container().is_some_and(|container| container.env_from.iter().flatten().next().is_some()) {
            file.pin_defaults(cluster, node);
        }

        let user_config = configuration::static_properties(cluster, node);
        file.0.retain(|key, _| !user_config.contains_key(key.as_str()));
        file
    }

    /// Parses a file that the operator wrote.
    pub fn read(text: &str) -> Self {
        Self(
            text.lines()
                .filter_map(|line| Some((line.split_once('=')?.0.to_owned(), line.to_owned())))
                .collect(),
        )
    }

    /// The names of the listeners, in lower case.
    pub fn listeners(&self) -> impl Iterator<Item = String> {
        let pairs = self.value(PROTOCOLS).unwrap_or_default().split(',');
        pairs.filter_map(|pair| Some(pair.split_once(':')?.0.to_lowercase()))
    }

    /// Whether a listener of `before` has another security protocol in this file.
    pub fn changes_protocol_of(&self, before: &Self) -> bool {
        let old = before.protocols();
        self.protocols().iter().any(|(name, protocol)| old.get(name).is_some_and(|old| old != protocol))
    }

    fn protocols(&self) -> BTreeMap<&str, &str> {
        self.value(PROTOCOLS).unwrap_or_default().split(',').filter_map(|pair| pair.split_once(':')).collect()
    }

    /// Sets a listener-scoped property.
    pub fn set_for_listener(&mut self, listener: &str, key: &str, value: &str) {
        self.set(&listener_key(listener, key), value);
    }

    /// The PEM value of a listener-scoped property.
    pub fn pem(&self, listener: &str, key: &str) -> Option<String> {
        Some(self.value(&listener_key(listener, key))?.replace("\\n", "\n"))
    }

    /// Copies the listener's properties that start with `prefix` from `before`.
    pub fn copy_from(&mut self, before: &Self, listener: &str, prefix: &str) {
        let prefix = listener_key(listener, prefix);
        let matching_lines = before.0.iter().filter(|(key, _)| key.starts_with(&prefix));
        self.0.extend(matching_lines.map(|(key, line)| (key.clone(), line.clone())));
    }

    /// Keeps the previous settings of listeners that were removed from the spec, as long as the node `binds`
    /// them.
    pub fn keep_removed_listeners(&mut self, before: &Self, binds: impl Fn(&str) -> bool) {
        let mut protocols = self.value(PROTOCOLS).unwrap_or_default().to_owned();
        let pairs = before.value(PROTOCOLS).unwrap_or_default().split(',');
        for (name, protocol) in pairs.filter_map(|pair| pair.split_once(':')) {
            let is_in_spec = protocols.split(',').any(|pair| pair.split(':').next() == Some(name));
            if !is_in_spec && binds(&name.to_lowercase()) {
                protocols = format!("{protocols},{name}:{protocol}");
                self.copy_from(before, &name.to_lowercase(), "");
                if let Some(value) = before.value(PLAIN_BY_SCRAM) {
                    self.set(PLAIN_BY_SCRAM, value);
                }
            }
        }

        self.set(PROTOCOLS, &protocols);
    }

    /// During an in-place migration, copies the SASL settings that this node needs to connect to the
    /// remaining Apache Kafka nodes, which use no TLS.
    pub fn inherit_sasl(&mut self, old: &Self) {
        let inherited = || old.value(PROTOCOLS).unwrap_or_default().split(',');
        let rendered_pairs = self.value(PROTOCOLS).unwrap_or_default().split(',');
        let pairs = rendered_pairs.map(|pair| {
            inherited().find(|old_pair| old_pair.split(':').next() == pair.split(':').next()).unwrap_or(pair)
        });
        let protocols = Vec::from_iter(pairs).join(",");
        self.set(PROTOCOLS, &protocols);

        let prefixes: Vec<_> = self
            .listeners()
            .map(|listener| listener_key(&listener, ""))
            .chain(["sasl.mechanism.".to_owned()])
            .collect();
        let lines = old.0.iter().filter(|(key, _)| {
            key.contains("sasl.") && prefixes.iter().any(|prefix| key.starts_with(prefix))
        });
        self.0.extend(lines.map(|(key, line)| (key.clone(), line.clone())));

        if old.0.is_empty() || old.value(names::PLAINTEXT_BETWEEN_NODES).is_some() {
            self.set(names::PLAINTEXT_BETWEEN_NODES, "false");
        }
    }

    fn set(&mut self, key: &str, value: &str) {
        self.0.insert(key.to_owned(), properties::line(key, value));
    }

    fn value(&self, key: &str) -> Option<&str> {
        Some(self.0.get(key)?.split_once('=')?.1)
    }

    fn add_listener(&mut self, cluster: &ValidatedCluster, listener: &Listener) {
        let mut set = |key: &str, value: &str| self.set_for_listener(&listener.name, key, value);
        if listener.tls() {
            set("ssl.keystore.location", &path(names::KEY_STORE_FILE));
        }
        if listener.requires_client_certificates() {
            set("ssl.client.auth", "required");
            set("ssl.truststore.location", &path(names::CLIENTS_CA_FILE));
        }

        let mechanisms = listener.mechanisms();
        if !mechanisms.is_empty() {
            set("sasl.enabled.mechanisms", &mechanisms.join(","));
        }
        let oauth = listener.authentication().into_iter().flat_map(|authentication| &authentication.oauth);
        oauth.flat_map(oauth_properties).for_each(|(key, value)| set(key, value));

        // The `Trial` stage is permissive mode.
        for (missing_security, key) in PERMISSIVE_KEYS {
            if cluster.has_enforcement_mode(
                &protections::name(&listener.name, missing_security),
                EnforcementMode::Trial,
            ) {
                set(key, "true");
            }
        }
    }

    /// Variables from `envFrom` cannot be validated. This file overrides them, so it states the secure values
    /// that are otherwise left to the broker's defaults.
    fn pin_defaults(&mut self, cluster: &ValidatedCluster, node: &Node) {
        let is_enforced = |name: &str| cluster.has_enforcement_mode(name, EnforcementMode::Enforced);
        for listener in cluster.listeners.iter().filter(|_| node.is_broker()) {
            for (missing_security, key) in PERMISSIVE_KEYS {
                if is_enforced(&protections::name(&listener.name, missing_security)) {
                    self.set_for_listener(&listener.name, key, "false");
                }
            }
        }

        if is_enforced(protections::AUTHORIZATION) {
            self.set("ottla.authorizer.trial.enable", "false");
        }
    }

    /// Controllers need the authorizer too, because they authorize forwarded requests.
    fn add_authorizer(&mut self, cluster: &ValidatedCluster) {
        // An empty class overrides the one in `FAIL_CLOSED_LINES`.
        self.set("authorizer.class.name", cluster.authorization.as_ref().map_or("", |_| AUTHORIZER));
        if let Some(authorization) = &cluster.authorization {
            let users: Vec<_> = authorization.super_users.iter().map(|user| format!("User:{user}")).collect();
            self.set("super.users", &users.join(";"));
        }
        let denied = Vec::from_iter(cluster.backup.denied_users.iter().map(|user| format!("User:{user}")));
        if !denied.is_empty() {
            self.set("ottla.authorizer.denied.users", &denied.join(";"));
        }
        if cluster.has_enforcement_mode(protections::AUTHORIZATION, EnforcementMode::Trial) {
            self.set("ottla.authorizer.trial.enable", "true");
        }
    }
}

impl fmt::Display for SecurityFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.values().try_for_each(|line| writeln!(f, "{line}"))
    }
}

/// The path in the pod of a file from the node's Secret.
pub fn path(file: &str) -> String {
    format!("{}/{file}", names::ADMIN_DIRECTORY)
}

/// The client properties with which command-line tools in a pod connect to the internal listeners, using the
/// node's certificate. Hostname verification is off so that `localhost` works. This is safe because the
/// cluster CA issues server certificates only to nodes.
pub fn client_properties() -> String {
    let lines = [
        ("security.protocol", "SSL"),
        ("ssl.keystore.type", "PEM"),
        ("ssl.keystore.location", &path(names::KEY_STORE_FILE)),
        ("ssl.truststore.type", "PEM"),
        ("ssl.truststore.location", &path(names::CA_FILE)),
        ("ssl.endpoint.identification.algorithm", ""),
    ];
    lines.map(|(key, value)| properties::line(key, value) + "\n").concat()
}

fn listener_key(listener: &str, key: &str) -> String {
    format!("listener.name.{listener}.{key}")
}

fn oauth_properties(oauth: &OAuth) -> impl Iterator<Item = (&'static str, &String)> {
    let keys = [
        ("sasl.oauthbearer.expected.issuer", Some(&oauth.issuer)),
        ("sasl.oauthbearer.expected.audience", Some(&oauth.audience)),
        ("sasl.oauthbearer.sub.claim.name", oauth.user_claim.as_ref()),
        ("sasl.oauthbearer.jwks.endpoint.url", oauth.jwks_url.as_ref()),
        ("ottla.oauthbearer.introspection.endpoint.url", oauth.introspection_url.as_ref()),
    ];
    keys.into_iter().filter_map(|(key, value)| Some((key, value?)))
}

#[cfg(test)]
mod tests;
