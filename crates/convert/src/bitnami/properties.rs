//! Collects broker properties from every place where the chart accepts them, in its order of precedence.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use serde_json::json;

use super::layout::{Chart, FIRST_WITH_ROLES};
use crate::cluster::Cluster;
use crate::config::{self, ALLOW_EVERYONE, Properties, Property};
use crate::field::Field;
use crate::output::{put, text_at};
use crate::{Outcome, pods};

const AUTHORIZER: &str = "authorizer.class.name";
const SUPER_USERS: &str = "super.users";
/// The values that add properties, by rising precedence, with the chart versions that read them.
const ADDITIONS: [(&str, Range<u32>); 4] = [
    ("extraConfig", FIRST_WITH_ROLES..FIRST_WITH_OVERRIDES),
    ("extraConfigYaml", 29..FIRST_WITH_OVERRIDES),
    ("overrideConfiguration", FIRST_WITH_OVERRIDES..u32::MAX),
    ("secretConfig", FIRST_WITH_ROLES..u32::MAX),
];
/// The chart version that replaced `extraConfig` with `overrideConfiguration`.
const FIRST_WITH_OVERRIDES: u32 = 32;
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
    let uses = |key: &str| sources.iter().chain([&chart.values]).any(|it| it.at(key).is_set());
    if chart.version.is_none()
        && uses("overrideConfiguration")
        && (uses("extraConfig") || uses("extraConfigYaml"))
    {
        chart.values.invalid(
            "no chart reads both extraConfig and overrideConfiguration: pass --chart-version with \
             the version that helm list shows",
        );
    }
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
    all.extend(additions(chart, &levels, file.is_set()));
    for level in &levels {
        all.extend(level.at("extraEnvVars").items().into_iter().filter_map(variable));
        for key in ["existingConfigmap", "existingSecretConfig", "extraEnvVarsCM", "extraEnvVarsSecret"] {
            level.at(key).unsupported(&format!(
                "its content is not in the input, and can hold security and retention settings: copy its \
                 properties into {}",
                place_for_properties(chart)
            ));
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

fn additions<'a>(chart: &Chart<'a>, levels: &[&Field<'a>], has_file: bool) -> Vec<Property<'a>> {
    let mut all = Vec::new();
    for (key, versions) in ADDITIONS {
        for field in levels.iter().map(|level| level.at(key)) {
            let properties = text_or_mapping(&field);
            if let Some(version) = chart.version.filter(|it| !versions.contains(it)) {
                let place = place_for_properties(chart);
                let reason = format!("chart {version} ignores {key}. To apply it, set it in {place}");
                for property in properties {
                    property.lose::<()>(&reason);
                }
                continue;
            }
            if has_file && field.is_set() && key.starts_with("extra") {
                field.changed("applied, although the chart ignores it when config is set");
            }
            all.extend(properties);
        }
    }
    all
}

/// Where this version of the chart accepts further properties.
fn place_for_properties(chart: &Chart<'_>) -> &'static str {
    match chart.version {
        _ if chart.is_legacy => "extraEnvVars, with the prefix KAFKA_CFG_",
        Some(FIRST_WITH_OVERRIDES..) => "overrideConfiguration",
        Some(_) => "extraConfig",
        None => "extraConfig (overrideConfiguration from chart 32)",
    }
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
                 {key} in {}",
                place_for_properties(chart)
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
        pools.iter_mut().map(|it| it.remove(key).filter(|it| !it.value.is_empty())).collect()
    };
    let (authorizers, super_users) = (take(AUTHORIZER), take(SUPER_USERS));
    if authorizers.iter().all(Option::is_none) {
        return super_users
            .iter()
            .flatten()
            .for_each(|it| it.source.dropped("has no effect without an authorizer"));
    }
    for Property { value, source, .. } in authorizers.iter().flatten() {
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
    let names = broker_super_users(&super_users, cluster);
    put(&mut cluster.spec, "authorization", json!({"type": "simple"}));
    put(&mut cluster.spec, "authorization.superUsers", names);
}

/// `lists` has the `super.users` of each pool. A super user of dedicated controllers, which is often
/// `ANONYMOUS`, must not gain access to the brokers.
fn broker_super_users<'a>(lists: &'a [Option<Property<'_>>], cluster: &Cluster) -> Vec<&'a str> {
    let (brokers, controllers): (Vec<_>, Vec<_>) =
        lists.iter().zip(&cluster.pools).partition(|(_, pool)| pool.roles.contains(&"broker"));
    let distinct: BTreeSet<BTreeSet<_>> =
        brokers.iter().map(|(list, _)| list.iter().flat_map(|it| principals(&it.value)).collect()).collect();
    let mut names = Vec::new();
    for Property { value, source, .. } in brokers.into_iter().filter_map(|(list, _)| list.as_ref()) {
        if distinct.len() > 1 {
            source.invalid(
                "differs between the pools with brokers, but a cluster has one list: make them equal",
            );
        }
        for principal in principals(value) {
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
    for Property { value, source, .. } in controllers.into_iter().filter_map(|(list, _)| list.as_ref()) {
        for principal in principals(value).filter(|it| distinct.iter().all(|list| !list.contains(it))) {
            source.report(
                Outcome::Dropped,
                &format!("{principal} is a super user only on dedicated controllers, so it is omitted"),
            );
        }
    }
    names
}

fn principals(list: &str) -> impl Iterator<Item = &str> {
    list.split(';').map(str::trim).filter(|it| !it.is_empty())
}
