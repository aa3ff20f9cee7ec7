use std::collections::BTreeMap;

use ottla_log::LogConfig;

use super::*;
use crate::{BrokerScope, Config, TopicConfig, validate_broker_configs, validate_topic_configs};

type Pairs<'a> = &'a [(&'a str, &'a str)];
type Configs<'a> = BTreeMap<&'a str, &'a str>;

const COMPACT_BY_DEFAULT: Pairs<'_> = &[("log.cleanup.policy", "compact")];

fn map(pairs: Pairs<'_>) -> Configs<'_> {
    pairs.iter().copied().collect()
}

fn tiered_configs(overrides: Pairs<'_>) -> Configs<'_> {
    [(ENABLE, "true")].iter().chain(overrides).copied().collect()
}

fn node_with_tiering() -> Config {
    Config::from_overrides(&[(remote_storage::ENABLE, "true")]).unwrap()
}

/// Resolves a tiered topic on a node where tiered storage is disabled, which must not matter.
fn log(cluster: Pairs<'_>, overrides: Pairs<'_>) -> LogConfig {
    let layers =
        BrokerLayers { broker: &NoConfigs, cluster: &map(cluster), static_settings: &Settings::default() };
    TopicConfig::resolve(&layers, &tiered_configs(overrides)).log
}

fn alter(cluster: Pairs<'_>, before: &Configs<'_>, after: &Configs<'_>) -> Result<(), String> {
    let layers = BrokerLayers {
        broker: &NoConfigs,
        cluster: &map(cluster),
        static_settings: &node_with_tiering().settings,
    };
    validate_topic_configs(&layers, before, after).map_err(|errors| errors.to_string())
}

fn create(overrides: Pairs<'_>) -> Result<(), String> {
    alter(&[], &map(&[]), &tiered_configs(overrides))
}

#[test]
fn local_retention_and_copy_lag_resolve_their_special_values() {
    let limits = |cluster, overrides| {
        let tiering = log(cluster, overrides).tiering.unwrap();
        [
            tiering.local_retention_ms,
            tiering.local_retention_bytes,
            tiering.copy_lag_ms,
            tiering.copy_lag_bytes,
        ]
    };

    assert_eq!(limits(&[], &[]), [604_800_000, -1, 0, -1]);
    assert_eq!(limits(&[], &[("retention.ms", "9"), ("retention.bytes", "8")]), [9, 8, 0, 8]);
    assert_eq!(limits(&[], &[("retention.ms", "-1"), ("retention.bytes", "-2")]), [-1, -1, 0, -1]);

    let cluster = [("log.local.retention.ms", "7"), ("log.remote.copy.lag.ms", "-1")];
    assert_eq!(limits(&cluster, &[("local.retention.bytes", "6")]), [7, 6, 7, 6]);
    assert_eq!(
        limits(&cluster, &[("remote.copy.lag.ms", "3"), ("remote.copy.lag.bytes", "2")]),
        [7, -1, 3, 2]
    );
}

#[test]
fn only_topic_level_configs_disable_tiering() {
    assert_eq!(log(&[], &[(ENABLE, "false")]).tiering, None);
    let overridden = log(&[], &[(POLICY, "compact,delete")]);
    assert!(overridden.tiering.is_none() && overridden.compact);
    let inherited = log(COMPACT_BY_DEFAULT, &[]);
    assert!(inherited.tiering.is_some() && !inherited.compact && !inherited.delete);
    assert!(log(COMPACT_BY_DEFAULT, &[(ENABLE, "false")]).compact);
}

#[test]
fn invalid_stored_values_delete_nothing() {
    let keys =
        [ENABLE, POLICY, COPY_DISABLE, DELETE_ON_DISABLE, "local.retention.ms", "local.retention.bytes"];
    let cluster = [("log.local.retention.ms", "1"), ("log.local.retention.bytes", "1")];
    let log = log(&cluster, &keys.map(|key| (key, "?")));
    let tiering = log.tiering.unwrap();
    assert_eq!((tiering.local_retention_ms, tiering.local_retention_bytes), (-1, -1));
    assert!(!tiering.is_copy_disabled && !log.delete_remote_on_disable);
}

#[test]
fn the_limits_of_a_tiered_topic_must_be_consistent() {
    for (values, is_valid) in [
        (["10", "10", "10", "false"], true),
        (["10", "11", "0", "false"], false),
        (["10", "-1", "0", "false"], false),
        (["0", "1", "0", "false"], false),
        (["-1", "-1", "99", "false"], true),
        (["-1", "5", "-1", "false"], true),
        (["10", "5", "6", "false"], false),
        (["10", "-2", "11", "false"], false),
        (["10", "-2", "0", "true"], true),
        (["10", "10", "0", "true"], true),
        (["10", "5", "0", "true"], false),
        (["-1", "5", "0", "true"], false),
    ] {
        for keys in [
            ["retention.ms", "local.retention.ms", "remote.copy.lag.ms", COPY_DISABLE],
            ["retention.bytes", "local.retention.bytes", "remote.copy.lag.bytes", COPY_DISABLE],
        ] {
            let overrides: Vec<_> = keys.into_iter().zip(values).collect();
            assert_eq!(create(&overrides).is_ok(), is_valid, "{overrides:?}");
            assert_eq!(
                alter(&[], &tiered_configs(&[]), &tiered_configs(&overrides)).is_ok(),
                is_valid,
                "{overrides:?}"
            );
            assert_eq!(alter(&[], &map(&[]), &map(&overrides)), Ok(()), "not tiered");
        }
    }
}

#[test]
fn a_tiered_topic_cannot_be_compacted() {
    for (policy, is_valid) in [("delete", true), ("", true), ("compact", false), ("delete,compact", false)] {
        assert_eq!(create(&[(POLICY, policy)]).is_ok(), is_valid, "{policy}");
    }
    assert!(
        alter(COMPACT_BY_DEFAULT, &map(&[]), &tiered_configs(&[]))
            .unwrap_err()
            .contains("log.cleanup.policy")
    );
}

#[test]
fn an_inherited_conflict_allows_other_changes_but_not_compaction() {
    let set = |overrides| alter(COMPACT_BY_DEFAULT, &tiered_configs(&[]), &tiered_configs(overrides));
    assert_eq!(set(&[("retention.ms", "5")]), Ok(()));
    assert!(set(&[(POLICY, "compact")]).is_err());
}

#[test]
fn disabling_requires_delete_on_disable() {
    for before in [tiered_configs(&[]), tiered_configs(&[(DELETE_ON_DISABLE, "true")]), map(&[(ENABLE, "?")])]
    {
        for mut after in [map(&[]), map(&[(ENABLE, "false")])] {
            assert!(alter(&[], &before, &after).unwrap_err().contains(DELETE_ON_DISABLE));
            after.insert(DELETE_ON_DISABLE, "true");
            assert_eq!(alter(&[], &before, &after), Ok(()));
        }
    }
}

#[test]
fn cluster_defaults_must_be_consistent_if_tiered_storage_is_enabled() {
    let defaults = map(&[("log.retention.ms", "5"), ("log.local.retention.ms", "6")]);
    let check =
        |config| validate_broker_configs(&config, &NoConfigs, &NoConfigs, &defaults, BrokerScope::Cluster);
    assert!(check(node_with_tiering()).unwrap_err().to_string().starts_with("log.local.retention.ms (6)"));
    assert_eq!(check(Config::default_single_node()), Ok(()));
}
