//! Defaults and validation of topic configs.

use super::*;

fn log_config(config: &Config, overrides: &[(&str, &str)]) -> ottla_log::LogConfig {
    let overrides: BTreeMap<_, _> = overrides.iter().copied().collect();
    TopicConfig::resolve(&config.layers(), &overrides).log
}

#[test]
fn topic_defaults_match_the_log_defaults() {
    assert_eq!(TopicConfig::default().log, ottla_log::LogConfig::default());
    assert_eq!(TopicConfig::default().min_insync_replicas, 1);
}

#[test]
fn topics_inherit_broker_defaults_in_kafkas_precedence_order() {
    let retention = |settings: &[(&str, &str)]| log_config(&load(settings).unwrap(), &[]).retention_ms;
    assert_eq!(retention(&[("log.retention.hours", "1")]), 3_600_000);
    assert_eq!(retention(&[("log.retention.hours", "1"), ("log.retention.minutes", "2")]), 120_000);
    assert_eq!(retention(&[("log.retention.minutes", "2"), ("log.retention.ms", "3")]), 3);
    assert_eq!(retention(&[("log.retention.hours", "-1")]), -1);
    let config = load(&[("log.retention.ms", "3")]).unwrap();
    assert_eq!(log_config(&config, &[("retention.ms", "4")]).retention_ms, 4);
}

#[test]
fn a_topics_configs_are_checked_together() {
    let config = Config::default_single_node();
    let check = |configs: &[(&str, &str)]| {
        let configs: BTreeMap<_, _> = configs.iter().copied().collect();
        validate_topic_configs(&config.layers(), &NoConfigs, &configs).map_err(|errors| errors.to_string())
    };

    assert_eq!(
        check(&[("cleanup.policy", "compact,delete"), ("retention.ms", "-1"), ("segment.bytes", "1048576")]),
        Ok(())
    );
    assert!(check(&[("a", "b"), ("segment.ms", "0")]).unwrap_err().contains('\n'));
    assert!(check(&[("max.compaction.lag.ms", "5"), ("min.compaction.lag.ms", "6")]).is_err());
    assert!(check(&[("remote.storage.enable", "true")]).unwrap_err().contains("tiered storage"));
    assert!(
        check(&[("leader.replication.throttled.replicas", "0:1,x")])
            .unwrap_err()
            .contains("partition:broker")
    );
}
