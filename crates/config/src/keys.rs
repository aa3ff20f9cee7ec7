//! The catalog of all Kafka 4.4 properties, and which of them this broker implements.
//!
//! `keys.tsv` has the definitions extracted from Apache Kafka's classes (see `keys/`), and `ottla.tsv` those
//! that Kafka 4.4.0 lacks. `in_use.tsv` lists the implemented properties, each with its documentation and the
//! test that proves its effect. All others are accepted and validated, with a warning. `removed.tsv` lists
//! properties that Kafka has removed, with migration advice.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use crate::listener;
use crate::value::{self, Type, Value, ValueConstraint};

/// The principals that bypass ACLs, separated by semicolons.
pub(super) const SUPER_USERS: &str = "super.users";
/// Whether resources without any ACL are accessible to all users.
pub(super) const ALLOW_WITHOUT_ACLS: &str = "allow.everyone.if.no.acl.found";

/// The type of resource that a property applies to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Scope {
    /// `server.properties` and broker resources.
    Broker,
    /// Topic resources.
    Topic,
    /// Group resources.
    Group,
    /// Client metrics subscriptions.
    ClientMetrics,
}

/// A property's dynamic update mode.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum UpdateMode {
    /// Requires a restart.
    ReadOnly,
    /// Can be updated per broker.
    PerBroker,
    /// Can be updated per broker or as a cluster-wide default.
    ClusterWide,
}

/// Whether this broker implements a property.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Status {
    /// The property takes effect.
    InUse,
    /// The property is validated, but ignored.
    NoEffect,
}

/// How Kafka exposes a property.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Visibility {
    /// Documented by Kafka.
    Public,
    /// Defined by Kafka, but not documented.
    Internal,
    /// Exists only as a dynamic broker config, not in `server.properties`.
    DynamicOnly,
}

/// A property's default.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DefaultValue {
    /// There is no default, and the property must be set.
    Required,
    /// The default is null.
    Null,
    /// The default, as text.
    Text(&'static str),
}

/// The definition of a configuration property.
#[derive(Debug, Clone)]
pub struct Key {
    /// The type of resource that it applies to.
    pub scope: Scope,
    /// Kafka's name.
    pub name: &'static str,
    /// Type of the value.
    pub value_type: Type,
    /// The default value.
    pub default: DefaultValue,
    /// Values that are allowed.
    pub constraint: ValueConstraint,
    /// The dynamic update mode.
    pub mode: UpdateMode,
    /// Whether it is public, internal or dynamic-only.
    pub visibility: Visibility,
    /// For a topic or group property, the broker properties that provide its default. For a broker property,
    /// all properties with the same meaning. Highest precedence first.
    pub synonyms: Vec<&'static str>,
    /// Whether this broker implements it.
    pub status: Status,
    /// The test that fails if the property stops having an effect. Empty if it is not implemented.
    pub test_name: &'static str,
    /// Ottla's own short description.
    pub doc: &'static str,
}

impl Key {
    /// Whether the value is a password, which must never be shown.
    pub fn is_sensitive(&self) -> bool {
        self.value_type == Type::Password
    }

    /// The default as text, if there is one.
    pub fn default_text(&self) -> Option<&'static str> {
        match self.default {
            DefaultValue::Text(text) => Some(text),
            DefaultValue::Required | DefaultValue::Null => None,
        }
    }

    /// Parses and validates a value. List elements are deduplicated where Kafka does so (KIP-1161).
    ///
    /// # Errors
    /// Why the value is invalid, including the allowed range.
    pub fn parse(&self, text: &str) -> Result<Value, String> {
        let value = match (self.value_type.parse(text)?, &self.constraint) {
            (Value::List(list), ValueConstraint::List { .. }) => Value::List(value::distinct(list)),
            (value, _) => value,
        };
        self.constraint.check(&value)?;
        Ok(value)
    }

    /// Normalizes a value by trimming whitespace and removing duplicate list elements. This form is stored,
    /// because other readers are less tolerant.
    ///
    /// # Errors
    /// As [`Key::parse`].
    pub fn normalize(&self, text: &str) -> Result<String, String> {
        Ok(match self.parse(text)? {
            Value::Bool(flag) => flag.to_string(),
            Value::Number(number) => number.to_string(),
            Value::List(list) => list.join(","),
            Value::Double(_) | Value::Text(_) => text.trim().to_owned(),
        })
    }
}

/// A property that Kafka has removed.
#[derive(Debug, Clone, Copy)]
pub struct RemovedKey {
    /// A name, or a prefix ending in a dot.
    pub name: &'static str,
    /// Whether a node always ignores it with a warning. The others are ignored only in a file that sets
    /// `process.roles`, and so is meant for KRaft.
    pub ignored: bool,
    /// The advice to include in the warning.
    pub advice: &'static str,
    /// The advice to include in the error, when the property prevents startup.
    pub remedy: &'static str,
}

static KEYS: LazyLock<BTreeMap<Scope, BTreeMap<&'static str, Key>>> = LazyLock::new(|| {
    let in_use = in_use();
    let mut keys: BTreeMap<Scope, BTreeMap<&'static str, Key>> = BTreeMap::new();
    for row in rows(include_str!("keys.tsv")).chain(rows(include_str!("ottla.tsv"))) {
        let key = key(&row, &in_use);
        keys.entry(key.scope).or_default().insert(key.name, key);
    }
    keys
});

static REMOVED: LazyLock<Vec<RemovedKey>> = LazyLock::new(|| {
    rows(include_str!("removed.tsv"))
        .map(|row| RemovedKey {
            name: column(&row, 0),
            ignored: column(&row, 1) == "warn",
            advice: column(&row, 2),
            remedy: row.get(3).or(row.get(2)).copied().unwrap_or_default(),
        })
        .collect()
});

/// Looks up a property by scope and name.
pub fn find(scope: Scope, name: &str) -> Option<&'static Key> {
    KEYS.get(&scope)?.get(name)
}

/// Looks up a broker property.
pub fn broker(name: &str) -> Option<&'static Key> {
    find(Scope::Broker, name)
}

/// The broker property that `listener.name.<listener>.[<mechanism>.]<key>` overrides.
pub fn of_listener_override(name: &str) -> Option<&'static Key> {
    listener::strip_listener_prefix(name).and_then(|_| broker(listener::without_prefixes(name)))
}

/// Looks up a topic property.
pub fn topic(name: &str) -> Option<&'static Key> {
    find(Scope::Topic, name)
}

/// All properties of a scope, sorted by name.
pub fn all(scope: Scope) -> impl Iterator<Item = &'static Key> {
    KEYS.get(&scope).into_iter().flat_map(BTreeMap::values)
}

/// Looks up a property that Kafka has removed.
pub fn removed(name: &str) -> Option<&'static RemovedKey> {
    REMOVED.iter().find(|removed| {
        if removed.name.ends_with('.') { name.starts_with(removed.name) } else { name == removed.name }
    })
}

/// The most similar known property, if one is close enough for a "did you mean" hint. For a topic property in
/// a broker's settings, returns the broker property that provides its default.
pub fn most_similar(scope: Scope, name: &str) -> Option<&'static str> {
    if let Some(synonym) = topic(name).filter(|_| scope == Scope::Broker).and_then(|key| key.synonyms.first())
    {
        return Some(synonym);
    }

    let limit = 1 + name.len() / 8;
    all(scope)
        .filter(|key| key.name.len().abs_diff(name.len()) <= limit)
        .map(|key| (edit_distance(key.name, name), key.name))
        .filter(|(distance, _)| *distance <= limit)
        .min()
        .map(|(_, name)| name)
}

type Row = Vec<&'static str>;

fn rows(table: &'static str) -> impl Iterator<Item = Row> {
    table
        .lines()
        .filter(|line| !line.starts_with('#') && !line.is_empty())
        .map(|line| line.split('\t').collect())
}

fn column(row: &Row, index: usize) -> &'static str {
    row.get(index).copied().unwrap_or_default()
}

pub(super) fn scope(text: &str) -> Scope {
    match text {
        "topic" => Scope::Topic,
        "group" => Scope::Group,
        "client-metrics" => Scope::ClientMetrics,
        _ => Scope::Broker,
    }
}

/// Whether Kafka accepts `name` without defining it: per-listener overrides and plugin settings.
pub fn is_passthrough_key(name: &str) -> bool {
    const PREFIXES: [&str; 6] = [
        listener::LISTENER_PREFIX,
        "config.providers.",
        "rlmm.config.",
        "rsm.config.",
        "metrics.context.",
        "principal.builder.",
    ];
    let is_prefixed = PREFIXES.iter().any(|prefix| name.len() > prefix.len() && name.starts_with(prefix));
    is_prefixed || is_authorizer_key(name)
}

/// Parses `in_use.tsv` into (scope, name) → (test name, documentation).
fn in_use() -> BTreeMap<(Scope, &'static str), (&'static str, &'static str)> {
    rows(include_str!("in_use.tsv"))
        .map(|row| ((scope(column(&row, 0)), column(&row, 1)), (column(&row, 2), column(&row, 3))))
        .collect()
}

const NO_EFFECT_DOC: &str = "Accepted and checked for compatibility; it has no effect in this broker.";

fn key(row: &Row, in_use: &BTreeMap<(Scope, &'static str), (&'static str, &'static str)>) -> Key {
    let scope = scope(column(row, 0));
    let name = column(row, 1);
    let in_use_row = in_use.get(&(scope, name));

    Key {
        scope,
        name,
        value_type: Type::from_name(column(row, 2)),
        default: default_value(column(row, 3)),
        constraint: ValueConstraint::from_text(column(row, 4)),
        mode: match column(row, 5) {
            "cluster-wide" => UpdateMode::ClusterWide,
            "per-broker" => UpdateMode::PerBroker,
            _ => UpdateMode::ReadOnly,
        },
        visibility: match column(row, 6) {
            "internal" => Visibility::Internal,
            "dynamic-only" => Visibility::DynamicOnly,
            _ => Visibility::Public,
        },
        synonyms: column(row, 7).split(',').filter(|name| !name.is_empty()).collect(),
        status: if in_use_row.is_some() { Status::InUse } else { Status::NoEffect },
        test_name: in_use_row.map_or("", |(test_name, _)| test_name),
        doc: in_use_row.map_or(NO_EFFECT_DOC, |(_, doc)| doc),
    }
}

fn default_value(text: &'static str) -> DefaultValue {
    match text.strip_prefix('=') {
        Some(value) => DefaultValue::Text(value),
        None if text == "required" => DefaultValue::Required,
        None => DefaultValue::Null,
    }
}

/// The Levenshtein distance in bytes, the unit of the limits that it is compared with.
pub(super) fn edit_distance(left: &str, right: &str) -> usize {
    strsim::generic_levenshtein(&Vec::from(left), &Vec::from(right))
}

/// Whether the key is one that the authorizer reads.
pub(super) fn is_authorizer_key(key: &str) -> bool {
    [SUPER_USERS, ALLOW_WITHOUT_ACLS].contains(&key)
}
