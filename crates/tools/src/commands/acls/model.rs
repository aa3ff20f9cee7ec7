//! Resource patterns and access control entries, with the names that Kafka prints.

use std::fmt;

use ottla_wire::Str;
use ottla_wire::acl::{CLUSTER, DELEGATION_TOKEN, GROUP, TOPIC, TRANSACTIONAL_ID};
use serde_json::{Value, json};

/// Each list has the names in the order of their codes, starting at 1.
const RESOURCES: &str = "ANY TOPIC GROUP CLUSTER TRANSACTIONAL_ID DELEGATION_TOKEN USER";
const PATTERNS: &str = "ANY MATCH LITERAL PREFIXED";
const PERMISSIONS: &str = "ANY DENY ALLOW";
const OPERATIONS: &str = "ANY ALL READ WRITE CREATE DELETE ALTER DESCRIBE CLUSTER_ACTION DESCRIBE_CONFIGS \
                          ALTER_CONFIGS IDEMPOTENT_WRITE CREATE_TOKENS DESCRIBE_TOKENS TWO_PHASE_COMMIT";

fn name_of(names: &'static str, code: i8) -> &'static str {
    (1..=i8::MAX).zip(names.split(' ')).find(|(known, _)| *known == code).map_or("UNKNOWN", |(_, name)| name)
}

/// Ignores case and underscores, so `DescribeConfigs` matches `DESCRIBE_CONFIGS`.
fn parse_code(names: &str, text: &str) -> Result<i8, String> {
    let normalize = |name: &str| name.trim().replace('_', "").to_uppercase();
    let found = (1..=i8::MAX).zip(names.split(' ')).find(|(_, name)| normalize(name) == normalize(text));
    found.map(|(code, _)| code).ok_or_else(|| format!("expected one of {names}"))
}

/// Parses an ACL operation.
pub fn operation(text: &str) -> Result<i8, String> {
    parse_code(OPERATIONS, text)
}

/// Parses a resource pattern type.
pub fn pattern_type(text: &str) -> Result<i8, String> {
    parse_code(PATTERNS, text)
}

/// A resource pattern: selects resources of one type by name or prefix.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct ResourcePattern {
    pub resource_type: i8,
    pub name: Str,
    pub pattern_type: i8,
}

impl ResourcePattern {
    /// Fails if the resource type does not support the operation.
    pub fn check(&self, operation: i8) -> Result<(), String> {
        let supported = match self.resource_type {
            TOPIC => "ALL READ WRITE CREATE DELETE ALTER DESCRIBE DESCRIBE_CONFIGS ALTER_CONFIGS",
            GROUP => "ALL READ DELETE DESCRIBE DESCRIBE_CONFIGS ALTER_CONFIGS",
            CLUSTER => {
                "ALL CREATE ALTER DESCRIBE CLUSTER_ACTION DESCRIBE_CONFIGS ALTER_CONFIGS IDEMPOTENT_WRITE"
            }
            TRANSACTIONAL_ID => "ALL WRITE DESCRIBE TWO_PHASE_COMMIT",
            DELEGATION_TOKEN => "ALL DESCRIBE",
            _ => "ALL CREATE_TOKENS DESCRIBE_TOKENS",
        };

        let operation = name_of(OPERATIONS, operation);
        let resource = name_of(RESOURCES, self.resource_type);
        parse_code(supported, operation).map(drop).map_err(|advice| {
            format!("resource type {resource} does not support operation {operation}: {advice}")
        })
    }

    /// Formats the binding of this pattern and `entry` as JSON.
    pub fn json(&self, entry: &AccessControlEntry) -> Value {
        json!({
            "resourceType": name_of(RESOURCES, self.resource_type), "name": &*self.name,
            "patternType": name_of(PATTERNS, self.pattern_type), "principal": &*entry.principal, "host": &*entry.host,
            "operation": name_of(OPERATIONS, entry.operation), "permissionType": name_of(PERMISSIONS, entry.permission),
        })
    }
}

impl fmt::Display for ResourcePattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let resource = name_of(RESOURCES, self.resource_type);
        let pattern = name_of(PATTERNS, self.pattern_type);
        write!(f, "ResourcePattern(resourceType={resource}, name={}, patternType={pattern})", self.name)
    }
}

/// An access control entry: allows or denies an operation for a principal and host.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct AccessControlEntry {
    pub principal: Str,
    pub host: Str,
    pub operation: i8,
    pub permission: i8,
}

impl fmt::Display for AccessControlEntry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let operation = name_of(OPERATIONS, self.operation);
        let permission = name_of(PERMISSIONS, self.permission);
        write!(
            f,
            "(principal={}, host={}, operation={operation}, permissionType={permission})",
            self.principal, self.host
        )
    }
}
