use crate::{
    cluster::{observe::Observed, plan::security_enforcement},
    fixtures::{cluster, validated},
};
use serde_json::{Value, json};

const INSECURE_PROPERTIES: [(&str, &str); 7] = [
    ("listener.name.by-password.ottla.anonymous.enable", "true"),
    ("listener.name.by-password.ottla.anonymous.enable", "${env:OPEN}"),
    ("listener.name.by-password.ottla.plaintext.enable", "TRUE"),
    ("listener.name.mtls.ssl.client.auth", "requested"),
    ("listener.name.mtls.ottla.anonymous.enable", "true"),
    ("listener.name.replication.ottla.anonymous.enable", "true"),
    ("ottla.nodes.plaintext.enable", "true"),
];

fn secure(spec: &mut Value) {
    let oauth =
        json!({"type": "oauth", "oauth": {"issuer": "us", "audience": "kafka", "jwksUrl": "file:/keys"}});
    let listener = |name: &str, port: i32, authentication: Value| json!({"name": name, "port": port, "type": "internal", "tls": true, "authentication": authentication});

    spec["listeners"] = json!([
        listener("by-password", 9092, json!({"type": "scram-sha-512"})),
        listener("mtls", 9093, json!({"type": "tls"})),
        listener("tokens", 9094, oauth),
    ]);
    spec["authorization"] = json!({"type": "simple"});
}

fn error(change: impl FnOnce(&mut Value)) -> Option<String> {
    let cluster = cluster(|spec| {
        secure(spec);
        change(spec);
    });
    validated(&cluster, &Observed::default()).err().map(|error| error.to_string())
}

fn assert_rejected(field: &str, change: impl FnOnce(&mut Value)) {
    let error = error(change).unwrap_or_default();
    assert!(error.starts_with(&format!("{field}: ")), "{field}: {error:?}");
}

fn container(spec: &mut Value, field: &str, value: Value) {
    spec["nodePools"][0]["podOverrides"] =
        json!({"spec": {"containers": [{"name": "broker", field: value}]}});
}

#[test]
fn a_property_that_weakens_security_is_rejected_in_every_config() {
    for (key, value) in INSECURE_PROPERTIES {
        assert_rejected(&format!("spec.config[{key}]"), |spec| spec["config"][key] = json!(value));
        assert_rejected(&format!("spec.nodePools[main].config[{key}]"), |spec| {
            spec["nodePools"][0]["config"] = json!({key: value});
        });
        assert_rejected(&format!("spec.nodeConfig[0].config[{key}]"), |spec| {
            spec["nodeConfig"] = json!([{"node": 0, "config": {key: value}}]);
        });
    }
}

#[test]
fn insecure_variables_and_arguments_are_rejected() {
    for (key, value) in INSECURE_PROPERTIES {
        for (prefix, dash) in [("KAFKA_", "___"), ("KAFKA_CFG_", "_")] {
            let name = format!("{prefix}{}", key.to_uppercase().replace('.', "_").replace('-', dash));
            let env = json!([{"name": name, "valueFrom": {"secretKeyRef": {"name": "a", "key": "b"}}}]);
            assert_rejected(&format!("spec.pods.env[{name}]"), |spec| spec["pods"] = json!({"env": env}));
            assert_rejected(&format!("spec.nodePools[main].pods.env[{name}]"), |spec| {
                spec["nodePools"][0]["pods"] = json!({"env": env});
            });
            assert_rejected(&format!("spec.nodePools[main].podOverrides, variable {name}"), |spec| {
                container(spec, "env", json!([{"name": name, "value": value}]));
            });
        }

        assert_rejected(&format!("spec.nodePools[main].podOverrides, argument {key}"), |spec| {
            container(spec, "args", json!(["--override", format!("{key}={value}")]));
        });
    }
}

#[test]
fn a_property_that_weakens_nothing_is_accepted() {
    for (key, value) in [
        ("listener.name.by-password.ottla.anonymous.enable", "false"),
        ("listener.name.by-password.sasl.enabled.mechanisms", "SCRAM-SHA-256, SCRAM-SHA-512"),
        ("listener.name.by-password.ssl.client.auth", "requested"),
        ("listener.name.mtls.ssl.client.auth", "required"),
        ("listener.name.mtls.ssl.principal.mapping.rules", "DEFAULT"),
        ("listener.name.tokens.sasl.oauthbearer.clock.skew.seconds", "5"),
        ("allow.everyone.if.no.acl.found", "false"),
    ] {
        assert!(overrides(|spec| spec["config"][key] = json!(value)).is_empty(), "{key}");
    }
    let unsecured = cluster(|spec| spec["config"]["allow.everyone.if.no.acl.found"] = json!(true));
    assert!(validated(&unsecured, &Observed::default()).is_ok());
}

/// The overrides that the security status reports for a valid spec. Each must also be a warning.
fn overrides(change: impl FnOnce(&mut Value)) -> Vec<String> {
    let cluster = cluster(|spec| {
        secure(spec);
        change(spec);
    });
    let cluster = validated(&cluster, &Observed::default()).unwrap();

    let status = security_enforcement::plan(
        &cluster,
        None,
        &security_enforcement::SecurityReports::default(),
        jiff::Timestamp::UNIX_EPOCH,
    );

    assert_eq!(cluster.warnings, status.overrides);
    status.overrides
}

#[test]
fn an_override_that_admits_no_anonymous_or_plaintext_client_is_accepted_and_reported() {
    for (key, value) in [
        ("allow.everyone.if.no.acl.found", "true"),
        ("listener.name.by-password.sasl.enabled.mechanisms", "SCRAM-SHA-512,PLAIN"),
        ("listener.name.tokens.sasl.oauthbearer.expected.audience", "other"),
        ("listener.name.tokens.oauthbearer.sasl.oauthbearer.jwks.endpoint.url", "file:/other"),
    ] {
        let messages = overrides(|spec| spec["config"][key] = json!(value));
        assert!(
            messages.len() == 1 && messages[0].starts_with(&format!("spec.config[{key}]: ")),
            "{messages:?}"
        );
    }

    assert_eq!(
        overrides(|spec| spec["nodePools"][0]["config"] = json!({"super.users": "User:ada"})).len(),
        1
    );

    let variable =
        |name: &str| overrides(|spec| spec["pods"] = json!({"env": [{"name": name, "value": "true"}]})).len();
    assert_eq!(variable("KAFKA_ALLOW_EVERYONE_IF_NO_ACL_FOUND"), 1);
    let arguments = json!(["--override", "ottla.authorizer.trial.enable=true"]);
    assert_eq!(overrides(|spec| container(spec, "args", arguments)).len(), 1);
    assert_eq!(variable("KAFKA_LISTENER_NAME_REPLICATION_MAX_CONNECTIONS"), 0);
}
