//! Deleting users together with their cluster, and applying the cluster again.

use super::*;

/// Applies `ada` and `bob`, and deletes them after their cluster.
async fn deleted_with_cluster(has_pvcs: bool) -> (Arc<Fixture>, String, UserCache) {
    let (fixture, address) = Fixture::new().await;
    let mut cache = UserCache::default();
    if has_pvcs {
        let pvc = json!({"metadata": {"name": "data-0-demo-main-0", "uid": "uid-claim"}});
        lock(&fixture.objects).insert(("persistentvolumeclaims".into(), "data-0-demo-main-0".into()), pvc);
    }

    let names = ["ada", "bob"];
    for name in names.iter() {
        fixture.apply(name, &reader(&json!(["Read"])));
    }
    fixture.reconcile(&address, &mut cache, 0).await;

    for name in names.iter() {
        fixture.delete(name);
    }
    let users = names.iter().map(|name| Arc::new(fixture.user(name))).collect();
    let input = UserInput { key: key_of_demo(), cluster: None, users, now: Duration::ZERO };
    reconcile_cluster(&input, &mut cache, &fixture.context).await.unwrap();
    assert!(names.iter().all(|name| fixture.user(name).finalizers().is_empty()));

    lock(&fixture.objects).retain(|(plural, _), _| plural != "kafkausers");
    (fixture, address, cache)
}

fn has_tombstones(fixture: &Fixture) -> bool {
    lock(&fixture.objects).keys().any(|(plural, _)| plural == "configmaps")
}

#[tokio::test]
async fn a_user_that_is_applied_again_works_and_the_other_is_revoked() {
    for restarts in [false, true] {
        let (fixture, address, cache) = deleted_with_cluster(true).await;
        let mut cache = if restarts { UserCache::default() } else { cache };

        fixture.apply("ada", &reader(&json!(["Write"])));
        assert_eq!(fixture.reconcile(&address, &mut cache, 1).await, Some(Duration::ZERO));
        fixture.reconcile(&address, &mut cache, 2).await;

        assert!(fixture.reason("ada") == "Ready" && fixture.can_authenticate("ada"));
        let security = fixture.security();
        let acls: Vec<_> = security.acls.values().map(|acl| (&*acl.principal, acl.operation)).collect();
        assert_eq!((acls, security.scram.len(), security.quotas.len()), (vec![("User:ada", 4)], 1, 1));
        assert!(!has_tombstones(&fixture));
    }
}

#[tokio::test]
async fn leaves_no_tombstones_if_no_pvcs_are_retained() {
    let (fixture, ..) = deleted_with_cluster(false).await;
    assert!(!has_tombstones(&fixture) && fixture.secret("ada").is_none());
}

#[tokio::test]
async fn a_restored_user_that_is_deleted_before_its_first_reconciliation_is_revoked() {
    let (fixture, address) = Fixture::new().await;
    fixture.apply("ada", &reader(&json!(["Read"])));
    fixture.reconcile(&address, &mut UserCache::default(), 0).await;

    let key = ("kafkausers".to_owned(), "ada".to_owned());
    lock(&fixture.objects).get_mut(&key).unwrap()["status"] = Value::Null;
    fixture.delete("ada");
    fixture.reconcile(&address, &mut UserCache::default(), 1).await;

    let security = fixture.security();
    assert_eq!((security.acls.len(), security.scram.len(), security.quotas.len()), (0, 0, 0));
}
