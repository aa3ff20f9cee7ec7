//! A restore never gives more access than the backup's cluster gave in the end.

use ottla_backup::protocol::TopicRestore;
use ottla_wire::messages::alter_user_scram_credentials_request::{
    ScramCredentialDeletion, ScramCredentialUpsertion,
};
use ottla_wire::messages::delete_acls_request::DeleteAclsFilter;
use ottla_wire::messages::{AlterUserScramCredentialsRequest, DeleteAclsRequest};

use super::*;

const READ: i8 = 3;
const TOPIC: i8 = 2;

/// Deletes the password of `ada` and her ACL for `t`. Both must exist.
async fn revoke(client: &mut Client) {
    let deletions = vec![ScramCredentialDeletion { name: "ada".into(), mechanism: 1, ..Default::default() }];
    let request = AlterUserScramCredentialsRequest { deletions, ..Default::default() };
    assert_eq!(client.call(&request, 0).await.results[0].error_code, 0);

    let filters = vec![DeleteAclsFilter {
        resource_type_filter: 1,
        resource_name_filter: Some("t".into()),
        pattern_type_filter: 1,
        principal_filter: None,
        host_filter: None,
        operation: 1,
        permission_type: 1,
        ..Default::default()
    }];
    let response = client.call(&DeleteAclsRequest { filters, ..Default::default() }, 3).await;
    assert_eq!(response.filter_results[0].matching_acls.len(), 1);
}

/// Returns the time of a point before the access of `ada` was revoked.
async fn back_up_and_revoke(store: &Store) -> String {
    let (node, mut client) = store.start_source(&AUTHORIZER, &[]).await;
    allow(&mut client, READ, (TOPIC, "t")).await;
    allow(&mut client, READ, (TOPIC, "kept")).await;
    let user = |name: &str| ScramCredentialUpsertion {
        name: name.into(),
        mechanism: 1,
        iterations: 4096,
        salt: vec![1; 16].into(),
        salted_password: vec![2; 32].into(),
        ..Default::default()
    };
    let upsertions = vec![user("ada"), user("bob")];
    client.call(&AlterUserScramCredentialsRequest { upsertions, ..Default::default() }, 0).await;

    let restore_point = time::format(next_restore_point(&mut client).await);
    revoke(&mut client).await;
    destroy(node).await;
    restore_point
}

#[tokio::test(flavor = "multi_thread")]
async fn access_that_was_revoked_after_the_point_stays_revoked() {
    let store = Store::new();
    let point = back_up_and_revoke(&store).await;

    let (node, mut client) =
        start(&store.restore(&[AUTHORIZER[0], AUTHORIZER[1], ("ottla.restore.time", &point)])).await;
    let security = node.node.broker().image().security.clone();
    assert_eq!(Vec::from_iter(security.scram.values().map(|user| user.name.to_string())), ["bob"]);
    assert_eq!(Vec::from_iter(security.acls.values().map(|acl| acl.resource_name.to_string())), ["kept"]);
    assert!(status(&mut client).await.revoked.is_empty());
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn allow_revoked_restores_the_access_of_the_point() {
    let store = Store::new();
    let point = back_up_and_revoke(&store).await;

    let options = [("ottla.restore.time", point.as_str()), ("ottla.restore.allow.revoked", "true")];
    let (node, mut client) = start(&store.restore(&[AUTHORIZER, options].concat())).await;
    assert_eq!(
        status(&mut client).await.revoked,
        ["access of User:ada to t (Topic, Read, Allow removed)", "password of ada"]
    );
    revoke(&mut client).await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_records_of_a_cluster_with_an_authorizer_need_one_or_consent() {
    let store = Store::new();
    let source = destroy(store.start_source(&AUTHORIZER, &["a"]).await.0).await;

    let lax = [AUTHORIZER[0], AUTHORIZER[1], ("allow.everyone.if.no.acl.found", "true")];
    for settings in [&[][..], &lax] {
        assert_start_fails(&tempdir().unwrap(), &store.restore(settings), "restricts access with ACLs").await;
    }
    let (node, mut client) = start(&store.backup(&[])).await;
    let request = TopicRestore { source: Some(source.clone()), ..topic_restore_request("t", None) };
    assert_fails(restore_topic(&mut client, request).await, "restricts access with ACLs");
    node.stop().await;

    let consent = [("ottla.restore.allow.without.acls", "true"), ("ottla.restore.cluster.id", &source)];
    assert_eq!(restore_and_consume(&store.restore(&consent)).await, "0:a");
}
