//! Typed access to settings.

use std::time::Duration;

use ottla_wire::batch::Compression;

use crate::value::Value;
use crate::{ConfigError, Settings};

/// An integer type that a property's `i64` value is clamped to.
pub(super) trait Bounded: TryFrom<i64> + Default {
    const MIN_VALUE: Self;
    const MAX_VALUE: Self;
}

macro_rules! bounded {
    ($($number:ty),*) => { $(impl Bounded for $number {
        const MIN_VALUE: Self = Self::MIN;
        const MAX_VALUE: Self = Self::MAX;
    })* };
}

bounded!(i16, i32, i64, u32, u64, usize);

/// Converts to `T`, saturating at its bounds.
pub(super) fn saturating_from<T: Bounded>(number: i64) -> T {
    T::try_from(number).unwrap_or(if number < 0 { T::MIN_VALUE } else { T::MAX_VALUE })
}

/// Reads typed values from settings that have already been validated.
pub(super) struct Reader<'a>(pub(super) &'a Settings);

impl Reader<'_> {
    pub(super) fn number<T: Bounded>(&self, key: &str) -> T {
        match self.0.value(key) {
            Some(Value::Number(number)) => saturating_from(number),
            _ => T::default(),
        }
    }

    /// A compression codec by its ID. Earlier releases accepted any number, so an unknown ID means no
    /// compression.
    pub(super) fn codec(&self, key: &str) -> Compression {
        Compression::ALL.get(self.number::<usize>(key)).copied().unwrap_or_default()
    }

    pub(super) fn double(&self, key: &str) -> f64 {
        match self.0.value(key) {
            Some(Value::Double(number)) => number,
            _ => 0.0,
        }
    }

    pub(super) fn flag(&self, key: &str) -> bool {
        matches!(self.0.value(key), Some(Value::Bool(true)))
    }

    /// Parses a per-listener flag, which is not in the property catalog and so has not been validated.
    /// Defaults to false.
    pub(super) fn unchecked_flag(&self, key: &str) -> Result<bool, ConfigError> {
        let text = self.0.text(key).unwrap_or("false").to_ascii_lowercase();
        text.parse().map_err(|_| self.invalid(key, "must be true or false".to_owned()))
    }

    pub(super) fn text(&self, key: &str) -> String {
        self.optional_text(key).unwrap_or_default()
    }

    pub(super) fn optional_text(&self, key: &str) -> Option<String> {
        match self.0.value(key) {
            Some(Value::Text(text)) => Some(text),
            _ => None,
        }
    }

    pub(super) fn list(&self, key: &str) -> Vec<String> {
        match self.0.value(key) {
            Some(Value::List(list)) => list,
            _ => Vec::new(),
        }
    }

    pub(super) fn is_set(&self, key: &str) -> bool {
        self.0.is_set(key)
    }

    /// Builds the error for a value that has the right type but is still invalid.
    pub(super) fn invalid(&self, key: &str, reason: String) -> ConfigError {
        match self.0.get(key) {
            Some(setting) => ConfigError::Invalid {
                key: key.to_owned(),
                value: setting.value.clone(),
                reason,
                origin: setting.origin.clone(),
            },
            None => ConfigError::Conflict(format!("{key}: {reason}")),
        }
    }

    /// Like `invalid`, but hides the value because it may contain a password.
    pub(super) fn invalid_secret(&self, key: &str, reason: String) -> ConfigError {
        match self.invalid(key, reason) {
            ConfigError::Invalid { key, reason, origin, .. } => {
                ConfigError::Invalid { key, value: "[hidden]".to_owned(), reason, origin }
            }
            other => other,
        }
    }

    pub(super) fn millis(&self, key: &str) -> Duration {
        Duration::from_millis(self.number(key))
    }
}
