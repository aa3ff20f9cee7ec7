//! GetTelemetrySubscriptions (71): which metrics a client should push, and how often (KIP-714).

use std::net::SocketAddr;
use std::sync::Arc;

use ottla_common::{clock, random_uuid};
use ottla_wire::batch::Compression;
use ottla_wire::messages::{GetTelemetrySubscriptionsRequest, GetTelemetrySubscriptionsResponse};
use ottla_wire::{ErrorCode, Str, Uuid};

use super::RequestContext;
use crate::broker::Broker;
use crate::client_metrics::{Client, ClientSubscription};

/// In order of preference.
const CODECS: [Compression; 4] =
    [Compression::Zstd, Compression::Lz4, Compression::Gzip, Compression::Snappy];

/// Assigns an instance ID to a new client. Requires no permission.
pub async fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext,
    request: GetTelemetrySubscriptionsRequest,
) -> GetTelemetrySubscriptionsResponse {
    build_response(broker, context, request.client_instance_id).unwrap_or_else(|code| {
        GetTelemetrySubscriptionsResponse { error_code: code.code(), ..Default::default() }
    })
}

fn build_response(
    broker: &Broker,
    context: &RequestContext,
    mut instance: Uuid,
) -> Result<GetTelemetrySubscriptionsResponse, ErrorCode> {
    if instance.is_zero() {
        instance = random_uuid().map_err(|_| ErrorCode::UnknownServerError)?;
    }

    let subscription = subscription_for(broker, context, instance);
    broker.client_metrics.instances.lock().on_subscription_request(
        &context.connection_state,
        &subscription,
        clock::monotonic(),
    )?;

    Ok(GetTelemetrySubscriptionsResponse {
        client_instance_id: instance,
        subscription_id: subscription.id(),
        accepted_compression_types: CODECS.map(|codec| codec as i8).into(),
        push_interval_ms: subscription.interval_ms,
        telemetry_max_bytes: broker.config.network.max_telemetry_bytes,
        // Prometheus expects cumulative values, which also make a lost push harmless.
        delta_temporality: false,
        requested_metrics: subscription.prefixes.into_iter().map(Str::from).collect(),
        ..Default::default()
    })
}

/// The combined subscription that applies to the request's client.
pub(super) fn subscription_for(
    broker: &Broker,
    context: &RequestContext,
    instance: Uuid,
) -> ClientSubscription {
    let source = SocketAddr::new(context.client_address, context.connection_state.port);
    let client =
        Client { instance, id: context.client(), software: context.connection_state.software(), source };
    broker.client_metrics.subscription_for(&broker.image(), &client)
}
