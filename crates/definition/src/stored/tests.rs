use age::secrecy::ExposeSecret as _;
use ottla_api::json::set;
use ottla_backup::definition::Base64;
use serde_json::json;

use super::*;
use crate::encoding::{PublicKeys, SecretsWriter, pack};
use crate::object::STORE;
use crate::secrets::USER_OF;

const CA: &str = "demo-clients-ca";

struct Keys(PublicKeys, PrivateKeys);

impl Keys {
    fn generate() -> Self {
        let key = age::pq::Identity::generate();
        let public = PublicKeys::parse(&[key.to_public().to_string()]).unwrap().unwrap();
        Self(public, PrivateKeys::parse(key.to_string().expose_secret()).unwrap())
    }

    fn store(&self, resources: &[Value], secrets: &[Value]) -> StoredDefinition {
        let cluster = resource(CLUSTER, "demo", &json!({}));
        let lines: String = resources.iter().chain([&cluster]).map(|it| it.to_string() + "\n").collect();
        let mut writer = SecretsWriter::new(&self.0).unwrap();
        for secret in secrets {
            writer.add(secret).unwrap();
        }

        StoredDefinition {
            time: ottla_backup::time::parse("2026-12-01T09:30:00Z").unwrap(),
            resources: Base64(pack(&lines).unwrap()),
            secrets: Some(Base64(writer.finish().unwrap())),
        }
    }

    fn restore(
        &self,
        at_point: Option<StoredDefinition>,
        newest: StoredDefinition,
        access: Access,
    ) -> Restorable {
        let bundle = DefinitionBundle { at_point, newest, ..DefinitionBundle::default() };
        restorable(&bundle, &SecretSource::Backup(&self.1), access).unwrap()
    }
}

fn resource(kind: &str, name: &str, spec: &Value) -> Value {
    json!({"apiVersion": API_VERSION, "kind": kind, "metadata": {"name": name}, "spec": spec})
}

fn user(name: &str) -> Value {
    resource(USER, name, &json!({"cluster": "demo"}))
}

fn secret(name: &str, entries: &[(&str, &str)]) -> Value {
    let mut secret =
        json!({"apiVersion": "v1", "kind": SECRET, "metadata": {"name": name, "labels": {USER_OF: "demo"}}});
    for (key, text) in entries {
        set_secret_text(&mut secret, key, text);
    }
    secret
}

fn with(mut object: Value, path: &[&str], value: Value) -> Value {
    set(&mut object, path, value);
    object
}

fn titles(restorable: &Restorable) -> Vec<String> {
    restorable.items.iter().map(kind_and_name).collect()
}

#[test]
fn only_the_cluster_s_own_kinds_and_the_secrets_that_they_name_are_restored() {
    let keys = Keys::generate();
    let store =
        resource(STORE, "main", &json!({"credentials": {"secret": "token"}, "proxy": {"secret": "proxy"}}));
    let resources = [
        store,
        with(
            resource("ClusterRoleBinding", "admin", &json!({})),
            &["apiVersion"],
            json!("rbac.authorization.k8s.io/v1"),
        ),
        with(user("strimzi"), &["apiVersion"], json!("kafka.strimzi.io/v1")),
        resource(USER, "foreign", &json!({"cluster": "other"})),
        json!({"apiVersion": "v1", "kind": CONFIG_MAP, "metadata": {"name": "coredns"}}),
        secret("in-the-clear", &[]),
        resource(CONNECTOR, "leak", &json!({"connect": "of-another-cluster"})),
    ];
    let token = with(secret("token", &[]), &["type"], json!(CREDENTIAL_TYPES[0]));
    let secrets = [token, secret("proxy", &[]), secret("unnamed", &[]), secret(CA, &[]), user("encrypted")];

    let restored = keys.restore(None, keys.store(&resources, &secrets), Access::NeverWider);
    let expected = ["Secret demo-clients-ca", "Secret proxy", "KafkaObjectStore main", "KafkaCluster demo"];
    assert_eq!(titles(&restored), expected);
    assert_eq!(restored.warnings.len(), 6, "{:?}", restored.warnings);
}

#[test]
fn a_resource_brings_no_namespace_owner_or_hidden_list() {
    let keys = Keys::generate();
    let mut ada = user("ada");
    ada["items"] = json!([{"kind": "Pod"}]);
    ada["spec"]["clusterNamespace"] = json!("production");
    ada["metadata"] =
        json!({"name": "ada", "namespace": "kube-system", "finalizers": ["a"], "ownerReferences": [{}]});

    let restored = keys.restore(None, keys.store(&[ada], &[]), Access::NeverWider);
    let annotations = json!({EXPORTED_AT: "2026-12-01T09:30:00.000Z"});
    assert_eq!(restored.items[1], with(user("ada"), &["metadata", "annotations"], annotations));
}

#[test]
fn the_newest_passwords_and_revocations_apply_unless_the_point_s_access_is_restored() {
    let keys = Keys::generate();
    let restore = |access| {
        let old =
            [secret("ada", &[("password", "old")]), secret("eve", &[]), secret(CA, &[("ca.crt", "old")])];
        let new = [
            secret("ada", &[("password", "new")]),
            secret(CA, &[("ca.crt", "new"), (REVOCATION_FILE, "eve")]),
        ];
        let at_point = keys.store(&[user("ada"), user("eve")], &old);
        let mut items = keys.restore(Some(at_point), keys.store(&[user("ada")], &new), access).items;
        items.retain(|item| kind(item) == SECRET);
        items
    };

    let newest =
        [secret("ada", &[("password", "new")]), secret(CA, &[("ca.crt", "new"), (REVOCATION_FILE, "eve")])];
    assert_eq!(restore(Access::NeverWider), newest);
    let of_the_point =
        [secret("ada", &[("password", "old")]), secret(CA, &[("ca.crt", "new")]), secret("eve", &[])];
    assert_eq!(restore(Access::OfThePoint), of_the_point);
}

#[test]
fn without_keys_an_export_supplies_only_the_secrets() {
    let keys = Keys::generate();
    let newest = StoredDefinition { secrets: None, ..keys.store(&[user("ada")], &[]) };
    let bundle = DefinitionBundle { newest, ..DefinitionBundle::default() };
    let export = [secret("ada", &[]), secret("eve", &[]), user("eve")];

    let restored = restorable(&bundle, &SecretSource::Objects(&export), Access::NeverWider).unwrap();
    assert_eq!(titles(&restored), ["Secret ada", "KafkaCluster demo", "KafkaUser ada"]);
    let error = restorable(&bundle, &SecretSource::Backup(&keys.1), Access::NeverWider).unwrap_err();
    assert!(matches!(error, DefinitionError::NoSecrets));
}
