//! The metrics that clients push (KIP-714). A `subscription` says which clients push what, `instances` keeps
//! each client's pace and last push, and `otlp` reads a push.

mod instances;
pub mod otlp;
mod subscription;

use std::sync::{Arc, Weak};

use ottla_config::Subscription;
use ottla_quorum::MetadataImage;
use ottla_quorum::image::{ConfigsImage, resource_type};
use parking_lot::Mutex;

pub use instances::{Instances, Report};
pub use subscription::{Client, Demand};

/// What a broker knows of its clients' metrics.
#[derive(Debug, Default)]
pub struct ClientMetrics {
    /// The subscriptions, and the configs from which they were compiled.
    subscriptions: Mutex<(Weak<ConfigsImage>, Vec<Subscription>)>,
    /// The clients that have asked.
    pub instances: Mutex<Instances>,
}

impl ClientMetrics {
    /// What the subscriptions in `image` ask of a client.
    pub fn demand(&self, image: &MetadataImage, client: &Client<'_>) -> Demand {
        let mut compiled = self.subscriptions.lock();
        if compiled.0.as_ptr() != Arc::as_ptr(&image.configs) {
            *compiled = (Arc::downgrade(&image.configs), subscriptions(&image.configs));
        }
        Demand::of(&compiled.1, client)
    }
}

/// Leaves out what cannot be read. An Apache controller takes expressions that RE2 does not know.
fn subscriptions(configs: &ConfigsImage) -> Vec<Subscription> {
    let stored = configs.iter().filter(|(it, _)| it.resource_type == resource_type::CLIENT_METRICS);
    let read = stored.filter_map(|(resource, configs)| {
        let tell = |error: &_| {
            tracing::warn!(name = %resource.name, %error,
                "ignoring an invalid client metrics subscription; correct or delete it with kafka-configs");
        };
        Subscription::read(&**configs).inspect_err(tell).ok()
    });
    read.collect()
}
