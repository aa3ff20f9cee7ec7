//! ACL decisions, and a comparison of the index with a linear search.

use proptest::prelude::*;

use super::*;

fn record(text: &str) -> AccessControlEntryRecord {
    let words: Vec<_> = text.split(' ').collect();
    let [permission, principal, operation, pattern, name, host] = words[..] else { panic!("{text}") };
    AccessControlEntryRecord {
        resource_type: ResourceType::Topic as i8,
        resource_name: name.into(),
        pattern_type: if pattern == "prefix" { PREFIXED } else { LITERAL },
        principal: format!("User:{principal}").into(),
        host: host.into(),
        operation: (1..16)
            .filter_map(Operation::from_code)
            .find(|known| known.to_string() == operation)
            .map_or(0, |operation| operation as i8),
        permission_type: if permission == "allow" { ALLOW } else { DENY },
        ..Default::default()
    }
}

fn acls(entries: &[&str]) -> Acls {
    Acls::from_records(entries.iter().map(|text| record(text)).collect::<Vec<_>>().iter())
}

fn decide(acls: &Acls, user: &str, operation: Operation, topic: &str) -> Option<bool> {
    let principal = Principal { kind: "User".into(), name: user.into() };
    let client = "10.0.0.7".parse().unwrap();
    acls.deciding_entry(&principal, client, operation, Resource::Topic(topic)).map(Entry::allows)
}

#[test]
fn only_deny_acls_match_the_legacy_subject_format() {
    for (legacy, current) in
        [("CN=a=b,O=x#1", r"CN=a\=b,O=x\#1"), ("a=b", r"a\=b"), ("2.5.4.3=#1e020061", "CN=a")]
    {
        let acls =
            acls(&[&format!("deny {legacy} READ literal t *"), &format!("allow {legacy} WRITE literal t *")]);
        assert_eq!(decide(&acls, current, Operation::Read, "t"), Some(false));
        assert_eq!(decide(&acls, current, Operation::Write, "t"), None);
        assert_eq!(decide(&acls, r"CN=a\=b\,O\=x\#1", Operation::Read, "t"), None);
    }
}

#[test]
fn matches_literals_prefixes_and_wildcards_and_deny_wins() {
    let acls = acls(&[
        "allow ada READ literal orders *",
        "allow ada WRITE prefix ord *",
        "deny ada WRITE literal orders-old *",
        "allow * READ literal * 10.0.0.0/24",
        "deny bob READ prefix order *",
        "allow carl ALL literal * 10.0.0.8",
    ]);
    let decide = |user, operation, topic| decide(&acls, user, operation, topic);
    use Operation::{Describe, Read, Write};

    assert_eq!(decide("ada", Read, "orders"), Some(true));
    assert_eq!(decide("ada", Write, "order-lines"), Some(true), "by its prefix");
    assert_eq!(decide("ada", Write, "orders-old"), Some(false), "DENY overrides a prefixed ALLOW");
    assert_eq!(decide("ada", Write, "or"), None);
    assert_eq!(decide("bob", Read, "orders"), Some(false), "DENY overrides User:*");
    assert_eq!(decide("bob", Describe, "orders"), Some(true), "only Read is denied");
    assert_eq!(decide("bob", Read, "other"), Some(true));
    assert_eq!(decide("carl", Write, "orders"), None, "from another host");

    assert!(acls.has_any(Resource::Topic("anything")));
    assert!(!acls.has_any(Resource::Group("anything")));
}

#[test]
fn allowed_operations_imply_describe() {
    use Operation as O;
    let implied = [(O::Read, O::Describe), (O::Write, O::Describe), (O::Delete, O::Describe)];
    let more = [(O::Alter, O::Describe), (O::AlterConfigs, O::DescribeConfigs)];
    for (granted, describe) in implied.into_iter().chain(more) {
        let allowed = acls(&[&format!("allow ada {granted} literal orders *")]);
        assert_eq!(decide(&allowed, "ada", describe, "orders"), Some(true), "{granted}");
        let denied = acls(&[&format!("deny ada {granted} literal orders *")]);
        assert_eq!(decide(&denied, "ada", describe, "orders"), None, "{granted}");
    }

    let create = acls(&["allow ada CREATE literal orders *"]);
    assert_eq!(decide(&create, "ada", O::Describe, "orders"), None);
}

#[test]
fn authorizing_by_resource_type_needs_one_allowed_resource() {
    let allows_any = |entries: &[&str]| {
        let ada = Principal::parse("User:ada").unwrap();
        let client = "10.0.0.7".parse().unwrap();
        acls(entries).allows_any_resource(&ada, client, Operation::Write, ResourceType::Topic)
    };

    assert!(allows_any(&["allow ada WRITE literal orders *"]));
    assert!(!allows_any(&["allow ada READ literal orders *"]));
    assert!(!allows_any(&["allow ada WRITE literal orders *", "deny ada WRITE literal orders *"]));
    assert!(!allows_any(&["allow ada WRITE literal orders *", "deny * WRITE prefix ord *"]));
    assert!(!allows_any(&["allow ada WRITE prefix ord *", "deny ada ALL literal * *"]));
    assert!(allows_any(&["allow ada WRITE literal * *", "deny ada WRITE prefix ord *"]), "other topics");
    assert!(allows_any(&["allow ada WRITE prefix or *", "deny ada WRITE prefix ord *"]));
}

/// The reference implementation, which checks every entry.
fn decide_linearly(
    records: &[AccessControlEntryRecord],
    user: &str,
    operation: Operation,
    topic: &str,
) -> Option<bool> {
    let applies = |record: &&AccessControlEntryRecord| {
        let name = &*record.resource_name;
        let name_matches = match record.pattern_type {
            LITERAL => name == "*" || name == topic,
            _ => topic.starts_with(name),
        };
        name_matches && [format!("User:{user}"), "User:*".to_owned()].contains(&record.principal.to_string())
    };

    let matching: Vec<_> = records.iter().filter(applies).filter_map(Entry::from_record).collect();
    let mut matching = matching.iter().filter(|entry| entry.applies_to(operation)).map(|entry| entry.allows);
    let first = matching.next()?;
    Some(first && matching.all(|allows| allows))
}

proptest! {
    #[test]
    fn the_index_agrees_with_a_linear_search(
        entries in prop::collection::vec(
            "(allow|deny) (a|b|\\*) (READ|WRITE|ALL|DESCRIBE) (literal|prefix) (\\*|[ab]{1,3}) \\*",
            0..12,
        ),
        user in "a|b|c",
        topic in "[ab]{1,4}",
    ) {
        let records: Vec<_> = entries.iter().map(|text| record(text)).collect();
        let indexed = Acls::from_records(records.iter());

        for operation in [Operation::Read, Operation::Write, Operation::Describe] {
            let expected = decide_linearly(&records, &user, operation, &topic);
            prop_assert_eq!(decide(&indexed, &user, operation, &topic), expected);
        }

        let matches_topic = |record: &AccessControlEntryRecord| decide_linearly(
            &[AccessControlEntryRecord { principal: "User:*".into(), operation: 2, ..record.clone() }],
            "", Operation::Read, &topic,
        ).is_some();
        prop_assert_eq!(indexed.has_any(Resource::Topic(&topic)), records.iter().any(matches_topic));
    }
}
