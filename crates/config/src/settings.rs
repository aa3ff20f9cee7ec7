//! A node's static settings, each with its origin.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use crate::error::Origin;
use crate::value::Value;
use crate::{JaasFile, keys};

/// A value with its origin.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Setting {
    /// The value, with surrounding whitespace trimmed.
    pub value: String,
    /// Where it comes from.
    pub origin: Origin,
}

/// Static settings by property name. After validation, only known properties with valid values remain, plus
/// per-listener and plugin properties.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Settings {
    by_key: BTreeMap<String, Setting>,
    /// The fallback for listeners without `sasl.jaas.config`.
    pub(super) jaas_file: Option<Arc<JaasFile>>,
}

/// Shows no values, because some are credentials.
impl fmt::Debug for Settings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.iter().map(|(key, setting)| (key, &setting.origin))).finish()
    }
}

impl Settings {
    /// Sets a property, replacing any earlier value.
    pub fn set(&mut self, key: &str, value: &str, origin: Origin) {
        let setting = Setting { value: value.trim().to_owned(), origin };
        self.by_key.insert(key.to_owned(), setting);
    }

    pub(super) fn remove(&mut self, key: &str) -> Option<Setting> {
        self.by_key.remove(key)
    }

    /// Applies a single-node default, unless the property is already set.
    pub(super) fn set_default(&mut self, key: &str, value: &str) {
        if !self.is_set(key) {
            self.set(key, value, Origin::SingleNode);
        }
    }

    /// For two synonyms: if only one is set, copies its value to the other.
    pub(super) fn sync_synonyms(&mut self, one: &str, other: &str) {
        for (from, to) in [(one, other), (other, one)] {
            if let Some(setting) = self.by_key.get(from).cloned().filter(|_| !self.is_set(to)) {
                self.by_key.insert(to.to_owned(), setting);
            }
        }
    }

    /// Whether the property is set.
    pub fn is_set(&self, key: &str) -> bool {
        self.by_key.contains_key(key)
    }

    /// A property's value and origin.
    pub fn get(&self, key: &str) -> Option<&Setting> {
        self.by_key.get(key)
    }

    /// A property's value, without falling back to its default.
    pub fn text(&self, key: &str) -> Option<&str> {
        self.by_key.get(key).map(|setting| setting.value.as_str())
    }

    /// All settings, sorted by name.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &Setting)> {
        self.by_key.iter().map(|(key, setting)| (key.as_str(), setting))
    }

    pub(super) fn iter_mut(&mut self) -> impl Iterator<Item = (&String, &mut Setting)> {
        self.by_key.iter_mut()
    }

    /// Replaces each value with the result of `change`, and removes the setting if that is `None`.
    pub(super) fn retain_map(&mut self, mut change: impl FnMut(&str, &Setting) -> Option<String>) {
        self.by_key.retain(|key, setting| {
            let value = change(key, setting);
            value.map(|value| setting.value = value).is_some()
        });
    }

    /// The typed value of a broker property, or its default.
    pub(super) fn value(&self, name: &str) -> Option<Value> {
        let key = keys::broker(name)?;
        let text = self.text(name).or(key.default_text())?;
        key.parse(text).ok()
    }
}
