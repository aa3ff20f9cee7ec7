//! A secured node opens nothing by default, and ignores no safeguard.

use super::{KAFKA_SAMPLE_PROPERTIES, from_file};
use crate::*;

const DEVELOPMENT_IMAGE: [(&str, &str); 1] = [("OTTLA_CONTAINER", "dev")];
const BROKER_IMAGE: [(&str, &str); 1] = [("OTTLA_CONTAINER", "broker")];

const SASL: &str = "node.id=1\nsasl.enabled.mechanisms=SCRAM-SHA-512\n";
const QUORUM: &str = "controller.quorum.bootstrap.servers=a:1\ncontroller.listener.names=CONTROLLER\n";
const CLIENT_LISTENERS: &str = "listeners=PLAINTEXT://:9092,SASL_PLAINTEXT://:9094";
const ALL_LISTENERS: &str = "listeners=PLAINTEXT://:9092,SASL_PLAINTEXT://:9094,CONTROLLER://:9093";
const CLIENT_PROTOCOLS: &str =
    "listener.security.protocol.map=PLAINTEXT:PLAINTEXT,SASL_PLAINTEXT:SASL_PLAINTEXT";

/// A combined node, a broker, and two single nodes, all without a protocol for their controller listener.
fn files_without_controller_protocol() -> [String; 4] {
    [
        format!("{SASL}{QUORUM}process.roles=broker,controller\n{ALL_LISTENERS}\n"),
        format!("{SASL}{QUORUM}process.roles=broker\n{CLIENT_LISTENERS}\n"),
        format!("{SASL}{ALL_LISTENERS}\n"),
        format!("{SASL}{ALL_LISTENERS}\n{CLIENT_PROTOCOLS}\n"),
    ]
}

#[test]
fn a_secured_node_needs_a_protocol_for_its_controller_listener() {
    let fix = "listener.security.protocol.map=CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,\
               SASL_PLAINTEXT:SASL_PLAINTEXT";
    for file in files_without_controller_protocol() {
        for environment in [&[][..], &BROKER_IMAGE] {
            let error = from_file(&file, environment).unwrap_err().to_string();
            assert!(error.contains(&format!("set {fix} to keep it working")), "{file}: {error}");
            assert!(error.contains("change all nodes together"), "{error}");
        }

        let fixed = from_file(&format!("{file}{fix}\n"), &[]).unwrap().config;
        assert!(fixed.controller_security.tls.is_none() && fixed.controller_security.sasl.is_none());
        assert!(!fixed.closes_controller_listener);
    }
}

#[test]
fn a_node_without_security_needs_no_protocol_map() {
    let file = format!("node.id=1\n{QUORUM}process.roles=broker\nlisteners=PLAINTEXT://:9092\n");
    assert_eq!(from_file(&file, &[]).unwrap().warnings, Vec::<String>::new());
}

#[test]
fn a_secured_single_node_closes_the_controller_listener_that_it_has_by_default() {
    let closes = |file: &str, environment: &[(&str, &str)]| {
        from_file(file, environment).unwrap().config.closes_controller_listener
    };
    let secured = format!("{SASL}{CLIENT_LISTENERS}\n");

    assert!(closes(&secured, &[]) && closes(&format!("{secured}{CLIENT_PROTOCOLS}"), &[]));
    assert!(!closes(&format!("{secured}{CLIENT_PROTOCOLS},CONTROLLER:PLAINTEXT"), &[]));
    assert!(!closes("", &[]) && !closes(&secured, &DEVELOPMENT_IMAGE));
}

#[test]
fn a_policy_class_prevents_startup() {
    for key in POLICY_CLASSES {
        let error = from_file(&format!("{KAFKA_SAMPLE_PROPERTIES}{key}=a.Policy\n"), &[]).unwrap_err();
        let error = error.to_string();
        assert!(error.contains(key) && error.contains("Restrict them with ACLs"), "{error}");
        assert!(from_file(&format!("{KAFKA_SAMPLE_PROPERTIES}{key}=\n"), &[]).is_ok());
    }
}

#[test]
fn the_development_image_only_warns_about_missing_safeguards() {
    for file in files_without_controller_protocol() {
        let file = format!("{file}create.topic.policy.class.name=a.Policy\n");
        let LoadedConfig { config, warnings } = from_file(&file, &DEVELOPMENT_IMAGE).unwrap();

        let warnings = warnings.join("\n");
        assert!(warnings.contains("no entry for the controller listener CONTROLLER"), "{warnings}");
        assert!(warnings.contains("Restrict them with ACLs"), "{warnings}");
        assert!(config.with_security(b"", &NoConfigs).is_ok());
    }
}

#[test]
fn with_an_authorizer_only_the_local_host_gets_names_in_metrics_by_default() {
    let exposure = |environment: &[(&str, &str)], has_authorizer| {
        let config = from_file(KAFKA_SAMPLE_PROPERTIES, environment).unwrap().config;
        let (host, port) = config.http_address(has_authorizer).unwrap();
        (format!("{host}:{port}"), config.publishes_names_in_metrics())
    };

    assert_eq!(exposure(&[], true), ("127.0.0.1:9404".to_owned(), false));
    assert_eq!(exposure(&[], false).0, ":9404");
    assert_eq!(exposure(&BROKER_IMAGE, true), (":9404".to_owned(), false));
    assert_eq!(exposure(&[("KAFKA_OTTLA_HTTP_LISTENER", ":9404")], true), (":9404".to_owned(), true));
    assert_eq!(exposure(&[("OTTLA_CLUSTER_ID", "a")], true), (":9404".to_owned(), true));
}
