//! Classifies the broker properties of another Kafka installation, for both conversion and adoption (in-place
//! migration).

use ottla_api::properties::is_operator_owned;
use ottla_config::keys::{self, Key, Status, Visibility};

use crate::sensitive::is_plaintext;
use crate::value::boolean;

/// The only authorizer that Ottla implements.
pub const STANDARD_AUTHORIZER: &str = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";
/// Why preallocation is not carried over.
pub const PREALLOCATION: &str = "Ottla would reserve a whole segment on disk for each partition, where \
    Apache Kafka creates a sparse file";
pub(crate) const ALLOW_EVERYONE: &str = "allow.everyone.if.no.acl.found";
pub(crate) const AUTHORIZER: &str = "authorizer.class.name";
pub(crate) const SUPER_USERS: &str = "super.users";

/// Prefixes of the properties that the operator manages, besides those of [`is_operator_owned`].
const MANAGED: [&str; 5] = [
    "broker.rack",
    "config.providers.",
    "ottla.",
    "sasl.mechanism.",
    "ssl.endpoint.identification.algorithm",
];
/// Prefixes of the properties that `spec.listeners` and `spec.authorization` replace.
const SECURITY: [&str; 8] = [
    "sasl.enabled.mechanisms",
    "sasl.jaas.config",
    "sasl.oauthbearer.",
    "ssl.client.auth",
    "ssl.key.password",
    "ssl.keystore.",
    "ssl.truststore.",
    SUPER_USERS,
];

/// How a property relates to a KafkaCluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PropertyClass {
    /// It has the same effect in `spec.config`.
    Portable,
    /// The operator sets it.
    Managed,
    /// `spec.listeners` or `spec.authorization` must express it.
    Security,
    /// It leaves a plugin, tiered storage or cordoning at the default.
    Default,
    /// It has no effect in Ottla.
    NoEffect,
    /// Kafka does not have it, or no longer has it.
    Unknown,
    /// It enables preallocation. See [`PREALLOCATION`].
    Preallocation,
    /// It names a Java class that Ottla does not implement.
    Plugin,
    /// It enables tiered storage.
    TieredStorage,
    /// It cordons log directories, whose paths change.
    Cordoned,
    /// Its value is a password, or refers to a config provider.
    Secret,
}

/// Classifies a broker property, or a listener's override of one.
pub fn classify(key: &str, value: &str) -> PropertyClass {
    let known = definition(key);
    let name = base_name(key);
    let starts_with = |prefixes: &[&str]| prefixes.iter().any(|prefix| name.starts_with(prefix));
    let is_default = value.is_empty() || known.is_some_and(|known| known.default_text() == Some(value));
    let is_class = known.is_some() && (name.ends_with(".class") || name.ends_with(".class.name"));
    let is_throttle = known.is_some_and(|known| known.visibility == Visibility::DynamicOnly);

    match name {
        AUTHORIZER if value == STANDARD_AUTHORIZER => PropertyClass::Security,
        "replica.selector.class" if value.ends_with(".RackAwareReplicaSelector") => PropertyClass::Portable,
        _ if is_class && is_default => PropertyClass::Default,
        _ if is_class => PropertyClass::Plugin,
        _ if starts_with(&SECURITY) || secures_listeners(name, value) => PropertyClass::Security,
        _ if is_operator_owned(name) || starts_with(&MANAGED) || is_throttle => PropertyClass::Managed,
        "remote.log.storage.system.enable" if is_default || boolean(value) == Some(false) => {
            PropertyClass::Default
        }
        "remote.log.storage.system.enable" => PropertyClass::TieredStorage,
        "cordoned.log.dirs" if is_default => PropertyClass::Default,
        "cordoned.log.dirs" => PropertyClass::Cordoned,
        // The operator adds the voters itself.
        "controller.quorum.auto.join.enable" => PropertyClass::NoEffect,
        ALLOW_EVERYONE if value.contains("${") => PropertyClass::Secret,
        ALLOW_EVERYONE => PropertyClass::Portable,
        _ => known.map_or(PropertyClass::Unknown, |known| classify_known(known, value)),
    }
}

/// The rules that apply to both broker and topic properties.
pub(crate) fn classify_known(key: &Key, value: &str) -> PropertyClass {
    if key.status == Status::NoEffect {
        PropertyClass::NoEffect
    } else if key.is_sensitive() || value.contains("${") {
        PropertyClass::Secret
    } else if preallocates(key.name, value) {
        PropertyClass::Preallocation
    } else {
        PropertyClass::Portable
    }
}

/// Whether a broker or topic property enables preallocation.
pub fn preallocates(key: &str, value: &str) -> bool {
    matches!(key, "log.preallocate" | "preallocate") && boolean(value.trim()) == Some(true)
}

/// The canonical form of a broker property's value, such as `A,B` for the list `A, B`.
pub fn normalized(key: &str, value: &str) -> String {
    definition(key).and_then(|known| known.normalize(value).ok()).unwrap_or_else(|| value.trim().to_owned())
}

/// The key without the prefix of a listener's override.
pub(crate) fn base_name(key: &str) -> &str {
    definition(key).map_or(key, |known| known.name)
}

fn definition(key: &str) -> Option<&'static Key> {
    keys::broker(key).or_else(|| keys::of_listener_override(key))
}

fn secures_listeners(name: &str, value: &str) -> bool {
    match name {
        "listener.security.protocol.map" => !is_plaintext(value),
        "listeners" => ["SSL", "SASL"].iter().any(|protocol| value.to_ascii_uppercase().contains(protocol)),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_class_depends_on_key_and_value() {
        for (key, value, class) in [
            ("log.retention.ms", "1", PropertyClass::Portable),
            ("listener.name.plain-9092.max.connections", "1", PropertyClass::Portable),
            (ALLOW_EVERYONE, "true", PropertyClass::Portable),
            ("config.providers.env.class", "a.B", PropertyClass::Managed),
            ("leader.replication.throttled.rate", "1", PropertyClass::Managed),
            ("listener.security.protocol.map", "A:PLAINTEXT", PropertyClass::Managed),
            ("listener.security.protocol.map", "A:PLAINTEXT,B:SSL", PropertyClass::Security),
            ("listener.name.tls-9093.ssl.keystore.key", "${a:b}", PropertyClass::Security),
            (AUTHORIZER, STANDARD_AUTHORIZER, PropertyClass::Security),
            (AUTHORIZER, "", PropertyClass::Default),
            (AUTHORIZER, "a.B", PropertyClass::Plugin),
            ("listener.name.a.plain.sasl.server.callback.handler.class", "a.B", PropertyClass::Plugin),
            ("ssl.protocol", "TLSv1.3", PropertyClass::NoEffect),
            ("inter.broker.protocol.version", "3.9", PropertyClass::Unknown),
            ("log.preallocate", "TRUE", PropertyClass::Preallocation),
            ("remote.log.storage.system.enable", "true", PropertyClass::TieredStorage),
            ("cordoned.log.dirs", "/a", PropertyClass::Cordoned),
            ("delegation.token.secret.key", "a", PropertyClass::Secret),
            ("log.retention.ms", "${env:A}", PropertyClass::Secret),
        ] {
            assert_eq!(classify(key, value), class, "{key}={value}");
        }
    }

    #[test]
    fn operator_owned_properties_are_not_portable() {
        for (key, _) in ottla_api::properties::OPERATOR_OWNED_KEYS {
            assert_ne!(classify(key, "1"), PropertyClass::Portable, "{key}");
        }
    }

    #[test]
    fn normalizes_equivalent_values() {
        assert_eq!(normalized("listener.name.a.ssl.cipher.suites", "A, B"), "A,B");
        assert_eq!(normalized("log.preallocate", "TRUE"), "true");
        assert_eq!(normalized("unknown", " A, B "), "A, B");
    }
}
