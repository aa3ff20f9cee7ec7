//! `tools/docs/store_properties.py` has its own lists of the properties that accept a file or have no effect.

use super::*;
use crate::config::unsupported::HARMLESS;

const PAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/reference/object-store-properties.md");

/// Whether some backend reads `NAME.file` in place of the property.
fn accepts_file(name: &str) -> bool {
    let both = format!("{name}=value\n{name}.file=/file");
    let stores = [
        [S3, S3_KEYS, "storage.s3.region=eu-west-1", &both],
        [GCS, GCS_TOKEN, "", &both],
        [AZURE, AZURE_SAS, "storage.azure.account.name=account", &both],
    ];

    let conflict = format!("conflicts with {name}.file");
    stores.iter().any(|lines| parse(lines).is_err_and(|error| error.to_string().contains(&conflict)))
}

#[test]
fn the_page_shows_which_properties_accept_a_file() {
    let page = std::fs::read_to_string(PAGE).unwrap();
    let (introduction, _) = page.split_once("\n## ").unwrap();
    assert!(introduction.contains("| yes |"));

    for row in introduction.lines().filter_map(|line| line.strip_prefix("| `")) {
        let (name, _) = row.split_once('`').unwrap();
        assert_eq!(row.contains("| yes |"), accepts_file(name), "correct WITH_FILES for {name}");
    }
}

#[test]
fn the_page_lists_the_properties_that_have_no_effect() {
    let page = std::fs::read_to_string(PAGE).unwrap();
    let listed = Vec::from_iter(page.lines().filter_map(|line| line.strip_prefix("- `")?.strip_suffix('`')));
    assert_eq!(listed, HARMLESS);
}
