//! Client metrics subscriptions (KIP-714): the properties of a `client-metrics` resource.

use std::ops::RangeInclusive;

use crate::Lookup;
use crate::keys::{self, Scope};
use crate::syntax::re2::Pattern;
use crate::value::Value;

const INTERVAL_RANGE_MS: RangeInclusive<i32> = 100..=3_600_000;

/// An invalid subscription config.
#[derive(Debug, thiserror::Error)]
pub enum SubscriptionError {
    /// The property is unknown.
    #[error("unknown client metrics property {0}: valid properties are metrics, interval.ms and match")]
    Unknown(String),
    /// The interval is out of bounds.
    #[error("invalid value {0} for interval.ms: must be between 100 and 3600000")]
    Interval(i64),
    /// A value cannot be parsed.
    #[error("invalid value for {key}: {reason}")]
    Invalid {
        /// The property name.
        key: &'static str,
        /// Why the value is invalid.
        reason: String,
    },
}

/// One `client-metrics` resource.
#[derive(Debug)]
pub struct Subscription {
    /// The name prefixes of the requested metrics, or `*`.
    pub prefixes: Vec<String>,
    /// The push interval in milliseconds.
    pub interval_ms: i32,
    /// Each pattern with its selector's index in [`Self::SELECTORS`]. A client must match all of them.
    patterns: Vec<(usize, Pattern)>,
}

impl Subscription {
    /// The default push interval. A client without a subscription also polls for one at this interval.
    pub const DEFAULT_INTERVAL_MS: i32 = 300_000;
    /// The client attributes that `match` can select.
    pub const SELECTORS: [&str; 6] = [
        "client_instance_id",
        "client_id",
        "client_software_name",
        "client_software_version",
        "client_source_address",
        "client_source_port",
    ];

    /// Parses a resource's configs.
    ///
    /// # Errors
    /// A property is unknown, or its value is invalid.
    pub fn read(configs: &dyn Lookup) -> Result<Self, SubscriptionError> {
        let mut subscription =
            Self { prefixes: Vec::new(), interval_ms: Self::DEFAULT_INTERVAL_MS, patterns: Vec::new() };
        for name in configs.keys() {
            let key = keys::find(Scope::ClientMetrics, name);
            let key = key.ok_or_else(|| SubscriptionError::Unknown(name.into()))?;
            let invalid = |reason| SubscriptionError::Invalid { key: key.name, reason };
            match (name, key.parse(configs.lookup(name).unwrap_or_default()).map_err(invalid)?) {
                ("metrics", Value::List(prefixes)) => subscription.prefixes = prefixes,
                ("match", Value::List(entries)) => {
                    subscription.patterns = entries
                        .iter()
                        .map(|entry| pattern(entry).map_err(invalid))
                        .collect::<Result<_, _>>()?;
                }
                ("interval.ms", Value::Number(ms)) => {
                    let valid_ms = i32::try_from(ms).ok().filter(|ms| INTERVAL_RANGE_MS.contains(ms));
                    subscription.interval_ms = valid_ms.ok_or(SubscriptionError::Interval(ms))?;
                }
                _ => return Err(SubscriptionError::Unknown(name.into())),
            }
        }

        Ok(subscription)
    }

    /// Whether a client matches. Its `attributes` must be in the order of [`Self::SELECTORS`].
    pub fn matches(&self, attributes: &[String]) -> bool {
        self.patterns
            .iter()
            .all(|(index, pattern)| attributes.get(*index).is_some_and(|value| pattern.matches(value)))
    }
}

fn pattern(text: &str) -> Result<(usize, Pattern), String> {
    let parts = text.split_once('=').filter(|(_, rest)| !rest.is_empty() && !rest.contains('='));
    let (selector, expression) =
        parts.ok_or_else(|| format!("{text} is not in the form SELECTOR=EXPRESSION"))?;

    let index = Subscription::SELECTORS.iter().position(|name| *name == selector.trim());
    let index = index.ok_or_else(|| {
        format!("unknown selector {selector}: expected one of {}", Subscription::SELECTORS.join(", "))
    })?;
    Ok((index, Pattern::new(expression.trim()).map_err(|error| error.to_string())?))
}
