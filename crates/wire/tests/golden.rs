//! Checks that messages encoded by Apache Kafka's own classes round-trip byte for byte, for every message
//! type and version.
#![allow(
    clippy::unwrap_used,
    clippy::panic,
    clippy::indexing_slicing,
    clippy::expect_used,
    reason = "a test may panic"
)]

mod common;

use std::collections::BTreeSet;

use bytes::Bytes;
use common::goldens;
use ottla_wire::registry::SCHEMAS;
use ottla_wire::{ApiKey, EncodeFault, ErrorCode};

#[test]
fn every_golden_message_round_trips() {
    for golden in goldens() {
        for version in golden.versions.clone() {
            let recoded = golden.schema.recode(golden.bytes.clone(), version, version);
            let recoded = recoded.unwrap_or_else(|error| panic!("{golden:?}: {error}"));
            let recoded = recoded.unwrap_or_else(|error| panic!("{golden:?}: {error}"));
            assert!(recoded == golden.bytes, "{golden:?} version {version} became {recoded:02x?}");
        }
    }
}

#[test]
fn defaults_match_kafka() {
    for golden in goldens().filter(|golden| golden.variant == "default") {
        for version in golden.versions.clone() {
            assert_eq!(
                golden.schema.default_bytes(version),
                Ok(golden.bytes.clone()),
                "{golden:?} {version}"
            );
        }
    }
}

#[test]
fn there_are_goldens_for_every_message_and_version() {
    let covered: BTreeSet<(&str, i16)> =
        goldens().flat_map(|golden| golden.versions.clone().map(move |v| (golden.schema.name, v))).collect();
    for schema in SCHEMAS {
        for version in schema.versions.clone() {
            assert!(covered.contains(&(schema.name, version)), "{} {version}", schema.name);
        }
    }

    assert!(SCHEMAS.len() > 250);
    for variant in ["default", "filled", "nulls", "edge", "tagged"] {
        assert!(goldens().any(|golden| golden.variant == variant), "{variant}");
    }
}

/// A message that was read at one version can be written at every other, or the error names the field that
/// the other version cannot express.
#[test]
fn messages_convert_between_versions() {
    let mut written = 0;
    let mut rejected = 0;
    for golden in goldens() {
        for version in golden.schema.versions.clone() {
            match golden.schema.recode(golden.bytes.clone(), *golden.versions.end(), version).unwrap() {
                Ok(bytes) => {
                    golden.schema.decode(bytes, version).unwrap();
                    written += 1;
                }
                Err(error) => {
                    let is_unsupported_field =
                        matches!(error.fault, EncodeFault::NotInVersion(_) | EncodeFault::Null(_));
                    assert!(is_unsupported_field, "{golden:?} at {version}: {error}");
                    rejected += 1;
                }
            }
        }
    }

    assert!(written > 1000 && rejected > 100, "{written} written, {rejected} rejected");
}

#[test]
fn rejects_versions_outside_the_schema() {
    for schema in SCHEMAS {
        for version in [schema.versions.start() - 1, schema.versions.end() + 1] {
            assert!(schema.decode(Bytes::new(), version).is_err());
            assert!(schema.default_bytes(version).is_err());
        }
    }
}

#[test]
fn error_codes_match_kafka() {
    let actual =
        ErrorCode::ALL.iter().map(|code| format!("{} {} {}", code.code(), code.name(), code.is_retriable()));
    assert_eq!(actual.collect::<Vec<_>>(), include_str!("../golden/errors.txt").lines().collect::<Vec<_>>());

    for code in ErrorCode::ALL {
        assert_eq!(ErrorCode::try_from(code.code()), Ok(*code));
        assert!(!code.to_string().is_empty());
    }
    assert!(ErrorCode::try_from(-2).is_err());
}

#[test]
fn api_keys_match_kafka() {
    let actual = ApiKey::ALL.iter().map(|key| {
        let versions = key.min_version()..=key.latest_version();
        let headers = versions
            .map(|v| format!(" {}/{}", key.request_header_version(v), key.response_header_version(v)));
        let min = key.min_version();
        let latest = key.latest_version();
        let max = key.max_version();
        format!("{} {key} {min} {latest} {max}{}", key.code(), headers.collect::<String>())
    });

    assert_eq!(
        actual.collect::<Vec<_>>(),
        include_str!("../golden/api-keys.txt").lines().collect::<Vec<_>>()
    );
    assert_eq!(ApiKey::try_from(1), Ok(ApiKey::Fetch));
    assert!(ApiKey::try_from(4).is_err());
    assert_eq!((ApiKey::Produce.advertised_min(), ApiKey::Fetch.advertised_min()), (0, 4));
}
