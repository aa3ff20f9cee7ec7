//! Quota window properties.

use ottla_wire::ErrorCode;
use ottla_wire::messages::CreateTopicsRequest;
use ottla_wire::messages::create_topics_request::CreatableTopic;

use crate::common::{TestNode, batch, produce_request};
use crate::quotas::alter_quota;

const CLIENT: [(&str, Option<&str>); 1] = [("client-id", Some("test"))];

/// The byte rate is averaged over the window, so the window's length determines the largest burst.
#[tokio::test(flavor = "multi_thread")]
async fn the_quota_window_determines_the_burst_size() {
    const NUM: &str = "quota.window.num";
    for (settings, throttled) in
        [(&[][..], false), (&[(NUM, "2")], true), (&[(NUM, "2"), ("quota.window.size.seconds", "10")], false)]
    {
        let node = TestNode::start_with(settings).await;
        let mut client = node.client().await;
        client.create_topic("t", 1, &[]).await;
        alter_quota(&mut client, &CLIENT, "producer_byte_rate", Some(1000.0)).await;

        let records = batch(&["x".repeat(2000).as_str()], None);
        let produced = client.call(&produce_request("t", 0, records, -1), 9).await;
        assert_eq!(produced.throttle_time_ms > 0, throttled, "{settings:?}");
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_controller_quota_window_determines_the_mutation_burst() {
    const NUM: &str = "controller.quota.window.num";
    for (settings, throttled) in [
        (&[][..], true),
        (&[(NUM, "100")], false),
        (&[(NUM, "1")], true),
        (&[("controller.quota.window.size.seconds", "10")], false),
    ] {
        let node = TestNode::start_with(settings).await;
        let mut client = node.client().await;
        alter_quota(&mut client, &CLIENT, "controller_mutation_rate", Some(0.1)).await;

        let topic = |name: &str| CreatableTopic {
            name: name.into(),
            num_partitions: 5,
            replication_factor: 1,
            ..Default::default()
        };
        let topics = vec![topic("a"), topic("b")];
        let request = CreateTopicsRequest { topics, timeout_ms: 5000, ..Default::default() };
        let response = client.call(&request, 7).await;

        let expected = if throttled { ErrorCode::ThrottlingQuotaExceeded } else { ErrorCode::None };
        assert_eq!(
            (response.topics[0].error_code, response.topics[1].error_code),
            (0, expected.code()),
            "{settings:?}"
        );
        node.stop().await;
    }
}
