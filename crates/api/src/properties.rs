//! The Kafka properties that the operator owns.

/// The one operator-owned property that a `config` may contain. Release 0.1.0 accepted it without effect, so
/// the operator ignores it: enabling the authorizer would lock out the clients of such a cluster.
pub const AUTHORIZER_CLASS: &str = "authorizer.class.name";

/// The properties that the operator sets, each with a hint for users who put it in `spec.config`.
pub const OPERATOR_OWNED_KEYS: &[(&str, &str)] = &[
    ("node.id", "node IDs are assigned automatically and listed in status.nodeIds"),
    ("broker.id", "node IDs are assigned automatically and listed in status.nodeIds"),
    ("process.roles", "set spec.nodePools[].roles"),
    ("listeners", "set spec.listeners"),
    ("advertised.listeners", "set spec.listeners[].advertised"),
    ("listener.security.protocol.map", "set spec.listeners[].tls and spec.listeners[].authentication"),
    ("inter.broker.listener.name", "the inter-broker listener is configured automatically"),
    ("security.inter.broker.protocol", "the inter-broker listener is configured automatically"),
    ("controller.listener.names", "the controller listener is configured automatically"),
    ("controller.quorum.voters", "the voters are derived from spec.nodePools"),
    ("controller.quorum.bootstrap.servers", "the voters are derived from spec.nodePools"),
    ("log.dir", "set spec.nodePools[].storage.volumes"),
    ("log.dirs", "set spec.nodePools[].storage.volumes"),
    ("metadata.log.dir", "set spec.nodePools[].storage.volumes"),
    ("config.providers", "only the provider for environment variables is supported"),
    (AUTHORIZER_CLASS, "set spec.authorization"),
    ("ottla.security.config.path", "the security settings file is generated from the spec"),
    ("ottla.authorizer.denied.users", "add deny rules to a KafkaUser"),
    ("ottla.authorizer.trial.enable", "set spec.security.target"),
    ("ottla.sasl.plain.scram.credentials", "add plain to spec.listeners[].authentication.mechanisms"),
    ("ottla.partition.limits", "set spec.limits of a KafkaTenant"),
    ("ottla.http.listener", "health checks and metrics always use port 9404"),
    ("ottla.admin.listener", "the admin API always uses port 9405"),
    ("ottla.admin.tls.ca.path", "the admin API's certificates are issued automatically"),
    ("ottla.admin.tls.certificate.path", "the admin API's certificates are issued automatically"),
    ("ottla.admin.tls.key.path", "the admin API's certificates are issued automatically"),
];

/// The hint for this property, if the operator owns it.
pub fn owned_hint(key: &str) -> Option<&'static str> {
    OPERATOR_OWNED_KEYS.iter().find(|(owned, _)| *owned == key).map(|(_, hint)| *hint)
}

/// Whether the operator sets this property, so that a spec must not.
pub fn is_operator_owned(key: &str) -> bool {
    owned_hint(key).is_some()
}
