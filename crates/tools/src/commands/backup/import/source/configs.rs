//! Decides which configs a restored topic gets.

use ottla_backup::BackupError;
use ottla_backup::import::SourceTopicConfig;
use ottla_config::validate_topic_config;
use ottla_wire::Str;
use ottla_wire::messages::DescribeConfigsRequest;
use ottla_wire::messages::describe_configs_request::DescribeConfigsResource;
use ottla_wire::messages::describe_configs_response::DescribeConfigsResourceResult;

use super::{KafkaSource, Results, check_code, request_error};
use crate::client::ResourceKind;

/// These become overrides even if the source's brokers supply them, because other defaults in the new
/// cluster would delete or reject records.
const EFFECTIVE_CONFIGS: [&str; 8] = [
    "cleanup.policy",
    "delete.retention.ms",
    "max.compaction.lag.ms",
    "max.message.bytes",
    "message.timestamp.type",
    "min.compaction.lag.ms",
    "retention.bytes",
    "retention.ms",
];
const TIMESTAMP_AFTER_MAX: &str = "message.timestamp.after.max.ms";
/// These become overrides if the source's brokers supply another value than Ottla's default.
/// Otherwise the new cluster would accept less durable writes, or reject timestamps that the source accepts.
const CONFIGS_WITH_DEFAULTS: [(&str, &str); 2] =
    [("min.insync.replicas", "1"), (TIMESTAMP_AFTER_MAX, "3600000")];
/// The protocol's code for a topic's own value.
const TOPIC_OVERRIDE: i8 = 1;
const TOPICS_PER_REQUEST: usize = 200;

impl KafkaSource {
    pub(super) async fn read_configs(
        &self,
        topics: &[Str],
    ) -> Result<Results<Str, SourceTopicConfig>, BackupError> {
        let resource = |name: &Str| DescribeConfigsResource {
            resource_type: ResourceKind::Topic as i8,
            resource_name: name.clone(),
            configuration_keys: None,
            ..Default::default()
        };

        let mut configs = Results::new();
        for names in topics.chunks(TOPICS_PER_REQUEST) {
            let request = DescribeConfigsRequest {
                resources: names.iter().map(resource).collect(),
                ..Default::default()
            };
            for result in self.client.send(&request).await.map_err(request_error)?.results {
                configs.insert(
                    result.resource_name,
                    check_code(result.error_code).map(|()| convert(&result.configs)),
                );
            }
        }
        Ok(configs)
    }
}

fn convert(reported: &[DescribeConfigsResourceResult]) -> SourceTopicConfig {
    let mut config = SourceTopicConfig::default();
    for entry in reported {
        let name = &*entry.name;
        let differs =
            |(key, default): &(&str, &str)| *key == name && entry.value.as_deref() != Some(*default);
        let is_wanted = entry.config_source == TOPIC_OVERRIDE
            || EFFECTIVE_CONFIGS.contains(&name)
            || CONFIGS_WITH_DEFAULTS.iter().any(differs);
        // Throttles name brokers, and a restore reassigns the replicas.
        if !is_wanted || name.ends_with(".replication.throttled.replicas") {
            continue;
        }

        match entry.value.as_deref().filter(|value| validate_topic_config(name, value).is_ok()) {
            Some(value) => drop(config.values.insert(name.to_owned(), value.to_owned())),
            None => config.left_out.push(name.to_owned()),
        }
    }

    let is_reported = |name: &&str| reported.iter().any(|entry| entry.name == *name);
    config
        .left_out
        .extend(EFFECTIVE_CONFIGS.into_iter().filter(|name| !is_reported(name)).map(str::to_owned));

    // Before Kafka 3.6, one config limits timestamps in both directions.
    let difference = reported.iter().find(|entry| entry.name == "message.timestamp.difference.max.ms");
    if let Some(value) = difference.and_then(|entry| entry.value.as_deref())
        && !is_reported(&TIMESTAMP_AFTER_MAX)
        && validate_topic_config(TIMESTAMP_AFTER_MAX, value).is_ok()
    {
        config.values.insert(TIMESTAMP_AFTER_MAX.to_owned(), value.to_owned());
    }
    config
}

#[cfg(test)]
mod tests {
    use super::*;

    const BROKER_FILE: i8 = 4;

    fn entry((name, value, config_source): (&str, &str, i8)) -> DescribeConfigsResourceResult {
        DescribeConfigsResourceResult {
            name: name.into(),
            value: Some(value.into()),
            config_source,
            ..Default::default()
        }
    }

    #[test]
    fn durability_and_timestamp_limits_are_kept_if_they_differ_from_the_defaults() {
        let values = |name, value| convert(&[entry((name, value, BROKER_FILE))]).values;
        for (name, default) in CONFIGS_WITH_DEFAULTS {
            assert!(values(name, default).is_empty());
            assert_eq!(values(name, "2")[name], "2");
        }
        assert_eq!(values("message.timestamp.difference.max.ms", "7")[TIMESTAMP_AFTER_MAX], "7");
    }

    #[test]
    fn broker_defaults_are_kept_only_if_they_protect_records_and_unsupported_overrides_are_named() {
        let reported = [
            ("retention.ms", "-1", BROKER_FILE),
            ("segment.ms", "1000", BROKER_FILE),
            ("min.insync.replicas", "2", TOPIC_OVERRIDE),
            ("leader.replication.throttled.replicas", "0:1", TOPIC_OVERRIDE),
            ("confluent.tier.enable", "true", TOPIC_OVERRIDE),
            ("segment.bytes", "100", TOPIC_OVERRIDE),
        ];
        let config = convert(&reported.map(entry));

        let values: Vec<_> = config.values.iter().map(|(name, value)| format!("{name}={value}")).collect();
        assert_eq!(values, ["min.insync.replicas=2", "retention.ms=-1"]);
        assert_eq!(config.left_out[..3], ["confluent.tier.enable", "segment.bytes", "cleanup.policy"]);
    }
}
