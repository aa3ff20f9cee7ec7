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

    let response = client.call(&IncrementalAlterConfigsRequest { resources, ..Default::default() }, 1).await;
    assert_eq!(response.responses[0].error_code, 0, "{response:?}");
}

/// Polls as a new client instance until the broker requests some metrics.
async fn subscription(client: &mut Client) -> GetTelemetrySubscriptionsResponse {
    let polling = async {
        loop {
            let response = client.call(&GetTelemetrySubscriptionsRequest::default(), 0).await;
            if !response.requested_metrics.is_empty() {
                return response;
            }
        }
    };
    tokio::time::timeout(TEST_TIMEOUT, polling).await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_gets_the_subscriptions_that_match_it() {
    let node = TestNode::start().await;
    let mut client = node.client().await;
    for (name, interval, address) in [("far", "200", "10.*"), ("near", "900", "127.*")] {
        let selector = format!("client_source_address={address}");
        subscribe(&mut client, name, &[("metrics", name), ("interval.ms", interval), ("match", &selector)])
            .await;
    }

    let response = subscription(&mut client).await;
    assert_eq!((response.requested_metrics, response.push_interval_ms), (vec![Str::from("near")], 900));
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
            let subscribed = subscription(&mut client).await;
            assert_eq!(subscribed.telemetry_max_bytes, 1000);

            let push = PushTelemetryRequest {
                client_instance_id: subscribed.client_instance_id,
                subscription_id: subscribed.subscription_id,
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
