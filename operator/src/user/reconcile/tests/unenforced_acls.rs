//! Tests users whose ACLs nothing enforces.

use super::*;
use ottla_api::conditions::ConditionType;

const NOT_ENFORCED: &str = "AclsNotEnforced";

fn with_type(type_: &str) -> Value {
    let mut spec = reader(&json!(["Read"]));
    spec["authentication"]["type"] = json!(type_);
    spec
}

impl Fixture {
    /// `protections` is the field of the cluster's status.
    fn set_cluster(&self, has_authorization: bool, protections: &Value) {
        let mut changed = if has_authorization { secured_cluster() } else { cluster(|_| {}) };
        changed.status = serde_json::from_value(json!({"security": {"protections": protections}})).unwrap();
        *lock(&self.cluster) = changed;
    }

    fn disable_authorization(&self) {
        self.set_cluster(false, &json!({"authorization": "Absent"}));
    }

    /// The reason, and whether `Ready` and `Degraded` are true.
    fn state(&self, name: &str) -> (String, [bool; 2]) {
        let all = self.user(name).status.unwrap().conditions;
        let types = [ConditionType::Ready, ConditionType::Degraded];
        (self.reason(name), types.map(|type_| conditions::is_true(type_, &all)))
    }

    fn ready_condition(&self, name: &str) -> Value {
        json!(conditions::find(ConditionType::Ready, &self.user(name).status.unwrap().conditions))
    }

    fn edit(&self, plural: &str, name: &str, change: impl FnOnce(&mut Value)) {
        change(lock(&self.objects).get_mut(&(plural.to_owned(), name.to_owned())).unwrap());
    }

    fn remove_secret(&self, name: &str) {
        lock(&self.objects).remove(&("secrets".to_owned(), name.to_owned())).unwrap();
    }
}

#[tokio::test]
async fn a_new_user_gets_no_credentials_until_the_cluster_has_an_authorizer() {
    let (fixture, address) = Fixture::new().await;
    let mut cache = UserCache::default();
    let mut with_own_password = with_type("scram-sha-512");
    with_own_password["authentication"]["password"] =
        json!({"valueFrom": {"secretKeyRef": {"name": "chosen", "key": "password"}}});
    let chosen = json!({"metadata": {"name": "chosen"}, "data": {"password": certificates::bytes("word")}});
    lock(&fixture.objects).insert(("secrets".to_owned(), "chosen".to_owned()), chosen);
    let users = [("ada", with_type("scram-sha-512")), ("bob", with_type("tls")), ("eve", with_own_password)];
    for (name, spec) in users.iter() {
        fixture.apply(name, spec);
    }

    // The second cluster has the field in a spec that was rejected.
    for (has_authorization, cause, at) in
        [(false, "has no spec.authorization", 0), (true, "not in effect", 10)]
    {
        fixture.set_cluster(has_authorization, &json!({"authorization": "Absent"}));
        assert_eq!(fixture.reconcile(&address, &mut cache, at).await, Some(REJECTION_BACKOFF));

        for (name, _) in &users {
            assert_eq!(fixture.state(name), (NOT_ENFORCED.to_owned(), [false, true]), "{name}");
            assert!(fixture.ready_condition(name)["message"].as_str().unwrap().contains(cause), "{name}");
            assert!(fixture.secret(name).is_none(), "{name}");
        }
        assert!(fixture.security().scram.is_empty());
    }

    fixture.take_writes();
    fixture.reconcile(&address, &mut cache, 20).await;
    fixture.reconcile(&address, &mut UserCache::default(), 21).await;
    assert_eq!(fixture.take_writes(), Vec::<String>::new(), "no writes, even after an operator restart");

    fixture.set_cluster(true, &json!({"authorization": "Enforced"}));
    fixture.reconcile(&address, &mut cache, 30).await;
    assert!(fixture.can_authenticate("ada") && fixture.can_authenticate("eve"));
    assert!(text(&fixture.secret("bob").unwrap(), "user.crt").is_some());
    assert_eq!(fixture.state("ada"), ("Ready".to_owned(), [true, false]));
    assert_eq!(fixture.security().acls.len(), 3);
}

#[tokio::test]
async fn a_user_with_credentials_stays_ready_and_managed() {
    let (fixture, address) = Fixture::new().await;
    let mut cache = UserCache::default();
    fixture.apply("ada", &with_type("scram-sha-512"));
    fixture.apply("bob", &with_type("tls"));
    fixture.reconcile(&address, &mut cache, 0).await;
    let before = ["ada", "bob"].map(|name| fixture.secret(name).unwrap().data);

    fixture.disable_authorization();
    fixture.apply("ada", &reader(&json!(["Read", "Write"])));
    fixture.reconcile(&address, &mut cache, 1).await;
    assert_eq!(fixture.state("ada"), (NOT_ENFORCED.to_owned(), [true, true]));
    assert_eq!(fixture.ready_condition("ada")["observedGeneration"], 2);
    assert_eq!(fixture.user("ada").status.unwrap().made.acls.len(), 2);
    assert_eq!(["ada", "bob"].map(|name| fixture.secret(name).unwrap().data), before);

    // Deleting the Secret replaces the credentials.
    for name in ["ada", "bob"] {
        fixture.remove_secret(name);
    }
    fixture.reconcile(&address, &mut UserCache::default(), 2).await;
    assert!(fixture.can_authenticate("ada"));
    assert!(text(&fixture.secret("bob").unwrap(), "user.crt").is_some());
}

#[tokio::test]
async fn a_restored_user_keeps_the_credentials_in_its_secret() {
    let (fixture, address) = Fixture::new().await;
    fixture.apply("ada", &with_type("scram-sha-512"));
    fixture.apply("bob", &with_type("tls"));
    fixture.reconcile(&address, &mut UserCache::default(), 0).await;
    let before = ["ada", "bob"].map(|name| fixture.secret(name).unwrap().data);

    // The Secrets are the only trace of the credentials.
    fixture.disable_authorization();
    fixture.commit(RemoveUserScramCredentialRecord {
        name: "ada".into(),
        mechanism: 2,
        ..Default::default()
    });
    for name in ["ada", "bob"] {
        fixture.edit("kafkausers", name, |user| user["status"] = Value::Null);
    }
    fixture.reconcile(&address, &mut UserCache::default(), 1).await;

    assert!(fixture.can_authenticate("ada"));
    assert_eq!(fixture.state("ada"), (NOT_ENFORCED.to_owned(), [true, true]));
    assert_eq!(fixture.state("bob").1, [true, true]);
    assert_eq!(["ada", "bob"].map(|name| fixture.secret(name).unwrap().data), before);
}

#[tokio::test]
async fn a_user_with_a_password_in_kafka_is_adopted() {
    let (fixture, address) = Fixture::new().await;
    fixture.disable_authorization();
    let by_hand = UserScramCredentialRecord {
        name: "ada".into(),
        mechanism: 2,
        iterations: 4096,
        ..Default::default()
    };
    fixture.commit(by_hand);
    let chosen = json!({"metadata": {"name": "chosen"}, "data": {"word": certificates::bytes("word")}});
    lock(&fixture.objects).insert(("secrets".to_owned(), "chosen".to_owned()), chosen);
    let mut spec = with_type("scram-sha-512");
    spec["authentication"]["password"] =
        json!({"valueFrom": {"secretKeyRef": {"name": "chosen", "key": "word"}}});
    fixture.apply("ada", &spec);

    fixture.reconcile(&address, &mut UserCache::default(), 0).await;

    assert!(fixture.can_authenticate("ada"));
    assert_eq!(fixture.state("ada"), (NOT_ENFORCED.to_owned(), [true, true]));
}

#[tokio::test]
async fn users_get_credentials_in_permissive_mode() {
    for (has_authorization, protections, reason) in [
        (true, json!({"authorization": "Trial"}), "Ready"),
        (false, json!({"authorization": "Absent", "internal.authentication": "Trial"}), NOT_ENFORCED),
    ] {
        let (fixture, address) = Fixture::new().await;
        fixture.set_cluster(has_authorization, &protections);
        fixture.apply("ada", &with_type("scram-sha-512"));

        fixture.reconcile(&address, &mut UserCache::default(), 0).await;

        assert!(fixture.can_authenticate("ada"));
        assert_eq!(fixture.state("ada"), (reason.to_owned(), [true, !has_authorization]));
    }
}

#[tokio::test]
async fn users_without_acls_and_those_of_connect_workers_need_no_authorizer() {
    let (fixture, address) = Fixture::new().await;
    fixture.disable_authorization();
    fixture.apply("ada", &json!({"authentication": {"type": "scram-sha-512"}}));
    fixture.apply("pipes-connect", &with_type("scram-sha-512"));
    let labels = json!(ottla_api::connect::names::labels("pipes"));
    fixture.edit("kafkausers", "pipes-connect", |user| user["metadata"]["labels"] = labels);

    fixture.reconcile(&address, &mut UserCache::default(), 0).await;

    for name in ["ada", "pipes-connect"] {
        assert!(fixture.can_authenticate(name));
        assert_eq!(fixture.state(name), ("Ready".to_owned(), [true, false]));
    }
    assert_eq!(fixture.security().acls.len(), 1, "the workers' ACL is in place for later");
}

#[tokio::test]
async fn a_user_that_authenticates_elsewhere_gets_its_acls_and_the_warning() {
    let (fixture, address) = Fixture::new().await;
    fixture.disable_authorization();
    fixture.apply("ada", &json!({"authorization": reader(&json!(["Read"]))["authorization"]}));

    fixture.reconcile(&address, &mut UserCache::default(), 0).await;

    assert_eq!(fixture.state("ada"), (NOT_ENFORCED.to_owned(), [true, true]));
    assert_eq!(fixture.security().acls.len(), 1);
}

#[tokio::test]
async fn a_refused_user_gets_its_password_from_a_secret_that_is_restored_later() {
    let (fixture, address) = Fixture::new().await;
    let mut cache = UserCache::default();
    fixture.disable_authorization();
    fixture.apply("ada", &with_type("scram-sha-512"));
    fixture.reconcile(&address, &mut cache, 0).await;

    let data = secret::Data::from([(secret::PASSWORD.to_owned(), certificates::bytes("restored"))]);
    let mut restored = json!(secret::secret(&fixture.user("ada"), data));
    restored["metadata"]["resourceVersion"] = json!("1000");
    lock(&fixture.objects).insert(("secrets".to_owned(), "ada".to_owned()), restored);
    fixture.reconcile(&address, &mut cache, 10).await;
    assert_eq!(fixture.state("ada").1, [false, true], "it is polled no more often than other users");

    fixture.reconcile(&address, &mut cache, 50).await;
    assert!(fixture.can_authenticate("ada"));
}
