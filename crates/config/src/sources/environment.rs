//! Settings from environment variables, named as for Kafka's container images: `KAFKA_LOG_RETENTION_MS` is
//! `log.retention.ms`, `__` is an underscore and `___` is a dash.

use crate::storage::remote_storage;
use crate::{Settings, keys};

/// The classification of an environment variable.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum EnvironmentSetting {
    /// Sets this property.
    Key(String),
    /// Looks like a setting, but this property does not exist.
    Unknown(String),
    /// Not a setting.
    Unrelated,
}

/// Variables that images, start scripts and tools read themselves.
const UNRELATED: [&str; 15] = [
    "KAFKA_CLUSTER_ID",
    "KAFKA_DEBUG",
    "KAFKA_GC_LOG_OPTS",
    "KAFKA_HEAP_OPTS",
    "KAFKA_HOME",
    "KAFKA_JVM_PERFORMANCE_OPTS",
    "KAFKA_KRAFT_CLUSTER_ID",
    "KAFKA_OPTS",
    "KAFKA_VERSION",
    "KAFKA_CLASSPATH",
    "KAFKA_USER",
    "KAFKA_GROUP",
    "KAFKA_MODE",
    "KAFKA_TOOLS_LOG4J_LOGLEVEL",
    "KAFKA_ENABLE_KRAFT",
];
const UNRELATED_PREFIXES: [&str; 3] = ["KAFKA_LOG4J_", "KAFKA_JMX_", "KAFKA_DEBUG_"];

/// The cluster ID to format empty directories with, from the variables that Kafka's images use.
pub(crate) fn cluster_id(environment: &[(String, String)]) -> Option<&str> {
    let names = ["CLUSTER_ID", "KAFKA_CLUSTER_ID", "KAFKA_KRAFT_CLUSTER_ID"];
    names.iter().find_map(|name| variable(environment, name))
}

/// The cluster ID that the log directories must have.
pub(crate) fn expected_cluster_id(environment: &[(String, String)]) -> Option<&str> {
    variable(environment, "OTTLA_CLUSTER_ID")
}

/// Which of Ottla's container images this process runs in: `broker` or `dev`.
pub(crate) fn container(environment: &[(String, String)]) -> Option<&str> {
    variable(environment, "OTTLA_CONTAINER")
}

pub(crate) fn variable<'a>(environment: &'a [(String, String)], variable_name: &str) -> Option<&'a str> {
    let entry = environment.iter().find(|(name, value)| name == variable_name && !value.is_empty());
    entry.map(|(_, value)| value.as_str())
}

/// Classifies a variable. `prefixes` has the settings that define plugin prefixes.
pub(crate) fn setting(variable: &str, value: &str, prefixes: &Settings) -> EnvironmentSetting {
    let Some(rest) = variable.strip_prefix("KAFKA_") else { return EnvironmentSetting::Unrelated };
    if is_unrelated(variable, value) || rest.is_empty() {
        return EnvironmentSetting::Unrelated;
    }

    let key = key_of(rest);
    let is_known = |key: &str| is_known(key) || remote_storage::is_plugin_key(prefixes, key);
    if is_known(&key) {
        return EnvironmentSetting::Key(key);
    }

    // Some images put CFG_ before every key.
    match key.strip_prefix("cfg.") {
        Some(inner) if is_known(inner) => EnvironmentSetting::Key(inner.to_owned()),
        _ if is_service_link(rest) => EnvironmentSetting::Unrelated,
        _ => EnvironmentSetting::Unknown(key),
    }
}

fn is_known(key: &str) -> bool {
    keys::broker(key).is_some()
        || keys::removed(key).is_some()
        || keys::is_passthrough_key(key)
        || crate::security::key_checks::misspells_client_auth(key)
}

/// Replaces in the same order as Kafka's image, which determines how runs of underscores are read.
fn key_of(rest: &str) -> String {
    rest.to_lowercase().replace('_', ".").replace("...", "-").replace("..", "_")
}

fn is_unrelated(variable: &str, value: &str) -> bool {
    UNRELATED.contains(&variable)
        || UNRELATED_PREFIXES.iter().any(|prefix| variable.starts_with(prefix))
        // A Kubernetes Service named kafka injects KAFKA_PORT=tcp://10.0.0.1:9092 into every pod.
        || (variable.ends_with("_PORT") && (value.starts_with("tcp://") || value.starts_with("udp://")))
}

/// For a Service `kafka-x`, Kubernetes injects KAFKA_X_SERVICE_HOST, KAFKA_X_SERVICE_PORT(_NAME) and
/// KAFKA_X_PORT….
fn is_service_link(rest: &str) -> bool {
    let rest = format!("_{rest}");
    rest.ends_with("_SERVICE_HOST")
        || rest.contains("_SERVICE_PORT")
        || rest.split_once("_PORT_").is_some_and(|(_, tail)| {
            let mut parts = tail.split('_');
            parts.next().is_some_and(|port| port.parse::<u16>().is_ok())
                && parts.next().is_some_and(|protocol| matches!(protocol, "TCP" | "UDP" | "SCTP"))
        })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn setting(variable: &str, value: &str) -> EnvironmentSetting {
        super::setting(variable, value, &Settings::default())
    }

    fn key(variable: &str) -> EnvironmentSetting {
        setting(variable, "x")
    }

    #[test]
    fn maps_variables_to_properties_like_kafkas_images() {
        for (variable, expected) in [
            ("KAFKA_BROKER_ID", "broker.id"),
            ("KAFKA_ADVERTISED_LISTENERS", "advertised.listeners"),
            ("KAFKA_AUTO_CREATE_TOPICS_ENABLE", "auto.create.topics.enable"),
            ("KAFKA_CFG_NODE_ID", "node.id"),
            ("KAFKA_LISTENER_NAME_MY__NAME_SSL_X", "listener.name.my_name.ssl.x"),
            ("KAFKA_LISTENER_NAME_MY___NAME_SSL_X", "listener.name.my-name.ssl.x"),
            ("KAFKA_ZOOKEEPER_CONNECT", "zookeeper.connect"),
        ] {
            assert_eq!(key(variable), EnvironmentSetting::Key(expected.into()), "{variable}");
        }
    }

    #[test]
    fn ignores_script_and_kubernetes_variables() {
        for variable in [
            "PATH",
            "KAFKA_HEAP_OPTS",
            "KAFKA_JMX_PORT",
            "KAFKA_LOG4J_ROOT_LOGLEVEL",
            "KAFKA_SERVICE_HOST",
            "KAFKA_SERVICE_PORT",
            "KAFKA_SERVICE_PORT_TCP_CLIENT",
            "KAFKA_PORT_9092_TCP",
            "KAFKA_PORT_9092_TCP_ADDR",
            "KAFKA_0_INTERNAL_PORT_9092_TCP_PROTO",
        ] {
            assert_eq!(key(variable), EnvironmentSetting::Unrelated, "{variable}");
        }

        assert_eq!(setting("KAFKA_PORT", "tcp://10.96.0.1:9092"), EnvironmentSetting::Unrelated);
        assert_eq!(setting("KAFKA_CONTROLLER_PORT", "tcp://10.96.0.1:9092"), EnvironmentSetting::Unrelated);
        assert_eq!(key("KAFKA_NO_SUCH_KEY"), EnvironmentSetting::Unknown("no.such.key".into()));
    }
}
