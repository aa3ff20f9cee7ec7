//! Client metrics subscriptions and pushes.

use bytes::Bytes;
use ottla_log::CompressionLevels;
use ottla_log::compression::compress;
use ottla_wire::batch::Compression;
use ottla_wire::messages::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use ottla_wire::messages::{
    GetTelemetrySubscriptionsRequest, GetTelemetrySubscriptionsResponse, IncrementalAlterConfigsRequest,
    PushTelemetryRequest,
};
use ottla_wire::{ErrorCode, Str};

use crate::common::{Client, TEST_TIMEOUT, TestNode};

async fn subscribe(client: &mut Client, name: &str, configs: &[(&str, &str)]) {
    let config = |(name, value): &(&str, &str)| AlterableConfig {
        name: (*name).into(),
        value: Some((*value).into()),
        ..Default::default()
    };
    let resource_name = name.into();
    let configs = configs.iter().map(config).collect();
    let resources =
        vec![AlterConfigsResource { resource_type: 16, resource_name, configs, ..Default::default() }];

    let answer = client.call(&IncrementalAlterConfigsRequest { resources, ..Default::default() }, 1).await;
    assert_eq!(answer.responses[0].error_code, 0, "{answer:?}");
}

/// Polls as a new client instance until the broker requests some metrics.
async fn subscription(client: &mut Client) -> GetTelemetrySubscriptionsResponse {
    let asking = async {
        loop {
            let answer = client.call(&GetTelemetrySubscriptionsRequest::default(), 0).await;
            if !answer.requested_metrics.is_empty() {
                return answer;
            }
        }
    };
    tokio::time::timeout(TEST_TIMEOUT, asking).await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_is_asked_for_what_its_subscriptions_name() {
    let node = TestNode::start().await;
    let mut client = node.client().await;
    for (name, interval, address) in [("far", "200", "10.*"), ("near", "900", "127.*")] {
        let selector = format!("client_source_address={address}");
        subscribe(&mut client, name, &[("metrics", name), ("interval.ms", interval), ("match", &selector)])
            .await;
    }

    let answer = subscription(&mut client).await;
    assert_eq!((answer.requested_metrics, answer.push_interval_ms), (vec![Str::from("near")], 900));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_push_is_no_larger_than_configured() {
    let node = TestNode::start_with(&[("telemetry.max.bytes", "1000")]).await;
    let mut client = node.client().await;
    subscribe(&mut client, "all", &[("metrics", "*")]).await;

    for codec in Compression::ALL {
        // Each pair of bytes is an empty message.
        for (pairs, code) in [(500, ErrorCode::None), (501, ErrorCode::TelemetryTooLarge)] {
            let asked = subscription(&mut client).await;
            assert_eq!(asked.telemetry_max_bytes, 1000);

            let push = PushTelemetryRequest {
                client_instance_id: asked.client_instance_id,
                subscription_id: asked.subscription_id,
                compression_type: codec as i8,
                metrics: Bytes::from(
                    compress(codec, CompressionLevels::default(), &[0x0a, 0].repeat(pairs)).unwrap(),
                ),
                ..Default::default()
            };
            assert_eq!(client.call(&push, 0).await.error_code, code.code(), "{codec:?} {pairs}");
        }
    }
    node.stop().await;
}
