//! Revoking the certificates of users.

use super::*;
use crate::certificates::{CertificateInfo, DAY, revocation as list};

const CA: &str = "demo-clients-ca";

fn tls() -> Value {
    json!({"authentication": {"type": "tls"}})
}

/// A cluster with the Secret of its clients CA, and the TLS users `ada` and `bob`.
async fn with_users(spec: &Value) -> (Arc<Fixture>, String, UserCache) {
    let (fixture, address) = Fixture::new().await;
    let mut cache = UserCache::default();
    let metadata = json!({"name": CA, "labels": names::labels("demo"), "resourceVersion": "0"});
    fixture.put("secrets", CA, json!({"metadata": metadata, "data": fixture.signer.data()}));
    for name in ["ada", "bob"].iter() {
        fixture.apply(name, spec);
    }
    fixture.reconcile(&address, &mut cache, 0).await;
    fixture.take_writes();
    (fixture, address, cache)
}

impl Fixture {
    fn put(&self, plural: &str, name: &str, object: Value) {
        lock(&self.objects).insert((plural.to_owned(), name.to_owned()), object);
    }

    fn take(&self, plural: &str, name: &str) -> Value {
        lock(&self.objects).remove(&(plural.to_owned(), name.to_owned())).unwrap()
    }

    fn certificate(&self, name: &str) -> CertificateInfo {
        CertificateInfo::read(text(&self.secret(name).unwrap(), "user.crt").unwrap()).unwrap()
    }

    fn list(&self) -> RevocationList {
        list::read(self.secret(CA).as_ref())
    }

    fn is_revoked(&self, certificate: &CertificateInfo) -> bool {
        self.list()
            .valid_from(&certificate.subject)
            .is_some_and(|valid_from| certificate.not_before.as_second() < valid_from)
    }

    /// A full reconciliation that cannot reach Kafka.
    async fn reconcile_offline(&self, cluster: Option<KafkaCluster>, users: Vec<KafkaUser>) -> bool {
        let users = users.into_iter().map(Arc::new).collect();
        let input = UserInput { key: key_of_demo(), cluster, users, now: Duration::ZERO };
        reconcile_cluster(&input, &mut UserCache::default(), &self.context).await.is_ok()
    }
}

#[tokio::test]
async fn revokes_a_deleted_user_but_not_a_new_user_with_the_same_name() {
    let (fixture, address, mut cache) = with_users(&tls()).await;
    let first = fixture.certificate("ada");
    let backup = fixture.take("secrets", "ada");
    fixture.reconcile(&address, &mut cache, 100).await;
    let second = fixture.certificate("ada");
    assert!(first != second && !fixture.is_revoked(&first), "a lost Secret revokes nothing");

    fixture.delete("ada");
    fixture.take_writes();
    fixture.reconcile(&address, &mut UserCache::default(), 101).await;
    assert_eq!(
        fixture.take_writes(),
        ["PATCH secrets demo-clients-ca", "DELETE secrets ada", "PATCH kafkausers ada"]
    );
    assert!(fixture.is_revoked(&first) && fixture.is_revoked(&second));
    assert!(!fixture.is_revoked(&fixture.certificate("bob")));
    assert_eq!(fixture.list().subjects["CN=ada"].expires, second.not_after.as_second());

    fixture.take("kafkausers", "ada");
    fixture.apply("ada", &tls());
    let mut cache = UserCache::default();
    fixture.reconcile(&address, &mut cache, 102).await;
    assert!(!fixture.is_revoked(&fixture.certificate("ada")) && fixture.is_revoked(&second));

    // A backup brings back a revoked certificate.
    fixture.put("secrets", "ada", backup);
    fixture.reconcile(&address, &mut cache, 200).await;
    assert!(!fixture.is_revoked(&fixture.certificate("ada")));
}

#[tokio::test]
async fn changing_the_authentication_type_revokes_even_without_the_secret_or_status() {
    let types = ["scram-sha-512", "tls-external"].map(|type_| json!({"authentication": {"type": type_}}));
    for (spec, lost) in
        types.iter().chain([&json!({})]).flat_map(|spec| ["secret", "status"].map(|lost| (spec, lost)))
    {
        let (fixture, address, _) = with_users(&tls()).await;
        let certificate = fixture.certificate("ada");
        drop(fixture.take(if lost == "secret" { "secrets" } else { "kafkausers" }, "ada"));

        fixture.apply("ada", spec);
        fixture.reconcile(&address, &mut UserCache::default(), 1).await;
        assert!(fixture.is_revoked(&certificate), "{spec}, without {lost}");

        fixture.take_writes();
        fixture.reconcile(&address, &mut UserCache::default(), 2).await;
        assert_eq!(fixture.take_writes(), Vec::<String>::new(), "{spec}, without {lost}");
    }
}

#[tokio::test]
async fn revocation_lasts_until_the_replaced_certificate_expires() {
    let with_validity =
        |days: i32| json!({"authentication": {"type": "tls", "validityDays": days, "renewalDays": 1}});
    let (fixture, address, mut cache) = with_users(&with_validity(1000)).await;
    let long_lived = fixture.certificate("ada");

    fixture.apply("ada", &with_validity(10));
    fixture.take("secrets", "ada");
    fixture.reconcile(&address, &mut cache, 1).await;
    assert!(fixture.certificate("ada").not_after.as_second() < long_lived.not_after.as_second() - 900 * DAY);
    assert!(!fixture.is_revoked(&long_lived));

    fixture.delete("ada");
    fixture.reconcile(&address, &mut cache, 2).await;
    assert!(fixture.is_revoked(&long_lived));
    assert_eq!(fixture.list().subjects["CN=ada"].expires, long_lived.not_after.as_second());
}

#[tokio::test]
async fn a_user_is_revoked_while_its_cluster_is_down_or_deleted() {
    for cluster in [Some(cluster(|_| {})), None] {
        let (fixture, ..) = with_users(&tls()).await;
        let certificate = fixture.certificate("ada");
        let is_deleted = cluster.is_none();

        fixture.delete("ada");
        assert!(fixture.reconcile_offline(cluster, vec![fixture.user("ada")]).await);
        assert!(fixture.is_revoked(&certificate));
        assert_eq!(fixture.user("ada").finalizers().is_empty(), is_deleted);
    }
}

#[tokio::test]
async fn a_user_keeps_its_finalizer_but_not_its_acls_until_it_is_revoked() {
    let mut spec = reader(&json!(["Read"]));
    spec["authentication"] = tls()["authentication"].take();
    let (fixture, address, mut cache) = with_users(&spec).await;
    let certificate = fixture.certificate("ada");
    let ca = fixture.take("secrets", CA);
    fixture.delete("ada");
    fixture.reconcile(&address, &mut cache, 1).await;
    assert_eq!(fixture.take_writes(), ["delete 1 acls", "alter 1 quotas"]);
    fixture.put("secrets", CA, ca);
    fixture.reconcile(&address, &mut cache, 2).await;
    assert!(fixture.is_revoked(&certificate) && fixture.user("ada").finalizers().is_empty());

    // The CA was deleted with the cluster.
    fixture.take("secrets", CA);
    fixture.delete("bob");
    assert!(fixture.reconcile_offline(None, vec![fixture.user("bob")]).await);
    assert!(fixture.user("bob").finalizers().is_empty());
}

#[tokio::test]
async fn a_partial_restore_a_stale_watch_or_a_deleted_namespace_revokes_nothing() {
    let (fixture, address, mut cache) = with_users(&tls()).await;
    fixture.take("kafkausers", "bob");
    fixture.reconcile(&address, &mut cache, 100).await;

    let mut stale = fixture.user("ada");
    (stale.spec.authentication, stale.metadata.generation) = (None, Some(0));
    fixture.reconcile_offline(Some(cluster(|_| {})), vec![stale]).await;

    let metadata = json!({"name": "shop", "deletionTimestamp": "2026-01-01T00:00:00Z"});
    fixture.put("namespaces", "shop", json!({"metadata": metadata}));
    fixture.delete("ada");
    fixture.reconcile(&address, &mut cache, 101).await;
    assert!(fixture.user("ada").finalizers().is_empty());
    assert_eq!(fixture.list(), RevocationList::default());
}

#[tokio::test]
async fn a_full_list_is_reported() {
    let (fixture, address, mut cache) = with_users(&tls()).await;
    let mut full = RevocationList::default();
    let mut ca = fixture.take("secrets", CA);
    let now = clock::now().as_second();
    let entry = ottla_client::admin::Revocation { issued_before: now, expires: now + DAY };
    list::extend(&mut full, (0..20_000).map(|index| (format!("CN={index}"), entry)));
    list::extend(&mut full, [("CN=a".to_owned(), entry)]);
    ca["data"]["revoked-certificates"] = json!(certificates::bytes(&full.to_string()));
    fixture.put("secrets", CA, ca);

    fixture.delete("ada");
    fixture.reconcile(&address, &mut cache, 1).await;
    assert!(fixture.user("ada").finalizers().is_empty() && fixture.list() == full);

    let warned = async {
        while !lock(&fixture.events).iter().any(|event| event["reason"] == "CertificateNotRevoked") {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(10), warned).await.unwrap();
}

#[tokio::test]
async fn a_user_that_has_lost_its_finalizer_gets_it_back() {
    let (fixture, address, _) = with_users(&tls()).await;
    let mut ada = fixture.take("kafkausers", "ada");
    ada["metadata"]["finalizers"] = json!([]);
    fixture.put("kafkausers", "ada", ada);
    fixture.reconcile(&address, &mut UserCache::default(), 1).await;
    assert_eq!(fixture.user("ada").finalizers(), ["ottla.dev/user"]);
}
