//! Dynamic configuration (KIP-226): the precedence of config layers, and the validation of changes before
//! they are written to the metadata log.

use std::borrow::Borrow;
use std::collections::BTreeMap;

use crate::Settings;
use crate::error::{ConfigError, ConfigErrors, Origin};
use crate::keys::{self, Key, Scope, UpdateMode};
use crate::value::{Type, list};

/// The source of an effective value. The numbers are those in DescribeConfigs responses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(i8)]
pub enum ConfigSource {
    /// A topic-level override.
    DynamicTopic = 1,
    /// A dynamic per-broker config.
    DynamicBroker = 2,
    /// A dynamic cluster-wide default.
    DynamicDefaultBroker = 3,
    /// File, environment or command line.
    StaticBroker = 4,
    /// Kafka's default.
    Default = 5,
    /// A client metrics subscription's config.
    DynamicClientMetrics = 7,
    /// A group-level override.
    DynamicGroup = 8,
}

/// Read access to a map of configs, such as those in the metadata image.
pub trait Lookup {
    /// The value of a key.
    fn lookup(&self, key: &str) -> Option<&str>;
    /// All keys.
    fn keys(&self) -> Vec<&str>;
}

impl<K: Borrow<str> + Ord, V: AsRef<str>> Lookup for BTreeMap<K, V> {
    fn lookup(&self, key: &str) -> Option<&str> {
        self.get(key).map(AsRef::as_ref)
    }

    fn keys(&self) -> Vec<&str> {
        BTreeMap::keys(self).map(Borrow::borrow).collect()
    }
}

/// An empty set of configs.
#[derive(Debug, Clone, Copy)]
pub struct NoConfigs;

impl Lookup for NoConfigs {
    fn lookup(&self, _: &str) -> Option<&str> {
        None
    }

    fn keys(&self) -> Vec<&str> {
        Vec::new()
    }
}

/// One source of a config's value, as in the synonyms of a DescribeConfigs response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Synonym {
    /// The property name in that source.
    pub name: &'static str,
    /// The value in that source.
    pub value: String,
    /// The config layer.
    pub source: ConfigSource,
}

/// The layers of a broker's configuration, highest precedence first.
#[derive(Clone, Copy)]
pub struct BrokerLayers<'a> {
    /// This node's dynamic per-broker configs.
    pub broker: &'a dyn Lookup,
    /// The dynamic cluster-wide defaults.
    pub cluster: &'a dyn Lookup,
    /// The static configuration from startup.
    pub static_settings: &'a Settings,
}

impl<'a> BrokerLayers<'a> {
    /// Layers without any dynamic configs.
    pub fn static_only(static_settings: &'a Settings) -> BrokerLayers<'a> {
        BrokerLayers { broker: &NoConfigs, cluster: &NoConfigs, static_settings }
    }

    /// All values of these properties, including their defaults, highest precedence first.
    pub fn synonyms(&self, names: &[&'static str]) -> Vec<Synonym> {
        type Layer<'b> = (ConfigSource, &'b dyn Fn(&str) -> Option<String>);
        let layers: [Layer<'_>; 4] = [
            (ConfigSource::DynamicBroker, &|name| self.broker.lookup(name).map(str::to_owned)),
            (ConfigSource::DynamicDefaultBroker, &|name| self.cluster.lookup(name).map(str::to_owned)),
            (ConfigSource::StaticBroker, &|name| self.static_settings.text(name).map(str::to_owned)),
            (ConfigSource::Default, &|name| keys::broker(name)?.default_text().map(str::to_owned)),
        ];

        let values_in = |(source, get): Layer<'_>| {
            let values = names.iter().filter_map(|name| Some(Synonym { name, value: get(name)?, source }));
            values.collect::<Vec<_>>()
        };
        layers.into_iter().flat_map(values_in).collect()
    }
}

/// Returns an error for each stored value of a known property that is invalid, for the caller to report.
/// Another release may have written such values. If one of them controls the deletion of a topic's data,
/// nothing is deleted (see `topic`).
pub fn invalid_stored_values(scope: Scope, configs: &dyn Lookup) -> Vec<ConfigError> {
    let validate = |name: &str| check(keys::find(scope, name)?, configs.lookup(name)?).err();
    configs.keys().into_iter().filter_map(validate).collect()
}

/// Normalizes a value for storage, so that all later readers parse it the same way. An invalid value is
/// returned unchanged, for validation to reject.
pub fn normalize_value(scope: Scope, key: &str, value: &str) -> String {
    let normalized = keys::find(scope, key).and_then(|key| key.normalize(value).ok());
    normalized.unwrap_or_else(|| value.to_owned())
}

/// Whether a property can be updated without a restart. Dynamic listener changes are not supported yet.
pub fn is_dynamic(key: &Key) -> bool {
    key.mode != UpdateMode::ReadOnly && !matches!(key.name, "listeners" | "listener.security.protocol.map")
}

/// Which broker resource a change is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BrokerScope {
    /// One broker.
    PerBroker,
    /// The cluster-wide default for all brokers.
    Cluster,
}

/// The keys that a change sets to a new value, with that value.
pub(super) fn changed_entries<'a>(
    before: &'a dyn Lookup,
    after: &'a dyn Lookup,
) -> impl Iterator<Item = (&'a str, &'a str)> {
    let entries = after.keys().into_iter().filter_map(|key| Some((key, after.lookup(key)?)));
    entries.filter(|(key, value)| before.lookup(key) != Some(value))
}

/// Fails with the errors in `after` that are not in `before`.
pub(super) fn reject_new_errors(
    before: Vec<ConfigError>,
    after: Vec<ConfigError>,
) -> Result<(), ConfigErrors> {
    let new_errors: Vec<_> = after.into_iter().filter(|error| !before.contains(error)).collect();
    if new_errors.is_empty() { Ok(()) } else { Err(ConfigErrors(new_errors)) }
}

/// Validates one topic config before it is written. [`crate::validate_topic_configs`] validates a whole set.
///
/// # Errors
/// The property is unknown, or the value is invalid.
pub fn validate_topic_config(key: &str, value: &str) -> Result<(), ConfigError> {
    check(keys::topic(key).ok_or_else(|| unknown_key_error(Scope::Topic, key))?, value)
}

/// Applies the APPEND operation (KIP-339), skipping elements that are already in the list.
///
/// # Errors
/// The property is unknown or not a list.
pub fn list_append(
    scope: Scope,
    key: &str,
    current: Option<&str>,
    value: &str,
) -> Result<String, ConfigError> {
    let mut elements = current_list(scope, key, current)?;
    for element in list(value) {
        if !elements.contains(&element) {
            elements.push(element);
        }
    }
    Ok(elements.join(","))
}

/// Applies the SUBTRACT operation.
///
/// # Errors
/// The property is unknown or not a list.
pub fn list_subtract(
    scope: Scope,
    key: &str,
    current: Option<&str>,
    value: &str,
) -> Result<String, ConfigError> {
    let removed = list(value);
    let mut elements = current_list(scope, key, current)?;
    elements.retain(|element| !removed.contains(element));
    Ok(elements.join(","))
}

/// The current elements, or the property's default if it is not set.
fn current_list(scope: Scope, name: &str, current: Option<&str>) -> Result<Vec<String>, ConfigError> {
    let key = keys::find(scope, name).ok_or_else(|| unknown_key_error(scope, name))?;
    if key.value_type != Type::List {
        return Err(ConfigError::Conflict(format!(
            "{name} is not a list: APPEND and SUBTRACT apply only to list properties"
        )));
    }

    Ok(list(current.or(key.default_text()).unwrap_or_default()))
}

pub(super) fn unknown_key_error(scope: Scope, key: &str) -> ConfigError {
    ConfigError::Unknown {
        key: key.into(),
        origin: Origin::Request,
        suggestion: keys::most_similar(scope, key),
    }
}

pub(super) fn check(key: &Key, value: &str) -> Result<(), ConfigError> {
    key.parse(value).map(|_| ()).map_err(|reason| ConfigError::Invalid {
        key: key.name.into(),
        value: if key.is_sensitive() { "[hidden]".into() } else { value.into() },
        reason,
        origin: Origin::Request,
    })
}
