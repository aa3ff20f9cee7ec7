//! Status writes that the API server applies, although the operator sees them fail.

use super::*;

#[tokio::test]
async fn a_user_status_is_corrected_after_a_write_whose_response_was_lost() {
    let (fixture, address) = Fixture::new().await;
    let mut cache = UserCache::default();
    fixture.apply("ada", &reader(&json!(["Read"])));
    fixture.reconcile(&address, &mut cache, 0).await;
    assert_eq!(fixture.reason("ada"), "Ready");

    *lock(&fixture.loses_status_response) = true;
    let users = vec![Arc::new(fixture.user("ada"))];
    let without_cluster = UserInput { key: key_of_demo(), cluster: None, users, now: Duration::ZERO };
    let result = reconcile_cluster(&without_cluster, &mut cache, &fixture.context).await;
    assert!(matches!(result, Err(UserReconcileError::Write(_))), "{result:?}");
    assert_eq!(fixture.reason("ada"), "ClusterNotFound");

    // The cluster is back, so the desired status equals the last one that the API server acknowledged.
    fixture.reconcile(&address, &mut cache, 1).await;
    assert_eq!(fixture.reason("ada"), "Ready");

    fixture.take_writes();
    fixture.reconcile(&address, &mut cache, 2).await;
    assert_eq!(fixture.take_writes(), Vec::<String>::new(), "the status is corrected only once");
}
