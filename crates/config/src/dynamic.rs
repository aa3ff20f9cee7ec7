//! Configuration that changes while the broker runs: the layers in which a value is looked up (KIP-226), and
//! the checks on a change before it is written to the metadata log.

use std::borrow::Borrow;
use std::collections::BTreeMap;

use crate::Settings;
use crate::error::{ConfigError, ConfigErrors, Origin};
use crate::keys::{self, Key, Scope, UpdateMode};
use crate::value::{Type, list};

/// Where an effective value comes from; the numbers are those of DescribeConfigs responses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(i8)]
pub enum ConfigSource {
    /// The topic's own.
    DynamicTopic = 1,
    /// Set on this broker while it ran.
    DynamicBroker = 2,
    /// Set for all brokers while they ran.
    DynamicDefaultBroker = 3,
    /// File, environment or command line.
    StaticBroker = 4,
    /// Kafka's default.
    Default = 5,
    /// The subscription's own.
    DynamicClientMetrics = 7,
    /// The group's own.
    DynamicGroup = 8,
}

/// Values by key, as the metadata image keeps them.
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

/// Nothing set.
#[derive(Debug, Clone, Copy)]
pub struct Nothing;

impl Lookup for Nothing {
    fn lookup(&self, _: &str) -> Option<&str> {
        None
    }

    fn keys(&self) -> Vec<&str> {
        Vec::new()
    }
}

/// One place where a value, or a synonym of it, is set.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Synonym {
    /// The key under which it is set.
    pub name: &'static str,
    /// The value there.
    pub value: String,
    /// Where.
    pub source: ConfigSource,
}

/// The layers of a broker's configuration, strongest first.
#[derive(Clone, Copy)]
pub struct BrokerLayers<'a> {
    /// Configs of the broker resource with this node's id.
    pub broker: &'a dyn Lookup,
    /// Configs of the broker resource without a name: of all brokers.
    pub cluster: &'a dyn Lookup,
    /// What the node was started with.
    pub fixed: &'a Settings,
}

impl<'a> BrokerLayers<'a> {
    /// Only what the node was started with.
    pub fn fixed(fixed: &'a Settings) -> BrokerLayers<'a> {
        BrokerLayers { broker: &Nothing, cluster: &Nothing, fixed }
    }

    /// Everywhere that one of these keys is set, strongest first, and their defaults.
    pub fn synonyms(&self, names: &[&'static str]) -> Vec<Synonym> {
        type Layer<'b> = (ConfigSource, &'b dyn Fn(&str) -> Option<String>);
        let layers: [Layer<'_>; 4] = [
            (ConfigSource::DynamicBroker, &|name| self.broker.lookup(name).map(str::to_owned)),
            (ConfigSource::DynamicDefaultBroker, &|name| self.cluster.lookup(name).map(str::to_owned)),
            (ConfigSource::StaticBroker, &|name| self.fixed.text(name).map(str::to_owned)),
            (ConfigSource::Default, &|name| keys::broker(name)?.default_text().map(str::to_owned)),
        ];
        let at = |(source, get): Layer<'_>| {
            let found = names.iter().filter_map(|name| Some(Synonym { name, value: get(name)?, source }));
            found.collect::<Vec<_>>()
        };
        layers.into_iter().flat_map(at).collect()
    }
}

/// The stored values of known keys that cannot be read. Another release may have written them. The caller has
/// to report them. Where such a value would decide what is deleted from a topic, nothing is deleted (see
/// `topic`).
pub fn unreadable(scope: Scope, configs: &dyn Lookup) -> Vec<ConfigError> {
    let judged = |name: &str| check(keys::find(scope, name)?, configs.lookup(name)?).err();
    configs.keys().into_iter().filter_map(judged).collect()
}

/// The text to store for a value. It is normalised, so that everybody who reads it later understands the
/// same. An invalid value is returned as it is, to be refused.
pub fn stored(scope: Scope, key: &str, value: &str) -> String {
    let understood = keys::find(scope, key).and_then(|key| key.understood(value).ok());
    understood.unwrap_or_else(|| value.to_owned())
}

/// Whether a key may change while this broker runs: listeners cannot yet.
pub fn is_dynamic(key: &Key) -> bool {
    key.mode != UpdateMode::ReadOnly && !matches!(key.name, "listeners" | "listener.security.protocol.map")
}

/// Which broker resource a change is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BrokerScope {
    /// One broker.
    PerBroker,
    /// All of them.
    Cluster,
}

/// The keys that a change sets to a new value, with that value.
pub(super) fn changed<'a>(
    before: &'a dyn Lookup,
    after: &'a dyn Lookup,
) -> impl Iterator<Item = (&'a str, &'a str)> {
    let set = after.keys().into_iter().filter_map(|key| Some((key, after.lookup(key)?)));
    set.filter(|(key, value)| before.lookup(key) != Some(value))
}

/// Only the errors that were not there before a change.
pub(super) fn only_new(before: Vec<ConfigError>, after: Vec<ConfigError>) -> Result<(), ConfigErrors> {
    let new: Vec<_> = after.into_iter().filter(|error| !before.contains(error)).collect();
    if new.is_empty() { Ok(()) } else { Err(ConfigErrors(new)) }
}

/// Checks one key of a topic before it is written. See [`crate::validate_topic_configs`] for all of them.
///
/// # Errors
/// An unknown key, or a value that does not fit.
pub fn validate_topic_config(key: &str, value: &str) -> Result<(), ConfigError> {
    check(keys::topic(key).ok_or_else(|| unknown(Scope::Topic, key))?, value)
}

/// The list after APPEND of `value` (KIP-339): elements that are there already are not added again.
///
/// # Errors
/// An unknown key, or one that is no list.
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

/// The list after SUBTRACT of `value`.
///
/// # Errors
/// An unknown key, or one that is no list.
pub fn list_subtract(
    scope: Scope,
    key: &str,
    current: Option<&str>,
    value: &str,
) -> Result<String, ConfigError> {
    let gone = list(value);
    let mut elements = current_list(scope, key, current)?;
    elements.retain(|element| !gone.contains(element));
    Ok(elements.join(","))
}

/// A list without a value of its own starts from the default of its key.
fn current_list(scope: Scope, name: &str, current: Option<&str>) -> Result<Vec<String>, ConfigError> {
    let key = keys::find(scope, name).ok_or_else(|| unknown(scope, name))?;
    if key.value_type != Type::List {
        return Err(ConfigError::Conflict(format!(
            "{name} is not a list: APPEND and SUBTRACT apply only to list properties"
        )));
    }
    Ok(list(current.or(key.default_text()).unwrap_or_default()))
}

pub(super) fn unknown(scope: Scope, key: &str) -> ConfigError {
    ConfigError::Unknown { key: key.into(), origin: Origin::Request, suggestion: keys::nearest(scope, key) }
}

pub(super) fn check(key: &Key, value: &str) -> Result<(), ConfigError> {
    key.parse(value).map(|_| ()).map_err(|reason| ConfigError::Invalid {
        key: key.name.into(),
        value: if key.is_sensitive() { "[hidden]".into() } else { value.into() },
        reason,
        origin: Origin::Request,
    })
}
