//! A restore that could lose or expose data is rejected with an error that states the cause.
//!
//! A pack is a backup object that contains record batches. A descendant is a cluster that was restored from
//! the backup. A restore point is partial if some partitions were unavailable when it was created.

use ottla_backup::BackupLocation;
use ottla_backup::protocol::{BackupCall as _, ProblemKind, TopicRestore};
use ottla_backup::restore::TenantGrant;
use ottla_wire::messages::{SaslAuthenticateRequest, SaslHandshakeRequest};

use super::*;
use crate::common::pair::NodePair;
use crate::configs::topic::HOUR;

#[tokio::test(flavor = "multi_thread")]
async fn existing_data_is_never_overwritten() {
    let store = Store::new();
    let (node, mut client) = store.start_source(&[], &["a"]).await;
    next_restore_point(&mut client).await;
    for name in ["t", "__consumer_offsets"] {
        assert_fails(
            restore_topic(&mut client, topic_restore_request(name, None)).await,
            "already exists or is internal",
        );
    }
    node.stop().await;

    let (node, mut client) = start(&[]).await;
    client.create_topic("own", 1, &[]).await;
    append(&mut client, "own", &["x"]).await;
    let dir = node.stop().await;
    assert_start_fails(&dir, &store.restore(&[]), "already has topics, such as own").await;
    let (node, mut client) = start_in(dir, &[]).await;
    assert_eq!(consume(&mut client, "own", 0).await, "0:x");
    assert!(!has_topic(&node, "t"));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wrong_time_or_name_is_rejected_and_can_be_corrected() {
    let store = Store::new();
    let dir = tempdir().unwrap();
    assert_start_fails(&dir, &store.restore(&[]), "there is no backup").await;
    let (node, mut client) = store.start_source(&[], &["a"]).await;
    let restore_point = next_restore_point(&mut client).await;
    for wrong in [restore_point.0 - HOUR, restore_point.0 + HOUR].map(TimestampMs) {
        let text = time::format(wrong);
        let cause = format!("{text} is outside the backup");
        assert_fails(restore_topic(&mut client, topic_restore_request("copy", Some(wrong))).await, &cause);
        assert_start_fails(&dir, &store.restore(&[("ottla.restore.time", &text)]), &cause).await;
    }
    let unknown = TopicRestore { topic: "typo".into(), ..topic_restore_request("copy", None) };
    assert_fails(restore_topic(&mut client, unknown).await, "has no topic \"typo\"");
    assert_fails(
        restore_topic(&mut client, topic_restore_request("a b", None)).await,
        "cannot create the topic a b",
    );
    assert!(!has_topic(&node, "copy"));
    node.stop().await;

    let local_time = store.restore(&[("ottla.restore.time", "2026-12-01T09:30:00")]);
    assert_start_fails(&dir, &local_time, "is not a time with a UTC offset").await;
    let (node, mut client) = start_in(dir, &store.restore(&[])).await;
    assert_eq!(consume(&mut client, "t", 0).await, "0:a");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tenant_gets_no_records_from_before_its_grant() {
    let store = Store::new();
    let (node, mut client) = store.start_source(&[], &["a"]).await;
    let point = next_restore_point(&mut client).await;
    let request = |granted_at| {
        let tenant = Some(TenantGrant { prefix: "t".into(), granted_at });
        TopicRestore { tenant, ..topic_restore_request("copy", Some(point)) }.into_kafka()
    };

    let too_early = client.call(&request(TimestampMs(point.0 + 1)), 0).await;
    assert_fails(TopicRestore::result_of(&too_early), "before the tenant's grant");
    assert!(!has_topic(&node, "copy"));

    TopicRestore::result_of(&client.call(&request(point), 0).await).unwrap();
    assert_eq!(consume(&mut client, "copy", 0).await, "0:a");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_error_identifies_a_missing_pack() {
    let store = Store::new();
    // With a short backup interval, the broker would soon repair the backup.
    let (node, mut client) = store.start_source(&[HOURLY_BACKUPS], &["missing"]).await;
    create_restore_point(&mut client).await;
    let (pack, _) = store.find_pack(&node.node.broker().image().cluster_id, "missing");
    std::fs::remove_file(&pack).unwrap();

    let cause = format!("{} is missing", file_name(&pack));
    assert_fails(restore_topic(&mut client, topic_restore_request("copy", None)).await, &cause);
    assert!(!has_topic(&node, "copy"));

    node.stop().await;
    assert_start_fails(&tempdir().unwrap(), &store.restore(&[]), &cause).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_restore_needs_cluster_action() {
    const ALTER: i8 = 7;
    const CLUSTER_ACTION: i8 = 9;
    const CLUSTER: (i8, &str) = (4, "kafka-cluster");
    let users = "org.apache.kafka.common.security.plain.PlainLoginModule required user_ada=\"lovelace\";";
    let sasl = [
        ("listeners", "PLAINTEXT://127.0.0.1:0,SASL_PLAINTEXT://127.0.0.1:0,CONTROLLER://127.0.0.1:0"),
        ("advertised.listeners", "PLAINTEXT://127.0.0.1:0,SASL_PLAINTEXT://127.0.0.1:0"),
        (
            "listener.security.protocol.map",
            "PLAINTEXT:PLAINTEXT,SASL_PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT",
        ),
        ("listener.name.sasl_plaintext.plain.sasl.jaas.config", users),
        ("sasl.enabled.mechanisms", "PLAIN"),
    ];
    let store = Store::new();
    let (node, mut admin) = store.start_source(&[&sasl[..], &AUTHORIZER].concat(), &["a"]).await;
    allow(&mut admin, ALTER, CLUSTER).await;
    next_restore_point(&mut admin).await;
    let mut ada = Client::connect(node.node.address("SASL_PLAINTEXT").unwrap()).await;
    ada.call(&SaslHandshakeRequest { mechanism: "PLAIN".into() }, 1).await;
    let login = SaslAuthenticateRequest { auth_bytes: "\0ada\0lovelace".into(), ..Default::default() };
    assert_eq!(ada.call(&login, 2).await.error_code, 0);

    assert_fails(
        restore_topic(&mut ada, topic_restore_request("copy", None)).await,
        "needs the permission ClusterAction",
    );
    allow(&mut admin, CLUSTER_ACTION, CLUSTER).await;
    restore_topic(&mut ada, topic_restore_request("copy", None)).await.unwrap();
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_with_a_descendant_requires_allow_outdated() {
    let store = Store::new();
    let dir = tempdir().unwrap();
    let parent = destroy(store.start_source(&[], &["a"]).await.0).await;
    let (node, mut client) = start(&store.backup(&[("ottla.restore.brokers", "1")])).await;
    append(&mut client, "t", &["b"]).await;
    let child = destroy(node).await;

    let [from_parent, from_child] = [&parent, &child].map(|id| ("ottla.restore.cluster.id", id.as_str()));
    assert_start_fails(&dir, &store.restore(&[]), "several clusters").await;
    assert_start_fails(&dir, &store.restore(&[from_parent]), &format!("cluster {child} was restored from"))
        .await;
    assert_eq!(
        restore_and_consume(&store.restore(&[from_parent, ("ottla.restore.allow.outdated", "true")])).await,
        "0:a"
    );
    std::fs::remove_dir_all(store.0.path().join("backups").join(&parent)).unwrap();
    assert_eq!(restore_and_consume(&store.restore(&[from_child])).await, "0:a 1:b");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_partial_restore_point_requires_allow_partial() {
    let store = Store::new();
    let pair = NodePair::start_with(&store.backup(&[]), &store.backup(&[])).await;
    let mut client = Client::connect(pair.controller.address("PLAINTEXT").unwrap()).await;
    client.create_topic_on("t", &[1]).await;
    client.create_topic_on("offline", &[2]).await;
    append(&mut client, "t", &["a"]).await;
    next_restore_point(&mut client).await;
    pair.broker.stop().await;
    poll(async || status(&mut client).await, |status| status.problem.is_some()).await;

    // Read the store directly, because the status shows only complete restore points.
    let properties = [("storage.backend.class", "directory"), ("storage.root", store.root())];
    let properties = properties.into_iter().map(|(key, value)| (key.to_owned(), value.to_owned())).collect();
    let repository = BackupLocation::open("", &properties).unwrap().0.find(None).await.unwrap();
    let before = repository.newest_catalog().await.unwrap().bytes();
    append(&mut client, "t", &["b"]).await;
    poll(async || repository.newest_catalog().await.unwrap().bytes(), |bytes| *bytes > before).await;
    pair.controller.stop().await;

    assert_eq!(restore_and_consume(&store.restore(&[])).await, "0:a");
    assert_eq!(
        restore_and_consume(&store.restore(&[("ottla.restore.allow.partial", "true")])).await,
        "0:a 1:b"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_backup_and_restore_properties_prevent_startup() {
    let store = Store::new();
    let dir = tempdir().unwrap();
    assert_start_fails(&dir, &store.restore(&[("ottla.restore.time", "")]), "is not a time").await;
    assert_start_fails(&dir, &store.backup(&[("ottla.backup.exclude.topics", "a,b")]), "not commas").await;
    let overrides = vec![("ottla.restore.timestamp".to_owned(), "2026-12-01T09:30:00Z".to_owned())];
    let sources =
        ottla_config::Sources { overrides, host_name: "localhost".to_owned(), ..Default::default() };
    assert_fails(ottla_config::Config::load(&sources), "ottla.restore.timestamp");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_descendant_in_another_store_also_requires_allow_outdated() {
    let [store, other] = [Store::new(), Store::new()];
    let parent = destroy(store.start_source(&[], &["a"]).await.0).await;
    let settings = store.restore(&other.backup(&[]));
    let (node, _) = start(&settings).await;
    let child = node.node.broker().image().cluster_id.to_string();
    let marker = store.0.path().join(format!("backups/{parent}/descendants/{child}"));
    until("the old backup records its descendant", || marker.exists()).await;
    node.stop().await;

    assert_start_fails(&tempdir().unwrap(), &settings, &format!("cluster {child} was restored from")).await;

    let (node, mut client) = start(&store.restore(&[("ottla.restore.allow.outdated", "true")])).await;
    assert_eq!(consume(&mut client, "t", 0).await, "0:a");
    assert!(status(&mut client).await.problems.contains_key(&ProblemKind::OutdatedAllowed));

    let (node, mut client) = start_in(node.stop().await, &store.restore(&[])).await;
    assert!(!status(&mut client).await.problems.contains_key(&ProblemKind::OutdatedAllowed));
    node.stop().await;
}
