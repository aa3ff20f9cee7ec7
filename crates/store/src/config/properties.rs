//! Typed access to properties. Errors never repeat a value, because it may be a misplaced secret.

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

use hyper::Uri;

use super::{StoreConfigError, invalid, required};

/// The properties that have not been used yet. As in Kafka, values are trimmed. An empty value is unset.
pub(super) struct Properties<'a>(BTreeMap<&'a str, &'a str>);

#[derive(Clone, PartialEq, Eq)]
pub(crate) enum Secret {
    Inline(String),
    File(PathBuf),
}

impl fmt::Debug for Secret {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Inline(_) => formatter.write_str("[hidden]"),
            Self::File(_) => formatter.write_str("[file]"),
        }
    }
}

impl<'a> Properties<'a> {
    pub(super) fn new(properties: &'a BTreeMap<String, String>) -> Self {
        let trimmed = properties.iter().map(|(key, value)| (key.as_str(), value.trim()));
        Self(trimmed.filter(|(_, value)| !value.is_empty()).collect())
    }

    pub(super) fn take(&mut self, key: &str) -> Option<String> {
        self.0.remove(key).map(str::to_owned)
    }

    pub(super) fn flag(&mut self, key: &str) -> Result<Option<bool>, StoreConfigError> {
        let value = self.take(key).map(|text| text.to_ascii_lowercase().parse());
        value.transpose().map_err(|_| invalid(key, "must be true or false"))
    }

    pub(super) fn millis(&mut self, key: &str, alias: &str) -> Result<Option<Duration>, StoreConfigError> {
        let key = if self.0.contains_key(key) { key } else { alias };
        match self.take(key).map(|text| text.parse()) {
            None => Ok(None),
            Some(Ok(millis @ 1..)) => Ok(Some(Duration::from_millis(millis))),
            Some(_) => Err(invalid(key, "must be a positive number of milliseconds")),
        }
    }

    /// A value that becomes part of a host name or URL path.
    pub(super) fn name(&mut self, key: &str) -> Result<Option<String>, StoreConfigError> {
        let Some(name) = self.take(key) else { return Ok(None) };
        if name.starts_with('.') || !name.chars().all(|c| c.is_ascii_alphanumeric() || "-._".contains(c)) {
            return Err(invalid(key, "must be a name of letters, digits, hyphens, dots and underscores"));
        }
        Ok(Some(name))
    }

    pub(super) fn required_name(&mut self, key: &str) -> Result<String, StoreConfigError> {
        self.name(key)?.ok_or_else(|| required(key))
    }

    pub(super) fn url(&mut self, key: &str) -> Result<Option<String>, StoreConfigError> {
        self.take(key).map(|text| parse_url(key, &text)).transpose()
    }

    /// The value of `key`, or the file that `key.file` names.
    pub(super) fn secret(&mut self, key: &str) -> Result<Option<Secret>, StoreConfigError> {
        match (self.take(key), self.file(&format!("{key}.file"))) {
            (Some(_), Some(_)) => Err(invalid(key, format!("conflicts with {key}.file; remove one"))),
            (value, file) => Ok(value.map(Secret::Inline).or(file)),
        }
    }

    pub(super) fn file(&mut self, key: &str) -> Option<Secret> {
        self.take(key).map(|path| Secret::File(path.into()))
    }

    pub(super) fn unused(self) -> impl Iterator<Item = &'a str> {
        self.0.into_keys()
    }
}

/// Normalizes a URL. S3 signs the `Host` header, so the signer and the HTTP client must spell it alike.
pub(super) fn parse_url(key: &str, text: &str) -> Result<String, StoreConfigError> {
    let normalized = || {
        let uri: Uri = text.parse().ok().filter(|_| !text.contains(['@', '?', '#']))?;
        let scheme = uri.scheme_str()?;
        let host = uri.host().filter(|host| !host.is_empty())?;
        let port = match (scheme, uri.authority()?.as_str().strip_prefix(host)?) {
            ("http", "" | ":80") | ("https", "" | ":443") => String::new(),
            ("http" | "https", _) => format!(":{}", uri.port_u16()?),
            _ => return None,
        };
        Some(format!("{scheme}://{}{port}{}", host.to_ascii_lowercase(), uri.path().trim_end_matches('/')))
    };

    normalized()
        .ok_or_else(|| invalid(key, "needs an http:// or https:// URL without credentials or a query"))
}
