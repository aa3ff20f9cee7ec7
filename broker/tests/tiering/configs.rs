//! Tiered storage properties: uploads, local retention, and the choice of object store.

use ottla_wire::messages::DescribeConfigsRequest;
use ottla_wire::messages::describe_configs_request::DescribeConfigsResource;

use super::*;
use crate::common::now_ms;
use crate::common::process::{BrokerProcess, free_port};
use crate::configs::topic::{HOUR, record};

/// A tiered topic with four segments. The first is two hours old, and the others are new.
async fn create_aged(client: &mut Client, topic: &str, configs: &[(&str, &str)]) {
    client.create_topic(topic, 1, &[&[SMALL_SEGMENTS, ENABLED], configs].concat()).await;
    for age in [2 * HOUR, 0, 0, 0] {
        assert_eq!(client.produce(topic, 0, record(now_ms() - age, 600)).await.error_code, 0);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_is_tiered_only_where_enabled() {
    let store = DirectoryBackend::new();
    let (node, mut client) = start(&store.settings(&[("remote.log.storage.system.enable", "false")])).await;
    for topic in ["plain", "t"] {
        client.create_topic(topic, 1, &[SMALL_SEGMENTS]).await;
        client.append(topic, 0, 0..3).await;
    }
    let error = alter_topic(&mut client, "t", ENABLED.0, Some("true")).await.unwrap_err();
    assert!(error.contains("remote.log.storage.system.enable=true"), "{error}");

    let node = node.restart(&store.settings(&[])).await;
    let mut client = node.client().await;
    set_configs(&mut client, TOPIC, "t", &[ENABLED]).await;
    client.until_offset("t", 0, LATEST_TIERED, 1).await;
    assert_eq!(["plain", "t"].map(|topic| store.objects(topic).len()), [0, 6]);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn local_retention_deletes_uploaded_segments() {
    let store = DirectoryBackend::new();
    let (node, mut client) = start(&store.settings(&[])).await;
    let cases = [("local.retention.ms", "3600000", 1), ("local.retention.bytes", "1000", 2)];
    create_aged(&mut client, "inherits", &[]).await;
    client.until_offset("inherits", 0, LATEST_TIERED, 2).await;

    for (key, value, local_start) in cases {
        create_aged(&mut client, key, &[(key, value)]).await;
        client.until_offset(key, 0, LATEST_TIERED, 2).await;
        client.until_offset(key, 0, EARLIEST_LOCAL, local_start).await;
    }
    assert_eq!(client.offset("inherits", 0, EARLIEST_LOCAL).await, Ok(0));

    for (key, value, local_start) in cases {
        assert_eq!(client.offset(key, 0, EARLIEST_LOCAL).await, Ok(local_start));
        alter_broker(&mut client, "", &format!("log.{key}"), Some(value)).await.unwrap();
        client.until_offset("inherits", 0, EARLIEST_LOCAL, local_start).await;
    }

    let dir = node.dir.path().join("data/inherits-0");
    until("two segments are left on disk", || files_in(&dir, ".log").len() == 2).await;
    assert_eq!(client.offset("inherits", 0, EARLIEST).await, Ok(0));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn uploads_wait_for_the_copy_lag() {
    let store = DirectoryBackend::new();
    let (node, mut client) = start(&store.settings(&[("log.remote.copy.lag.ms", "86400000")])).await;
    let cases = [("remote.copy.lag.ms", "3600000", 0), ("remote.copy.lag.bytes", "1000", 1)];
    create_aged(&mut client, "inherits", &[]).await;

    for (key, value, uploaded) in cases {
        create_aged(&mut client, key, &[(key, value)]).await;
        client.until_offset(key, 0, LATEST_TIERED, uploaded).await;
    }
    let_tasks_run().await;
    assert_eq!(client.offset("inherits", 0, LATEST_TIERED).await, Ok(-1));

    for (key, value, uploaded) in cases {
        assert_eq!(client.offset(key, 0, LATEST_TIERED).await, Ok(uploaded));
        alter_broker(&mut client, "", &format!("log.{key}"), Some(value)).await.unwrap();
        client.until_offset("inherits", 0, LATEST_TIERED, uploaded).await;
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_log_with_an_offset_gap_is_uploaded_only_if_allowed() {
    let store = DirectoryBackend::new();
    let (node, mut client) = start(&store.settings(&[])).await;
    client.create_topic("t", 1, &[SMALL_SEGMENTS]).await;
    client.append("t", 0, 0..4).await;
    let dir = node.stop().await;
    std::fs::remove_file(dir.path().join("data/t-0/00000000000000000001.log")).unwrap();

    let node = TestNode::start_in(dir, &store.settings(&[])).await;
    let mut client = node.client().await;
    set_configs(&mut client, TOPIC, "t", &TIERED).await;
    until_an_upload_fails(&node.node).await;
    assert_eq!(store.objects("t").len(), 0);
    set_configs(&mut client, BROKER, "", &[("ottla.remote.allow.gaps", "true")]).await;
    client.until_offset("t", 0, EARLIEST_LOCAL, 3).await;
    assert_eq!(values(&client.next_records(&fetch_many([("t", 0, 1)])).await), expected_records(2..3));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn disabling_keeps_or_deletes_remote_data() {
    let store = DirectoryBackend::new();
    let (node, mut client) = start_filled(&store.settings(&[]), 3).await;
    set_configs(
        &mut client,
        TOPIC,
        "t",
        &[("remote.log.copy.disable", "true"), ("local.retention.bytes", "-2")],
    )
    .await;
    client.append("t", 0, 3..5).await;
    let error = alter_topic(&mut client, "t", ENABLED.0, Some("false")).await.unwrap_err();
    assert!(error.contains("remote.log.delete.on.disable"), "{error}");
    let_tasks_run().await;
    assert_eq!(store.objects("t").len(), 6);
    client.assert_reads(0..5).await;

    set_configs(&mut client, TOPIC, "t", &[(ENABLED.0, "false"), ("remote.log.delete.on.disable", "true")])
        .await;
    until("the objects are deleted", || store.objects("t").is_empty()).await;
    assert_eq!(client.offset("t", 0, EARLIEST).await, Ok(2));
    assert_eq!(client.fetch("t", 0, 0).await.error_code, ErrorCode::OffsetOutOfRange.code());
    client.assert_reads(2..5).await;
    node.stop().await;
}

/// A segment roll triggers an upload immediately, but only the periodic task cleans up a deleted topic.
#[tokio::test(flavor = "multi_thread")]
async fn remote_tasks_run_at_the_configured_interval() {
    let hourly_store = DirectoryBackend::new();
    let frequent_store = DirectoryBackend::new();
    let mut nodes = Vec::new();
    for (store, interval) in [(&hourly_store, "3600000"), (&frequent_store, "50")] {
        let settings = store.settings(&[("remote.log.manager.task.interval.ms", interval)]);
        let (node, mut client) = start_filled(&settings, 2).await;
        client.append("t", 0, 2..3).await;
        client.until_offset("t", 0, LATEST_TIERED, 1).await;
        client.delete_topic("t").await;
        nodes.push(node);
    }

    until("the objects are deleted", || frequent_store.objects("t").is_empty()).await;
    assert_eq!(hourly_store.objects("t").len(), 6);
    futures::future::join_all(nodes.into_iter().map(TestNode::stop)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn unsupported_plugins_are_reported() {
    let store = DirectoryBackend::new();
    let keys = ["remote.log.storage.manager.class.name", "remote.log.metadata.manager.class.name"];
    for key in keys {
        let dir = tempfile::tempdir().unwrap();
        let settings = store.settings(&[(key, "com.example.Plugin")]);
        let settings: Vec<_> = settings.iter().map(|(key, value)| format!("{key}={value}")).collect();
        let settings: Vec<_> = settings.iter().map(String::as_str).collect();
        let _process = BrokerProcess::start(dir.path(), free_port(), &settings, None).await;

        let reason = format!("{key}=com.example.Plugin is not supported");
        let is_report = |line: &str| line.contains("tiered storage is off") && line.contains(&reason);
        let log = || std::fs::read_to_string(dir.path().join("log.txt")).unwrap();
        until(&reason, || log().lines().any(is_report)).await;
    }

    let aiven = store.settings(&[(keys[0], "io.aiven.kafka.tieredstorage.RemoteStorageManager")]);
    start_filled(&aiven, 2).await.0.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn prefixed_plugin_settings_apply_and_are_hidden_in_describe_configs() {
    let unused = DirectoryBackend::new();
    let store = DirectoryBackend::new();
    let settings = unused.settings(&[
        ("remote.log.storage.manager.impl.prefix", "objects."),
        ("objects.storage.backend.class", "directory"),
        ("objects.storage.root", &store.root),
        ("remote.log.metadata.manager.impl.prefix", "catalog."),
        ("catalog.remote.log.metadata.topic.num.partitions", "2"),
        ("catalog.remote.log.metadata.topic.replication.factor", "1"),
        ("catalog.remote.log.metadata.topic.min.isr", "1"),
        ("catalog.password", "a-secret-value"),
    ]);
    let (node, mut client) = start_filled(&settings, 2).await;
    assert_eq!([&unused, &store].map(|directory| directory.objects("t").len()), [0, 3]);
    assert_eq!(
        node.node.broker().image().topics.by_name("__remote_log_metadata").unwrap().partitions.len(),
        2
    );

    let resources = vec![DescribeConfigsResource {
        resource_type: BROKER,
        resource_name: "1".into(),
        configuration_keys: None,
        ..Default::default()
    }];
    let request = DescribeConfigsRequest { resources, include_synonyms: true, ..Default::default() };
    let described = format!("{:?}", client.call(&request, 4).await);
    assert!(described.contains("\"objects.\""), "other values are shown");
    for secret in [&unused.root, &store.root, "a-secret-value"] {
        assert!(!described.contains(secret), "{secret} is shown");
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_short_roll_time_does_not_apply_to_internal_topics_with_a_long_retention() {
    const WEEK: Option<&str> = Some("604800000");

    for (retention_ms, metadata_roll_ms) in [("-1", WEEK), ("34560000000", WEEK), ("600000", None)] {
        let store = DirectoryBackend::new();
        let retention = ("rlmm.config.remote.log.metadata.topic.retention.ms", retention_ms);
        let (node, _) = start_filled(&store.settings(&[("log.roll.ms", "30000"), retention]), 2).await;

        let image = node.node.broker().image();
        let roll_ms = |topic| image.configs.topic(topic).get("segment.ms").map(ToString::to_string);
        assert_eq!(roll_ms("__ottla_store_claims").as_deref(), WEEK);
        assert_eq!(roll_ms("__remote_log_metadata").as_deref(), metadata_roll_ms);
        node.stop().await;
    }
}
