//! PushTelemetry (72): receives a client's metrics, which `/metrics` then exposes (KIP-714).

use std::sync::Arc;

use bytes::Bytes;
use ottla_common::clock;
use ottla_log::compression::{CompressionError, decompress_bounded};
use ottla_wire::ErrorCode;
use ottla_wire::batch::Compression;
use ottla_wire::messages::{PushTelemetryRequest, PushTelemetryResponse};

use super::RequestContext;
use super::get_telemetry_subscriptions::subscription_for;
use crate::blocking;
use crate::broker::Broker;
use crate::client_metrics::otlp::{self, OtlpError, Sample};
use crate::client_metrics::{ClientSubscription, PushedMetrics};

/// Stores the metrics that match a subscription. Without a subscription, the payload is not even
/// decompressed.
pub async fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext,
    request: PushTelemetryRequest,
) -> PushTelemetryResponse {
    let code = store_metrics(broker, context, request).await.err().unwrap_or(ErrorCode::None);
    PushTelemetryResponse { error_code: code.code(), ..Default::default() }
}

async fn store_metrics(
    broker: &Broker,
    context: &RequestContext,
    request: PushTelemetryRequest,
) -> Result<(), ErrorCode> {
    let instance = request.client_instance_id;
    let metrics = request.metrics.clone();
    // Kafka reserves 0 and 1.
    if u128::from_be_bytes(*instance.as_bytes()) <= 1 {
        return Err(ErrorCode::InvalidRequest);
    }

    let subscription = subscription_for(broker, context, instance);
    let codec = validate_push(broker, context, &subscription, &request)?;
    let max_bytes = usize::try_from(broker.config.network.max_telemetry_bytes).unwrap_or_default();
    if metrics.len() > max_bytes {
        return Err(ErrorCode::TelemetryTooLarge);
    }
    if metrics.is_empty() || subscription.prefixes.is_empty() {
        return Ok(());
    }

    let read = blocking::pushed_metrics(move || {
        Ok((decode_samples(codec, &metrics, max_bytes, &subscription)?, subscription))
    })
    .await;
    let (samples, subscription) = read.unwrap_or(Err(ErrorCode::UnknownServerError))?;

    let report = PushedMetrics { instance, client_id: context.client().into(), samples };
    broker.client_metrics.instances.lock().store_report(
        &context.connection_state,
        &subscription,
        report,
        clock::monotonic(),
    );
    Ok(())
}

/// Checks the push interval and the subscription ID, and returns the compression codec.
fn validate_push(
    broker: &Broker,
    context: &RequestContext,
    subscription: &ClientSubscription,
    request: &PushTelemetryRequest,
) -> Result<Compression, ErrorCode> {
    let mut instances = broker.client_metrics.instances.lock();
    let now = clock::monotonic();
    instances.on_push(&context.connection_state, subscription, request.terminating, now)?;

    let codec = Compression::try_from(request.compression_type.cast_unsigned()).ok();
    let codec = if request.subscription_id == subscription.id() {
        codec.ok_or(ErrorCode::UnsupportedCompressionType)
    } else {
        Err(ErrorCode::UnknownSubscriptionId)
    };
    codec.inspect_err(|_| instances.reset_throttle(&context.connection_state, subscription, now))
}

fn decode_samples(
    codec: Compression,
    metrics: &Bytes,
    max_bytes: usize,
    subscription: &ClientSubscription,
) -> Result<Vec<Sample>, ErrorCode> {
    let data = decompress_bounded(codec, metrics, max_bytes).map_err(|error| match error {
        CompressionError::TooLarge(_) => ErrorCode::TelemetryTooLarge,
        _ => ErrorCode::InvalidRecord,
    })?;
    otlp::samples(&data, |name| subscription.includes(name)).map_err(|error| match error {
        OtlpError::TooLarge => ErrorCode::TelemetryTooLarge,
        OtlpError::Malformed => ErrorCode::InvalidRecord,
    })
}
