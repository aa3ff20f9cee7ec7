//! Collects broker properties from every place where the chart accepts them, in its order of precedence.

use std::ops::Range;

use super::layout::{Chart, FIRST_WITH_ROLES};
use super::{authorization, formats};
use crate::cluster::Cluster;
use crate::config::{self, EffectiveProperties, Property};
use crate::field::Field;
use crate::output::put;
use crate::property::{ALLOW_EVERYONE, AUTHORIZER, SUPER_USERS};
use crate::validation::validate_broker_config;
use crate::value::Properties;

/// The chart values that add broker properties, lowest precedence first, with the chart versions that support
/// each.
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
/// The chart's defaults for the `LEGACY` values, where they differ from Kafka's and are kept.
const LEGACY_DEFAULTS: [(&str, &str); 7] = [
    ("allowEveryoneIfNoAclFound", "true"),
    ("deleteTopicEnable", "false"),
    ("logFlushIntervalMessages", "10000"),
    ("logFlushIntervalMs", "1000"),
    ("logRetentionBytes", "1073741824"),
    ("maxMessageBytes", "1000012"),
    ("superUsers", "User:admin"),
];
/// The `LEGACY` values whose default of 1 is not kept, because one lost disk would lose the internal topics.
const LEGACY_REPLICATION: [&str; 3] =
    ["offsetsTopicReplicationFactor", "transactionStateLogMinIsr", "transactionStateLogReplicationFactor"];

/// `sources` has the values of each pool.
pub fn convert<'a>(chart: &Chart<'a>, sources: &[Field<'a>], cluster: &mut Cluster) {
    let uses = |key: &str| sources.iter().chain([&chart.values]).any(|source| source.at(key).is_set());
    if chart.version.is_none()
        && uses("overrideConfiguration")
        && (uses("extraConfig") || uses("extraConfigYaml"))
    {
        chart.values.report_invalid(
            "no chart reads both extraConfig and overrideConfiguration: pass --chart-version with \
             the version that helm list shows",
        );
    }

    let mut pools: Vec<_> = sources.iter().map(|source| effective(chart, source)).collect();
    authorization::convert(&mut pools, cluster);
    let convert = |pool: &EffectiveProperties<'_>| {
        pool.values().filter_map(|property| config::broker(property, cluster)).collect()
    };
    let configs: Vec<Properties> = pools.iter().map(convert).collect();

    let is_broker: Vec<_> = cluster.pools.iter().map(|pool| pool.roles.contains(&"broker")).collect();
    let broker_configs =
        || configs.iter().zip(&is_broker).filter(|(_, is_broker)| **is_broker).map(|pair| pair.0);
    cluster.config = broker_configs().next().cloned().unwrap_or_default();
    cluster.config.retain(|key, value| broker_configs().all(|config| config.get(key) == Some(&*value)));

    for ((pool, mut pool_config), properties) in cluster.pools.iter_mut().zip(configs).zip(&pools) {
        validate_broker_config(&chart.values, &pool_config);
        pool_config.retain(|key, value| cluster.config.get(key) != Some(&*value));
        for (key, property) in properties {
            let is_dynamic = ottla_config::keys::broker(key).is_some_and(ottla_config::is_dynamic);
            if is_dynamic && !pool.roles.contains(&"broker") && pool_config.remove(key).is_some() {
                property.discard::<()>("cannot be set for dedicated controllers alone: set it for all nodes");
            }
        }
        put(&mut pool.spec, "config", pool_config);
    }
}

fn effective<'a>(chart: &Chart<'a>, pool: &Field<'a>) -> EffectiveProperties<'a> {
    let levels = if chart.is_legacy { vec![pool] } else { vec![&chart.values, pool] };
    let file = pool.at("config").or(chart.at("config"));
    let mut properties = legacy(chart, file.is_set());
    properties.extend(match chart.version {
        Some(FIRST_WITH_OVERRIDES..) => formats::yaml_or_mapping(&file),
        _ => formats::text_or_mapping(&file),
    });
    properties.extend(additions(chart, &levels, file.is_set()));
    for level in &levels {
        let variables = level.at("extraEnvVars").items().into_iter().filter_map(formats::variable);
        properties.extend(variables.filter_map(|variable| applied_variable(chart, variable, file.is_set())));
        report_references(chart, level, file.is_set());
    }

    let mut effective = EffectiveProperties::new();
    for property in properties {
        if let Some(earlier) = effective.get(&property.key).filter(|earlier| earlier.value != property.value)
        {
            earlier.source.report_changed(&format!("overridden by {}", property.source.path));
        }
        effective.insert(property.key.clone(), property);
    }
    effective
}

fn additions<'a>(chart: &Chart<'a>, levels: &[&Field<'a>], has_file: bool) -> Vec<Property<'a>> {
    let mut properties = Vec::new();
    for (key, versions) in ADDITIONS {
        let ignored = match chart.version {
            Some(version) if !versions.contains(&version) => Some(format!("chart {version} ignores {key}")),
            _ if chart.is_legacy => Some(format!("charts before version 24 ignore {key}")),
            _ if has_file && key.starts_with("extra") => {
                Some(format!("the chart ignores {key} when config is set"))
            }
            _ => None,
        };

        for field in levels.iter().map(|level| level.at(key)).filter(Field::is_set) {
            if let Some(reason) = &ignored {
                let reason =
                    format!("{reason}. To apply it, set it in {}", place_for_properties(chart, has_file));
                for property in formats::text_or_mapping(&field) {
                    property.discard::<()>(&reason);
                }
                continue;
            }

            if chart.version.is_none() {
                report_assumed_version(&field, &versions);
            }
            properties.extend(match key {
                "overrideConfiguration" => formats::yaml_or_mapping(&field),
                _ => formats::text_or_mapping(&field),
            });
        }
    }
    properties
}

/// Reports that the field is applied on the assumption that the chart version is in `versions`.
fn report_assumed_version(field: &Field<'_>, versions: &Range<u32>) {
    let other_versions = match (versions.start, versions.end) {
        (FIRST_WITH_ROLES, u32::MAX) => return,
        (first, u32::MAX) => format!("before {first}"),
        (..=FIRST_WITH_ROLES, end) => format!("from {end}"),
        (first, end) => format!("before {first} and from {end}"),
    };
    field.report_changed(&format!(
        "assumed to be in effect, but charts {other_versions} ignore it: pass --chart-version"
    ));
}

/// The image applies `KAFKA_CFG_` variables only if no `server.properties` is mounted. Charts from version 24
/// always mount one.
fn applied_variable<'a>(chart: &Chart<'_>, property: Property<'a>, has_file: bool) -> Option<Property<'a>> {
    if !chart.is_legacy || has_file {
        let reason = format!(
            "charts from version 24 ignore KAFKA_CFG_ variables, as do older ones when config is set. To \
             apply it, set {} in {}",
            property.key,
            place_for_properties(chart, has_file)
        );
        if chart.version.is_none() && !has_file {
            return property.discard(&format!("{reason}. To confirm the version, pass --chart-version"));
        }
        property.source.report_dropped(&reason);
        return None;
    }

    if property.source.at("valueFrom").is_set() {
        return property.discard("its value is not in the input: replace valueFrom with the value");
    }
    if chart.version.is_none() {
        report_assumed_version(&property.source, &(0..FIRST_WITH_ROLES));
    }
    Some(property)
}

/// Reports the ConfigMaps and Secrets that configure the nodes.
fn report_references(chart: &Chart<'_>, level: &Field<'_>, has_file: bool) {
    let copy = format!("copy its properties into {}", place_for_properties(chart, has_file));
    let replace = format!("{copy}, and remove all others, because the ConfigMap replaces them");
    let variables = if chart.is_legacy && !has_file {
        copy.as_str()
    } else {
        "check its variables, except those with the prefix KAFKA_CFG_, which the chart ignores"
    };

    for (key, advice) in [
        ("existingConfigmap", replace.as_str()),
        ("existingSecretConfig", copy.as_str()),
        ("extraEnvVarsCM", variables),
        ("extraEnvVarsSecret", variables),
    ] {
        level.at(key).report_unsupported(&format!(
            "its content is not in the input, and can hold security and retention settings: {advice}"
        ));
    }
}

/// Where this version of the chart accepts further properties.
fn place_for_properties(chart: &Chart<'_>, has_file: bool) -> &'static str {
    match chart.version {
        Some(FIRST_WITH_OVERRIDES..) => "overrideConfiguration",
        _ if has_file => "config",
        _ if chart.is_legacy => "extraEnvVars, with the prefix KAFKA_CFG_",
        Some(_) => "extraConfig",
        None => "extraConfig (overrideConfiguration from chart 32)",
    }
}

/// The properties from the `LEGACY` values. Their chart defaults can delete data and grant access, so the
/// defaults apply only if the chart version is known.
fn legacy<'a>(chart: &Chart<'a>, has_file: bool) -> Vec<Property<'a>> {
    let has_authorizer = chart.at("authorizerClassName").is_set();
    let property = |(name, key): (&str, &str)| {
        let source = chart.at(name);
        let property = |value: &str| Property {
            key: key.to_owned(),
            value: value.trim_start_matches('_').to_owned(),
            source: source.clone(),
        };

        let configured = source.text();
        if !chart.is_legacy || has_file {
            return property(&configured?).discard(&format!(
                "ignored by charts from version 24, and when config is set. To apply it, set \
                 {key} in {}",
                place_for_properties(chart, has_file)
            ));
        }

        // An empty value also replaces the chart's default.
        if source.exists() {
            return configured.as_deref().map(property);
        }

        if LEGACY_REPLICATION.contains(&name) {
            source.report_changed(&format!("{key} follows the number of brokers, instead of the chart's 1"));
            return None;
        }

        let (_, default) = LEGACY_DEFAULTS
            .iter()
            .find(|(legacy_name, _)| *legacy_name == name)
            .filter(|_| has_authorizer || ![ALLOW_EVERYONE, SUPER_USERS].contains(&key))?;
        let outcome = if chart.version.is_some() { "is kept" } else { "is kept only with --chart-version" };
        source.report_changed(&format!("the chart's default, {key}={default}, {outcome}"));
        chart.version.map(|_| property(default))
    };

    LEGACY.into_iter().filter_map(property).collect()
}
