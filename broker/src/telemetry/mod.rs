//! Metrics, under the names that the usual Kafka rules of the JMX exporter produce, so that dashboards fit.
//! Only metrics that are fed are there.
//!
//! This module has the counters that the request path feeds, and the levels of loggers. `admin::metrics`
//! reads the state of the broker (sizes, offsets, counts) at each scrape.

pub mod initial_levels;
mod locality;
pub mod loggers;
mod network;
#[expect(clippy::disallowed_methods, reason = "measures how long requests take")]
mod requests;
mod topics;
#[expect(clippy::disallowed_methods, reason = "measures how long verifications take")]
mod verifications;

use prometheus_client::registry::Registry;

pub use locality::LocalityMetrics;
pub use network::{ConnectionGauge, NetworkMetrics};
pub use requests::{RequestMetrics, Timing};
pub use topics::TopicMetrics;
pub use verifications::VerificationMetrics;

/// All counters.
#[derive(Debug, Default)]
pub struct Metrics {
    /// By API.
    pub requests: RequestMetrics,
    /// By topic.
    pub topics: TopicMetrics,
    /// By the consumer's rack.
    pub locality: LocalityMetrics,
    /// By listener.
    pub network: NetworkMetrics,
    /// Of transactions.
    pub verifications: VerificationMetrics,
}

impl Metrics {
    /// A new registry with all these metrics.
    pub fn registry(&self) -> Registry {
        let mut registry = Registry::default();
        self.requests.register(&mut registry);
        self.topics.register(&mut registry);
        self.locality.register(&mut registry);
        self.network.register(&mut registry);
        self.verifications.register(&mut registry);
        registry
    }
}
