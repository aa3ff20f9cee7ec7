//! Deleting users together with their cluster, and applying the cluster again.

use super::*;

/// Applies `ada` and `bob`, and deletes them after their cluster.
async fn deleted_with_cluster(has_pvcs: bool) -> (Arc<Scene>, String, Memory) {
    let (scene, address) = Scene::new().await;
    let mut memory = Memory::default();
    if has_pvcs {
        let pvc = json!({"metadata": {"name": "data-0-demo-main-0", "uid": "uid-claim"}});
        lock(&scene.objects).insert(("persistentvolumeclaims".into(), "data-0-demo-main-0".into()), pvc);
    }

    let names = ["ada", "bob"];
    names.iter().for_each(|name| scene.apply(name, &reader(&json!(["Read"]))));
    scene.pass(&address, &mut memory, 0).await;

    names.iter().for_each(|name| scene.delete(name));
    let users = names.iter().map(|name| Arc::new(scene.user(name))).collect();
    let input = Input { key: key_of_demo(), cluster: None, users, now: Duration::ZERO };
    pass(&input, &mut memory, &scene.context).await.unwrap();
    assert!(names.iter().all(|name| scene.user(name).finalizers().is_empty()));

    lock(&scene.objects).retain(|(plural, _), _| plural != "kafkausers");
    (scene, address, memory)
}

fn has_tombstones(scene: &Scene) -> bool {
    lock(&scene.objects).keys().any(|(plural, _)| plural == "configmaps")
}

#[tokio::test]
async fn a_user_that_is_applied_again_works_and_the_other_is_revoked() {
    for restarts in [false, true] {
        let (scene, address, memory) = deleted_with_cluster(true).await;
        let mut memory = if restarts { Memory::default() } else { memory };

        scene.apply("ada", &reader(&json!(["Write"])));
        assert_eq!(scene.pass(&address, &mut memory, 1).await, Some(Duration::ZERO));
        scene.pass(&address, &mut memory, 2).await;

        assert!(scene.reason("ada") == "Ready" && scene.lets_in("ada"));
        let security = scene.security();
        let acls: Vec<_> = security.acls.values().map(|acl| (&*acl.principal, acl.operation)).collect();
        assert_eq!((acls, security.scram.len(), security.quotas.len()), (vec![("User:ada", 4)], 1, 1));
        assert!(!has_tombstones(&scene));
    }
}

#[tokio::test]
async fn without_retained_claims_nothing_is_left_behind() {
    let (scene, ..) = deleted_with_cluster(false).await;
    assert!(!has_tombstones(&scene) && scene.secret("ada").is_none());
}

#[tokio::test]
async fn a_restored_user_that_is_deleted_before_its_first_reconciliation_is_revoked() {
    let (scene, address) = Scene::new().await;
    scene.apply("ada", &reader(&json!(["Read"])));
    scene.pass(&address, &mut Memory::default(), 0).await;

    let key = ("kafkausers".to_owned(), "ada".to_owned());
    lock(&scene.objects).get_mut(&key).unwrap()["status"] = Value::Null;
    scene.delete("ada");
    scene.pass(&address, &mut Memory::default(), 1).await;

    let security = scene.security();
    assert_eq!((security.acls.len(), security.scram.len(), security.quotas.len()), (0, 0, 0));
}
