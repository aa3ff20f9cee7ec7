//! What the operator keeps of the Secrets that workers mount. A Secret can have a megabyte, so its data is
//! not kept.

use crate::{
    json,
    redaction::{self, SecretPattern},
};
use ottla_api::names;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

/// Label of a `KafkaUser`'s Secret.
const USER_OF: &str = "ottla.dev/user-of";
/// Annotation of the Secret of a generated `KafkaUser`: the workers' group. A template may not set keys that
/// start with `ottla.dev/`.
pub const GENERATED_FOR: &str = "connect.ottla.dev/group-id";
/// The keys of the operator's Secrets that are confidential. The others have addresses and certificates.
const CONFIDENTIAL_KEYS: [&str; 4] = ["password", "user.key", "user.password", "ca.key"];
const CLIENT_SETTINGS: [&str; 3] = ["bootstrap.servers", "security.protocol", "sasl.mechanism"];
/// With more lines than this in its Secrets, no message of a `KafkaConnect`'s workers is quoted.
pub const MAX_PATTERNS: usize = 4000;
/// Further keys are treated as existing.
const MAX_KEYS: usize = 1000;

/// The summaries by name. A Secret that does not exist has no entry.
pub type SecretSummaries = BTreeMap<String, SecretSummary>;

/// The summary of one Secret.
#[derive(Clone, Debug, Default)]
pub struct SecretSummary {
    pub resource_version: String,
    /// The digest of its data. Do not publish it without a salt, because passwords can be guessed.
    pub digest: String,
    /// The annotation [`GENERATED_FOR`] of a `KafkaUser`'s Secret.
    pub generated_for: Option<String>,
    /// The address, protocol and mechanism in `client.properties` of a `KafkaUser`'s Secret.
    pub client_settings: BTreeMap<String, String>,
    /// `None` if there are too many.
    keys: Option<BTreeSet<String>>,
}

impl SecretSummary {
    pub fn of(secret: &Value) -> Self {
        let properties = json::secret_text(secret, "client.properties").unwrap_or_default();
        let settings = properties.lines().filter_map(|line| line.split_once('='));
        let client_settings = settings
            .filter(|(key, _)| CLIENT_SETTINGS.contains(key))
            .map(|(key, value)| (key.to_owned(), redaction::shorten(value, 4096).to_owned()));

        Self {
            resource_version: json::resource_version(secret).to_owned(),
            digest: json::digest(secret.get("data").unwrap_or(&Value::Null)),
            generated_for: json::label(secret, USER_OF)
                .and(json::annotation(secret, GENERATED_FOR))
                .map(str::to_owned),
            client_settings: client_settings.collect(),
            keys: (keys(secret).count() <= MAX_KEYS).then(|| keys(secret).cloned().collect()),
        }
    }

    pub fn has_key(&self, key: &str) -> bool {
        self.keys.as_ref().is_none_or(|keys| keys.contains(key))
    }
}

/// The patterns of the Secret's confidential values, up to one more than [`MAX_PATTERNS`].
pub fn patterns(secret: &Value) -> BTreeSet<SecretPattern> {
    let is_generated = [USER_OF, names::CLUSTER].iter().any(|label| json::label(secret, label).is_some());
    let confidential = keys(secret).filter(|key| !is_generated || CONFIDENTIAL_KEYS.contains(&key.as_str()));

    let mut patterns = BTreeSet::new();
    for value in confidential.filter_map(|key| json::secret_text(secret, key)) {
        for pattern in redaction::patterns(&value) {
            if patterns.len() > MAX_PATTERNS {
                return patterns;
            }
            patterns.insert(pattern);
        }
    }
    patterns
}

fn keys(secret: &Value) -> impl Iterator<Item = &String> {
    secret.get("data").and_then(Value::as_object).into_iter().flat_map(serde_json::Map::keys)
}
