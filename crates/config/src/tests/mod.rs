//! Tests of loading and validating a configuration, and their shared fixtures.

mod dynamic_changes;
mod effective_values;
mod files;
mod kafka_validation;
mod key_coverage;
mod layering;
mod reference_page;
mod safe_defaults;
mod topic_configs;

use std::collections::BTreeMap;

use crate::keys::{DefaultValue, Scope, Status};
use crate::*;

pub(super) fn load(overrides: &[(&str, &str)]) -> Result<Config, String> {
    Config::from_overrides(overrides).map_err(|errors| errors.to_string())
}

fn error(overrides: &[(&str, &str)]) -> String {
    load(overrides).map(|config| format!("{config:?}")).expect_err("the config is invalid")
}

pub(super) fn listener_strings(listeners: &[Listener]) -> Vec<String> {
    listeners.iter().map(ToString::to_string).collect()
}

fn pairs(pairs: &[(&str, &str)]) -> Vec<(String, String)> {
    pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
}

pub(super) fn from_file(content: &str, environment: &[(&str, &str)]) -> Result<LoadedConfig, ConfigErrors> {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("server.properties");
    std::fs::write(&file, content).unwrap();
    let environment = pairs(environment);
    Config::load(&Sources { file: Some(file), environment, host_name: "host".into(), ..Sources::default() })
}

fn from_environment(environment: &[(&str, &str)]) -> Result<LoadedConfig, ConfigErrors> {
    let environment = pairs(environment);
    Config::load(&Sources { environment, host_name: "host".into(), ..Sources::default() })
}

#[test]
fn defaults_to_a_single_node_on_localhost() {
    let config = Config::default_single_node();
    assert_eq!(config.node_id, 1);
    assert_eq!(config.roles, Roles { broker: true, controller: true });
    assert_eq!(listener_strings(&config.listeners), ["PLAINTEXT://:9092", "CONTROLLER://localhost:9093"]);
    assert_eq!(listener_strings(&config.advertised_listeners), ["PLAINTEXT://localhost:9092"]);
    assert_eq!(listener_strings(&config.advertised_controller_listeners), ["CONTROLLER://localhost:9093"]);
    assert_eq!(config.log_dirs, [PathBuf::from("data")]);
    assert_eq!(config.metadata_log_dir, PathBuf::from("data"));
    assert!(config.format_if_empty);
}

#[test]
fn the_default_controller_port_avoids_configured_listeners() {
    let config = Config::from_overrides(&[
        ("listeners", "PLAINTEXT://:9093, OTHER://:9094"),
        ("listener.security.protocol.map", "PLAINTEXT:PLAINTEXT,OTHER:PLAINTEXT"),
    ])
    .unwrap();
    assert_eq!(listener_strings(&config.advertised_controller_listeners), ["CONTROLLER://localhost:9095"]);
    assert_eq!(config.quorum.bootstrap_servers, [("localhost".to_owned(), 9095)]);
}

pub(super) const KAFKA_SAMPLE_PROPERTIES: &str = "
# The file that comes with Kafka 4
process.roles=broker,controller
node.id=7
controller.quorum.bootstrap.servers=localhost:9093
listeners=PLAINTEXT://:9092,CONTROLLER://:9093
inter.broker.listener.name=PLAINTEXT
advertised.listeners=PLAINTEXT://localhost:9092,CONTROLLER://localhost:9093
controller.listener.names=CONTROLLER
listener.security.protocol.map=CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,SSL:SSL,SASL_PLAINTEXT:SASL_PLAINTEXT,SASL_SSL:SASL_SSL
num.network.threads=3
num.io.threads=8
socket.send.buffer.bytes=102400
log.dirs=/tmp/kraft-combined-logs,/tmp/more
num.partitions=3
offsets.topic.replication.factor=1
transaction.state.log.replication.factor=1
log.retention.hours=168
log.segment.bytes=1073741824
";

#[test]
fn reads_the_properties_file_of_kafkas_distribution() {
    let LoadedConfig { config, warnings } = from_file(KAFKA_SAMPLE_PROPERTIES, &[]).unwrap();
    assert_eq!((config.node_id, config.topics.num_partitions), (7, 3));
    assert_eq!(config.log_dirs, [PathBuf::from("/tmp/kraft-combined-logs"), PathBuf::from("/tmp/more")]);
    assert_eq!(config.metadata_log_dir, PathBuf::from("/tmp/kraft-combined-logs"));
    assert_eq!(listener_strings(&config.listeners), ["PLAINTEXT://:9092", "CONTROLLER://:9093"]);
    assert_eq!(config.quorum.bootstrap_servers, [("localhost".to_owned(), 9093)]);
    assert!(!config.format_if_empty);
    let warned = |key: &str| warnings.iter().any(|warning| warning.contains(&format!("{key} has no effect")));
    assert_eq!(config.transaction_coordinator.replication_factor, 1);
    assert!(!warned("node.id") && !warned("log.retention.hours"), "{warnings:?}");
}

#[test]
fn reads_a_static_quorum_file_with_broker_id() {
    let file = "process.roles=broker,controller\nbroker.id=3\ncontroller.quorum.voters=3@localhost:19093\n\
        listeners=PLAINTEXT://:19092,CONTROLLER://:19093\ncontroller.listener.names=CONTROLLER\n";
    let config = from_file(file, &[]).unwrap().config;
    assert_eq!(config.node_id, 3);
    assert_eq!(config.quorum.voters, [Voter { id: 3, host: "localhost".into(), port: 19093 }]);
    assert_eq!(listener_strings(&config.advertised_listeners), ["PLAINTEXT://host:19092"]);
    assert_eq!(listener_strings(&config.advertised_controller_listeners), ["CONTROLLER://localhost:19093"]);
    assert_eq!(config.log_dirs, [PathBuf::from("/tmp/kafka-logs")]);
}

#[test]
fn a_zookeeper_property_fails_with_migration_advice() {
    let errors = from_file("broker.id=0\n\nzookeeper.connect=localhost:2181\n", &[]).unwrap_err().to_string();
    assert!(errors.contains("server.properties:3: zookeeper.connect is no longer supported"), "{errors}");
    for advice in ["process.roles", "node.id", "controller.quorum"] {
        assert!(errors.contains(advice), "{errors}");
    }

    let errors = from_environment(&[("KAFKA_ZOOKEEPER_CONNECT", "zk:2181")]).unwrap_err().to_string();
    assert!(errors.contains("KAFKA_ZOOKEEPER_CONNECT"), "{errors}");
}

#[test]
fn reads_docker_compose_variables() {
    let LoadedConfig { config, warnings } = from_environment(&[
        ("KAFKA_BROKER_ID", "5"),
        ("KAFKA_LISTENERS", "INTERNAL://0.0.0.0:29092,EXTERNAL://0.0.0.0:9092"),
        ("KAFKA_ADVERTISED_LISTENERS", "INTERNAL://kafka:29092,EXTERNAL://localhost:9092"),
        ("KAFKA_LISTENER_SECURITY_PROTOCOL_MAP", "INTERNAL:PLAINTEXT,EXTERNAL:PLAINTEXT"),
        ("KAFKA_INTER_BROKER_LISTENER_NAME", "INTERNAL"),
        ("KAFKA_AUTO_CREATE_TOPICS_ENABLE", "false"),
        ("KAFKA_HEAP_OPTS", "-Xmx1G"),
        ("KAFKA_PORT", "tcp://10.0.0.1:9092"),
        ("KAFKA_CREATE_TOPICS", "a:1:1"),
        ("CLUSTER_ID", "MkU3OEVBNTcwNTJENDM2Qk"),
    ])
    .unwrap();

    assert_eq!(config.node_id, 5);
    assert_eq!(
        listener_strings(&config.advertised_listeners),
        ["INTERNAL://kafka:29092", "EXTERNAL://localhost:9092"]
    );
    assert_eq!(listener_strings(&config.advertised_controller_listeners), ["CONTROLLER://localhost:9093"]);
    assert!(!config.topics.auto_create);
    assert_eq!(config.cluster_id.as_deref(), Some("MkU3OEVBNTcwNTJENDM2Qk"));
    assert!(config.format_if_empty);
    assert_eq!(
        warnings,
        ["environment variable KAFKA_CREATE_TOPICS is ignored: unknown property create.topics"]
    );
}

#[test]
fn ottla_cluster_id_does_not_enable_formatting() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("server.properties");
    std::fs::write(&file, "process.roles=broker,controller\nnode.id=1\ncontroller.quorum.bootstrap.servers=a:1\ncontroller.listener.names=CONTROLLER\nlisteners=PLAINTEXT://:9092,CONTROLLER://:9093\n").unwrap();
    let loaded = |variables: &[(&str, &str)]| {
        let environment =
            variables.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
        Config::load(&Sources { file: Some(file.clone()), environment, ..Sources::default() }).unwrap().config
    };

    let expected = loaded(&[("OTTLA_CLUSTER_ID", "a")]);
    assert_eq!((expected.cluster_id.as_deref(), expected.format_if_empty), (Some("a"), false));
    let formatted = loaded(&[("OTTLA_CLUSTER_ID", "a"), ("CLUSTER_ID", "b")]);
    assert_eq!((formatted.cluster_id.as_deref(), formatted.format_if_empty), (Some("b"), true));

    let is_run_by_operator = [expected, formatted, loaded(&[])].map(|config| config.is_run_by_operator());
    assert_eq!(is_run_by_operator, [true, false, false]);
}

#[test]
fn precedence_is_command_line_then_environment_then_file() {
    let partitions = |environment: &[(&str, &str)], overrides: &[(&str, &str)]| {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("server.properties");
        std::fs::write(&file, "num.partitions=2\nnum.partitions=3\n").unwrap();
        let environment = pairs(environment);
        let overrides = pairs(overrides);
        let sources = Sources {
            file: Some(file),
            environment,
            overrides,
            host_name: "host".into(),
            ..Sources::default()
        };
        Config::load(&sources).unwrap().config.topics.num_partitions
    };

    assert_eq!(partitions(&[], &[]), 3);
    assert_eq!(partitions(&[("KAFKA_NUM_PARTITIONS", "4")], &[]), 4);
    assert_eq!(partitions(&[("KAFKA_NUM_PARTITIONS", "4")], &[("num.partitions", "5")]), 5);
}

#[test]
fn errors_name_the_property_and_its_origin() {
    let text = "num.partition=3\n\nlog.segment.bytes=12\nnum.partitions=x\n";
    let errors = from_file(text, &[]).unwrap_err();
    assert_eq!(errors.0.len(), 2, "an unknown property is not an error: {errors}");

    // Validate-only mode also reports unknown properties.
    let sources = Sources { text: Some(text.into()), ..Sources::default() };
    let errors = Config::load(&sources).unwrap_err();
    let lines: Vec<_> = errors.to_string().lines().map(str::to_owned).collect();
    assert_eq!(lines.len(), 3, "{lines:?}");
    let expected = [
        "server.properties:3: invalid value \"12\" for log.segment.bytes: must be at least 1048576",
        "server.properties:1: unknown property num.partition; did you mean num.partitions?",
        "server.properties:4: invalid value \"x\" for num.partitions: must be a whole number from -2147483648 to 2147483647",
    ];
    for (line, expected) in lines.iter().zip(expected) {
        assert!(line.ends_with(expected), "{line}");
    }

    assert!(error(&[("compression.type", "lzo")]).contains("must be one of gzip, lz4, producer"));
    assert!(error(&[("auto.create.topics.enable", "yes")]).contains("must be true or false"));
    assert!(error(&[("log.cleanup.policy", "delete,purge")]).contains("purge is not one of compact, delete"));
    assert!(error(&[("log.cleaner.min.cleanable.ratio", "1.5")]).contains("must be from 0 to 1"));

    assert!(from_file("a=\\u12", &[]).unwrap_err().to_string().contains("server.properties: line 1"));
    let missing = Sources { file: Some("/nowhere/server.properties".into()), ..Sources::default() };
    assert!(Config::load(&missing).unwrap_err().to_string().starts_with("/nowhere/server.properties: "));
}

#[test]
fn rejects_conflicting_properties() {
    let node = [
        ("process.roles", "broker,controller"),
        ("node.id", "1"),
        ("controller.listener.names", "CONTROLLER"),
        ("listeners", "PLAINTEXT://:9092,CONTROLLER://:9093"),
        ("controller.quorum.bootstrap.servers", "localhost:9093"),
    ];
    let with = |changes: &[(&str, &str)]| {
        let mut all: BTreeMap<_, _> = node.into_iter().collect();
        all.extend(changes.iter().copied());
        let all: Vec<_> = all.into_iter().filter(|(_, value)| *value != "-").collect();
        load(&all).map(|_| "accepted".to_owned()).unwrap_or_else(|error| error)
    };

    assert_eq!(with(&[]), "accepted");
    for (changes, expected) in [
        (&[("node.id", "-")][..], "node.id is required"),
        (&[("node.id", "-1")], "at least 0"),
        (&[("broker.id", "2")], "node.id and broker.id are synonyms but have different values"),
        (&[("node.id", "-"), ("broker.id", "-1")], "IDs are not generated"),
        (&[("process.roles", "broker")], "CONTROLLER must not be in listeners"),
        (
            &[
                ("process.roles", "broker"),
                ("listeners", "PLAINTEXT://:9092"),
                ("controller.quorum.voters", "1@a:1,2@b:1"),
            ],
            "node 1 is listed as a voter, so process.roles must contain controller",
        ),
        (&[("process.roles", "controller")], "only controller listeners"),
        (&[("process.roles", "king")], "king is not one of broker, controller"),
        (&[("controller.listener.names", "-")], "controller.listener.names is required"),
        (&[("controller.listener.names", "CONTROLLER,OTHER")], "OTHER is not defined in listeners"),
        (&[("controller.listener.names", "CONTROLLER,PLAINTEXT")], "inter-broker listener"),
        (&[("controller.quorum.bootstrap.servers", "-")], "controller.quorum.bootstrap.servers (or"),
        (&[("controller.quorum.bootstrap.servers", "localhost")], "list of HOST:PORT"),
        (
            &[("controller.quorum.voters", "2@localhost:9093")],
            "node 1 is a controller but is not listed as a voter",
        ),
        (&[("controller.quorum.voters", "1@a:1,1@b:1")], "node 1 is listed twice"),
        (&[("controller.quorum.voters", "localhost:9093")], "list of ID@HOST:PORT"),
        (&[("listeners", "PLAINTEXT://:9092,CONTROLLER://:9092")], "have the same port"),
        (&[("listeners", "PLAINTEXT://0.0.0.0:9092,CONTROLLER://:9093")], "set advertised.listeners"),
        (&[("advertised.listeners", "PLAINTEXT://0.0.0.0:9092")], "cannot connect to 0.0.0.0"),
        (&[("advertised.listeners", "OUTSIDE://a:1")], "no security protocol for listener OUTSIDE"),
        (
            &[("listeners", "SSL://:9092,CONTROLLER://:9093"), ("security.inter.broker.protocol", "SSL")],
            "listener SSL uses TLS but has no certificate",
        ),
        (&[("listeners", "SASL_SSL://:9092,CONTROLLER://:9093")], "which is not advertised"),
        (
            &[("inter.broker.listener.name", "INSIDE")],
            "inter.broker.listener.name is INSIDE, which is not advertised",
        ),
        (
            &[("inter.broker.listener.name", "PLAINTEXT"), ("security.inter.broker.protocol", "PLAINTEXT")],
            "set only one",
        ),
        (&[("listener.security.protocol.map", "PLAINTEXT:PLAINTEXT")], "add CONTROLLER:PLAINTEXT"),
        (&[("listener.security.protocol.map", "PLAINTEXT:TLS")], "is not a security protocol"),
        (&[("log.retention.ms", "0")], "must not be 0"),
        (&[("queued.max.request.bytes", "1000")], "socket.request.max.bytes"),
        (&[("max.connections.per.ip", "0")], "max.connections.per.ip.overrides"),
        (&[("max.connections.per.ip.overrides", "localhost")], "list of address:limit"),
        (&[("ottla.http.listener", "here")], "HOST:PORT"),
        (&[("ottla.admin.listener", "there")], "HOST:PORT"),
        (&[("ottla.admin.listener", ":9405")], "needs ottla.admin.tls.certificate.path"),
    ] {
        let message = with(changes);
        assert!(message.contains(expected), "{changes:?}: {message}");
    }
}

#[test]
fn single_node_defaults_keep_explicit_settings() {
    let config =
        load(&[("listeners", "PLAINTEXT://127.0.0.1:0"), ("log.dir", "/data"), ("node.id", "9")]).unwrap();
    assert_eq!(
        listener_strings(&config.listeners),
        ["PLAINTEXT://127.0.0.1:0", "CONTROLLER://localhost:9093"]
    );
    assert_eq!(listener_strings(&config.advertised_listeners), ["PLAINTEXT://127.0.0.1:0"]);
    assert_eq!((config.node_id, config.log_dirs), (9, vec![PathBuf::from("/data")]));

    let config = load(&[("listeners", "PLAINTEXT://:1,CONTROLLER://127.0.0.1:2")]).unwrap();
    assert_eq!(listener_strings(&config.advertised_controller_listeners), ["CONTROLLER://127.0.0.1:2"]);
    assert_eq!(config.quorum.bootstrap_servers, [("127.0.0.1".to_owned(), 2)]);
    assert_eq!(config.settings.text("offsets.topic.replication.factor"), Some("1"));
}

#[test]
fn warns_about_removed_and_unimplemented_properties() {
    let environment = [("KAFKA_INTER_BROKER_PROTOCOL_VERSION", "3.3"), ("KAFKA_BACKGROUND_THREADS", "2")];
    let warnings = from_environment(&environment).unwrap().warnings.join("\n");
    assert!(warnings.contains("inter.broker.protocol.version is ignored: "), "{warnings}");
    assert!(warnings.contains("background.threads has no effect"), "{warnings}");
}

#[test]
fn keeps_plugin_settings_with_a_warning() {
    let LoadedConfig { config, warnings } =
        from_file(&format!("{KAFKA_SAMPLE_PROPERTIES}listener.name.plaintext.sasl.x=y\n"), &[]).unwrap();
    assert_eq!(config.settings.text("listener.name.plaintext.sasl.x"), Some("y"));
    assert!(warnings.iter().any(|warning| warning.contains("listener.name.plaintext.sasl.x")));
}

#[test]
fn the_catalog_is_complete_and_all_defaults_are_valid() {
    assert_eq!(keys::all(Scope::Broker).count(), 382 + 43 + 1);
    assert_eq!(keys::all(Scope::Topic).count(), 38);
    for key in keys::all(Scope::Broker).chain(keys::all(Scope::Topic)) {
        if let DefaultValue::Text(text) = key.default {
            key.parse(text).unwrap_or_else(|reason| panic!("{} = {text}: {reason}", key.name));
        }
        for synonym in &key.synonyms {
            assert!(keys::broker(synonym).is_some(), "{}: {synonym}", key.name);
        }
    }
    assert_eq!(keys::broker("node.id").map(|key| key.default), Some(DefaultValue::Required));
}
