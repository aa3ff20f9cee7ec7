use std::collections::BTreeMap;

use super::*;
use crate::config::{Config, NoConfigs};

fn lookup(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
    pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
}

type Pairs<'a> = &'a [(&'a str, &'a str)];

/// Describes a resource on a broker with `log.retention.minutes=5` and a password in its static config.
fn describe_with(
    (kind, name): (i8, &str),
    keys: &[&str],
    (broker, cluster, topic): (Pairs<'_>, Pairs<'_>, Pairs<'_>),
) -> DescribeConfigsResult {
    let config = Config::from_overrides(&[
        ("log.retention.minutes", "5"),
        ("ssl.key.password", "secret"),
        ("listener.name.plaintext.ssl.key.password", "secret"),
    ])
    .unwrap();
    let topics = |topic_name: &str| {
        let configs: Arc<dyn Lookup> = Arc::new(lookup(topic));
        (topic_name == "t").then_some(configs)
    };
    let broker = lookup(broker);
    let cluster = lookup(cluster);
    let layers = BrokerLayers { broker: &broker, cluster: &cluster, static_settings: &config.settings };

    let resource = DescribeConfigsResource {
        resource_type: kind,
        resource_name: name.into(),
        configuration_keys: (!keys.is_empty()).then(|| keys.iter().map(|key| Str::from(*key)).collect()),
        ..Default::default()
    };
    let request = DescribeConfigsRequest {
        resources: vec![resource],
        include_synonyms: true,
        include_documentation: true,
        ..Default::default()
    };

    describe(
        &ConfigView {
            node_id: 1,
            layers,
            topic: &topics,
            resource_configs: &|_, _| Arc::new(crate::config::NoConfigs),
            loggers: &Loggers::default(),
            allowed: &|resource| &*resource.resource_name != "secret",
        },
        &request,
    )
    .results
    .remove(0)
}

fn value(result: &DescribeConfigsResult) -> (&str, i8, bool) {
    assert_eq!(result.configs.len(), 1, "{result:?}");
    let entry = &result.configs[0];
    (entry.value.as_deref().unwrap_or("null"), entry.config_source, entry.read_only)
}

fn synonyms(result: &DescribeConfigsResult) -> Vec<(&str, &str, i8)> {
    result.configs[0]
        .synonyms
        .iter()
        .map(|s| (&*s.name, s.value.as_deref().unwrap_or("null"), s.source))
        .collect()
}

#[test]
fn a_topic_config_comes_from_the_source_with_the_highest_precedence() {
    let key = ["retention.ms"];
    let broker: &[_] = &[("log.retention.ms", "3")];
    let cluster: &[_] = &[("log.retention.ms", "2")];

    let result = describe_with((TOPIC, "t"), &key, (&[], &[], &[]));
    assert_eq!(value(&result), ("300000", 5, false));
    assert_eq!(synonyms(&result), []);
    assert_eq!(value(&describe_with((TOPIC, "t"), &key, (&[], cluster, &[]))), ("2", 3, false));
    assert_eq!(value(&describe_with((TOPIC, "t"), &key, (broker, cluster, &[]))), ("3", 2, false));

    let result = describe_with((TOPIC, "t"), &key, (broker, cluster, &[("retention.ms", "4")]));
    assert_eq!(value(&result), ("4", 1, false));
    assert_eq!(
        synonyms(&result),
        [
            ("retention.ms", "4", 1),
            ("log.retention.ms", "3", 2),
            ("log.retention.ms", "2", 3),
            ("log.retention.minutes", "5", 4),
            ("log.retention.hours", "168", 5)
        ]
    );
    assert_eq!(result.configs[0].config_type, 5);
}

#[test]
fn all_public_topic_keys_are_described_without_a_filter() {
    let result = describe_with((TOPIC, "t"), &[], (&[], &[], &[]));
    let names: Vec<_> = result.configs.iter().map(|entry| entry.name.to_string()).collect();
    assert_eq!(names.len(), keys::all(Scope::Topic).count() - 1, "{names:?}");
    assert!(!names.contains(&"internal.segment.bytes".to_owned()));
    assert!(result.configs.iter().all(|entry| entry.documentation.is_some() && entry.config_type > 0));
}

#[test]
fn a_broker_config_reports_its_source_and_read_only_flag() {
    let no_overrides: (Pairs<'_>, Pairs<'_>, Pairs<'_>) = (&[], &[], &[]);
    assert_eq!(value(&describe_with((BROKER, "1"), &["node.id"], no_overrides)), ("1", 4, true));
    assert_eq!(
        value(&describe_with((BROKER, "1"), &["log.retention.minutes"], no_overrides)),
        ("5", 4, true)
    );
    assert_eq!(
        value(&describe_with((BROKER, "1"), &["message.max.bytes"], no_overrides)),
        ("1048588", 5, false)
    );

    let changed: (Pairs<'_>, Pairs<'_>, Pairs<'_>) =
        (&[("message.max.bytes", "9")], &[("message.max.bytes", "8")], &[]);
    let result = describe_with((BROKER, "1"), &["message.max.bytes"], changed);
    assert_eq!(value(&result), ("9", 2, false));
    let expected =
        [("message.max.bytes", "9", 2), ("message.max.bytes", "8", 3), ("message.max.bytes", "1048588", 5)];
    assert_eq!(synonyms(&result), expected);
}

#[test]
fn secrets_are_not_shown() {
    for key in ["ssl.key.password", "listener.name.plaintext.ssl.key.password"] {
        let result = describe_with((BROKER, "1"), &[key], (&[], &[], &[]));
        assert_eq!(value(&result).0, "null", "{key}");
        assert!(result.configs[0].is_sensitive);
        assert!(!format!("{result:?}").contains("secret"));
    }
}

#[test]
fn listener_overrides_are_shown_unless_they_may_be_secret() {
    let describe = |key: &str| describe_with((BROKER, "1"), &[key], (&[(key, "text")], &[], &[]));
    let key = "listener.name.internal.ssl.keystore.location";
    assert_eq!(value(&describe(key)), ("text", 2, false));
    assert_eq!(synonyms(&describe(key)), [(key, "text", 2)]);

    for key in ["ssl.keystore.key", "plain.sasl.jaas.config", "plugin.token", "plugin.ssl.protocol"] {
        let result = describe(&format!("listener.name.internal.{key}"));
        assert!(result.configs[0].is_sensitive && !format!("{result:?}").contains("text"), "{result:?}");
    }
}

#[test]
fn the_cluster_default_lists_only_configs_that_are_set() {
    let result = describe_with((BROKER, ""), &[], (&[], &[("log.retention.ms", "2")], &[]));
    assert_eq!(value(&result), ("2", 3, false));
    assert_eq!(synonyms(&result), [("log.retention.ms", "2", 3)]);
}

#[test]
fn rejects_invalid_unknown_and_unauthorized_resources() {
    let no_overrides: (Pairs<'_>, Pairs<'_>, Pairs<'_>) = (&[], &[], &[]);
    for (resource, code) in [
        ((TOPIC, "a b"), ErrorCode::InvalidTopicException),
        ((TOPIC, "u"), ErrorCode::UnknownTopicOrPartition),
        ((BROKER, "2"), ErrorCode::InvalidRequest),
        ((BROKER, "x"), ErrorCode::InvalidRequest),
        ((BROKER_LOGGER, "2"), ErrorCode::InvalidRequest),
        ((32, ""), ErrorCode::InvalidRequest),
        ((TOPIC, "secret"), ErrorCode::TopicAuthorizationFailed),
        ((BROKER, "secret"), ErrorCode::ClusterAuthorizationFailed),
    ] {
        let result = describe_with(resource, &[], no_overrides);
        assert_eq!(result.error_code, code.code(), "{resource:?}");
        assert!(result.configs.is_empty() && result.error_message.is_some());
    }
    assert!(NoConfigs.keys().is_empty());
}
