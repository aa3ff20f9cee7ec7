//! Collects broker properties from every place where the chart accepts them, in its order of precedence.

use std::collections::BTreeMap;

use serde_json::json;

use super::layout::Chart;
use crate::cluster::Cluster;
use crate::config::{self, ALLOW_EVERYONE, Properties, Property};
use crate::field::Field;
use crate::output::{put, text_at};
use crate::{Outcome, pods};

const AUTHORIZER: &str = "authorizer.class.name";
const SUPER_USERS: &str = "super.users";
/// The values of charts before version 24 that set one property each.
pub const LEGACY: [(&str, &str); 23] = [
    ("allowEveryoneIfNoAclFound", ALLOW_EVERYONE),
    ("authorizerClassName", AUTHORIZER),
    ("autoCreateTopicsEnable", "auto.create.topics.enable"),
    ("defaultReplicationFactor", "default.replication.factor"),
    ("deleteTopicEnable", "delete.topic.enable"),
    ("logFlushIntervalMessages", "log.flush.interval.messages"),
    ("logFlushIntervalMs", "log.flush.interval.ms"),
    ("logRetentionBytes", "log.retention.bytes"),
    ("logRetentionCheckIntervalMs", "log.retention.check.interval.ms"),
    ("logRetentionHours", "log.retention.hours"),
    ("logSegmentBytes", "log.segment.bytes"),
    ("maxMessageBytes", "message.max.bytes"),
    ("numIoThreads", "num.io.threads"),
    ("numNetworkThreads", "num.network.threads"),
    ("numPartitions", "num.partitions"),
    ("numRecoveryThreadsPerDataDir", "num.recovery.threads.per.data.dir"),
    ("offsetsTopicReplicationFactor", "offsets.topic.replication.factor"),
    ("socketReceiveBufferBytes", "socket.receive.buffer.bytes"),
    ("socketRequestMaxBytes", "socket.request.max.bytes"),
    ("socketSendBufferBytes", "socket.send.buffer.bytes"),
    ("superUsers", SUPER_USERS),
    ("transactionStateLogMinIsr", "transaction.state.log.min.isr"),
    ("transactionStateLogReplicationFactor", "transaction.state.log.replication.factor"),
];
/// The defaults of those values that differ from Kafka's.
const LEGACY_DEFAULTS: [(&str, &str); 10] = [
    ("allowEveryoneIfNoAclFound", "true"),
    ("deleteTopicEnable", "false"),
    ("logFlushIntervalMessages", "10000"),
    ("logFlushIntervalMs", "1000"),
    ("logRetentionBytes", "1073741824"),
    ("maxMessageBytes", "1000012"),
    ("offsetsTopicReplicationFactor", "1"),
    ("superUsers", "User:admin"),
    ("transactionStateLogMinIsr", "1"),
    ("transactionStateLogReplicationFactor", "1"),
];

/// The effective properties of one pool.
type Effective<'a> = BTreeMap<String, Property<'a>>;

/// `sources` has the values of each pool.
pub fn convert<'a>(chart: &Chart<'a>, sources: &[Field<'a>], cluster: &mut Cluster) {
    let mut pools: Vec<_> = sources.iter().map(|it| effective(chart, it)).collect();
    authorization(&mut pools, cluster);
    let convert = |pool: &Effective<'_>| pool.values().filter_map(|it| config::broker(it, cluster)).collect();
    let configs: Vec<Properties> = pools.iter().map(convert).collect();
    let is_broker: Vec<_> = cluster.pools.iter().map(|it| it.roles.contains(&"broker")).collect();
    let of_brokers = || configs.iter().zip(&is_broker).filter(|(_, is_broker)| **is_broker).map(|it| it.0);
    cluster.config = of_brokers().next().cloned().unwrap_or_default();
    cluster.config.retain(|key, value| of_brokers().all(|it| it.get(key) == Some(&*value)));
    for ((pool, mut own), properties) in cluster.pools.iter_mut().zip(configs).zip(&pools) {
        config::check_together(&chart.values, &own);
        own.retain(|key, value| cluster.config.get(key) != Some(&*value));
        for (key, property) in properties {
            let is_dynamic = ottla_config::keys::broker(key).is_some_and(ottla_config::is_dynamic);
            if is_dynamic && !pool.roles.contains(&"broker") && own.remove(key).is_some() {
                property.lose::<()>("cannot be set for dedicated controllers alone: set it for all nodes");
            }
        }
        put(&mut pool.spec, "config", own);
    }
}

fn effective<'a>(chart: &Chart<'a>, pool: &Field<'a>) -> Effective<'a> {
    let levels = if chart.is_legacy { vec![pool] } else { vec![&chart.values, pool] };
    let file = pool.at("config").or(chart.at("config"));
    let mut all = legacy(chart, file.is_set());
    all.extend(text_or_mapping(&file));
    for key in ["extraConfig", "extraConfigYaml", "overrideConfiguration", "secretConfig"] {
        for field in levels.iter().map(|level| level.at(key)) {
            if file.is_set() && field.is_set() && key.starts_with("extra") {
                field.changed("applied, although the chart ignores it when config is set");
            }
            all.extend(text_or_mapping(&field));
        }
    }
    for level in &levels {
        all.extend(level.at("extraEnvVars").items().into_iter().filter_map(variable));
        for key in ["existingConfigmap", "existingSecretConfig", "extraEnvVarsCM", "extraEnvVarsSecret"] {
            level.at(key).unsupported(
                "its content is not in the input, and can hold security and retention settings: copy its \
                 properties into extraConfig",
            );
        }
    }
    let mut effective = Effective::new();
    for property in all {
        if let Some(earlier) = effective.get(&property.key).filter(|it| it.value != property.value) {
            earlier.source.changed(&format!("overridden by {}", property.source.path));
        }
        effective.insert(property.key.clone(), property);
    }
    effective
}

/// The old defaults delete data and grant access, so they are kept only if the chart version is certain.
fn legacy<'a>(chart: &Chart<'a>, has_file: bool) -> Vec<Property<'a>> {
    let has_authorizer = chart.at("authorizerClassName").is_set();
    let property = |(name, key): (&str, &str)| {
        let source = chart.at(name);
        let property = |value: &str| Property {
            key: key.to_owned(),
            value: value.trim_start_matches('_').to_owned(),
            source: source.clone(),
        };
        let given = source.text();
        if !chart.is_legacy || has_file {
            return property(&given?).lose(&format!(
                "ignored by charts from version 24, and when config is set. To apply it, set \
                 {key} in extraConfig"
            ));
        }
        if let Some(value) = given {
            return Some(property(&value));
        }
        let (_, default) = LEGACY_DEFAULTS
            .iter()
            .find(|(it, _)| *it == name)
            .filter(|_| has_authorizer || ![ALLOW_EVERYONE, SUPER_USERS].contains(&key))?;
        let fate = if chart.version.is_some() { "is kept" } else { "is kept only with --chart-version" };
        source.changed(&format!("the chart's default, {key}={default}, {fate}"));
        chart.version.map(|_| property(default))
    };
    LEGACY.into_iter().filter_map(property).collect()
}

fn text_or_mapping<'a>(field: &Field<'a>) -> Vec<Property<'a>> {
    let Some(text) = field.value.as_str() else { return config::properties(field) };
    field.consume();
    let parsed = ottla_log::properties::parse(text.as_bytes()).unwrap_or_else(|error| {
        field.invalid(&error.to_string());
        Vec::new()
    });
    let property = |it: ottla_log::properties::Property| {
        let source = Field { path: format!("{}[{}]", field.path, it.key), ..field.clone() };
        if it.key.contains("{{") {
            field.invalid("contains a template: replace it with its result");
        }
        Property { key: it.key, value: it.value.trim().trim_matches('"').to_owned(), source }
    };
    parsed.into_iter().map(property).collect()
}

/// The image turns `KAFKA_CFG_NUM_PARTITIONS` into `num.partitions`.
fn variable(source: Field<'_>) -> Option<Property<'_>> {
    let name = text_at(source.value, "/name");
    let Some(key) = name.strip_prefix("KAFKA_CFG_") else {
        pods::variable(&source, name);
        return None;
    };
    source.at("name").consume();
    let value = source.at("value").parsed("must be a string", |it| Some(it.to_owned())).unwrap_or_default();
    let property = Property { key: key.to_ascii_lowercase().replace('_', "."), value, source };
    if property.source.at("valueFrom").is_set() {
        return property.lose("its value is not in the input: replace valueFrom with the value");
    }
    Some(property)
}

/// Moves the authorizer's properties into `spec.authorization`, which covers all pools.
fn authorization(pools: &mut [Effective<'_>], cluster: &mut Cluster) {
    let mut take = |key: &str| -> Vec<_> {
        pools.iter_mut().filter_map(|it| it.remove(key)).filter(|it| !it.value.is_empty()).collect()
    };
    let (authorizers, super_users) = (take(AUTHORIZER), take(SUPER_USERS));
    if authorizers.is_empty() {
        return super_users.iter().for_each(|it| it.source.dropped("has no effect without an authorizer"));
    }
    for Property { value, source, .. } in &authorizers {
        if [
            config::STANDARD_AUTHORIZER,
            "kafka.security.authorizer.AclAuthorizer",
            "kafka.security.auth.SimpleAclAuthorizer",
        ]
        .contains(&value.as_str())
        {
            source
                .changed("became spec.authorization. The values contain no ACLs: add them to the KafkaUsers");
        } else {
            source.unsupported(config::CUSTOM_AUTHORIZER);
        }
    }
    let mut names = Vec::new();
    for Property { value, source, .. } in &super_users {
        for principal in value.split(';').map(str::trim).filter(|it| !it.is_empty()) {
            match principal.strip_prefix("User:") {
                Some(name) if names.contains(&name) => {}
                Some(name) if !name.is_empty() && !name.contains('{') => names.push(name),
                _ => source.report(
                    Outcome::Unsupported,
                    &format!("{principal} is not a user: write it as User:NAME"),
                ),
            }
        }
    }
    put(&mut cluster.spec, "authorization", json!({"type": "simple"}));
    put(&mut cluster.spec, "authorization.superUsers", names);
}
