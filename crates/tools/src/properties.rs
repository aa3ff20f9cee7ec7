//! Client properties from files and the command line, and readers for other user-provided files.

use std::collections::BTreeMap;
use std::path::Path;
use std::str::FromStr;
use std::time::Duration;

use serde::de::DeserializeOwned;

/// An unreadable or invalid file, or an invalid property.
#[derive(Debug, thiserror::Error)]
pub enum PropertyError {
    /// A file cannot be read or parsed.
    #[error("{path}: {reason}")]
    File {
        /// The file's path.
        path: String,
        /// The cause.
        reason: String,
    },
    /// An invalid property. The message never contains the value, which may be a password.
    #[error("{key} {reason}")]
    Value {
        /// The property name.
        key: String,
        /// The cause.
        reason: String,
    },
}

impl PropertyError {
    /// Creates an error for an invalid property.
    pub fn value(key: &str, reason: impl ToString) -> Self {
        Self::Value { key: key.to_owned(), reason: reason.to_string() }
    }

    fn file(path: &Path, reason: impl ToString) -> Self {
        Self::File { path: path.display().to_string(), reason: reason.to_string() }
    }
}

/// Java-style properties.
#[derive(Clone, Default)]
pub struct Properties(pub BTreeMap<String, String>);

impl Properties {
    /// Loads a properties file. Returns empty properties if `path` is `None`.
    pub fn from_file(path: Option<&Path>) -> Result<Self, PropertyError> {
        let Some(path) = path else { return Ok(Self::default()) };
        let entries =
            ottla_properties::parse(&read(path)?).map_err(|error| PropertyError::file(path, error))?;
        Ok(Self(entries.into_iter().map(|entry| (entry.key, entry.value)).collect()))
    }

    /// Adds `KEY=VALUE` pairs, overriding existing values.
    #[must_use]
    pub fn with<'a>(mut self, pairs: impl IntoIterator<Item = &'a String>) -> Self {
        for pair in pairs {
            let (key, value) = pair.split_once('=').unwrap_or((pair, ""));
            self.set(key, value);
        }
        self
    }

    /// Sets a key.
    pub fn set(&mut self, key: &str, value: impl ToString) {
        self.0.insert(key.to_owned(), value.to_string());
    }

    /// Sets a key that is not set yet.
    pub fn set_default(&mut self, key: &str, value: impl ToString) {
        self.0.entry(key.to_owned()).or_insert_with(|| value.to_string());
    }

    /// Sets a key if there is a value.
    pub fn set_if_some(&mut self, key: &str, value: Option<impl ToString>) {
        if let Some(value) = value {
            self.set(key, value);
        }
    }

    /// Returns a value without trimming it.
    pub fn raw(&self, key: &str) -> Option<&str> {
        self.0.get(key).map(String::as_str)
    }

    /// Returns the trimmed value, or `None` if it is unset or blank.
    pub fn text(&self, key: &str) -> Option<&str> {
        self.raw(key).map(str::trim).filter(|text| !text.is_empty())
    }

    /// Splits a comma-separated value.
    pub fn list(&self, key: &str) -> impl Iterator<Item = &str> {
        self.raw(key).unwrap_or_default().split(',').map(str::trim).filter(|item| !item.is_empty())
    }

    /// Parses a number or a boolean.
    pub fn get<T: FromStr>(&self, key: &str, default: T) -> Result<T, PropertyError> {
        let expected = match std::any::type_name::<T>() {
            "bool" => "must be true or false",
            unsigned if unsigned.starts_with('u') => "must be a whole number, not negative and not too large",
            _ => "must be a whole number that is not too large",
        };

        let invalid = |_| PropertyError::value(key, expected);
        self.text(key).map_or(Ok(default), |text| text.to_lowercase().parse().map_err(invalid))
    }

    /// Parses a duration in milliseconds, capped at `i32::MAX` (about 24 days).
    pub fn millis(&self, key: &str, default: u64) -> Result<Duration, PropertyError> {
        Ok(Duration::from_millis(self.get(key, default)?.min(i32::MAX.unsigned_abs().into())))
    }

    /// Parses an enumerated value, ignoring case. The first choice is the default.
    pub fn choice<T: Copy>(&self, key: &str, choices: &[(&str, T)]) -> Result<T, PropertyError> {
        let is_chosen = |word: &str| self.text(key).is_none_or(|text| text.eq_ignore_ascii_case(word));
        choices.iter().find(|(word, _)| is_chosen(word)).map(|(_, value)| *value).ok_or_else(|| {
            let words: Vec<_> = choices.iter().map(|(word, _)| *word).collect();
            PropertyError::value(key, format!("must be one of {}", words.join(", ")))
        })
    }
}

/// Reads a file. Errors include the path.
pub fn read(path: &Path) -> Result<Vec<u8>, PropertyError> {
    std::fs::read(path).map_err(|error| PropertyError::file(path, error))
}

/// Reads a text file, and strips the byte order mark.
pub fn read_text(path: &Path) -> Result<String, PropertyError> {
    Ok(ottla_properties::decoded(&read(path)?).trim_start_matches('\u{feff}').to_owned())
}

/// Reads a JSON file. Its `version` field must be 1, if present.
pub fn read_json<T: DeserializeOwned>(path: &Path) -> Result<T, PropertyError> {
    let invalid = |error| PropertyError::file(path, error);
    let json: serde_json::Value = parse_json(&read_text(path)?).map_err(invalid)?;
    if json.get("version").is_some_and(|version| version != 1) {
        return Err(PropertyError::file(path, "\"version\" must be 1"));
    }

    serde_json::from_value(json).map_err(invalid)
}

/// Some Windows programs end a file with Ctrl-Z.
fn parse_json(text: &str) -> serde_json::Result<serde_json::Value> {
    serde_json::from_str(text.trim_end().trim_end_matches('\u{1a}'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn json_may_end_with_ctrl_z_but_not_with_more_json() {
        assert_eq!(parse_json("[1]\r\n\u{1a}").unwrap(), serde_json::json!([1]));
        assert!(parse_json("[1]\u{1a}[2]").is_err());
    }

    #[test]
    fn errors_name_the_key_but_not_the_value() {
        let properties =
            Properties::default().with(&["linger.ms=hunter2".to_owned(), "acks= ALL ".to_owned()]);
        assert_eq!(properties.choice("acks", &[("1", 1), ("all", -1)]).unwrap(), -1);

        let error = properties.millis("linger.ms", 5).unwrap_err().to_string();
        assert!(error.starts_with("linger.ms must be") && !error.contains("hunter2"), "{error}");
    }
}
