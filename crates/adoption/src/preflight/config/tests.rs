use ottla_convert::property::STANDARD_AUTHORIZER;
use serde_json::json;

use super::*;

const AUTHORIZER: (&str, &str) = ("authorizer.class.name", STANDARD_AUTHORIZER);

fn node(role: &str, file: &[(&str, &str)]) -> SourceNode {
    let mut node = SourceNode::default();
    node.static_config.insert("process.roles".to_owned(), role.to_owned());
    node.static_config.extend(file.iter().map(|&(key, value)| (key.to_owned(), value.to_owned())));
    node
}

fn run(nodes: &[SourceNode]) -> (ClusterConfig, Findings) {
    let mut findings = Findings::default();
    (translate(nodes, &mut findings), findings)
}

fn translation_outcome(key: &str, value: &str) -> &'static str {
    match run(&[node("broker", &[(key, value)])]) {
        (_, findings) if !findings.blockers.is_empty() => "refused",
        (spec, _) if spec.config.0.contains_key(key) => "kept",
        (_, findings) if findings.warnings.is_empty() => "omitted",
        _ => "dropped",
    }
}

#[test]
fn retention_and_security_settings_are_kept_or_rejected() {
    for key in [
        "log.retention.ms",
        "log.retention.hours",
        "log.cleanup.policy",
        "allow.everyone.if.no.acl.found",
        "ssl.enabled.protocols",
        "ssl.principal.mapping.rules",
        "listener.name.plain-9092.max.connections",
    ] {
        assert_eq!(translation_outcome(key, "1"), "kept", "{key}");
    }

    for key in [
        "authorizer.class.name",
        "principal.builder.class",
        "client.quota.callback.class",
        "create.topic.policy.class.name",
        "listener.name.tls-9093.oauthbearer.sasl.server.callback.handler.class",
        "delegation.token.secret.key",
    ] {
        assert_eq!(translation_outcome(key, "org.example.Custom"), "refused", "{key}");
    }

    assert_eq!(translation_outcome("config.providers.strimzienv.class", "org.example.Env"), "omitted");
    assert_eq!(translation_outcome("listener.name.tls-9093.ssl.keystore.key", "${a:b}"), "omitted");
    assert_eq!(translation_outcome("inter.broker.protocol.version", "3.9"), "dropped");
}

#[test]
fn no_property_that_the_operator_owns_is_kept() {
    for (key, _) in ottla_api::properties::OPERATOR_OWNED_KEYS {
        assert_ne!(translation_outcome(key, "broker"), "kept", "{key}");
    }
}

#[test]
fn dynamic_config_overrides_static_config_on_all_nodes() {
    const KEY: &str = "log.retention.ms";
    let mut nodes =
        [node("broker", &[]), node("broker", &[(KEY, "-1")]), node("controller", &[(KEY, "1000")])];
    for broker in &mut nodes[..2] {
        broker.effective_config.all.insert(KEY.to_owned(), "-1".to_owned());
    }

    let (spec, findings) = run(&nodes);
    assert_eq!(json!(spec.config), json!({KEY: "-1"}));
    assert!(spec.node_config.is_empty() && findings.blockers.is_empty());
}

#[test]
fn a_super_user_of_the_controllers_gets_no_access_to_the_brokers() {
    let both = "User:ANONYMOUS;User:inter_broker_user";
    let (spec, findings) = run(&[
        node("broker", &[AUTHORIZER, (SUPER_USERS, "User:inter_broker_user")]),
        SourceNode { id: 7, ..node("controller", &[AUTHORIZER, (SUPER_USERS, both)]) },
    ]);

    assert_eq!(spec.authorization.unwrap().super_users, ["inter_broker_user"]);
    assert_eq!(json!(spec.node_config), json!([{"node": 7, "config": {SUPER_USERS: both}}]));
    assert!(spec.config.is_empty() && findings.blockers.is_empty());
    assert!(findings.warnings.iter().any(|note| note.starts_with("User:ANONYMOUS is a super user only on")));
}

#[test]
fn rejects_brokers_with_different_super_users() {
    let (_, findings) = run(&[
        node("broker", &[AUTHORIZER]),
        node("broker,controller", &[AUTHORIZER, (SUPER_USERS, "User:a")]),
    ]);
    assert!(findings.blockers.first().unwrap().starts_with("User:a is a super user only on some brokers"));
}

#[test]
fn a_controller_that_denies_by_default_keeps_doing_so() {
    let (spec, _) =
        run(&[node("broker", &[AUTHORIZER, (ALLOW_EVERYONE, "true")]), node("controller", &[AUTHORIZER])]);
    assert_eq!(json!(spec.node_config[0].config), json!({ALLOW_EVERYONE: "false"}));
}

#[test]
fn static_preallocation_is_dropped_and_dynamic_is_rejected() {
    const KEY: &str = "log.preallocate";
    assert_eq!(translation_outcome(KEY, "true"), "dropped");

    let mut broker = node("broker", &[(KEY, "true")]);
    broker.effective_config.dynamic.insert(KEY.to_owned(), "true".to_owned());
    assert!(run(&[broker]).1.blockers.first().unwrap().starts_with("log.preallocate is set"));
}

#[test]
fn the_effective_replication_of_the_source_is_kept() {
    let mut broker = node("broker", &[]);
    let keys = ["default.replication.factor", "min.insync.replicas"];
    broker.effective_config.all.extend(keys.map(|key| (key.to_owned(), "1".to_owned())));

    let (spec, _) = run(&[broker]);
    assert_eq!(json!(spec.config), json!({"default.replication.factor": "1", "min.insync.replicas": "1"}));
}
