//! Tests of loading and validating a configuration, and their shared fixtures.

mod effective_values;
mod files;
mod kafka_validation;
mod layering;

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
fn the_warning_about_an_ignored_policy_names_the_risk() {
    let warnings = |name, value| from_environment(&[(name, value)]).unwrap().warnings.join("\n");
    assert!(warnings("KAFKA_CREATE_TOPIC_POLICY_CLASS_NAME", "a.Policy").contains("Restrict them with ACLs"));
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
    assert_eq!(keys::all(Scope::Broker).count(), 382 + 35);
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

#[test]
fn dynamic_configs_override_static_ones() {
    let config = load(&[("max.connections", "10"), ("num.partitions", "3")]).unwrap();
    let cluster = BTreeMap::from([("max.connections", "20"), ("max.connections.per.ip", "5")]);
    let broker = BTreeMap::from([("max.connections", "30"), ("num.partitions", "9")]);

    let changed = config.with_dynamic(&cluster, &broker).unwrap();
    assert_eq!((changed.network.max_connections, changed.network.max_connections_per_ip), (Some(30), 5));
    assert_eq!(changed.topics.num_partitions, 3, "read-only keys are unchanged");

    let reset = changed.with_dynamic(&NoConfigs, &NoConfigs).unwrap();
    assert_eq!(reset.network.max_connections, Some(10), "the static value applies again");
}

#[test]
fn the_largest_connection_limit_differs_from_an_unset_one() {
    let config = load(&[]).unwrap();
    assert_eq!(config.network.max_connections, None);

    let cluster = BTreeMap::from([("max.connections", "2147483647")]);
    let changed = config.with_dynamic(&cluster, &NoConfigs).unwrap();
    assert_eq!(changed.network.max_connections, Some(i32::MAX));
    assert_eq!(changed.with_dynamic(&NoConfigs, &NoConfigs).unwrap().network.max_connections, None);
}

#[test]
fn only_local_log_directories_can_be_cordoned() {
    let dirs = ("log.dirs", "/a,/b");
    let cordoned = |value| load(&[dirs, ("cordoned.log.dirs", value)]).map(|config| config.cordoned_log_dirs);
    assert_eq!(cordoned("").unwrap(), Vec::<PathBuf>::new());
    assert_eq!(cordoned("/b").unwrap(), [PathBuf::from("/b")]);
    assert_eq!(cordoned("*").unwrap(), [PathBuf::from("/a"), PathBuf::from("/b")]);
    let error_for = |value| cordoned(value).unwrap_err();
    assert!(["/a,*", "/c"].iter().all(|value| error_for(value).contains("cordoned.log.dirs")));

    let config = load(&[dirs, ("cordoned.log.dirs", "/a")]).unwrap();
    let updated = |value| {
        let broker = BTreeMap::from([("cordoned.log.dirs", value), ("max.connections", "7")]);
        let updated = config.with_dynamic(&NoConfigs, &broker).unwrap();
        assert_eq!(updated.network.max_connections, Some(7));
        updated.cordoned_log_dirs
    };
    assert_eq!((updated("/b"), updated("")), (vec![PathBuf::from("/b")], Vec::new()));
    assert_eq!(updated("/elsewhere"), [PathBuf::from("/a")], "an unknown directory is ignored");

    let others = BTreeMap::from([("cordoned.log.dirs", "/elsewhere")]);
    assert!(
        validate_broker_configs(&config, &NoConfigs, &NoConfigs, &others, BrokerScope::PerBroker).is_ok(),
        "another node may have it"
    );
}

#[test]
fn validates_dynamic_changes() {
    use BrokerScope::{Cluster, PerBroker};
    let check = |key, value, scope| match validate_broker_config(key, value, scope) {
        Ok(()) => "accepted".to_owned(),
        Err(error) => error.to_string(),
    };

    assert_eq!(check("message.max.bytes", "1", Cluster), "accepted");
    assert_eq!(check("message.max.bytes", "1", PerBroker), "accepted");
    assert_eq!(
        check("message.max.bytes", "x", Cluster).split(": ").next(),
        Some("invalid value \"x\" for message.max.bytes")
    );
    assert_eq!(
        check("node.id", "1", PerBroker),
        "node.id cannot be changed dynamically: set it in the broker's configuration and restart the broker"
    );
    assert_eq!(
        check("listeners", "PLAINTEXT://:1", PerBroker),
        "listeners cannot be changed dynamically: set it in the broker's configuration and restart the broker"
    );
    assert_eq!(
        check("ssl.keystore.type", "PEM", Cluster),
        "ssl.keystore.type cannot be changed as a cluster-wide default: set it per broker"
    );
    assert!(check("ssl.keystore.typ", "PEM", Cluster).contains("did you mean ssl.keystore.type?"));
    assert!(!check("max.connections", "secret", Cluster).contains("hidden"));

    assert!(validate_topic_config("retention.ms", "-2").unwrap_err().to_string().contains("at least -1"));
    assert!(
        validate_topic_config("retention", "1")
            .unwrap_err()
            .to_string()
            .contains("unknown property retention")
    );
}

#[test]
fn lists_are_appended_to_and_subtracted_from() {
    let append = |current, value| list_append(Scope::Topic, "cleanup.policy", current, value).unwrap();
    let subtract = |current, value| list_subtract(Scope::Topic, "cleanup.policy", current, value).unwrap();
    assert_eq!(append(None, "compact"), "delete,compact");
    assert_eq!(append(Some("compact"), "compact,delete"), "compact,delete");
    assert_eq!(subtract(None, "delete"), "");
    assert_eq!(subtract(Some("compact,delete"), "delete"), "compact");
    assert!(
        list_append(Scope::Topic, "retention.ms", None, "1").unwrap_err().to_string().contains("not a list")
    );
    assert!(list_append(Scope::Topic, "nothing", None, "1").is_err());
}

fn log_config(config: &Config, overrides: &[(&str, &str)]) -> ottla_log::LogConfig {
    let overrides: BTreeMap<_, _> = overrides.iter().copied().collect();
    TopicConfig::resolve(&config.layers(), &overrides).log
}

#[test]
fn topic_defaults_match_the_log_defaults() {
    assert_eq!(TopicConfig::default().log, ottla_log::LogConfig::default());
    assert_eq!(TopicConfig::default().min_insync_replicas, 1);
}

#[test]
fn topics_inherit_broker_defaults_in_kafkas_precedence_order() {
    let retention = |settings: &[(&str, &str)]| log_config(&load(settings).unwrap(), &[]).retention_ms;
    assert_eq!(retention(&[("log.retention.hours", "1")]), 3_600_000);
    assert_eq!(retention(&[("log.retention.hours", "1"), ("log.retention.minutes", "2")]), 120_000);
    assert_eq!(retention(&[("log.retention.minutes", "2"), ("log.retention.ms", "3")]), 3);
    assert_eq!(retention(&[("log.retention.hours", "-1")]), -1);
    let config = load(&[("log.retention.ms", "3")]).unwrap();
    assert_eq!(log_config(&config, &[("retention.ms", "4")]).retention_ms, 4);
}

#[test]
fn a_topics_configs_are_checked_together() {
    let config = Config::default_single_node();
    let check = |configs: &[(&str, &str)]| {
        let configs: BTreeMap<_, _> = configs.iter().copied().collect();
        validate_topic_configs(&config.layers(), &NoConfigs, &configs).map_err(|errors| errors.to_string())
    };

    assert_eq!(
        check(&[("cleanup.policy", "compact,delete"), ("retention.ms", "-1"), ("segment.bytes", "1048576")]),
        Ok(())
    );
    assert!(check(&[("a", "b"), ("segment.ms", "0")]).unwrap_err().contains('\n'));
    assert!(check(&[("max.compaction.lag.ms", "5"), ("min.compaction.lag.ms", "6")]).is_err());
    assert!(check(&[("remote.storage.enable", "true")]).unwrap_err().contains("tiered storage"));
    assert!(
        check(&[("leader.replication.throttled.replicas", "0:1,x")])
            .unwrap_err()
            .contains("partition:broker")
    );
}

/// Another valid value for a key, different from its default.
fn other_value(key: &keys::Key) -> String {
    let special = match key.name {
        "advertised.listeners" => "PLAINTEXT://elsewhere:9092",
        "broker.rack" | "metadata.log.dir" | "log.dir" | "log.dirs" => "/elsewhere",
        "cordoned.log.dirs" => "*",
        "controller.listener.names" => "OTHER",
        "controller.quorum.bootstrap.servers" => "elsewhere:9093",
        "controller.quorum.voters" => "1@elsewhere:9093",
        "inter.broker.listener.name" => "CONTROLLER",
        "listener.security.protocol.map" => "PLAINTEXT:SSL,CONTROLLER:PLAINTEXT",
        "listeners" => "PLAINTEXT://:9095",
        "max.connections.per.ip.overrides" => "127.0.0.1:3",
        "ottla.http.listener" => "127.0.0.1:9405",
        "ottla.admin.listener" => "127.0.0.1:9406",
        "ottla.admin.tls.ca.path" | "ottla.admin.tls.certificate.path" | "ottla.admin.tls.key.path" => {
            "/elsewhere"
        }
        "ottla.client.rack.subnets" => "10.0.0.0/8=a",
        "ottla.partition.limits" => "shop.:5",
        "process.roles" => "broker",
        "group.consumer.assignors" => "range",
        "group.consumer.migration.policy" => "disabled",
        "group.coordinator.rebalance.protocols" => "classic",
        "security.inter.broker.protocol" => "SSL",
        "node.id" | "broker.id" => "7",
        "follower.replication.throttled.replicas" | "leader.replication.throttled.replicas" => "0:1",
        "broker.heartbeat.interval.ms" => "1999",
        "authorizer.class.name" => "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "sasl.enabled.mechanisms" => "SCRAM-SHA-512",
        "sasl.mechanism.controller.protocol" | "sasl.mechanism.inter.broker.protocol" => "PLAIN",
        "ssl.cipher.suites" => "TLS_AES_128_GCM_SHA256",
        "ssl.client.auth" => "required",
        "ssl.enabled.protocols" => "TLSv1.3",
        _ => "",
    };
    if !special.is_empty() {
        return special.to_owned();
    }
    other_values(key).next().unwrap_or_else(|| panic!("no other value for {}", key.name)).to_owned()
}

/// A JAAS entry with the credentials for inter-node connections.
const LOGIN: &str = "org.apache.kafka.common.security.plain.PlainLoginModule required username=\"a\" password=\"x\" user_a=\"x\";";

/// The other settings that `key` needs in order to have an effect.
pub(super) fn prerequisites(key: &str) -> Vec<(&'static str, &'static str)> {
    let listeners = |with: &'static str| ("listeners", with);
    match key {
        "sasl.enabled.mechanisms" | "connections.max.reauth.ms" => vec![
            listeners("PLAINTEXT://:9092,SASL_PLAINTEXT://:9095"),
            ("sasl.enabled.mechanisms", "SCRAM-SHA-256"),
        ],
        "sasl.mechanism.controller.protocol" => vec![
            ("listener.security.protocol.map", "PLAINTEXT:PLAINTEXT,CONTROLLER:SASL_PLAINTEXT"),
            ("sasl.enabled.mechanisms", "PLAIN"),
            ("listener.name.controller.plain.sasl.jaas.config", LOGIN),
        ],
        "sasl.mechanism.inter.broker.protocol" => vec![
            ("listener.security.protocol.map", "PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT"),
            ("sasl.enabled.mechanisms", "PLAIN"),
            ("listener.name.plaintext.plain.sasl.jaas.config", LOGIN),
        ],
        "ssl.keystore.key" | "ssl.keystore.certificate.chain" => vec![
            listeners("PLAINTEXT://:9092,SSL://:9095"),
            ("ssl.keystore.key", "K"),
            ("ssl.keystore.certificate.chain", "C"),
        ],
        "ottla.sasl.plain.scram.credentials" => {
            vec![listeners("PLAINTEXT://:9092,SASL_PLAINTEXT://:9095"), ("sasl.enabled.mechanisms", "PLAIN")]
        }
        "ottla.authorizer.trial.enable" => {
            vec![("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer")]
        }
        _ if key.ends_with(".impl.prefix") => {
            vec![("rsm.config.a", "1"), ("rlmm.config.remote.log.metadata.topic.min.isr", "1")]
        }
        _ if key.starts_with("delegation.") => vec![("delegation.token.secret.key", "x")],
        _ if key.contains(".oauthbearer.") => oauth_prerequisites(key),
        _ if key.starts_with("ssl.") => vec![
            listeners("PLAINTEXT://:9092,SSL://:9095"),
            ("ssl.keystore.location", "/keys"),
            ("ssl.truststore.location", if key == "ssl.truststore.certificates" { "" } else { "/trust" }),
        ],
        _ => Vec::new(),
    }
}

fn oauth_prerequisites(key: &str) -> Vec<(&'static str, &'static str)> {
    let url = match key.contains(".introspection.") {
        true => "ottla.oauthbearer.introspection.endpoint.url",
        false => "sasl.oauthbearer.jwks.endpoint.url",
    };
    let unless = |waived: &str| if key.ends_with(waived) { "" } else { "x" };
    vec![
        ("listeners", "PLAINTEXT://:9092,SASL_PLAINTEXT://:9095"),
        ("sasl.enabled.mechanisms", "OAUTHBEARER"),
        (url, "https://localhost"),
        ("sasl.oauthbearer.expected.issuer", unless("unverified.issuer")),
        ("sasl.oauthbearer.expected.audience", unless("unverified.audience")),
    ]
}

/// Valid non-default values for the property. There may be none.
fn other_values(key: &keys::Key) -> impl Iterator<Item = &'static str> {
    let candidates = [
        "true",
        "false",
        "3",
        "5",
        "100",
        "1500",
        "3000",
        "0.25",
        "1048577",
        "8388609",
        "10000000",
        "200000000",
        "compact",
        "zstd",
        "LogAppendTime",
    ];
    let is_candidate = |value: &&str| Some(*value) != key.default_text() && key.parse(value).is_ok();
    candidates.into_iter().filter(is_candidate).collect::<Vec<_>>().into_iter()
}

const TIERED: (&str, &str) = ("remote.storage.enable", "true");

/// Renders the effective configuration, or the error, for comparison. Omits the raw settings.
pub(super) fn render(config: Result<Config, String>) -> String {
    match config {
        Ok(config) => {
            let topic = TopicConfig::resolve(&config.layers(), &NoConfigs);
            let tiered = TopicConfig::resolve(&config.layers(), &BTreeMap::from([TIERED])).log.tiering;
            // The controller looks this up for each request.
            let limits = config
                .layers()
                .synonyms(&[PARTITION_LIMITS])
                .iter()
                .find_map(|synonym| partition_limits(&synonym.value));
            format!(
                "{:?} {topic:?} {tiered:?} {limits:?}",
                Config { settings: Settings::default(), ..config }
            )
        }
        Err(error) => error,
    }
}

#[test]
fn every_implemented_broker_key_changes_the_configuration() {
    for key in keys::all(Scope::Broker).filter(|key| key.visibility != keys::Visibility::DynamicOnly) {
        // `config.providers` only affects other values, and passwords are hidden from `Debug` output. The
        // `providers`, `ssl` and `sasl` modules test these.
        let is_compared = key.name != "config.providers" && !key.is_sensitive();
        if key.status != Status::InUse || !is_compared {
            continue;
        }

        let value = other_value(key);
        let mut settings = prerequisites(key.name);
        let baseline = render(load(&settings));
        settings.push((key.name, &value));
        if key.name == "broker.id" {
            settings.push(("node.id", "7"));
        }

        assert_ne!(render(load(&settings)), baseline, "{} is listed as in use", key.name);
    }
}

#[test]
fn every_implemented_topic_key_changes_the_topic_configuration() {
    let config = Config::default_single_node();
    for key in keys::all(Scope::Topic).filter(|key| key.status == Status::InUse) {
        let value = other_value(key);
        let mut overrides = BTreeMap::from_iter((key.name != TIERED.0).then_some(TIERED));
        let unchanged = TopicConfig::resolve(&config.layers(), &overrides);
        overrides.insert(key.name, &value);
        let changed = TopicConfig::resolve(&config.layers(), &overrides);
        assert_ne!(changed, unchanged, "{} is listed as in use", key.name);
    }
}

/// A failure means that either the code reads a property needlessly, or `in_use.tsv` is missing it.
#[test]
fn no_key_without_effect_changes_the_configuration() {
    let baseline = render(load(&[]));
    let without_effect = |key: &&keys::Key| key.status == Status::NoEffect;
    for key in keys::all(Scope::Broker).filter(without_effect) {
        for value in other_values(key) {
            let config = load(&[(key.name, value)]);
            // Values that request an unsupported feature are rejected.
            if config.is_ok() {
                assert_eq!(render(config), baseline, "{} = {value} is not listed as in use", key.name);
            }
        }
    }

    let config = Config::default_single_node();
    for key in keys::all(Scope::Topic).filter(without_effect) {
        for value in other_values(key) {
            let overrides = BTreeMap::from([(key.name, value)]);
            if validate_topic_configs(&config.layers(), &NoConfigs, &overrides).is_ok() {
                let changed = TopicConfig::resolve(&config.layers(), &overrides);
                assert_eq!(changed, TopicConfig::default(), "{} = {value} is not listed as in use", key.name);
            }
        }
    }
}

/// Whether `text` has a test of that name.
fn has_test(text: &str, name: &str) -> bool {
    let lines: Vec<&str> = text.lines().map(str::trim).collect();
    let is_definition = |line: &str| {
        let line = line.strip_prefix("async ").unwrap_or(line);
        line.strip_prefix("fn ").is_some_and(|rest| rest.starts_with(&format!("{name}(")))
    };
    lines.iter().enumerate().any(|(at, line)| {
        let above = lines.iter().take(at).rev().take_while(|line| line.starts_with("#["));
        is_definition(line)
            && above.into_iter().any(|line| line.starts_with("#[test]") || line.starts_with("#[tokio::test"))
    })
}

#[test]
fn every_key_in_use_names_an_existing_test() {
    let root = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    for key in
        [Scope::Broker, Scope::Topic, Scope::Group, Scope::ClientMetrics].into_iter().flat_map(keys::all)
    {
        if key.status == Status::NoEffect {
            assert_eq!(key.test_name, "", "{}", key.name);
            continue;
        }

        let (file, name) =
            key.test_name.split_once("::").unwrap_or_else(|| panic!("{} has no test", key.name));
        let text = std::fs::read_to_string(root.join(file)).unwrap_or_else(|error| panic!("{file}: {error}"));
        assert!(has_test(&text, name), "{}: there is no test {name} in {file}", key.name);
    }
}

#[test]
fn has_test_matches_only_test_functions() {
    let text = "#[test]\n#[ignore]\nfn one() {\n}\nfn two() {}\n#[tokio::test(flavor = \"x\")]\nasync fn three() {\n";
    assert!(has_test(text, "one") && has_test(text, "three"));
    assert!(!has_test(text, "two") && !has_test(text, "on") && !has_test(text, "four"));
}

#[test]
fn every_in_use_row_names_a_known_property() {
    for line in include_str!("../in_use.tsv").lines().filter(|line| !line.starts_with('#')) {
        let columns: Vec<&str> = line.split('\t').collect();
        let scope = keys::scope(columns[0]);
        assert!(columns.len() == 4 && keys::find(scope, columns[1]).is_some(), "{line}");
    }
}
