//! Converts broker and topic properties, using the broker's own key tables and validation.

use std::collections::BTreeMap;

use ottla_config::keys::{self, Key};
use ottla_config::value::Type;
use serde_json::Value;

use crate::cluster::Cluster;
use crate::field::Field;
use crate::property::{ALLOW_EVERYONE, PREALLOCATION, PropertyClass, classify, classify_known};
use crate::report::Outcome;
use crate::sensitive::{is_sensitive, is_sensitive_property};
use crate::tls;
use crate::value::{Properties, boolean, scalar};

/// The properties in effect on the nodes of one pool, by key.
pub type EffectiveProperties<'a> = BTreeMap<String, Property<'a>>;

pub const CUSTOM_AUTHORIZER: &str = "only Kafka ACLs are supported. Without this authorizer, the cluster \
    checks ACLs instead: add them to the KafkaUsers (docs/operations/users.md)";
pub const TIERED_STORAGE: &str = "Java storage plugins cannot run in Ottla. Add a KafkaObjectStore and \
    spec.tieredStorage to the output (docs/operations/tiered-storage.md)";
const TEMPLATE: &str = "contains a template or variable: replace it with its value";
const TIERED_STORAGE_PREFIXES: [&str; 4] =
    ["remote.log.storage.", "remote.log.metadata.manager.", "rsm.", "rlmm."];
/// Prefixes of properties that may look like security settings, but belong to components that Ottla lacks.
const OBSOLETE_PREFIXES: [&str; 4] =
    ["zookeeper.", "cruise.control.", "strimzi.authorization.", "inter.broker.protocol.version"];
/// The properties that are converted as per-listener overrides (`listener.name.*`).
const LISTENER_OVERRIDES: [&str; 6] = [
    "connections.max.reauth.ms",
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
    /// Reports that the property is not converted, which is an error for security and retention settings.
    pub fn discard<T>(&self, reason: &str) -> Option<T> {
        let outcome = if is_sensitive_property(&self.key, &self.value) {
            Outcome::Unsupported
        } else {
            Outcome::Dropped
        };
        self.reject(outcome, reason)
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
            // A nested mapping is left unread, and is reported later as unconverted.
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
    if let Some((outcome, reason)) = rejection_reason(name, &property.value) {
        return property.reject(outcome, reason);
    }
    if let Some(rest) = name.strip_prefix("listener.name.") {
        return listener_override(property, rest, cluster);
    }
    if name == ALLOW_EVERYONE {
        return Some((name.to_owned(), allows_everyone(property, cluster)?.into()));
    }

    let mut value = validate_value(property, keys::broker(name), keys::Scope::Broker)?;
    if cluster.is_secured() && tls::excludes_tls13(name, &property.value) {
        return property.reject(Outcome::Unsupported, "the operator connects with TLS 1.3: allow that too");
    }
    if [".replication.factor", ".min.isr", "min.insync.replicas"].iter().any(|suffix| name.ends_with(suffix))
        && let Some(replicas) = value.as_i64()
    {
        value = cluster.limit_replicas(&property.source, replicas).into();
    }
    Some((name.to_owned(), value))
}

/// Kafka reads every value other than `true` as false.
fn allows_everyone(property: &Property<'_>, cluster: &Cluster) -> Option<bool> {
    if cluster.spec.get("authorization").is_none() {
        return property.reject(Outcome::Dropped, "has no effect without an authorizer");
    }

    let is_true = property.value.trim().eq_ignore_ascii_case("true");
    if !is_true && boolean(&property.value) != Some(false) {
        property.source.report_changed("became false. To allow access to resources without ACLs, write true");
    }
    Some(is_true)
}

/// Why a broker property cannot be converted. `validate_value` makes further checks.
fn rejection_reason(name: &str, value: &str) -> Option<(Outcome, &'static str)> {
    let starts_with = |prefixes: &[&str]| prefixes.iter().any(|prefix| name.starts_with(prefix));
    Some(match classify(name, value) {
        PropertyClass::Default => (Outcome::Dropped, "this is the default"),
        PropertyClass::TieredStorage => (Outcome::Unsupported, TIERED_STORAGE),
        _ if starts_with(&TIERED_STORAGE_PREFIXES) => (Outcome::Unsupported, TIERED_STORAGE),
        _ if starts_with(&OBSOLETE_PREFIXES) => (Outcome::Dropped, "does not apply to Ottla"),
        PropertyClass::Security if !value.is_empty() => (
            Outcome::Unsupported,
            "set tls and authentication on the converted listeners instead (docs/operations/security.md)",
        ),
        PropertyClass::Security | PropertyClass::Managed | PropertyClass::Cordoned => {
            (Outcome::Dropped, "the operator sets it")
        }
        PropertyClass::Plugin if name == "principal.builder.class" => {
            (Outcome::Unsupported, "Java plugins cannot run in Ottla: use ssl.principal.mapping.rules")
        }
        PropertyClass::Plugin if is_sensitive(name) || name == "replica.selector.class" => {
            (Outcome::Unsupported, "Java plugins cannot run in Ottla: remove it")
        }
        PropertyClass::NoEffect if !is_sensitive(name) => (Outcome::Dropped, "has no effect in Ottla"),
        PropertyClass::Portable
        | PropertyClass::Plugin
        | PropertyClass::NoEffect
        | PropertyClass::Unknown
        | PropertyClass::Preallocation
        | PropertyClass::Secret => return None,
    })
}

fn listener_override(property: &Property<'_>, rest: &str, cluster: &Cluster) -> Option<(String, Value)> {
    let (name, key) = rest.split_once('.').unwrap_or_default();
    let listener = cluster.listeners.iter().find(|listener| listener.source_name.eq_ignore_ascii_case(name));
    let Some(listener) = listener.filter(|_| LISTENER_OVERRIDES.contains(&key)) else {
        return property.discard("cannot be set for this listener: use the fields of spec.listeners");
    };

    let value = validate_value(property, keys::broker(key), keys::Scope::Broker)?;
    let renamed = format!("listener.name.{}.{key}", listener.name);
    if renamed != property.key {
        property.source.report_changed(&format!("renamed to {renamed}"));
    }
    Some((renamed, value))
}

/// The `config` of a KafkaTopic.
pub fn topic(field: &Field<'_>, cluster: Option<&Cluster>) -> Properties {
    let entry = |property: Property<'_>| {
        let mut value = validate_value(&property, keys::topic(&property.key), keys::Scope::Topic)?;
        if property.key == "min.insync.replicas"
            && let Some((cluster, replicas)) = cluster.zip(value.as_i64())
        {
            value = cluster.limit_replicas(&property.source, replicas).into();
        }
        if property.key == "remote.storage.enable" && value == true {
            property.source.report_changed("requires spec.tieredStorage (docs/operations/tiered-storage.md)");
        }
        Some((property.key, value))
    };

    properties(field).into_iter().filter_map(entry).collect()
}

fn validate_value(property: &Property<'_>, key: Option<&Key>, scope: keys::Scope) -> Option<Value> {
    let Some(key) = key else { return report_unknown(property, scope) };
    if property.value.contains("${") || property.value.contains("{{") {
        return property.reject(Outcome::Unsupported, TEMPLATE);
    }

    let flag =
        boolean(&property.value).filter(|_| key.value_type == Type::Boolean).map(|flag| flag.to_string());
    let text = match key.normalize(flag.as_ref().unwrap_or(&property.value)) {
        Ok(text) => text,
        Err(reason) => return property.reject(Outcome::Unsupported, &format!("correct the value: {reason}")),
    };

    match classify_known(key, &text) {
        PropertyClass::Secret => {
            let reason = "a secret does not belong in spec.config: set it from a Secret with spec.pods.env";
            property.reject(Outcome::Unsupported, reason)
        }
        PropertyClass::NoEffect
            if key.default_text().unwrap_or_default() == text || !is_sensitive(key.name) =>
        {
            property.reject(Outcome::Dropped, "has no effect in Ottla")
        }
        PropertyClass::NoEffect => property
            .discard("has no effect in Ottla: see docs/operations/configuration.md for what is supported"),
        PropertyClass::Preallocation => property.reject(Outcome::Dropped, PREALLOCATION),
        _ => Some(to_typed_value(with_usable_suites(property, text))),
    }
}

/// Adapts a cipher list to the operator's certificates. Any other value stays as it is.
fn with_usable_suites(property: &Property<'_>, value: String) -> String {
    if tls::loses_tls12(&property.key, &value) {
        property
            .source
            .report_changed("TLS 1.2 clients cannot connect: add an ECDHE suite with GCM or ChaCha20");
    }

    let Some(extended) = tls::with_ecdsa_suites(&property.key, &value) else { return value };
    property
        .source
        .report_changed("added the ECDSA counterparts of the RSA suites, for the operator's certificates");
    extended
}

fn to_typed_value(text: String) -> Value {
    match (text.parse::<i64>(), text.parse::<bool>()) {
        (Ok(number), _) if number.unsigned_abs() < MAX_EXACT_INTEGER => number.into(),
        (_, Ok(flag)) => flag.into(),
        _ => text.into(),
    }
}

fn report_unknown(property: &Property<'_>, scope: keys::Scope) -> Option<Value> {
    if property.key.ends_with("timestamp.difference.max.ms") && property.value.parse() == Ok(i64::MAX) {
        return property
            .reject(Outcome::Dropped, "replaced by message.timestamp.before.max.ms and after.max.ms");
    }
    property.discard(&match (keys::removed(&property.key), keys::most_similar(scope, &property.key)) {
        (Some(removed), _) => format!("no longer a Kafka property: {}", removed.advice),
        (None, Some(nearest)) => format!("unknown property. Did you mean {nearest}?"),
        (None, None) => "unknown property. Correct or remove it".to_owned(),
    })
}
