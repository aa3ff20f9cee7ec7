//! Recognizes security and retention settings by name, for fields that no conversion rule covers.

use serde_json::Value;

use crate::value::is_blank;

const WORDS: [&str; 8] = ["acl", "acls", "ca", "mtls", "ssl", "tls", "super", "protocol"];
const STEMS: [&str; 19] = [
    "auth",
    "cert",
    "cleanup",
    "compact",
    "encrypt",
    "jaas",
    "kerberos",
    "keystore",
    "oauth",
    "password",
    "principal",
    "retention",
    "sasl",
    "scram",
    "secur",
    "superuser",
    "tiered",
    "token",
    "truststore",
];
const PHRASES: [&str; 7] = [
    "network policy",
    "policy class",
    "quota callback",
    "remote log",
    "remote storage",
    "source ranges",
    "timestamp difference",
];

/// Whether a key in camel case, or with any separators, names a security or retention setting.
pub fn is_sensitive(key: &str) -> bool {
    let mut words = String::new();
    let mut after_lowercase = false;
    for character in key.chars() {
        if after_lowercase && character.is_ascii_uppercase() {
            words.push(' ');
        }
        words.push(if character.is_ascii_alphabetic() { character.to_ascii_lowercase() } else { ' ' });
        after_lowercase = character.is_ascii_lowercase();
    }

    PHRASES.iter().any(|phrase| words.contains(phrase))
        || words
            .split(' ')
            .any(|word| WORDS.contains(&word) || STEMS.iter().any(|stem| word.starts_with(stem)))
}

/// Whether dropping this Kafka or Java property could weaken security or change retention.
pub fn is_sensitive_property(key: &str, value: &str) -> bool {
    // Ottla has no JMX port to protect, and no JVM that needs a source of randomness.
    let is_for_jvm = key.contains(".jmxremote") || key.ends_with("java.security.egd");
    is_sensitive(key) && !is_for_jvm && !is_plaintext(value)
}

/// A line has either one property or several command line options.
fn has_sensitive_property(line: &str) -> bool {
    let is_sensitive_pair =
        |text: &str| text.split_once('=').is_some_and(|(key, value)| is_sensitive_property(key, value));
    if line.trim_start().starts_with('-') {
        line.split_whitespace().any(is_sensitive_pair)
    } else {
        is_sensitive_pair(line)
    }
}

/// Whether a value has a sensitive key at any depth, including in embedded properties.
pub fn contains_sensitive(value: &Value) -> bool {
    match value {
        Value::Object(map) => {
            map.iter().any(|(key, child)| !is_off(child) && (is_sensitive(key) || contains_sensitive(child)))
        }
        Value::Array(list) => list.iter().any(contains_sensitive),
        Value::String(text) => {
            text.lines().any(has_sensitive_property) || text.starts_with("KAFKA_") && is_sensitive(text)
        }
        _ => false,
    }
}

/// Whether a value only disables a feature, so that it is safe to drop.
pub fn is_off(value: &Value) -> bool {
    match value {
        Value::Bool(flag) => !flag,
        Value::String(text) => text.is_empty() || is_plaintext(text),
        Value::Object(map) => map.get("enabled") == Some(&Value::Bool(false)) || map.values().all(is_off),
        _ => is_blank(value),
    }
}

/// Whether a protocol, or every entry of a protocol map, is `PLAINTEXT`.
pub fn is_plaintext(protocols: &str) -> bool {
    protocols
        .split(',')
        .filter_map(|entry| entry.rsplit(':').next())
        .all(|protocol| protocol.trim().eq_ignore_ascii_case("plaintext"))
}
