//! Metrics pushed by clients (KIP-714). `subscription` selects the metrics that a client must push,
//! `instances` throttles clients and stores their latest push, and `otlp` decodes a push.

mod instances;
pub mod otlp;
mod subscription;

use std::sync::{Arc, Weak};

use ottla_config::Subscription;
use ottla_quorum::MetadataImage;
use ottla_quorum::image::{ConfigsImage, resource_type};
use parking_lot::Mutex;

pub use instances::{ClientInstances, PushedMetrics};
pub use subscription::{Client, ClientSubscription};

/// A broker's client telemetry state.
#[derive(Debug, Default)]
pub struct ClientMetrics {
    /// The subscriptions, and the configs from which they were compiled.
    subscriptions: Mutex<(Weak<ConfigsImage>, Vec<Subscription>)>,
    /// The clients that have requested their subscription.
    pub instances: Mutex<ClientInstances>,
}

impl ClientMetrics {
    /// Merges the subscriptions in `image` that match a client.
    pub fn subscription_for(&self, image: &MetadataImage, client: &Client<'_>) -> ClientSubscription {
        let mut compiled = self.subscriptions.lock();
        if compiled.0.as_ptr() != Arc::as_ptr(&image.configs) {
            *compiled = (Arc::downgrade(&image.configs), subscriptions(&image.configs));
        }
        ClientSubscription::for_client(&compiled.1, client)
    }
}

/// Skips invalid subscriptions. An Apache Kafka controller accepts patterns that RE2 does not support.
fn subscriptions(configs: &ConfigsImage) -> Vec<Subscription> {
    let stored =
        configs.iter().filter(|(resource, _)| resource.resource_type == resource_type::CLIENT_METRICS);
    let parsed = stored.filter_map(|(resource, configs)| {
        let log_invalid = |error: &_| {
            tracing::warn!(name = %resource.name, %error,
                "ignoring an invalid client metrics subscription; correct or delete it with kafka-configs");
        };
        Subscription::read(&**configs).inspect_err(log_invalid).ok()
    });
    parsed.collect()
}
