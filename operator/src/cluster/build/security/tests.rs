use super::*;
use crate::{
    cluster::{
        build::{address::Addresses, workload},
        check::configuration::load_node_config,
        observe::Observed,
    },
    fixtures::{cluster, validated},
};
use kube::ResourceExt;
use ottla_config::{ClientAuth, Config, KeystoreSource, ListenerName, Mechanism};
use serde_json::{Value, json};

fn desired(change: impl FnOnce(&mut Value)) -> ValidatedCluster {
    validated(&cluster(change), &Observed::default()).unwrap()
}

/// The config that a broker parses from `server.properties` and `security.properties`.
fn parsed_config(change: impl FnOnce(&mut Value)) -> Config {
    let cluster = desired(change);
    load_node_config(&cluster, &cluster.nodes[0]).unwrap()
}

fn secure(spec: &mut Value, type_: &str) {
    spec["listeners"][1]["tls"] = json!(true);
    spec["listeners"][1]["authentication"] = json!({"type": type_});
    spec["authorization"] = json!({"type": "simple", "superUsers": ["zoë", "CN=ops\nx=y"]});
}

fn external() -> ListenerName {
    ListenerName::new("external")
}

#[test]
fn the_broker_config_matches_the_security_spec() {
    let unsecured = parsed_config(|_| {});
    assert!(
        unsecured.tls.is_empty() && unsecured.sasl.listeners.is_empty() && unsecured.authorizer.is_none()
    );

    let encrypted = parsed_config(|spec| spec["listeners"][1]["tls"] = json!(true));
    assert_eq!((encrypted.tls[&external()].client_auth, encrypted.authorizer), (ClientAuth::None, None));
    assert_eq!(parsed_config(|spec| secure(spec, "tls")).tls[&external()].client_auth, ClientAuth::Required);

    for (type_, mechanism) in
        [("scram-sha-256", Mechanism::ScramSha256), ("scram-sha-512", Mechanism::ScramSha512)]
    {
        let secured = parsed_config(|spec| secure(spec, type_));
        let sasl = &secured.sasl.listeners[&external()];
        assert!(sasl.mechanisms.keys().eq([&mechanism]) && !sasl.allows_anonymous);
        assert!(!secured.tls[&external()].allows_plaintext && !secured.allows_plaintext_from_nodes);
        assert_eq!(secured.authorizer.unwrap().super_users, ["User:zoë", "User:CN=ops\nx=y"]);
    }
}

#[test]
fn permissive_mode_rejects_no_client() {
    let config = parsed_config(|spec| {
        secure(spec, "oauth");
        let provider = json!({"issuer": "us", "audience": "kafka", "jwksUrl": "file:/keys"});
        spec["listeners"][1]["authentication"]["oauth"] = provider;
        // The target `open` selects permissive mode.
        spec["security"] = json!({"target": "open"});
    });

    let sasl = &config.sasl.listeners[&external()];
    assert_eq!(sasl.oauth.as_ref().unwrap().audiences, ["kafka"]);
    assert!(sasl.allows_anonymous && config.tls[&external()].allows_plaintext);
    assert!(config.authorizer.unwrap().is_permissive);
}

#[test]
fn enabling_security_restarts_no_pod_and_makes_old_releases_fail_closed() {
    let [unsecured, secured] = [desired(|_| {}), desired(|spec| secure(spec, "tls"))].map(|cluster| {
        let node = workload(&cluster, &Observed::default(), &Addresses::default()).nodes.remove(0);
        let file = &node.config_map.data.unwrap()[names::CONFIG_FILE];
        let fails_closed = file.contains(AUTHORIZER) && file.contains(&path(names::SECURITY_FILE));
        (node.stateful_set.annotations()[names::TEMPLATE_DIGEST].clone(), fails_closed)
    });

    assert_eq!((unsecured.0, unsecured.1, secured.1), (secured.0, false, true));
}

#[test]
fn a_removed_listener_stays_secured_while_it_is_bound() {
    let file = |cluster: ValidatedCluster| SecurityFile::of(&cluster, &cluster.nodes[0]);
    let before = SecurityFile::read(&file(desired(|spec| secure(spec, "tls"))).to_string());

    for is_bound in [true, false] {
        let mut after = file(desired(|spec| spec["listeners"].as_array_mut().unwrap().truncate(1)));
        after.keep_removed_listeners(&before, |_| is_bound);
        for part in ["EXTERNAL:SSL", "listener.name.external.ssl.client.auth=required"] {
            assert_eq!(after.to_string().contains(part), is_bound, "{after}");
        }
    }
}

#[test]
fn user_listener_properties_take_precedence() {
    let config = parsed_config(|spec| {
        spec["listeners"][1]["tls"] = json!(true);
        spec["config"]["listener.name.external.ssl.keystore.location"] = json!("/etc/own/both.pem");
    });

    assert_eq!(
        config.tls[&external()].keystore,
        KeystoreSource::File { path: "/etc/own/both.pem".into(), password: None }
    );
}

#[test]
fn variables_from_env_from_cannot_make_a_secured_listener_permissive() {
    let mut cluster = desired(|spec| {
        secure(spec, "scram-sha-512");
        let container = json!({"name": "broker", "envFrom": [{"configMapRef": {"name": "extra"}}]});
        spec["nodePools"][0]["podOverrides"] = json!({"spec": {"containers": [container]}});
    });
    cluster.enforcement_modes.insert(protections::AUTHORIZATION.to_owned(), EnforcementMode::Enforced);

    let file = SecurityFile::of(&cluster, &cluster.nodes[0]).to_string();
    assert!(!file.contains("allow.everyone"), "a variable may set it: {file}");

    // The variables that the kubelet would add.
    let variables = ["ANONYMOUS", "PLAINTEXT"].map(
        |kind| json!({"name": format!("KAFKA_LISTENER_NAME_EXTERNAL_OTTLA_{kind}_ENABLE"), "value": "true"}),
    );
    cluster.nodes[0].pods.env = serde_json::from_value(json!(variables)).unwrap();
    let config = load_node_config(&cluster, &cluster.nodes[0]).unwrap();
    assert!(
        !config.sasl.listeners[&external()].allows_anonymous && !config.tls[&external()].allows_plaintext
    );
}

fn with_sasl(spec: &mut Value, mechanisms: &[&str]) {
    spec["listeners"][1]["authentication"] = json!({"type": "sasl", "mechanisms": mechanisms});
}

#[test]
fn a_broker_accepts_the_files_of_a_sasl_listener() {
    let all = ["plain", "scram-sha-256", "scram-sha-512"];
    for (mechanisms, tls) in [(&all[..], true), (&all[..1], false), (&all[1..], false)] {
        let config = parsed_config(|spec| {
            with_sasl(spec, mechanisms);
            spec["listeners"][1]["tls"] = json!(tls);
        });

        let enabled = &config.sasl.listeners[&external()].mechanisms;
        assert_eq!((enabled.len(), config.tls.contains_key(&external())), (mechanisms.len(), tls));
        assert_eq!(enabled.contains_key(&Mechanism::Plain), mechanisms.contains(&"plain"));
    }
}

#[test]
fn plain_uses_scram_credentials_as_long_as_a_bound_listener_offers_it() {
    let file = |cluster: ValidatedCluster| SecurityFile::of(&cluster, &cluster.nodes[0]);
    assert_eq!(file(desired(|spec| with_sasl(spec, &["scram-sha-256"]))).value(PLAIN_BY_SCRAM), None);

    let before = file(desired(|spec| with_sasl(spec, &["plain"])));
    for is_bound in [true, false] {
        let mut after = file(desired(|spec| spec["listeners"].as_array_mut().unwrap().truncate(1)));
        after.keep_removed_listeners(&before, |_| is_bound);
        assert_eq!(after.value(PLAIN_BY_SCRAM), is_bound.then_some("true"));
    }
}
