//! Listeners with SASL, as files have them.

use super::super::tests::{TUTORIAL, from_file};
use super::*;

const LISTENER: &str = "listeners=PLAINTEXT://:9092,CONTROLLER://:9093,OPEN://:9094\n\
    advertised.listeners=PLAINTEXT://localhost:9092,OPEN://localhost:9094\n\
    listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,OPEN:SASL_PLAINTEXT\n";
const USERS: &str = "listener.name.open.plain.sasl.jaas.config=\
    org.apache.kafka.common.security.plain.PlainLoginModule required username=\"admin\" password=\"x\" \
    user_ada=\"lovelace\";\n";

fn load(lines: &str) -> Result<(Sasl, Vec<String>), String> {
    let loaded = from_file(&format!("{TUTORIAL}{LISTENER}{lines}"), &[]);
    loaded.map(|it| (it.config.sasl, it.warnings)).map_err(|errors| errors.to_string())
}

#[test]
fn a_listener_has_its_own_mechanisms_and_users() {
    let mechanisms = "sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-512\nconnections.max.reauth.ms=5000\n";
    let own = "listener.name.open.scram-sha-512.connections.max.reauth.ms=0\n";
    let (sasl, warnings) = load(&format!("{mechanisms}{own}{USERS}")).unwrap();
    let [(name, listener)] = sasl.listeners.iter().collect::<Vec<_>>()[..] else { panic!("{sasl:?}") };
    assert_eq!(name.as_str(), "OPEN");
    assert_eq!(listener.users, [("ada".to_owned(), "lovelace".to_owned())].into());
    let plain = Mechanism::Plain;
    let scram = Mechanism::ScramSha512;
    assert_eq!(listener.mechanisms, [(plain, Some(Duration::from_secs(5))), (scram, None)].into());
    assert!(!format!("{sasl:?}").contains("lovelace"));
    assert!(!warnings.iter().any(|it| it.contains("sasl") || it.contains("reauth")), "{warnings:?}");

    let own = "sasl.enabled.mechanisms=GSSAPI\nlistener.name.open.sasl.enabled.mechanisms=SCRAM-SHA-256\n";
    let (sasl, _) = load(own).unwrap();
    assert!(sasl.listeners.values().all(|it| it.mechanisms.keys().eq([&Mechanism::ScramSha256])));
}

#[test]
fn what_would_let_nobody_in_is_refused() {
    for (lines, expected) in [
        ("", "GSSAPI is not supported: listener OPEN can use PLAIN, SCRAM-SHA-256, SCRAM-SHA-512"),
        ("sasl.enabled.mechanisms=PLAIN\n", "PLAIN is enabled but has no users"),
        (
            "sasl.enabled.mechanisms=PLAIN\nlistener.name.open.plain.sasl.jaas.config=a.B required x=\"secret\";\n",
            "the login module for PLAIN must be",
        ),
        (
            "sasl.enabled.mechanisms=SCRAM-SHA-256\ninter.broker.listener.name=OPEN\n",
            "GSSAPI is not supported between nodes: use one of",
        ),
    ] {
        let error = load(lines).unwrap_err();
        assert!(error.contains(expected) && !error.contains("secret"), "{lines}: {error}");
    }
}
