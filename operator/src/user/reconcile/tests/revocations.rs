//! Revoking the certificates of users.

use super::*;
use crate::certificates::{DAY, Facts, revocation as list};

const CA: &str = "demo-clients-ca";

fn tls() -> Value {
    json!({"authentication": {"type": "tls"}})
}

/// A cluster with the Secret of its clients CA, and the TLS users `ada` and `bob`.
async fn with_users(spec: &Value) -> (Arc<Scene>, String, Memory) {
    let (scene, address) = Scene::new().await;
    let mut memory = Memory::default();
    let metadata = json!({"name": CA, "labels": names::labels("demo"), "resourceVersion": "0"});
    scene.put("secrets", CA, json!({"metadata": metadata, "data": scene.signer.data()}));
    ["ada", "bob"].iter().for_each(|name| scene.apply(name, spec));
    scene.pass(&address, &mut memory, 0).await;
    scene.done();
    (scene, address, memory)
}

impl Scene {
    fn put(&self, plural: &str, name: &str, object: Value) {
        lock(&self.objects).insert((plural.to_owned(), name.to_owned()), object);
    }

    fn take(&self, plural: &str, name: &str) -> Value {
        lock(&self.objects).remove(&(plural.to_owned(), name.to_owned())).unwrap()
    }

    fn certificate(&self, name: &str) -> Facts {
        Facts::read(text(&self.secret(name).unwrap(), "user.crt").unwrap()).unwrap()
    }

    fn list(&self) -> RevocationList {
        list::read(self.secret(CA).as_ref())
    }

    fn is_revoked(&self, certificate: &Facts) -> bool {
        self.list()
            .valid_from(&certificate.subject)
            .is_some_and(|valid_from| certificate.not_before.as_second() < valid_from)
    }

    /// A whole pass that cannot reach Kafka.
    async fn offline_pass(&self, cluster: Option<KafkaCluster>, users: Vec<KafkaUser>) -> bool {
        let users = users.into_iter().map(Arc::new).collect();
        let input = Input { key: key_of_demo(), cluster, users, now: Duration::ZERO };
        pass(&input, &mut Memory::default(), &self.context).await.is_ok()
    }
}

#[tokio::test]
async fn a_deleted_user_is_revoked_and_its_successor_is_not() {
    let (scene, address, mut memory) = with_users(&tls()).await;
    let first = scene.certificate("ada");
    let backup = scene.take("secrets", "ada");
    scene.pass(&address, &mut memory, 100).await;
    let second = scene.certificate("ada");
    assert!(first != second && !scene.is_revoked(&first), "a lost Secret revokes nothing");

    scene.delete("ada");
    scene.done();
    scene.pass(&address, &mut Memory::default(), 101).await;
    assert_eq!(scene.done(), ["PATCH secrets demo-clients-ca", "DELETE secrets ada", "PATCH kafkausers ada"]);
    assert!(scene.is_revoked(&first) && scene.is_revoked(&second));
    assert!(!scene.is_revoked(&scene.certificate("bob")));
    assert_eq!(scene.list().subjects["CN=ada"].expires, second.not_after.as_second());

    scene.take("kafkausers", "ada");
    scene.apply("ada", &tls());
    let mut memory = Memory::default();
    scene.pass(&address, &mut memory, 102).await;
    assert!(!scene.is_revoked(&scene.certificate("ada")) && scene.is_revoked(&second));

    // A backup brings back a revoked certificate.
    scene.put("secrets", "ada", backup);
    scene.pass(&address, &mut memory, 200).await;
    assert!(!scene.is_revoked(&scene.certificate("ada")));
}

#[tokio::test]
async fn another_authentication_type_revokes_even_if_the_secret_or_the_status_is_lost() {
    let types = ["scram-sha-512", "tls-external"].map(|type_| json!({"authentication": {"type": type_}}));
    for (spec, lost) in
        types.iter().chain([&json!({})]).flat_map(|spec| ["secret", "status"].map(|lost| (spec, lost)))
    {
        let (scene, address, _) = with_users(&tls()).await;
        let certificate = scene.certificate("ada");
        drop(scene.take(if lost == "secret" { "secrets" } else { "kafkausers" }, "ada"));

        scene.apply("ada", spec);
        scene.pass(&address, &mut Memory::default(), 1).await;
        assert!(scene.is_revoked(&certificate), "{spec}, without {lost}");

        scene.done();
        scene.pass(&address, &mut Memory::default(), 2).await;
        assert_eq!(scene.done(), Vec::<String>::new(), "{spec}, without {lost}");
    }
}

#[tokio::test]
async fn a_revocation_lasts_as_long_as_a_replaced_certificate() {
    let lasting =
        |days: i32| json!({"authentication": {"type": "tls", "validityDays": days, "renewalDays": 1}});
    let (scene, address, mut memory) = with_users(&lasting(1000)).await;
    let long = scene.certificate("ada");

    scene.apply("ada", &lasting(10));
    scene.take("secrets", "ada");
    scene.pass(&address, &mut memory, 1).await;
    assert!(scene.certificate("ada").not_after.as_second() < long.not_after.as_second() - 900 * DAY);
    assert!(!scene.is_revoked(&long));

    scene.delete("ada");
    scene.pass(&address, &mut memory, 2).await;
    assert!(scene.is_revoked(&long));
    assert_eq!(scene.list().subjects["CN=ada"].expires, long.not_after.as_second());
}

#[tokio::test]
async fn a_user_is_revoked_while_its_cluster_is_down_or_deleted() {
    for cluster in [Some(cluster(|_| {})), None] {
        let (scene, ..) = with_users(&tls()).await;
        let certificate = scene.certificate("ada");
        let is_deleted = cluster.is_none();

        scene.delete("ada");
        assert!(scene.offline_pass(cluster, vec![scene.user("ada")]).await);
        assert!(scene.is_revoked(&certificate));
        assert_eq!(scene.user("ada").finalizers().is_empty(), is_deleted);
    }
}

#[tokio::test]
async fn a_user_keeps_its_finalizer_but_not_its_acls_until_it_is_revoked() {
    let mut spec = reader(&json!(["Read"]));
    spec["authentication"] = tls()["authentication"].take();
    let (scene, address, mut memory) = with_users(&spec).await;
    let certificate = scene.certificate("ada");
    let ca = scene.take("secrets", CA);
    scene.delete("ada");
    scene.pass(&address, &mut memory, 1).await;
    assert_eq!(scene.done(), ["delete 1 acls", "alter 1 quotas"]);
    scene.put("secrets", CA, ca);
    scene.pass(&address, &mut memory, 2).await;
    assert!(scene.is_revoked(&certificate) && scene.user("ada").finalizers().is_empty());

    // The CA was deleted with the cluster.
    scene.take("secrets", CA);
    scene.delete("bob");
    assert!(scene.offline_pass(None, vec![scene.user("bob")]).await);
    assert!(scene.user("bob").finalizers().is_empty());
}

#[tokio::test]
async fn a_partial_restore_a_stale_watch_or_a_deleted_namespace_revokes_nothing() {
    let (scene, address, mut memory) = with_users(&tls()).await;
    scene.take("kafkausers", "bob");
    scene.pass(&address, &mut memory, 100).await;

    let mut stale = scene.user("ada");
    (stale.spec.authentication, stale.metadata.generation) = (None, Some(0));
    scene.offline_pass(Some(cluster(|_| {})), vec![stale]).await;

    let metadata = json!({"name": "shop", "deletionTimestamp": "2026-01-01T00:00:00Z"});
    scene.put("namespaces", "shop", json!({"metadata": metadata}));
    scene.delete("ada");
    scene.pass(&address, &mut memory, 101).await;
    assert!(scene.user("ada").finalizers().is_empty());
    assert_eq!(scene.list(), RevocationList::default());
}

#[tokio::test]
async fn a_full_list_is_reported() {
    let (scene, address, mut memory) = with_users(&tls()).await;
    let mut full = RevocationList::default();
    let mut ca = scene.take("secrets", CA);
    let now = clock::now().as_second();
    let entry = ottla_client::admin::Revocation { issued_before: now, expires: now + DAY };
    list::extend(&mut full, (0..20_000).map(|index| (format!("CN={index}"), entry)));
    list::extend(&mut full, [("CN=a".to_owned(), entry)]);
    ca["data"]["revoked-certificates"] = json!(certificates::bytes(&full.to_string()));
    scene.put("secrets", CA, ca);

    scene.delete("ada");
    scene.pass(&address, &mut memory, 1).await;
    assert!(scene.user("ada").finalizers().is_empty() && scene.list() == full);

    let warned = async {
        while !lock(&scene.events).iter().any(|event| event["reason"] == "CertificateNotRevoked") {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(10), warned).await.unwrap();
}

#[tokio::test]
async fn a_user_that_has_lost_its_finalizer_gets_it_back() {
    let (scene, address, _) = with_users(&tls()).await;
    let mut ada = scene.take("kafkausers", "ada");
    ada["metadata"]["finalizers"] = json!([]);
    scene.put("kafkausers", "ada", ada);
    scene.pass(&address, &mut Memory::default(), 1).await;
    assert_eq!(scene.user("ada").finalizers(), ["ottla.dev/user"]);
}
