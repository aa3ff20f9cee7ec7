use super::*;

fn cluster(spec: &Value, status: &Value) -> Cluster {
    serde_json::from_value(json!({"metadata": {"name": "demo"}, "spec": spec, "status": status})).unwrap()
}

#[test]
fn an_older_operator_may_omit_fields() {
    let status = json!({"listeners": [{"name": "plain", "type": "internal"}]});
    let old = cluster(&json!({"nodePools": [], "listeners": []}), &status);

    assert!(old.unreadable.is_empty());
    assert_eq!(old.status.listeners[0].name, "plain");
    assert!(!old.has_inter_broker_tls());
}

#[test]
fn unknown_enum_value_skips_only_the_affected_field() {
    let spec = json!({"future": 1, "rollout": {"approval": "future", "paused": true}});
    let status = json!({
        "listeners": [{"name": "new", "type": "future"}, {"name": "plain", "type": "internal"}],
        "rollout": {"state": "Future"},
        "security": {"protections": {"nodes": "Future"}, "waiting": ["a client"]},
    });
    let new = cluster(&spec, &status);

    assert_eq!(
        new.unreadable,
        [
            "/spec/rollout/approval",
            "/status/listeners/0",
            "/status/rollout",
            "/status/security/protections/nodes"
        ]
    );
    assert!(new.spec.rollout.paused && new.has_inter_broker_tls());
    assert_eq!(new.status.listeners[0].name, "plain");
    assert_eq!(new.status.security.unwrap().waiting, ["a client"]);
}

#[test]
fn unreadable_field_is_not_treated_as_unset() {
    let new = cluster(&json!({"adoption": {"phase": "future"}}), &Value::Null);

    for pointer in ["/spec", "/spec/adoption", "/spec/adoption/nodes"] {
        assert!(new.ensure_readable(pointer).is_err(), "{pointer}");
    }
    new.ensure_readable("/spec/rollout").unwrap();
}

#[test]
fn a_user_with_an_unknown_authentication_type_keeps_its_cluster() {
    let spec = json!({"cluster": "demo", "authentication": {"type": "future"}});
    let user =
        DependentResource::try_from(json!({"kind": "KafkaUser", "metadata": {}, "spec": spec})).unwrap();

    assert_eq!(user.cluster, "demo");
    assert!(user.needs_attention());
}
