//! `tools/docs/properties.py` has its own lists of the exceptions that are not in the tables of properties.

use super::*;
use crate::security::key_checks::unsupported_setting_error;

const PAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/reference/broker-properties.md");

/// Each property in this section's table, with its row.
fn rows(heading: &str) -> Vec<(&'static keys::Key, String)> {
    let page = std::fs::read_to_string(PAGE).unwrap();
    let section = page.split("\n## ").find(|text| text.starts_with(heading)).unwrap();

    let mut rows = Vec::new();
    for line in section.lines() {
        if let Some((name, _)) = line.strip_prefix("| `").and_then(|rest| rest.split_once('`')) {
            rows.push((keys::broker(name).expect(name), line.to_owned()));
        }
    }
    assert!(!rows.is_empty(), "{heading}");
    rows
}

#[test]
fn the_page_shows_which_properties_need_a_restart() {
    for (key, row) in [rows("Supported Kafka properties"), rows("Ottla's own properties")].concat() {
        if !row.contains("| dynamic only |") {
            assert_eq!(row.contains("| static |"), !is_dynamic(key), "correct STATIC for {}", key.name);
        }
    }
}

#[test]
fn the_page_shows_which_properties_reject_a_plugin() {
    for (heading, is_rejected) in [("Ignored properties", false), ("Rejected properties", true)] {
        for (key, _) in rows(heading) {
            let error = unsupported_setting_error(key.name, "com.example.Other", &Origin::Override);
            assert_eq!(error.is_some(), is_rejected, "correct BUILT_IN_ONLY for {}", key.name);
        }
    }
}
