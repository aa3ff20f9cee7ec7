//! Converts ACLs between `KafkaUser` rules, Kafka's metadata records, and the text form used in statuses.

use crate::kafka::AclEntry;
use ottla_api::user::{AclRule, Operation};
use ottla_quorum::image::AclRecords;
use ottla_wire::acl::{
    ALLOW, CLUSTER, DELEGATION_TOKEN, DENY, GROUP, LITERAL, OPERATIONS, PREFIXED, TOPIC, TRANSACTIONAL_ID,
    USER,
};
use std::{
    collections::{BTreeMap, BTreeSet},
    net::Ipv6Addr,
};

/// Kafka's protocol codes, and their names in a `KafkaUser`.
const PERMISSIONS: [(i8, &str); 2] = [(DENY, "deny"), (ALLOW, "allow")];
const PATTERNS: [(i8, &str); 2] = [(LITERAL, "literal"), (PREFIXED, "prefix")];
const RESOURCES: [(i8, &str); 6] = [
    (TOPIC, "topic"),
    (GROUP, "group"),
    (CLUSTER, "cluster"),
    (TRANSACTIONAL_ID, "transactionalId"),
    (DELEGATION_TOKEN, "delegationToken"),
    (USER, "user"),
];

/// The ACLs of one user.
pub type AclSet = BTreeSet<AclEntry>;

/// Expands the rules into one ACL per operation.
pub fn from_rules(rules: &[AclRule]) -> AclSet {
    let entry = |rule: &AclRule, operation: &Operation| AclEntry {
        permission: rule.type_.code(),
        operation: operation.code(),
        resource_type: rule.resource.type_.code(),
        pattern_type: rule.resource.pattern_type.code(),
        host: host(&rule.host),
        name: rule.resource.name().to_owned(),
    };
    rules
        .iter()
        .flat_map(|rule| rule.operations.iter().map(move |operation| entry(rule, operation)))
        .collect()
}

/// Groups the cluster's ACLs by principal.
pub fn by_principal(acls: &AclRecords) -> BTreeMap<&str, AclSet> {
    let mut all = BTreeMap::<_, AclSet>::new();
    for record in acls.values() {
        all.entry(&*record.principal).or_default().insert(AclEntry::of(record));
    }
    all
}

/// Formats an ACL for a status, such as `allow Read topic literal * orders`.
pub fn text(entry: &AclEntry) -> String {
    let [permission, operation, resource, pattern] = [
        name_of_code(&PERMISSIONS, entry.permission),
        name_of_code(&OPERATIONS, entry.operation),
        name_of_code(&RESOURCES, entry.resource_type),
        name_of_code(&PATTERNS, entry.pattern_type),
    ];
    format!("{permission} {operation} {resource} {pattern} {} {}", entry.host, entry.name)
}

/// The inverse of [`text`].
pub fn parse(text: &str) -> Option<AclEntry> {
    // The resource name is last, and may contain spaces.
    let mut words = text.splitn(6, ' ');
    Some(AclEntry {
        permission: code_of_name(&PERMISSIONS, words.next()?)?,
        operation: code_of_name(&OPERATIONS, words.next()?)?,
        resource_type: code_of_name(&RESOURCES, words.next()?)?,
        pattern_type: code_of_name(&PATTERNS, words.next()?)?,
        host: words.next()?.to_owned(),
        name: words.next()?.to_owned(),
    })
}

fn name_of_code(table: &[(i8, &str)], code: i8) -> String {
    let known = table.iter().find(|(candidate, _)| *candidate == code);
    known.map_or_else(|| code.to_string(), |(_, word)| (*word).to_owned())
}

fn code_of_name(table: &[(i8, &str)], text: &str) -> Option<i8> {
    let known = table.iter().find(|(_, word)| *word == text);
    known.map_or_else(|| text.parse().ok(), |(code, _)| Some(*code))
}

/// Normalizes an IPv6 address to Java's format with eight groups, because Kafka before 4.4.1 and Ottla
/// before 0.4.0 compare hosts as strings.
fn host(host: &str) -> String {
    let groups = |address: Ipv6Addr| address.segments().map(|group| format!("{group:x}")).join(":");
    host.parse().map_or_else(|_| host.to_owned(), groups)
}

#[cfg(test)]
mod tests {
    use super::*;
    use ottla_api::user::{PatternType, Permission, ResourceType};
    use serde_json::json;

    fn rules(rules: serde_json::Value) -> Vec<AclRule> {
        serde_json::from_value(rules).unwrap()
    }

    #[test]
    fn a_rule_expands_to_one_acl_per_operation() {
        let entries = from_rules(&rules(json!([
            {"resource": {"type": "topic", "name": "orders"}, "operations": ["Read", "Describe"]},
            {"type": "deny", "resource": {"type": "group", "name": "a b", "patternType": "prefix"}, "host": "fe80::1", "operations": ["All"]},
            {"resource": {"type": "cluster"}, "operations": ["IdempotentWrite"]},
        ])));

        let texts: BTreeSet<_> = entries.iter().map(text).collect();
        let expected = [
            "allow Describe topic literal * orders",
            "allow IdempotentWrite cluster literal * kafka-cluster",
            "allow Read topic literal * orders",
            "deny All group prefix fe80:0:0:0:0:0:0:1 a b",
        ];
        assert_eq!(texts, BTreeSet::from(expected.map(str::to_owned)));
    }

    #[test]
    fn code_names_match_the_crd_enum_values() {
        let word_of = |value: &dyn Fn() -> serde_json::Value| value().as_str().unwrap().to_owned();
        for (_, word) in OPERATIONS.iter().take(11) {
            let operation: Operation = serde_json::from_value(json!(word)).unwrap();
            assert_eq!(super::name_of_code(&OPERATIONS, operation.code()), word_of(&|| json!(operation)));
        }

        for (_, word) in RESOURCES.iter().take(4) {
            let resource: ResourceType = serde_json::from_value(json!(word)).unwrap();
            assert_eq!(super::name_of_code(&RESOURCES, resource.code()), *word);
        }

        for (_, word) in PATTERNS {
            let pattern: PatternType = serde_json::from_value(json!(word)).unwrap();
            assert_eq!(super::name_of_code(&PATTERNS, pattern.code()), word);
        }

        for (_, word) in PERMISSIONS {
            let permission: Permission = serde_json::from_value(json!(word)).unwrap();
            assert_eq!(super::name_of_code(&PERMISSIONS, permission.code()), word);
        }
    }

    #[test]
    fn text_round_trips_and_malformed_text_is_rejected() {
        let entry = |operation, name: &str| AclEntry {
            permission: 3,
            operation,
            resource_type: 2,
            pattern_type: 4,
            host: "*".to_owned(),
            name: name.to_owned(),
        };

        for entry in [entry(3, "orders"), entry(15, "a  b "), entry(99, "*")] {
            assert_eq!(parse(&text(&entry)), Some(entry));
        }

        for malformed in
            ["", "allow Read topic", "perhaps Read topic literal * orders", "allow Read topic literal *"]
        {
            assert_eq!(parse(malformed), None, "{malformed}");
        }
    }
}
