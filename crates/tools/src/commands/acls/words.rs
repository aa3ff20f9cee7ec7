//! The parts of an access control entry, as numbers on the wire and as Kafka prints them.

use std::fmt;

use ottla_wire::Str;
use serde_json::{Value, json};

pub const ANY: i8 = 1;
pub const TOPIC: i8 = 2;
pub const GROUP: i8 = 3;
pub const CLUSTER: i8 = 4;
pub const TRANSACTIONAL_ID: i8 = 5;
pub const DELEGATION_TOKEN: i8 = 6;
pub const USER: i8 = 7;
pub const LITERAL: i8 = 3;
pub const DENY: i8 = 2;
pub const ALLOW: i8 = 3;

/// Each list begins with the word for 1.
const RESOURCES: &str = "ANY TOPIC GROUP CLUSTER TRANSACTIONAL_ID DELEGATION_TOKEN USER";
const PATTERNS: &str = "ANY MATCH LITERAL PREFIXED";
const PERMISSIONS: &str = "ANY DENY ALLOW";
const OPERATIONS: &str = "ANY ALL READ WRITE CREATE DELETE ALTER DESCRIBE CLUSTER_ACTION DESCRIBE_CONFIGS \
                          ALTER_CONFIGS IDEMPOTENT_WRITE CREATE_TOKENS DESCRIBE_TOKENS TWO_PHASE_COMMIT";

fn word(words: &'static str, code: i8) -> &'static str {
    (1..=i8::MAX).zip(words.split(' ')).find(|(known, _)| *known == code).map_or("UNKNOWN", |(_, word)| word)
}

/// `DescribeConfigs` and `DESCRIBE_CONFIGS` are the same word.
fn code(words: &str, text: &str) -> Result<i8, String> {
    let bare = |word: &str| word.trim().replace('_', "").to_uppercase();
    let found = (1..=i8::MAX).zip(words.split(' ')).find(|(_, word)| bare(word) == bare(text));
    found.map(|(code, _)| code).ok_or_else(|| format!("expected one of {words}"))
}

/// Reads an operation.
pub fn operation(text: &str) -> Result<i8, String> {
    code(OPERATIONS, text)
}

/// Reads a type of patterns.
pub fn pattern_type(text: &str) -> Result<i8, String> {
    code(PATTERNS, text)
}

/// Resources of one type, by a name or a prefix.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Pattern {
    pub resource_type: i8,
    pub name: Str,
    pub pattern_type: i8,
}

impl Pattern {
    /// Says why an operation means nothing for such resources.
    pub fn check(&self, operation: i8) -> Result<(), String> {
        let known = match self.resource_type {
            TOPIC => "ALL READ WRITE CREATE DELETE ALTER DESCRIBE DESCRIBE_CONFIGS ALTER_CONFIGS",
            GROUP => "ALL READ DELETE DESCRIBE DESCRIBE_CONFIGS ALTER_CONFIGS",
            CLUSTER => {
                "ALL CREATE ALTER DESCRIBE CLUSTER_ACTION DESCRIBE_CONFIGS ALTER_CONFIGS IDEMPOTENT_WRITE"
            }
            TRANSACTIONAL_ID => "ALL WRITE DESCRIBE TWO_PHASE_COMMIT",
            DELEGATION_TOKEN => "ALL DESCRIBE",
            _ => "ALL CREATE_TOKENS DESCRIBE_TOKENS",
        };
        let operation = word(OPERATIONS, operation);
        let resource = word(RESOURCES, self.resource_type);
        code(known, operation).map(drop).map_err(|advice| {
            format!("resource type {resource} does not support operation {operation}: {advice}")
        })
    }

    /// With one of its entries.
    pub fn json(&self, entry: &Entry) -> Value {
        json!({
            "resourceType": word(RESOURCES, self.resource_type), "name": &*self.name,
            "patternType": word(PATTERNS, self.pattern_type), "principal": &*entry.principal, "host": &*entry.host,
            "operation": word(OPERATIONS, entry.operation), "permissionType": word(PERMISSIONS, entry.permission),
        })
    }
}

impl fmt::Display for Pattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let resource = word(RESOURCES, self.resource_type);
        let pattern = word(PATTERNS, self.pattern_type);
        write!(f, "ResourcePattern(resourceType={resource}, name={}, patternType={pattern})", self.name)
    }
}

/// What somebody may do from somewhere, or may not.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Entry {
    pub principal: Str,
    pub host: Str,
    pub operation: i8,
    pub permission: i8,
}

impl fmt::Display for Entry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let operation = word(OPERATIONS, self.operation);
        let permission = word(PERMISSIONS, self.permission);
        write!(
            f,
            "(principal={}, host={}, operation={operation}, permissionType={permission})",
            self.principal, self.host
        )
    }
}
