//! Metrics, under the names that the JMX exporter's usual Kafka rules produce, so that existing dashboards
//! work. Only metrics that are actually measured are exported.
//!
//! This module has the counters that the request path updates, and the log levels. `admin::metrics` reads the
//! broker's state (sizes, offsets, counts) at each scrape.

pub mod initial_levels;
mod locality;
pub mod loggers;
mod network;
#[expect(clippy::disallowed_methods, reason = "measures how long requests take")]
mod requests;
mod single_line;
mod topics;
#[expect(clippy::disallowed_methods, reason = "measures how long verifications take")]
mod verifications;

use prometheus_client::registry::Registry;

pub use locality::LocalityMetrics;
pub use network::{ConnectionGauge, NetworkMetrics};
pub use requests::{RequestMetrics, RequestTiming};
pub use single_line::SingleLine;
pub use topics::TopicMetrics;
pub use verifications::VerificationMetrics;

/// All counters.
#[derive(Debug, Default)]
pub struct Metrics {
    /// Requests by API.
    pub requests: RequestMetrics,
    /// Traffic by topic.
    pub topics: TopicMetrics,
    /// Fetch traffic by the consumer's rack.
    pub locality: LocalityMetrics,
    /// Connections by listener.
    pub network: NetworkMetrics,
    /// Transaction verifications.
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
