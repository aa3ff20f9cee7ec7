//! The default retention that a cluster's broker properties give its topics.

use ottla_backup::protections::retention_limit;

/// One of a topic's two limits, and the broker properties that set its default.
#[derive(Debug, Clone, Copy)]
pub struct RetentionLimit {
    /// The topic config.
    pub topic_key: &'static str,
    /// The broker properties by precedence, each with its factor. The first has the topic config's unit.
    pub properties: &'static [(&'static str, i64)],
    /// The value if none is set.
    pub default: i64,
}

/// The limits by age and by size.
pub const LIMITS: [RetentionLimit; 2] = [
    RetentionLimit {
        topic_key: "retention.ms",
        properties: &[
            ("log.retention.ms", 1),
            ("log.retention.minutes", 60_000),
            ("log.retention.hours", 3_600_000),
        ],
        default: 168 * 3_600_000,
    },
    RetentionLimit {
        topic_key: "retention.bytes",
        properties: &[("log.retention.bytes", 1)],
        default: i64::MAX,
    },
];

impl RetentionLimit {
    /// The limit that these broker properties set, if any. No limit is `i64::MAX`.
    pub fn in_properties(&self, get: impl Fn(&str) -> Option<String>) -> Option<i64> {
        let value = |(key, factor): &(&str, i64)| Some(retention_limit(&get(key)?)?.saturating_mul(*factor));
        self.properties.iter().find_map(value)
    }

    /// The broker property with the topic config's unit.
    pub fn property(&self) -> String {
        format!("log.{}", self.topic_key)
    }
}
