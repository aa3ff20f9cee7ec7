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
    /// As written, without the blanks around it.
    pub value: String,
    /// Where it comes from.
    pub origin: Origin,
}

/// Static settings by key. Only known keys with valid values, and keys that pass through.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Settings {
    by_key: BTreeMap<String, Setting>,
    /// Stands in where a listener has no `sasl.jaas.config`.
    pub(super) jaas_file: Option<Arc<JaasFile>>,
}

/// Shows no values, because some are credentials.
impl fmt::Debug for Settings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.iter().map(|(key, setting)| (key, &setting.origin))).finish()
    }
}

impl Settings {
    /// Sets a key; an earlier setting of it is forgotten.
    pub fn set(&mut self, key: &str, value: &str, origin: Origin) {
        let setting = Setting { value: value.trim().to_owned(), origin };
        self.by_key.insert(key.to_owned(), setting);
    }

    /// Forgets a setting.
    pub(super) fn remove(&mut self, key: &str) -> Option<Setting> {
        self.by_key.remove(key)
    }

    /// Sets a key that nobody has set.
    pub(super) fn assume(&mut self, key: &str, value: &str) {
        if !self.is_set(key) {
            self.set(key, value, Origin::SingleNode);
        }
    }

    /// Two names of one thing: where one is set, so is the other.
    pub(super) fn mirror(&mut self, one: &str, other: &str) {
        for (from, to) in [(one, other), (other, one)] {
            if let Some(setting) = self.by_key.get(from).cloned().filter(|_| !self.is_set(to)) {
                self.by_key.insert(to.to_owned(), setting);
            }
        }
    }

    /// Whether somebody set the key.
    pub fn is_set(&self, key: &str) -> bool {
        self.by_key.contains_key(key)
    }

    /// The setting of a key.
    pub fn get(&self, key: &str) -> Option<&Setting> {
        self.by_key.get(key)
    }

    /// The value that somebody set.
    pub fn text(&self, key: &str) -> Option<&str> {
        self.by_key.get(key).map(|setting| setting.value.as_str())
    }

    /// All settings, by key.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &Setting)> {
        self.by_key.iter().map(|(key, setting)| (key.as_str(), setting))
    }

    pub(super) fn iter_mut(&mut self) -> impl Iterator<Item = (&String, &mut Setting)> {
        self.by_key.iter_mut()
    }

    /// Replaces each value by what `change` returns. If that is `None`, the setting is removed.
    pub(super) fn amend(&mut self, mut change: impl FnMut(&str, &Setting) -> Option<String>) {
        self.by_key.retain(|key, setting| {
            let value = change(key, setting);
            value.map(|value| setting.value = value).is_some()
        });
    }

    /// The typed value of a broker key: as set, or the default.
    pub(super) fn value(&self, name: &str) -> Option<Value> {
        let key = keys::broker(name)?;
        let text = self.text(name).or(key.default_text())?;
        key.parse(text).ok()
    }
}
