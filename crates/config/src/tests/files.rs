//! Realistic properties files. A node starts with every file that Kafka starts with, and warns about settings
//! that have no effect.

use std::collections::BTreeMap;

use super::{KAFKA_SAMPLE_PROPERTIES, from_file, listener_strings, load};
use crate::*;

/// Kafka starts even with topic, vendor, tool and ZooKeeper properties in the file.
#[test]
fn warns_about_each_property_that_kafka_ignores() {
    let ignored = "retention.ms=1000\nsuper.users=User:admin\nallow.everyone.if.no.acl.found=true\n\
        confluent.license.topic.replication.factor=1\nzookeeper.connect=localhost:2181\nport=9095\n\
        log4j.logger.kafka=DEBUG\nnum.partition=5\n";
    let LoadedConfig { config, warnings } =
        from_file(&format!("{KAFKA_SAMPLE_PROPERTIES}{ignored}"), &[]).unwrap();

    assert_eq!((config.topics.num_partitions, config.listeners[0].port), (3, 9092));
    for line in ignored.lines() {
        let key = line.split('=').next().unwrap();
        let matching: Vec<_> =
            warnings.iter().filter(|warning| warning.contains(&format!(" {key} is ignored: "))).collect();
        assert_eq!(matching.len(), 1, "{key}: {warnings:#?}");
        assert_eq!(config.settings.get(key), None);
    }

    let warnings = warnings.join("\n") + "\n";
    assert!(
        warnings.contains("did you mean log.retention.ms?")
            && warnings.contains("did you mean num.partitions?")
    );
    assert!(
        warnings.contains("zookeeper.connect is ignored: ZooKeeper is not supported: remove it\n"),
        "{warnings}"
    );
}

/// If these settings were only ignored, the security gap could go unnoticed.
#[test]
fn rejects_security_settings_that_cannot_be_applied() {
    for (line, expected) in [
        (
            "authorizer.class.name=kafka.security.authorizer.AclAuthorizer",
            "use org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        ),
        ("authorizer.class.names=x", "did you mean authorizer.class.name?"),
        (
            "listener.security.protocol.map=PLAINTEXT:SSL,CONTROLLER:PLAINTEXT",
            "listener PLAINTEXT uses TLS but has no certificate",
        ),
        (
            "listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:SASL_SSL",
            "GSSAPI is not supported: listener CONTROLLER can use",
        ),
    ] {
        let error = from_file(&format!("{KAFKA_SAMPLE_PROPERTIES}{line}\n"), &[]).unwrap_err().to_string();
        assert!(error.contains(expected), "{line}: {error}");
    }

    assert!(from_file(&format!("{KAFKA_SAMPLE_PROPERTIES}authorizer.class.name=\n"), &[]).is_ok());
}

/// Kafka only logs these problems and still starts.
#[test]
fn likely_mistakes_are_warnings_at_startup_and_errors_otherwise() {
    for (lines, expected) in [
        ("broker.session.timeout.ms=3000", "at most half of broker.session.timeout.ms"),
        ("group.min.session.timeout.ms=1800001", "must not be more than group.max.session.timeout.ms"),
        ("log.roll.ms=0", "invalid value \"0\" for log.roll.ms: must be at least 1"),
    ] {
        let text = format!("{KAFKA_SAMPLE_PROPERTIES}{lines}\n");
        let warnings = from_file(&text, &[]).unwrap().warnings.join("\n");
        assert!(warnings.contains(expected), "{warnings}");

        let validate_only = Sources { text: Some(text), host_name: "host".into(), ..Sources::default() };
        assert!(Config::load(&validate_only).unwrap_err().to_string().contains(expected));
    }

    let dynamic = BTreeMap::from([("log.roll.ms", "0")]);
    let result = validate_broker_configs(
        &Config::default_single_node(),
        &NoConfigs,
        &NoConfigs,
        &dynamic,
        BrokerScope::Cluster,
    );
    assert!(result.unwrap_err().to_string().contains("at least 1"));
}

#[test]
fn drops_duplicate_list_elements_with_a_warning() {
    let repeats = "process.roles=broker,controller,broker\nlog.dirs=/a, /b ,/a\nlog.cleanup.policy=compact,compact\n\
        listeners=PLAINTEXT://:9092,CONTROLLER://:9093,PLAINTEXT://:9092\ncontroller.quorum.bootstrap.servers=a:1,a:1\n\
        listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT\n";
    let LoadedConfig { config, warnings } =
        from_file(&format!("{KAFKA_SAMPLE_PROPERTIES}{repeats}"), &[]).unwrap();

    assert_eq!(config.log_dirs, [PathBuf::from("/a"), PathBuf::from("/b")]);
    assert_eq!(config.settings.text("log.dirs"), Some("/a,/b"));
    assert_eq!((config.listeners.len(), config.quorum.bootstrap_servers.len()), (2, 1));
    let count = warnings.iter().filter(|warning| warning.contains("ignoring duplicate entries")).count();
    assert_eq!(count, 4, "{warnings:#?}");
}

#[test]
fn resolves_file_placeholders_except_in_validate_only_mode() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("node.properties"), "partitions=7\n").unwrap();
    std::fs::write(dir.path().join("rack"), "south\n").unwrap();
    let path = dir.path().display();
    let text = format!(
        "{KAFKA_SAMPLE_PROPERTIES}config.providers=file,dir,env\n\
        config.providers.file.class=org.apache.kafka.common.config.provider.FileConfigProvider\n\
        config.providers.file.param.allowed.paths={path}\n\
        config.providers.dir.class=org.apache.kafka.common.config.provider.DirectoryConfigProvider\n\
        config.providers.env.class=org.apache.kafka.common.config.provider.EnvVarConfigProvider\n\
        num.partitions=${{file:{path}/node.properties:partitions}}\nbroker.rack=${{dir:{path}:rack}}\n\
        num.replica.fetchers=${{env:FETCHERS}}\n"
    );

    let LoadedConfig { config, warnings } = from_file(&text, &[("FETCHERS", "2")]).unwrap();
    assert_eq!((config.topics.num_partitions, config.rack.as_deref()), (7, Some("south")));
    assert_eq!(config.replication.fetchers, 2);
    assert!(!warnings.iter().any(|warning| warning.contains("config.providers")), "{warnings:#?}");

    assert!(from_file(&text, &[]).unwrap_err().to_string().contains("num.replica.fetchers"));
    let missing = text.replace("node.properties", "nothing").replace("allowed.paths", "others");
    let error = from_file(&missing, &[("FETCHERS", "2")]).unwrap_err().to_string();
    assert!(error.contains("for num.partitions") && error.contains("cannot be read"), "{error}");

    // In validate-only mode, placeholders stay unresolved and their properties are skipped.
    let validate_only = Sources { text: Some(missing), host_name: "host".into(), ..Sources::default() };
    assert_eq!(Config::load(&validate_only).unwrap().config.topics.num_partitions, 1);
}

#[test]
fn reads_a_file_that_is_not_utf8() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("server.properties");
    let text = [b"# Gr\xf6\xdfe \xca\xfd\xbe\xdd\n", KAFKA_SAMPLE_PROPERTIES.as_bytes()].concat();
    std::fs::write(&file, text).unwrap();

    let sources = Sources { file: Some(file), host_name: "host".into(), ..Sources::default() };
    assert_eq!(Config::load(&sources).unwrap().config.node_id, 7);
}

#[test]
fn does_not_validate_unchanged_values() {
    let config = Config::default_single_node();
    // Properties written by Kafka 3, and a segment size below Kafka 4's minimum.
    let before = BTreeMap::from([
        ("message.format.version", "2.8-IV1"),
        ("message.downconversion.enable", "false"),
        ("segment.bytes", "100000"),
        ("min.compaction.lag.ms", "6"),
        ("max.compaction.lag.ms", "5"),
    ]);
    let check = |key, value: Option<&'static str>| {
        let mut after = before.clone();
        match value {
            Some(value) => after.insert(key, value),
            None => after.remove(key),
        };
        validate_topic_configs(&config.layers(), &before, &after).map_err(|errors| errors.to_string())
    };

    assert_eq!(check("retention.ms", Some("1000")), Ok(()));
    assert_eq!(check("message.format.version", None), Ok(()));
    assert_eq!(check("segment.bytes", Some("1048576")), Ok(()));
    assert!(check("message.format.version", Some("3.0")).unwrap_err().contains("unknown property"));
    assert!(check("segment.bytes", Some("200000")).unwrap_err().contains("at least 1048576"));

    let before = BTreeMap::from([("log.message.format.version", "2.8"), ("log.retention.ms", "soon")]);
    let mut after = before.clone();
    after.insert("max.connections", "7");
    let check = |after: &BTreeMap<&str, &str>| {
        validate_broker_configs(&config, &NoConfigs, &before, after, BrokerScope::Cluster)
    };
    assert!(check(&after).is_ok());
    after.insert("log.retention.ms", "0");
    assert!(check(&after).unwrap_err().to_string().contains("must not be 0"));
}

#[test]
fn only_unconfigured_ports_count_as_default_ports() {
    let default_ports = |overrides: &[(&str, &str)]| load(overrides).unwrap().default_ports;
    assert_eq!(default_ports(&[]), DefaultPorts { http: true, controller: true });
    assert_eq!(
        default_ports(&[("ottla.http.listener", ":9404")]),
        DefaultPorts { http: false, controller: true }
    );
    let listeners = ("listeners", "PLAINTEXT://:9092,CONTROLLER://:9093");
    assert_eq!(default_ports(&[listeners]), DefaultPorts { http: true, controller: false });
    assert!(!from_file(KAFKA_SAMPLE_PROPERTIES, &[]).unwrap().config.default_ports.controller);

    let mut config = Config::default_single_node();
    config.use_ephemeral_controller_port();
    assert_eq!(listener_strings(&config.listeners), ["PLAINTEXT://:9092", "CONTROLLER://localhost:0"]);
    assert_eq!(listener_strings(&config.advertised_controller_listeners), ["CONTROLLER://localhost:0"]);
}
