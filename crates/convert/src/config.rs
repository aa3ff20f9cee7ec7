//! Converts broker and topic properties, using the broker's own key tables and validation.

use ottla_api::properties::is_operator_owned;
use ottla_config::keys::{self, Key, Status, Visibility};
use ottla_config::value::Type;
use ottla_config::{Config, Sources};
use serde_json::{Map, Value};

use crate::cluster::Cluster;
use crate::field::{Field, boolean, scalar};
use crate::report::Outcome;
use crate::sensitive::{is_plaintext, is_sensitive};

pub type Properties = Map<String, Value>;

pub const ALLOW_EVERYONE: &str = "allow.everyone.if.no.acl.found";
pub const STANDARD_AUTHORIZER: &str = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";
pub const CUSTOM_AUTHORIZER: &str = "only Kafka ACLs are supported. Without this authorizer, the cluster \
    checks ACLs instead: add them to the KafkaUsers (docs/operations/users.md)";
pub const TIERED_STORAGE: &str = "Java storage plugins cannot run in Ottla. Add a KafkaObjectStore and \
    spec.tieredStorage to the output (docs/operations/tiered-storage.md)";
/// Prefixes of the properties that the operator manages, besides those of [`is_operator_owned`].
const MANAGED: [&str; 10] = [
    "advertised.",
    "broker.id.",
    "broker.rack",
    "config.providers.",
    "controller.quorum.auto.join",
    "cordoned.log.dirs",
    "early.start.listeners",
    "ottla.",
    "sasl.mechanism.",
    "ssl.endpoint.identification.algorithm",
];
/// Security properties that do not depend on files or on the source's listeners.
const PORTABLE: [&str; 5] = [
    "ssl.cipher.suites",
    "ssl.enabled.protocols",
    "ssl.protocol",
    "ssl.principal.mapping.rules",
    "sasl.server.max.receive.size",
];
/// Larger integers lose digits in tools that read JSON numbers as doubles.
const MAX_EXACT_INTEGER: u64 = 1 << 53;

/// A Kafka property, and the field that sets it.
pub struct Property<'a> {
    pub key: String,
    pub value: String,
    pub source: Field<'a>,
}

impl Property<'_> {
    /// Reports the property as lost, which is an error for security and retention settings.
    pub fn lose<T>(&self, reason: &str) -> Option<T> {
        self.reject(if is_sensitive(&self.key) { Outcome::Unsupported } else { Outcome::Dropped }, reason)
    }

    fn reject<T>(&self, outcome: Outcome, reason: &str) -> Option<T> {
        self.source.report(outcome, reason);
        None
    }
}

/// The entries of a mapping of properties.
pub fn properties<'a>(field: &Field<'a>) -> Vec<Property<'a>> {
    let property = |(key, source): (&str, Field<'a>)| {
        let value = match source.value {
            Value::Null => return None,
            Value::Array(_) => source.texts().join(","),
            // A nested mapping stays unconsumed, and is reported as such.
            other => scalar(other)?,
        };
        source.consume();
        Some(Property { key: key.to_owned(), value, source })
    };
    field.entries().into_iter().filter_map(property).collect()
}

/// The entry of `spec.config` for a broker property, if it can be kept.
pub fn broker(property: &Property<'_>, cluster: &Cluster) -> Option<(String, Value)> {
    let name = property.key.as_str();
    if let Some((outcome, reason)) = objection(name, &property.value) {
        return property.reject(outcome, reason);
    }
    if let Some(rest) = name.strip_prefix("listener.name.") {
        return listener_override(property, rest, cluster);
    }
    if name == ALLOW_EVERYONE {
        if cluster.spec.get("authorization").is_none() {
            return property.reject(Outcome::Dropped, "has no effect without an authorizer");
        }
        return Some((name.to_owned(), (boolean(&property.value) == Some(true)).into()));
    }
    let key = keys::broker(name).filter(|it| it.visibility != Visibility::DynamicOnly);
    let mut value = checked(property, key, keys::Scope::Broker)?;
    if [".replication.factor", ".min.isr", "min.insync.replicas"].iter().any(|it| name.ends_with(it))
        && let Some(replicas) = value.as_i64()
    {
        value = cluster.limit_replicas(&property.source, replicas).into();
    }
    Some((name.to_owned(), value))
}

fn objection(name: &str, value: &str) -> Option<(Outcome, &'static str)> {
    let starts_with = |prefixes: &[&str]| prefixes.iter().any(|it| name.starts_with(it));
    let secures_listener = match name {
        "listener.security.protocol.map" => Some(!is_plaintext(value)),
        "listeners" => Some(["SSL", "SASL"].iter().any(|it| value.to_ascii_uppercase().contains(it))),
        // Dropping an authorizer would widen access.
        "authorizer.class.name" => None,
        _ if is_operator_owned(name) || starts_with(&MANAGED) => Some(false),
        _ if starts_with(&["ssl.", "sasl."]) && !PORTABLE.contains(&name) => Some(!value.is_empty()),
        _ => None,
    };
    Some(match secures_listener {
        Some(true) => (
            Outcome::Unsupported,
            "set tls and authentication on the converted listeners instead (docs/operations/security.md)",
        ),
        Some(false) => (Outcome::Dropped, "the operator sets it"),
        None if name == "remote.log.storage.system.enable" && boolean(value) == Some(false) => {
            (Outcome::Dropped, "tiered storage is disabled by default")
        }
        None if starts_with(&["remote.log.storage.", "remote.log.metadata.manager.", "rsm.", "rlmm."]) => {
            (Outcome::Unsupported, TIERED_STORAGE)
        }
        None if starts_with(&[
            "zookeeper.",
            "cruise.control.",
            "strimzi.authorization.",
            "inter.broker.protocol.version",
        ]) =>
        {
            (Outcome::Dropped, "does not apply to Ottla")
        }
        None if name == "principal.builder.class" && !value.ends_with(".DefaultKafkaPrincipalBuilder") => {
            (Outcome::Unsupported, "Java plugins cannot run in Ottla: use ssl.principal.mapping.rules")
        }
        None => return None,
    })
}

fn listener_override(property: &Property<'_>, rest: &str, cluster: &Cluster) -> Option<(String, Value)> {
    let (name, key) = rest.split_once('.').unwrap_or_default();
    let listener = cluster.listeners.iter().find(|it| it.source_name.eq_ignore_ascii_case(name));
    let Some(listener) = listener.filter(|_| key == "connections.max.reauth.ms" || PORTABLE.contains(&key))
    else {
        return property.lose("cannot be set for this listener: use the fields of spec.listeners");
    };
    let value = checked(property, keys::broker(key), keys::Scope::Broker)?;
    let renamed = format!("listener.name.{}.{key}", listener.name);
    if renamed != property.key {
        property.source.changed(&format!("renamed to {renamed}"));
    }
    Some((renamed, value))
}

/// The `config` of a KafkaTopic.
pub fn topic(field: &Field<'_>, cluster: Option<&Cluster>) -> Properties {
    let entry = |property: Property<'_>| {
        let mut value = checked(&property, keys::topic(&property.key), keys::Scope::Topic)?;
        if property.key == "min.insync.replicas"
            && let Some((cluster, replicas)) = cluster.zip(value.as_i64())
        {
            value = cluster.limit_replicas(&property.source, replicas).into();
        }
        if property.key == "remote.storage.enable" && value == true {
            property.source.changed("requires spec.tieredStorage (docs/operations/tiered-storage.md)");
        }
        Some((property.key, value))
    };
    properties(field).into_iter().filter_map(entry).collect()
}

fn checked(property: &Property<'_>, key: Option<&Key>, scope: keys::Scope) -> Option<Value> {
    let Some(key) = key else { return unknown(property, scope) };
    if property.value.contains("${") || property.value.contains("{{") {
        return property
            .reject(Outcome::Unsupported, "contains a template or variable: replace it with its value");
    }
    if key.is_sensitive() {
        let reason = "a secret does not belong in spec.config: set it from a Secret with spec.pods.env";
        return property.reject(Outcome::Unsupported, reason);
    }
    let flag = boolean(&property.value).filter(|_| key.value_type == Type::Boolean).map(|it| it.to_string());
    let text = match key.understood(flag.as_ref().unwrap_or(&property.value)) {
        Ok(text) => text,
        Err(reason) => return property.reject(Outcome::Unsupported, &format!("correct the value: {reason}")),
    };
    if key.status == Status::NoEffect {
        if key.default_text() == Some(&text) || !is_sensitive(key.name) {
            return property.reject(Outcome::Dropped, "has no effect in Ottla");
        }
        return property
            .lose("has no effect in Ottla: see docs/operations/configuration.md for what is supported");
    }
    Some(match (text.parse::<i64>(), text.parse::<bool>()) {
        (Ok(number), _) if number.unsigned_abs() < MAX_EXACT_INTEGER => number.into(),
        (_, Ok(flag)) => flag.into(),
        _ => text.into(),
    })
}

fn unknown(property: &Property<'_>, scope: keys::Scope) -> Option<Value> {
    if property.key.ends_with("timestamp.difference.max.ms") && property.value.parse() == Ok(i64::MAX) {
        return property
            .reject(Outcome::Dropped, "replaced by message.timestamp.before.max.ms and after.max.ms");
    }
    property.lose(&match (keys::removed(&property.key), keys::nearest(scope, &property.key)) {
        (Some(removed), _) => format!("no longer a Kafka property: {}", removed.advice),
        (None, Some(nearest)) => format!("unknown property. Did you mean {nearest}?"),
        (None, None) => "unknown property. Correct or remove it".to_owned(),
    })
}

/// Reports the properties with which a broker would not start.
pub fn check_together(source: &Field<'_>, config: &Properties) {
    let global = config.iter().filter(|(key, _)| keys::broker(key).is_some());
    let lines = global.filter_map(|(key, value)| {
        Some(format!("{key}={}\n", scalar(value)?.replace('\\', r"\\").replace(['\n', '\r'], " ")))
    });
    let sources =
        Sources { text: Some(lines.collect()), host_name: "localhost".to_owned(), ..Sources::default() };
    for error in Config::load(&sources).err().into_iter().flat_map(|it| it.0) {
        source.invalid(&error.to_string());
    }
}
