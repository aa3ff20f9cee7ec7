//! Properties for topic creation and deletion.

use std::time::Duration;

use ottla_wire::messages::create_partitions_request::CreatePartitionsTopic;
use ottla_wire::messages::create_topics_request::CreatableTopic;
use ottla_wire::messages::delete_topics_request::DeleteTopicState;
use ottla_wire::messages::metadata_request::MetadataRequestTopic;
use ottla_wire::messages::{
    CreatePartitionsRequest, CreateTopicsRequest, DeleteTopicsRequest, MetadataRequest,
};
use ottla_wire::{ErrorCode, Str};

use crate::common::{Client, TestNode};
use crate::configs::topic::{TestTopic, alter_broker};

async fn partition_count(client: &mut Client, name: &str) -> Result<usize, ErrorCode> {
    let topic = MetadataRequestTopic { name: Some(Str::from(name)), ..Default::default() };
    let request =
        MetadataRequest { topics: Some(vec![topic]), allow_auto_topic_creation: true, ..Default::default() };

    let began = std::time::Instant::now();
    loop {
        let topic_metadata = client.call(&request, 8).await.topics.remove(0);
        match ErrorCode::try_from(topic_metadata.error_code).unwrap() {
            ErrorCode::None => return Ok(topic_metadata.partitions.len()),
            ErrorCode::LeaderNotAvailable => {}
            // A topic that is being created may not be visible immediately.
            ErrorCode::UnknownTopicOrPartition if began.elapsed() < Duration::from_secs(1) => {}
            error => return Err(error),
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn topics_are_auto_created_only_if_enabled() {
    for (value, expected) in [("true", Ok(1)), ("false", Err(ErrorCode::UnknownTopicOrPartition))] {
        let node = TestNode::start_with(&[("auto.create.topics.enable", value)]).await;
        assert_eq!(partition_count(&mut node.client().await, "new").await, expected);
        node.stop().await;
    }
}

async fn create(client: &mut Client) -> (ErrorCode, i32) {
    let topic =
        CreatableTopic { name: "t".into(), num_partitions: -1, replication_factor: -1, ..Default::default() };
    let request = CreateTopicsRequest { topics: vec![topic], timeout_ms: 5000, ..Default::default() };
    let created = client.call(&request, 7).await.topics.remove(0);
    (ErrorCode::try_from(created.error_code).unwrap(), created.num_partitions)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_gets_the_configured_partitions_and_replicas() {
    for (settings, expected) in [
        (&[][..], (ErrorCode::None, 1)),
        (&[("num.partitions", "4")], (ErrorCode::None, 4)),
        (&[("default.replication.factor", "2")], (ErrorCode::InvalidReplicationFactor, -1)),
    ] {
        let node = TestNode::start_with(settings).await;
        assert_eq!(create(&mut node.client().await).await, expected, "{settings:?}");
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn topics_can_be_deleted_only_if_enabled() {
    for (value, expected) in [("true", ErrorCode::None), ("false", ErrorCode::TopicDeletionDisabled)] {
        let mut topic = TestTopic::new(&[("delete.topic.enable", value)], &[]).await;
        let state = DeleteTopicState { name: Some("t".into()), ..Default::default() };
        let request = DeleteTopicsRequest { topics: vec![state], timeout_ms: 5000, ..Default::default() };
        let response = topic.client.call(&request, 6).await;
        assert_eq!(response.responses[0].error_code, expected.code());
        topic.node.stop().await;
    }
}

async fn create_all(client: &mut Client, topics: &[(&str, i32)]) -> Vec<ErrorCode> {
    let topic = |(name, num_partitions): &(&str, i32)| CreatableTopic {
        name: (*name).into(),
        num_partitions: *num_partitions,
        replication_factor: -1,
        ..Default::default()
    };
    let topics = topics.iter().map(topic).collect();

    let created =
        client.call(&CreateTopicsRequest { topics, timeout_ms: 5000, ..Default::default() }, 7).await;
    created.topics.iter().map(|result| result.error_code.try_into().unwrap()).collect()
}

async fn add_partitions(client: &mut Client, topics: &[(&str, i32)]) -> Vec<ErrorCode> {
    let topic = |(name, count): &(&str, i32)| CreatePartitionsTopic {
        name: (*name).into(),
        count: *count,
        assignments: None,
        ..Default::default()
    };
    let topics = topics.iter().map(topic).collect();

    let response =
        client.call(&CreatePartitionsRequest { topics, timeout_ms: 5000, ..Default::default() }, 3).await;
    response.results.iter().map(|result| result.error_code.try_into().unwrap()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn topics_with_a_prefix_stay_within_its_partition_limit() {
    use ErrorCode::{None as Accepted, PolicyViolation as Rejected};
    const KEY: &str = "ottla.partition.limits";
    let node = TestNode::start_with(&[(KEY, "shop.:5")]).await;
    let client = &mut node.client().await;

    let topics = [("shop.a", 3), ("shop.b", 3), ("shop.c", 1), ("shop", 9), ("shops", 9)];
    assert_eq!(create_all(client, &topics).await, [Accepted, Rejected, Accepted, Accepted, Accepted]);
    assert_eq!(add_partitions(client, &[("shop.a", 4), ("shop.c", 2)]).await, [Accepted, Rejected]);
    assert!(partition_count(client, "shop.automatic").await.is_err());

    for invalid in ["shop.", "shop.:-1", ":5", "shop.*:5"] {
        assert!(
            alter_broker(client, "", KEY, Some(invalid)).await.unwrap_err().contains("prefix:partitions")
        );
    }

    alter_broker(client, "", KEY, Some("shop.:7, shop.c:1")).await.unwrap();
    assert_eq!(add_partitions(client, &[("shop.c", 2), ("shop.a", 6)]).await, [Rejected, Accepted]);

    alter_broker(client, "", KEY, Some("shop.:0")).await.unwrap();
    assert_eq!(partition_count(client, "shop.a").await, Ok(6), "a lower limit removes nothing");
    node.stop().await;
}
