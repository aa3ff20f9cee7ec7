//! A cursor into a [`Document`]. Reading a value marks it as consumed, so that it is not reported as
//! unconverted. A value of the wrong type is reported as invalid.

use std::ops::RangeInclusive;

use serde_json::{Map, Value};

use crate::document::Document;
use crate::report::Outcome;
use crate::value::{boolean, is_blank, scalar};

/// A field, which is null if the document lacks it.
#[derive(Clone)]
pub struct Field<'a> {
    pub document: &'a Document,
    pub path: String,
    /// Direct access does not consume the field.
    pub value: &'a Value,
}

impl Document {
    pub fn root(&self) -> Field<'_> {
        Field { document: self, path: String::new(), value: &self.value }
    }
}

impl<'a> Field<'a> {
    /// The descendant at a dotted path.
    pub fn at(&self, path: &str) -> Self {
        path.split('.').fold(self.clone(), |field, key| field.key(key))
    }

    /// The child with this key, which may contain dots.
    pub fn key(&self, key: &str) -> Self {
        self.mark_visited(self.value.is_object(), "must be a mapping");
        let value = self.value.get(key).unwrap_or(&Value::Null);
        Self { document: self.document, path: child_path(&self.path, key), value }
    }

    pub fn entries(&self) -> Vec<(&'a str, Self)> {
        self.mark_visited(self.value.is_object(), "must be a mapping");
        self.value
            .as_object()
            .into_iter()
            .flat_map(Map::keys)
            .map(|key| (key.as_str(), self.key(key)))
            .collect()
    }

    pub fn items(&self) -> Vec<Self> {
        self.mark_visited(self.value.is_array(), "must be a list");
        let item =
            |(index, value)| Self { document: self.document, path: format!("{}[{index}]", self.path), value };
        self.value.as_array().into_iter().flatten().enumerate().map(item).collect()
    }

    fn mark_visited(&self, has_type: bool, problem: &str) {
        if has_type {
            self.document.visited.borrow_mut().insert(self.path.clone());
        } else if self.is_set() {
            self.report_invalid(problem);
        }
    }

    pub fn exists(&self) -> bool {
        !self.value.is_null()
    }

    pub fn is_set(&self) -> bool {
        !is_blank(self.value)
    }

    /// This field, unless only `fallback` is set.
    pub fn or(self, fallback: Self) -> Self {
        if self.is_set() || !fallback.is_set() { self } else { fallback }
    }

    pub fn required(self) -> Self {
        if !self.is_set() {
            self.report_invalid("is required");
        }
        self
    }

    pub fn consume(&self) {
        self.document.consumed.borrow_mut().insert(self.path.clone());
    }

    /// Copies the value verbatim, for a Kubernetes type that the source and the output share.
    pub fn copy(&self) -> Value {
        self.consume();
        if self.is_set() && self.value.is_string() {
            self.report_invalid("must be a mapping or a list. If it is a template, write out its result");
        }
        self.value.clone()
    }

    /// A scalar as text, unless it is empty.
    pub fn text(&self) -> Option<String> {
        let text = self.parsed("must be a single value", |text| Some(text.to_owned()))?;
        if text.contains("{{") || text.contains("${") {
            self.report_invalid("contains a template or variable: replace it with its value");
            return None;
        }
        Some(text)
    }

    /// A list of scalars, or a comma-separated string.
    pub fn texts(&self) -> Vec<String> {
        if self.value.is_array() {
            return self.items().iter().filter_map(Self::text).collect();
        }
        self.text().iter().flat_map(|text| text.split(',')).map(|item| item.trim().to_owned()).collect()
    }

    pub fn flag(&self) -> Option<bool> {
        self.parsed("must be true or false", boolean)
    }

    pub fn is_true(&self) -> bool {
        self.flag() == Some(true)
    }

    pub fn number(&self, range: RangeInclusive<i64>) -> Option<i64> {
        let problem = format!("must be an integer from {} to {}", range.start(), range.end());
        self.parsed(&problem, |text| text.parse().ok().filter(|number| range.contains(number)))
    }

    pub fn port(&self) -> Option<i64> {
        self.number(1..=65535)
    }

    /// The matching choice, ignoring case.
    pub fn one_of(&self, choices: &[&'static str]) -> Option<&'static str> {
        let problem = format!("must be one of {}", choices.join(", "));
        self.parsed(&problem, |text| choices.iter().copied().find(|choice| choice.eq_ignore_ascii_case(text)))
    }

    pub fn quantity(&self) -> Option<String> {
        const UNITS: [&str; 14] = ["", "m", "k", "M", "G", "T", "P", "E", "Ki", "Mi", "Gi", "Ti", "Pi", "Ei"];
        self.parsed("must be a quantity, such as 10Gi", |text| {
            let unit =
                text.trim_start_matches(|character: char| character.is_ascii_digit() || character == '.');
            text.strip_suffix(unit)?
                .parse::<f64>()
                .ok()
                .filter(|_| UNITS.contains(&unit))
                .map(|_| text.to_owned())
        })
    }

    /// Consumes a scalar, and reports `problem` if `parse` rejects it.
    pub fn parsed<T>(&self, problem: &str, parse: impl FnOnce(&str) -> Option<T>) -> Option<T> {
        self.consume();
        if !self.is_set() {
            return None;
        }

        let parsed = scalar(self.value).and_then(|text| parse(&text));
        if parsed.is_none() {
            self.report_invalid(problem);
        }
        parsed
    }

    /// Reports a difference, also for an unset field whose default differs. Does not consume the field.
    pub fn report_changed(&self, message: &str) {
        self.add_finding(Outcome::Changed, message);
    }

    /// Reports the field as dropped, if it is present.
    pub fn report_dropped(&self, message: &str) {
        if self.is_set() || self.exists() && !self.document.kind().is_empty() {
            self.report(Outcome::Dropped, message);
        }
    }

    /// Reports each of these descendants as dropped.
    pub fn report_all_dropped(&self, paths: &[&str], message: &str) {
        for path in paths.iter() {
            self.at(path).report_dropped(message);
        }
    }

    /// If the field is set, reports an error that `--allow-drop` can waive.
    pub fn report_unsupported(&self, message: &str) {
        self.consume();
        if self.is_set() {
            self.add_finding(Outcome::Unsupported, message);
        }
    }

    pub fn report_invalid(&self, message: &str) {
        self.report(Outcome::Invalid, message);
    }

    pub fn report(&self, outcome: Outcome, message: &str) {
        self.consume();
        self.add_finding(outcome, message);
    }

    fn add_finding(&self, outcome: Outcome, message: &str) {
        self.document.findings.borrow_mut().insert((outcome, self.path.clone(), message.to_owned()));
    }
}

/// `parent.key`, or `parent[key]` if the key is not a plain word. Different fields get different paths.
pub fn child_path(parent: &str, key: &str) -> String {
    if key.is_empty() || key.contains(['[', ']', '"']) {
        format!("{parent}[{key:?}]")
    } else if key.contains('.') {
        format!("{parent}[{key}]")
    } else if parent.is_empty() {
        key.to_owned()
    } else {
        format!("{parent}.{key}")
    }
}
