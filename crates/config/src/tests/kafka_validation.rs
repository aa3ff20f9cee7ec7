//! Compares the validation of sample values with the results recorded from Apache Kafka (`keys/README.md`).

use crate::keys::{self, Scope, Visibility};
use crate::value::Type;
use crate::*;

fn rows() -> (Vec<&'static str>, impl Iterator<Item = (Scope, &'static str, &'static str)>) {
    let mut lines = include_str!("../../keys/verdicts.tsv").lines();
    let values = lines.next().unwrap().split('\t').collect();
    let row = |line: &'static str| {
        let mut columns = line.split('\t');
        let scope = if columns.next() == Some("topic") { Scope::Topic } else { Scope::Broker };
        (scope, columns.next().unwrap(), columns.next().unwrap())
    };
    (values, lines.map(row))
}

/// Java class names cannot be checked here, and the quorum addresses are validated in `node.rs`.
fn is_excluded(key: &keys::Key) -> bool {
    key.value_type == Type::Class
        || matches!(key.name, "controller.quorum.voters" | "controller.quorum.bootstrap.servers")
}

/// Values that only Java accepts: non-ASCII digits, `NaN`, type suffixes, hexadecimal floats, and a list of
/// empty elements.
const JAVA_ONLY: [&str; 5] = ["\u{ff19}", "NaN", "5f", "0x1p3", ","];

#[test]
fn accepts_the_same_values_as_kafka() {
    let (values, rows) = rows();
    let mut mismatches = Vec::new();
    let mut count = 0;
    for (scope, name, verdicts) in rows {
        let key = keys::find(scope, name).unwrap_or_else(|| panic!("{name} is not a known property"));
        assert_eq!(verdicts.len(), values.len());
        if is_excluded(key) {
            continue;
        }

        for (value, verdict) in values.iter().zip(verdicts.chars()) {
            count += 1;
            let is_accepted = key.parse(value).is_ok();
            if is_accepted != (verdict == '+') && (is_accepted || !JAVA_ONLY.contains(value)) {
                mismatches.push(format!("{name} ({:?}) = {value:?}: Kafka says {verdict}", key.value_type));
            }
        }
    }

    assert!(count > 20_000, "{count}");
    assert!(mismatches.is_empty(), "{}\n{}", mismatches.len(), mismatches.join("\n"));
}

#[test]
fn errors_name_the_property_and_the_reason() {
    let (values, rows) = rows();
    for (scope, name, verdicts) in rows {
        let bad = values.iter().zip(verdicts.chars()).find(|(_, verdict)| *verdict == '-');
        let Some((value, _)) = bad else { continue };
        let key = keys::find(scope, name).unwrap();
        if is_excluded(key) {
            continue;
        }

        let message = match scope {
            Scope::Broker if key.visibility == Visibility::DynamicOnly => continue,
            Scope::Broker => Config::from_overrides(&[(name, value)]).unwrap_err().to_string(),
            _ => validate_topic_config(name, value).unwrap_err().to_string(),
        };

        let prefix = format!("invalid value {:?} for {name}: ", value.trim());
        let untrimmed_prefix = format!("invalid value {value:?} for {name}: ");
        let reason = message.split_once(&prefix).or_else(|| message.split_once(&untrimmed_prefix));
        assert!(
            reason.is_some_and(|(_, reason)| reason.contains("must") || reason.contains("is ")),
            "{message}"
        );
    }
}
