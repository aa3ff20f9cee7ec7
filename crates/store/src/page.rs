//! Selects one page of a listing from keys in any order, with memory for only that page.

use std::collections::BTreeMap;

use crate::{ListedObject, ObjectPage};

/// Keeps the smallest keys above `after`.
pub(crate) struct PageBuilder<'a> {
    after: &'a str,
    limit: usize,
    modified_by_key: BTreeMap<String, Option<i64>>,
    truncated: bool,
}

impl<'a> PageBuilder<'a> {
    pub(crate) fn new(after: Option<&'a str>, limit: usize) -> Self {
        Self {
            after: after.unwrap_or_default(),
            limit: limit.max(1),
            modified_by_key: BTreeMap::new(),
            truncated: false,
        }
    }

    pub(crate) fn offer(&mut self, key: String, modified_ms: Option<i64>) {
        if key.as_str() <= self.after {
            return;
        }

        self.modified_by_key.insert(key, modified_ms);
        if self.modified_by_key.len() > self.limit {
            self.modified_by_key.pop_last();
            self.truncated = true;
        }
    }

    pub(crate) fn is_full(&self) -> bool {
        self.modified_by_key.len() == self.limit
    }

    /// Whether a key that starts with `prefix` could still change the page.
    pub(crate) fn needs(&self, prefix: &str) -> bool {
        let is_before = prefix < self.after && !self.after.starts_with(prefix);
        let is_beyond = self.truncated && self.last_key().is_some_and(|last| last < prefix);
        !is_before && !is_beyond
    }

    /// Ends a full page although keys remain that were not offered.
    pub(crate) fn finish_early(self) -> ObjectPage {
        Self { truncated: true, ..self }.finish()
    }

    pub(crate) fn finish(self) -> ObjectPage {
        let next = self.last_key().filter(|_| self.truncated).map(str::to_owned);
        let objects =
            self.modified_by_key.into_iter().map(|(key, modified_ms)| ListedObject { key, modified_ms });
        ObjectPage { objects: objects.collect(), next }
    }

    fn last_key(&self) -> Option<&str> {
        self.modified_by_key.last_key_value().map(|(key, _)| key.as_str())
    }
}

impl ObjectPage {
    pub(crate) fn into_keys(self) -> Vec<String> {
        self.objects.into_iter().map(|object| object.key).collect()
    }
}
