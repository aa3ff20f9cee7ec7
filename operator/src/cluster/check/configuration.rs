//! Checks whether a broker would start with the configuration in the spec. Detecting an invalid configuration
//! here, before anything is changed, keeps the current brokers running.
//!
//! The operator first validates against the broker's property tables from its own release, which cover names,
//! types, ranges and conflicts. Then it checks new properties against a running broker, whose image may be
//! from another release.

use crate::{
    cluster::{
        build::{self, address::Addresses, security::SecurityFile},
        observe::{Observed, pod},
        spec::{Invalid, Node, ValidatedCluster, configuration},
    },
    kafka::{ConfigKind, KafkaError, Pool},
};
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;
use ottla_api::names;
use ottla_client::memo;
use ottla_config::{
    Config, ConfigError, ConfigErrors, NoConfigs, Origin, POLICY_CLASSES, Sources, is_passthrough_key, keys,
};
use std::collections::{BTreeMap, BTreeSet};

/// Validates every node's startup configuration, as the broker would.
///
/// # Errors
/// The first error that the broker would report.
pub fn validate(cluster: &ValidatedCluster) -> Result<(), Invalid> {
    validate_except(cluster, |_| false)
}

/// Validates the last valid spec. It may name a policy class, which an earlier release accepted. That must
/// not stop upkeep, such as the renewal of certificates.
///
/// # Errors
/// The first other error that the broker would report.
pub fn validate_recorded(cluster: &ValidatedCluster) -> Result<(), Invalid> {
    validate_except(
        cluster,
        |error| matches!(error, ConfigError::Invalid { key, .. } if POLICY_CLASSES.contains(&key.as_str())),
    )
}

fn validate_except(
    cluster: &ValidatedCluster,
    is_tolerated: fn(&ConfigError) -> bool,
) -> Result<(), Invalid> {
    let is_valid = |node: &Node| {
        let (sources, security) = files(cluster, node);
        let input = (&sources.text, &sources.environment, &sources.host_name, &security);
        memo::of(input, || load(&sources, &security).is_ok())
    };

    cluster.nodes.iter().filter(|node| !is_valid(node)).try_for_each(|node| {
        let errors = load_node_config(cluster, node).err().map(|errors| errors.0).unwrap_or_default();
        errors
            .into_iter()
            .find(|error| !is_tolerated(error))
            .map_or(Ok(()), |error| Err(to_spec_error(error, node)))
    })
}

/// Loads a node's configuration and security file, as the broker would.
///
/// # Errors
/// All errors that the broker would report.
pub fn load_node_config(cluster: &ValidatedCluster, node: &Node) -> Result<Config, ConfigErrors> {
    let (sources, security) = files(cluster, node);
    load(&sources, &security)
}

fn load(sources: &Sources, security: &str) -> Result<Config, ConfigErrors> {
    Config::load(sources)?.config.with_security(security.as_bytes(), &NoConfigs)
}

/// A node's configuration and its security file.
fn files(cluster: &ValidatedCluster, node: &Node) -> (Sources, String) {
    let sources = Sources {
        text: Some(properties_text(cluster, node)),
        environment: environment(cluster, node),
        host_name: node.name.clone(),
        ..Sources::default()
    };
    (sources, SecurityFile::of(cluster, node).to_string())
}

/// The node's properties file followed by its dynamic properties, so that both are validated together. With a
/// custom image, omits unknown properties, because another release may support them.
fn properties_text(cluster: &ValidatedCluster, node: &Node) -> String {
    let mut filtered_cluster = cluster.clone();
    let mut node = node.clone();
    if cluster.has_custom_image {
        let is_known = |key: &str| {
            keys::broker(key).is_some() || keys::removed(key).is_some() || is_passthrough_key(key)
        };
        filtered_cluster.config.retain(|key, _| is_known(key));
        node.config.retain(|key, _| is_known(key));
    }

    let all = configuration::all_properties(&filtered_cluster, &node);
    let dynamic = all.iter().filter(|(key, value)| configuration::is_applied_dynamically(key, value));
    let dynamic = dynamic.map(|(key, value)| build::properties::line(key, value) + "\n");
    build::properties::build(&filtered_cluster, &node) + &dynamic.collect::<String>()
}

/// The pod's environment, as far as it is known before there is a pod.
fn environment(cluster: &ValidatedCluster, node: &Node) -> Vec<(String, String)> {
    let advertised = build::properties::advertised_listeners(cluster, node, &Addresses::default(), None);
    // A placeholder address.
    let ip_variables =
        [names::HOST_IP, names::POD_IP].map(|name| (name.to_owned(), "2001:db8::1".to_owned()));
    let advertised_variable = (names::ADVERTISED_LISTENERS.to_owned(), advertised);
    let from_spec = node.container().and_then(|c| c.env.as_ref()).into_iter().flatten().chain(&node.pods.env);
    let from_spec =
        from_spec.filter_map(|e| Some((e.name.clone(), e.value.clone().filter(|v| !v.contains("$("))?)));
    [advertised_variable].into_iter().chain(ip_variables).chain(from_spec).collect()
}

fn to_spec_error(error: ConfigError, node: &Node) -> Invalid {
    let field = |origin: &Origin, key: &str| match origin {
        Origin::Environment(name) if name == names::ADVERTISED_LISTENERS => "spec.listeners".to_owned(),
        Origin::Environment(name) if node.pods.env.iter().any(|v| v.name == *name) => {
            format!("spec.nodePools[{}].pods.env[{name}]", node.pool)
        }
        Origin::Environment(name) => format!("spec.nodePools[{}].podOverrides, variable {name}", node.pool),
        _ => configuration::field(node, key),
    };

    let (field, reason) = match &error {
        ConfigError::Unknown { key, origin, suggestion } => {
            let nearest = suggestion.map_or_else(String::new, |name| format!("; did you mean {name}?"));
            (field(origin, key), format!("unknown broker property{nearest}"))
        }
        ConfigError::Removed { key, origin, advice } => {
            (field(origin, key), format!("this property was removed from Kafka: {advice}"))
        }
        ConfigError::Invalid { key, value, reason, origin } => {
            (field(origin, key), format!("{value:?} is not valid: {reason}"))
        }
        other => ("spec.config".to_owned(), other.to_string()),
    };
    Invalid::Spec { field, reason }
}

/// A static property that no node has yet.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct NewProperty {
    field: String,
    key: String,
    value: String,
}

/// The static properties in the spec that no running pod has yet. Empty before the first start, when there is
/// no broker to query and no availability to lose.
pub fn new_properties(cluster: &ValidatedCluster, observed: &Observed) -> BTreeSet<NewProperty> {
    if !observed.pods.iter().any(pod::is_ready) {
        return BTreeSet::new();
    }

    let deployed_lines: Vec<_> = observed
        .config_maps
        .iter()
        .filter_map(|map| map.data.as_ref()?.get(names::CONFIG_FILE))
        .flat_map(|text| text.lines())
        .collect();
    let is_known = |key: &str, value: &str| {
        let line = crate::cluster::build::properties::line(key, value);
        deployed_lines.contains(&line.as_str())
    };

    let entries = |node| {
        configuration::static_properties(cluster, node)
            .into_iter()
            .map(move |(key, value)| (node, key, value))
    };
    let added = cluster.nodes.iter().flat_map(entries).filter(|(_, key, value)| !is_known(key, value));
    let added = added.map(|(node, key, value)| NewProperty {
        field: configuration::field(node, key),
        key: key.to_owned(),
        value: value.to_owned(),
    });
    added.collect()
}

/// Fetches the supported properties and their types from the ready broker with the lowest ID. A broker can
/// describe only its own properties.
///
/// # Errors
/// The request fails.
pub async fn fetch_property_types(
    cluster: &ValidatedCluster,
    observed: &Observed,
    kafka: &Pool,
) -> Result<BTreeMap<String, ConfigKind>, KafkaError> {
    // Check the pod's label, because the pool may only just have been given the broker role.
    let is_broker = |p: &Pod| pod::is_ready(p) && p.labels().contains_key(names::BROKER);
    let ready = |name: &str| observed.pods.iter().any(|p| p.name_any() == names::pod(name) && is_broker(p));
    let Some(node) = cluster.brokers().find(|n| ready(&n.name)) else { return Ok(BTreeMap::new()) };

    let address = names::replication_address(&node.name, &cluster.namespace);
    kafka.admin(&cluster.key(), &address).broker_config_types(node.id.0).await
}

/// Validates new properties against those that the broker supports.
///
/// # Errors
/// The first property that is unknown or has a value of the wrong type.
pub fn validate_types(
    properties: &BTreeSet<NewProperty>,
    keys: &BTreeMap<String, ConfigKind>,
) -> Result<(), Invalid> {
    for NewProperty { field, key, value } in
        properties.iter().filter(|property| !is_passthrough_key(&property.key))
    {
        let invalid = |reason: String| Invalid::Spec { field: field.clone(), reason };
        match keys.get(key) {
            None => return Err(invalid("unknown broker property".to_owned())),
            Some(kind) if !kind.accepts(value) => {
                return Err(invalid(format!("{value:?} is not {}", kind.describe())));
            }
            Some(_) => {}
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::{cluster, validated};
    use serde_json::{Value, json};

    fn validate_spec(change: impl FnOnce(&mut Value)) -> Result<(), String> {
        validate(&validated(&cluster(change), &Observed::default()).unwrap()).map_err(|e| e.to_string())
    }

    fn validate_config(entries: Value) -> Result<(), String> {
        validate_spec(|spec| spec["config"] = entries)
    }

    #[test]
    fn accepts_valid_configurations() {
        assert_eq!(validate_spec(|_| {}), Ok(()));
        assert_eq!(
            validate_config(json!({"num.partitions": 3, "log.retention.ms": -1, "compression.type": "zstd"})),
            Ok(())
        );
        assert_eq!(
            validate_config(
                json!({"listener.name.internal.max.connections": 5, "log.message.format.version": "3.0"})
            ),
            Ok(())
        );

        let hosts = |s: &mut Value| {
            s["listeners"][1]["advertised"] = json!([{"node": 0, "host": "[fd00::1]", "port": 1}]);
        };
        assert_eq!(validate_spec(hosts), Ok(()));

        for type_ in ["internal", "cluster-ip", "nodeport", "pod-ip"] {
            let listener = json!([{"name": "clients", "port": 9092, "type": type_}]);
            assert_eq!(validate_spec(|s| s["listeners"] = listener), Ok(()), "{type_}");
        }
    }

    #[test]
    fn the_examples_pass() {
        for text in [
            include_str!("../../../../examples/kafka-cluster.yaml"),
            include_str!("../../../../examples/clusters/closed.yaml"),
            include_str!("../../../../examples/clusters/one-node.yaml"),
            include_str!("../../../../examples/clusters/controllers-and-brokers.yaml"),
            include_str!("../../../../kind/demo.yaml"),
        ] {
            let mut documents = text.split("\n---\n");
            let mut example: ottla_api::KafkaCluster =
                serde_yaml::from_str(documents.next().unwrap()).unwrap();
            let users = documents.map(serde_yaml::from_str::<ottla_api::KafkaUser>);
            assert!(users.map(Result::unwrap).all(|user| user.spec.cluster == example.name_any()));

            example.metadata.uid = Some("uid".to_owned());
            let example = validated(&example, &Observed::default()).unwrap();
            assert_eq!(validate(&example).map_err(|e| e.to_string()), Ok(()));
        }
    }

    #[test]
    fn errors_name_the_invalid_field() {
        for (entries, expected) in [
            (
                json!({"num.partitions": 0}),
                "spec.config[num.partitions]: \"0\" is not valid: must be at least 1",
            ),
            (json!({"num.partitions": "many"}), "spec.config[num.partitions]: \"many\""),
            (json!({"compression.type": "rar"}), "spec.config[compression.type]: \"rar\""),
            (json!({"num.partition": 3}), "did you mean num.partitions?"),
            (json!({"no.such.key": 1}), "spec.config[no.such.key]: unknown broker property"),
            (
                json!({"zookeeper.connect": "z"}),
                "spec.config[zookeeper.connect]: this property was removed from Kafka",
            ),
            (
                json!({"create.topic.policy.class.name": "a.B"}),
                "spec.config[create.topic.policy.class.name]: \"a.B\" is not valid: Ottla runs no Java plugins",
            ),
            (json!({"log.retention.ms": 0}), "spec.config: log.retention.ms"),
            (
                json!({"broker.heartbeat.interval.ms": 9000}),
                "spec.config: broker.heartbeat.interval.ms must be at most half",
            ),
        ] {
            let error = validate_config(entries).unwrap_err();
            assert!(error.contains(expected), "{error}");
        }
    }

    #[test]
    fn a_recorded_spec_may_name_a_policy_class_but_has_no_other_error() {
        let check = |config: Value| {
            let recorded = validated(&cluster(|spec| spec["config"] = config), &Observed::default());
            validate_recorded(&recorded.unwrap()).is_ok()
        };
        assert!(check(json!({"create.topic.policy.class.name": "a.B"})));
        assert!(!check(json!({"create.topic.policy.class.name": "a.B", "num.partitions": 0})));
    }

    #[test]
    fn validates_environment_variables_unless_they_reference_others() {
        let variable = |name: &str, value: &str| {
            let container = json!({"name": "broker", "env": [{"name": name, "value": value}]});
            validate_spec(|s| {
                s["nodePools"][0]["podOverrides"] = json!({"spec": {"containers": [container]}});
            })
        };

        let error = variable("KAFKA_NUM_PARTITIONS", "0").unwrap_err();
        assert!(
            error.starts_with("spec.nodePools[main].podOverrides, variable KAFKA_NUM_PARTITIONS: "),
            "{error}"
        );
        assert_eq!(variable("KAFKA_NUM_PARTITIONS", "$(COUNT)"), Ok(()));
        assert_eq!(variable("RUST_LOG", "debug"), Ok(()));
    }

    #[test]
    fn a_custom_image_allows_unknown_properties_but_not_invalid_values() {
        let with_custom_image = |entries: Value| {
            validate_spec(|s| {
                s["image"] = json!("registry.example/ottla-broker:9");
                s["config"] = entries;
            })
        };
        assert_eq!(with_custom_image(json!({"key.of.the.future": 1})), Ok(()));
        assert!(with_custom_image(json!({"num.partitions": 0})).is_err());
    }

    fn validate_property(key: &str, value: &str) -> Result<(), String> {
        let keys = BTreeMap::from([
            ("num.partitions".to_owned(), ConfigKind::Int),
            ("log.retention.ms".to_owned(), ConfigKind::Long),
            ("auto.create.topics.enable".to_owned(), ConfigKind::Boolean),
            ("log.cleaner.min.cleanable.ratio".to_owned(), ConfigKind::Double),
            ("log.cleanup.policy".to_owned(), ConfigKind::Other),
        ]);
        validate_types(
            &BTreeSet::from([NewProperty {
                field: format!("spec.config[{key}]"),
                key: key.to_owned(),
                value: value.to_owned(),
            }]),
            &keys,
        )
        .map_err(|e| e.to_string())
    }

    #[test]
    fn accepts_values_of_the_right_type() {
        for (key, value) in [
            ("num.partitions", "3"),
            ("log.retention.ms", "-1"),
            ("auto.create.topics.enable", "TRUE"),
            ("log.cleaner.min.cleanable.ratio", "0.5"),
            ("log.cleanup.policy", "anything"),
            ("listener.name.internal.max.connections", "5"),
        ] {
            assert_eq!(validate_property(key, value), Ok(()), "{key}");
        }
    }

    #[test]
    fn rejects_unknown_properties_and_values_of_the_wrong_type() {
        for (key, value, expected) in [
            ("no.such.key", "1", "spec.config[no.such.key]: unknown broker property"),
            ("num.partitions", "many", "spec.config[num.partitions]: \"many\" is not a 32-bit integer"),
            (
                "num.partitions",
                "9999999999",
                "spec.config[num.partitions]: \"9999999999\" is not a 32-bit integer",
            ),
            (
                "auto.create.topics.enable",
                "1",
                "spec.config[auto.create.topics.enable]: \"1\" is not true or false",
            ),
        ] {
            assert_eq!(validate_property(key, value), Err(expected.to_owned()));
        }
    }
}
