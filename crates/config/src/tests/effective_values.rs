//! An accepted value has the same effect wherever it is set, and an invalid stored value never causes data to
//! be deleted.

use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::*;

use super::key_coverage::{prerequisites, render};
use super::load;
use crate::keys::{self, Key, Scope, Status, Visibility};
use crate::value::{Type, Value};
use crate::*;

/// Valid and invalid sample values of every type, including lists with duplicates.
fn values() -> impl Iterator<Item = &'static str> {
    let samples = include_str!("../../keys/verdicts.tsv").lines().next().unwrap_or_default().split('\t');
    samples.chain(["compact,compact", "delete,compact,delete", "0:1,0:1,1:2", "-5", "9", "1048577", "0.25"])
}

/// The sample values that `key` accepts, deduplicated by parsed value.
fn accepted_values(key: &Key) -> Vec<(&'static str, Value)> {
    let mut samples: Vec<(&str, Value)> = Vec::new();
    for text in values() {
        if let Ok(value) = key.parse(text)
            && samples.iter().all(|(_, other)| *other != value)
        {
            samples.push((text, value));
        }
    }
    samples
}

fn layers<'a>(config: &'a Config, broker: &'a dyn Lookup, cluster: &'a dyn Lookup) -> BrokerLayers<'a> {
    BrokerLayers { broker, cluster, static_settings: &config.settings }
}

#[test]
fn every_accepted_topic_value_takes_effect() {
    let config = Config::default_single_node();
    for key in keys::all(Scope::Topic) {
        for (text, value) in accepted_values(key) {
            let overrides = BTreeMap::from([(key.name, text)]);
            let effective = topic_value(key.name, &config.layers(), &overrides).expect("it is set");
            assert_eq!(key.parse(&effective), Ok(value), "{} = {text:?}", key.name);
        }
    }
}

/// Converts a broker value to the topic property's unit. Hours and minutes become milliseconds, a negative
/// retention becomes -1, and a negative flush interval means never.
fn to_topic_value(key: &str, value: &Value) -> Value {
    let factor = match key.rsplit_once('.') {
        Some((_, "hours")) => 3_600_000,
        Some((_, "minutes")) => 60_000,
        _ => 1,
    };

    match value {
        Value::Number(number) if *number < 0 && key.starts_with("log.retention.") => Value::Number(-1),
        Value::Number(number) if *number < 0 && key.starts_with("log.flush.") => Value::Number(i64::MAX),
        Value::Number(number) => Value::Number(number.saturating_mul(factor)),
        other => other.clone(),
    }
}

#[test]
fn topics_inherit_every_accepted_broker_default() {
    let defaults = Config::default_single_node();
    for topic_key in keys::all(Scope::Topic) {
        for key in topic_key.synonyms.iter().filter_map(|name| keys::broker(name)) {
            for (text, value) in accepted_values(key) {
                let expected = Ok(to_topic_value(key.name, &value));
                let dynamic = BTreeMap::from([(key.name, text)]);
                let effective = |layers: &BrokerLayers<'_>| {
                    topic_key.parse(&topic_value(topic_key.name, layers, &NoConfigs).expect("it is set"))
                };
                let context = format!("{} of {} = {text:?}", topic_key.name, key.name);

                let overrides = vec![(key.name.to_owned(), text.to_owned())];
                if let Ok(loaded) = Config::load(&Sources { overrides, ..Sources::default() }) {
                    let actual = effective(&loaded.config.layers());
                    let has_warning = || {
                        loaded
                            .warnings
                            .iter()
                            .any(|warning| warning.contains(&format!(" for {}: ", key.name)))
                    };
                    assert!(actual == expected || has_warning(), "{context} is {actual:?}");
                }

                if validate_broker_configs(&defaults, &NoConfigs, &NoConfigs, &dynamic, BrokerScope::Cluster)
                    .is_ok()
                {
                    assert_eq!(
                        effective(&layers(&defaults, &NoConfigs, &dynamic)),
                        expected,
                        "{context}, all brokers"
                    );
                    assert_eq!(
                        effective(&layers(&defaults, &dynamic, &NoConfigs)),
                        expected,
                        "{context}, one broker"
                    );
                }
            }
        }
    }
}

/// Maps equivalent values to one canonical value. Many numbers mean unlimited or zero, listener names are
/// case-insensitive, and most lists ignore order and duplicates.
fn canonical(key: &Key, value: &Value) -> Value {
    match value {
        // Defaults to the number of log directories.
        Value::Number(..=0) if key.name == "num.replica.alter.log.dirs.threads" => Value::Number(1),
        // An unknown codec ID means no compression, as in earlier releases.
        Value::Number(5..) if key.name.ends_with(".compression.codec") => Value::Number(0),
        // Clamped to the `i16` that requests use.
        Value::Number(number) if key.name == "default.replication.factor" => {
            Value::Number((*number).clamp(0, i16::MAX.into()))
        }
        Value::Number(number) if *number < 0 && key.name.starts_with("log.flush.") => Value::Number(i64::MAX),
        Value::Number(number) => Value::Number((*number).max(0)),
        Value::List(names) => {
            let is_listener = key.name.contains("listener");
            let names = names.iter().map(|name| if is_listener { name.to_uppercase() } else { name.clone() });
            let distinct: BTreeSet<_> = names.collect();
            Value::List(distinct.into_iter().collect())
        }
        // These prefixes match no key.
        Value::Text(_) if key.name.ends_with(".impl.prefix") => Value::Text(String::new()),
        Value::Text(name) if key.name.contains("inter.broker") => Value::Text(name.to_uppercase()),
        Value::Text(text) => Value::Text(text.trim_end_matches(',').to_owned()),
        other => other.clone(),
    }
}

#[test]
fn different_broker_values_have_different_effects() {
    let mut collisions = Vec::new();
    for key in keys::all(Scope::Broker) {
        let is_in_file = key.visibility != Visibility::DynamicOnly && key.name != "config.providers";
        let is_in_file = is_in_file && !key.is_sensitive();
        if key.status != Status::InUse || !is_in_file {
            continue;
        }

        let mut seen: BTreeMap<String, Value> = BTreeMap::new();
        for (text, value) in accepted_values(key) {
            let settings = [prerequisites(key.name), vec![(key.name, text)]].concat();
            let Ok(config) = load(&settings) else { continue };
            if let Some(other) = seen.insert(render(Ok(config)), value.clone())
                && canonical(key, &value) != canonical(key, &other)
            {
                collisions.push(format!("{}: {value:?} and {other:?}", key.name));
            }
        }
    }

    assert!(collisions.is_empty(), "{}", collisions.join("\n"));
}

/// The `Debug` output without the raw settings, and so without the topic defaults.
fn debug_without_settings(config: Config) -> String {
    format!("{:?}", Config { settings: Settings::default(), ..config })
}

#[test]
fn every_accepted_dynamic_value_takes_effect() {
    let config = Config::default_single_node();
    for key in keys::all(Scope::Broker).filter(|key| key.status == Status::InUse && is_dynamic(key)) {
        for (text, _) in accepted_values(key) {
            let dynamic = BTreeMap::from([(key.name, text)]);
            if validate_broker_configs(&config, &NoConfigs, &NoConfigs, &dynamic, BrokerScope::PerBroker)
                .is_err()
            {
                continue;
            }

            let changed = config.with_dynamic(&NoConfigs, &dynamic).unwrap();
            // Dynamic-only properties cannot be set in a file.
            if key.visibility != Visibility::DynamicOnly && key.name != "cordoned.log.dirs" {
                let configured = load(&[(key.name, text)]).unwrap();
                assert_eq!(
                    debug_without_settings(changed),
                    debug_without_settings(configured),
                    "{} = {text:?}",
                    key.name
                );
            }
        }
    }
}

/// An equivalent spelling of `text`, with extra whitespace, duplicate elements or different case.
fn respell(key: &Key, text: &str, padding: (&str, &str), times: usize) -> String {
    let (before, after) = padding;
    match key.value_type {
        Type::Boolean => format!("{before}{}{after}", text.to_uppercase()),
        Type::List
            if matches!(key.constraint, value::ValueConstraint::List { .. }) && !text.trim().is_empty() =>
        {
            let elements = value::list(text).into_iter().map(|element| format!("{before}{element}{after}"));
            vec![elements.collect::<Vec<_>>().join(","); times].join(",")
        }
        _ => format!("{before}{text}{after}"),
    }
}

proptest! {
    #[test]
    fn equivalent_spellings_parse_to_the_same_value(
        index in any::<prop::sample::Index>(), before in "[ \t]{0,2}", after in "[ \t\n]{0,2}", times in 1..4_usize
    ) {
        let all: Vec<_> = keys::all(Scope::Topic).chain(keys::all(Scope::Broker)).collect();
        let key = *index.get(&all);
        let defaults = Config::default_single_node();
        for (text, value) in accepted_values(key) {
            let variant = respell(key, text, (&before, &after), times);
            prop_assert_eq!(key.parse(&variant), Ok(value.clone()), "{} = {:?}", key.name, variant);

            let normalized = normalize_value(key.scope, key.name, &variant);
            prop_assert_eq!(normalized.trim(), &normalized, "{}", key.name);
            prop_assert!(!has_duplicates(key, &normalized), "{} = {:?}", key.name, normalized);
            prop_assert_eq!(key.parse(&normalized), Ok(value), "{} = {:?}", key.name, normalized);

            if key.scope == Scope::Topic {
                let resolve = |text: &str| TopicConfig::resolve(&defaults.layers(), &BTreeMap::from([(key.name, text)]));
                prop_assert_eq!(resolve(&variant), resolve(text), "{} = {:?}", key.name, variant);
            }
        }
    }
}

#[test]
fn an_invalid_stored_policy_deletes_nothing() {
    let config = load(&[("log.retention.ms", "1000"), ("log.cleanup.policy", "delete")]).unwrap();
    for (key, value) in [
        ("cleanup.policy", "delete,archive"),
        ("retention.ms", "1 week"),
        ("retention.bytes", "1GB"),
        ("unclean.leader.election.enable", "perhaps"),
    ] {
        let overrides = BTreeMap::from([(key, value)]);
        assert_eq!(invalid_stored_values(Scope::Topic, &overrides).len(), 1);
        let resolved = TopicConfig::resolve(&config.layers(), &overrides);
        let deletes =
            resolved.log.delete && (resolved.log.retention_ms >= 0 || resolved.log.retention_bytes >= 0);
        assert!(!deletes || key == "unclean.leader.election.enable" || key == "retention.bytes", "{key}");
        assert!(
            !resolved.unclean_leader_election && resolved.log.retention_bytes == -1 && !resolved.log.compact
        );
    }

    // Invalid cluster-wide defaults, as another release might have written them.
    let cluster = BTreeMap::from([("log.cleanup.policy", "archive"), ("log.retention.ms", "soon")]);
    assert_eq!(invalid_stored_values(Scope::Broker, &cluster).len(), 2);
    let resolved = TopicConfig::resolve(&layers(&config, &NoConfigs, &cluster), &NoConfigs).log;
    assert_eq!((resolved.delete, resolved.compact, resolved.retention_ms), (false, false, -1));

    // A valid value with higher precedence still applies.
    let overrides = BTreeMap::from([("cleanup.policy", "compact"), ("retention.ms", "5")]);
    let resolved = TopicConfig::resolve(&layers(&config, &NoConfigs, &cluster), &overrides).log;
    assert_eq!((resolved.delete, resolved.compact, resolved.retention_ms), (false, true, 5));
    assert!(invalid_stored_values(Scope::Topic, &overrides).is_empty());
}

/// At the topic, cluster and static level.
#[test]
fn a_duplicated_compact_policy_means_compact() {
    let set = |key| BTreeMap::from([(key, "compact,compact")]);
    let config = Config::default_single_node();
    assert!(validate_topic_configs(&config.layers(), &NoConfigs, &set("cleanup.policy")).is_ok());

    for (topic, cluster, file) in [(1, 0, 0), (0, 1, 0), (0, 0, 1)] {
        let pick = |yes: i32, key| if yes == 1 { set(key) } else { BTreeMap::new() };
        let overrides = if file == 1 { vec![("log.cleanup.policy", "compact,compact")] } else { Vec::new() };
        let config = load(&overrides).unwrap();
        let topic = pick(topic, "cleanup.policy");
        let cluster = pick(cluster, "log.cleanup.policy");

        let log = TopicConfig::resolve(&layers(&config, &NoConfigs, &cluster), &topic).log;
        assert_eq!((log.compact, log.delete), (true, false));
    }

    assert_eq!(normalize_value(Scope::Topic, "cleanup.policy", " compact , compact "), "compact");
    assert_eq!(normalize_value(Scope::Topic, "min.insync.replicas", " 1"), "1");
}
