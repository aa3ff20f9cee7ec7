use std::path::Path;

use super::*;

const LIMITS: &[(&str, Limit)] = &[("time", Limit::AtMost(1.0)), ("ratio", Limit::AtLeast(2.0))];

fn measured(values: &[(&str, f64)]) -> anyhow::Result<Vec<Measurement>> {
    let test = |(name, value): &(&str, f64)| {
        format!(
            r#"<testcase name="test"><properties>
                <property name="figure" value="p50 &lt; 1 s" /><property name="speed.{name}" value="{value}" />
            </properties></testcase>
            <testcase name="other"><failure message="no">text</failure></testcase>"#
        )
    };

    let tests: String = values.iter().map(test).collect();
    junit::parse(&format!("<testsuites><testsuite>{tests}</testsuite></testsuites>"), Path::new("a.xml"))
}

fn error(values: &[(&str, f64)], require_all: bool) -> Option<String> {
    let result = measured(values)
        .and_then(|measurements| check_targets(&compare(LIMITS, &measurements)?, require_all));
    result.err().map(|error| error.to_string())
}

#[test]
fn limits_are_inclusive() {
    assert_eq!(error(&[("time", 1.0), ("ratio", 2.0)], true), None);
}

#[test]
fn the_worst_measurement_decides() {
    for (name, good, bad) in [("time", 0.5, 1.01), ("ratio", 3.0, 1.99)] {
        assert_eq!(error(&[(name, good)], false), None);
        assert_eq!(
            error(&[(name, good), (name, bad), (name, good)], false).unwrap(),
            "1 of 2 targets missed"
        );
    }
}

#[test]
fn rows_show_missed_and_unmeasured_targets() {
    let measurements = measured(&[("time", 1.5)]).unwrap();
    let rows = compare(LIMITS, &measurements).unwrap();

    assert_eq!(rows[0].to_string(), "| time | at most 1 | MISSED | 1.500 | a.xml |");
    assert_eq!(rows[1].to_string(), "| ratio | at least 2 | not measured | | |");
}

#[test]
fn a_partial_run_fails_if_all_targets_are_required() {
    assert!(error(&[("time", 0.5)], true).unwrap().starts_with("1 of 2 targets not measured"));
}

#[test]
fn a_run_without_measurements_fails() {
    assert!(error(&[], false).unwrap().starts_with("2 of 2 targets not measured"));
}

#[test]
fn invalid_reports_are_rejected() {
    assert!(error(&[("typo", 0.5)], false).unwrap().starts_with("typo in a.xml has no target"));
    assert!(error(&[("time", f64::NAN)], false).unwrap().contains("not a finite number"));
    assert!(junit::parse("<testsuites><testsuite>", Path::new("a.xml")).is_err());
}
