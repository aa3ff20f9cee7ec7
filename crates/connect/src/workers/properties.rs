//! Builds the workers' properties file.

use crate::certificates::{KEYSTORE_FILE, STORE_PASSWORD, TRUSTSTORE_FILE};
use kube::ResourceExt;
use ottla_api::{
    KafkaConnect,
    connect::{
        KafkaConnectSpec,
        names::{self, OPERATOR_DIRECTORY, REST_PORT, SECRETS_DIRECTORY, USER_DIRECTORY},
        properties::CLIENT_PREFIXES,
    },
};
use ottla_properties::Charset;
use std::collections::BTreeMap;

/// Environment variable: the name of the worker's pod.
pub const POD_NAME: &str = "OTTLA_POD_NAME";

/// The plugin directories of Strimzi's, Debezium's and Confluent's images. The launch script drops those
/// that the image lacks.
pub const IMAGE_PLUGIN_PATH: &str =
    "/opt/kafka/plugins,/kafka/connect,/usr/share/java,/usr/share/confluent-hub-components";

const DEFAULTS: [(&str, &str); 5] = [
    ("key.converter", "org.apache.kafka.connect.json.JsonConverter"),
    ("value.converter", "org.apache.kafka.connect.json.JsonConverter"),
    ("plugin.path", IMAGE_PLUGIN_PATH),
    // The tasks of a worker that has left stay unassigned for this long, even if it returns.
    ("scheduled.rebalance.max.delay.ms", "0"),
    // A sink's lag only changes with a commit.
    ("offset.flush.interval.ms", "10000"),
];

pub type Properties = BTreeMap<String, String>;

/// The properties of a validated spec. `client` has the settings for the connection to Kafka.
pub fn build(connect: &KafkaConnect, spec: &KafkaConnectSpec, client: &Properties) -> Properties {
    let mut properties = Properties::from(DEFAULTS.map(|(key, value)| (key.to_owned(), value.to_owned())));
    properties.extend(spec.config.rendered().unwrap_or_default());

    let topics = connect.storage_topics();
    set(&mut properties, "group.id", connect.group_id());
    set(&mut properties, "config.storage.topic", topics.configs);
    set(&mut properties, "offset.storage.topic", topics.offsets);
    set(&mut properties, "status.storage.topic", topics.status);
    if !spec.plugins.is_empty() {
        prepend(&mut properties, "plugin.path", &format!("{OPERATOR_DIRECTORY}/plugins"));
    }

    for prefix in [""].into_iter().chain(CLIENT_PREFIXES) {
        properties.extend(client.iter().map(|(key, value)| (format!("{prefix}{key}"), value.clone())));
    }
    add_rest_api(&mut properties, connect);
    add_config_providers(&mut properties, spec);
    properties
}

/// The directories that the provider `dir` may read. A worker does not start if one of them is missing.
pub fn readable_directories(spec: &KafkaConnectSpec) -> Vec<&str> {
    let secrets = (!spec.secrets.is_empty()).then_some(SECRETS_DIRECTORY);
    let volumes = spec.pods.volumes.iter().map(|volume| volume.mount_path.as_str());
    [USER_DIRECTORY].into_iter().chain(secrets).chain(volumes).collect()
}

/// Renders a Java properties file.
pub fn render(properties: &Properties) -> String {
    ottla_properties::render(properties, Charset::Ascii)
}

fn add_rest_api(properties: &mut Properties, connect: &KafkaConnect) {
    let namespace = connect.namespace().unwrap_or_default();
    let host = names::pod_host(&format!("${{env:{POD_NAME}}}"), &connect.name_any(), &namespace);
    set(properties, "listeners", format!("https://:{REST_PORT}"));
    set(properties, "rest.advertised.listener", "https");
    set(properties, "rest.advertised.host.name", host);
    // This removes the API for log levels.
    set(properties, "admin.listeners", "");

    set(properties, "listeners.https.ssl.client.auth", "required");
    for (store, file) in [("keystore", KEYSTORE_FILE), ("truststore", TRUSTSTORE_FILE)] {
        let prefix = format!("listeners.https.ssl.{store}");
        set(properties, &format!("{prefix}.type"), "PKCS12");
        set(properties, &format!("{prefix}.location"), format!("{OPERATOR_DIRECTORY}/tls/{file}"));
        set(properties, &format!("{prefix}.password"), STORE_PASSWORD);
    }
}

fn add_config_providers(properties: &mut Properties, spec: &KafkaConnectSpec) {
    const PACKAGE: &str = "org.apache.kafka.common.config.provider";
    let variables = spec.pods.env.iter().map(|variable| variable.name.as_str());
    let variables = Vec::from_iter([POD_NAME].into_iter().chain(variables));

    prepend(properties, "config.providers", "dir");
    set(properties, "config.providers.dir.class", format!("{PACKAGE}.DirectoryConfigProvider"));
    set(properties, "config.providers.dir.param.allowed.paths", readable_directories(spec).join(","));

    prepend(properties, "config.providers", "env");
    set(properties, "config.providers.env.class", format!("{PACKAGE}.EnvVarConfigProvider"));
    set(properties, "config.providers.env.param.allowlist.pattern", variables.join("|"));
}

fn set(properties: &mut Properties, key: &str, value: impl Into<String>) {
    properties.insert(key.to_owned(), value.into());
}

/// Adds an item to a list. Kafka rejects lists with duplicates or empty items.
fn prepend(properties: &mut Properties, key: &str, item: &str) {
    let list = properties.entry(key.to_owned()).or_default();
    let others = list.split(',').map(str::trim).filter(|other| !other.is_empty() && *other != item);
    *list = Vec::from_iter([item].into_iter().chain(others)).join(",");
}
