//! Bytes sent to consumers, by whether they stay in the broker's rack.

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::registry::Registry;

const SAME_ZONE: &str = "same_zone";
const CROSS_ZONE: &str = "cross_zone";
const UNKNOWN: &str = "unknown";

/// Counts fetched bytes by locality.
#[derive(Debug, Default)]
pub struct LocalityMetrics(Family<[(&'static str, &'static str); 1], Counter>);

impl LocalityMetrics {
    /// Counts one response. `consumer_rack` is empty if it is not known.
    pub fn record_fetch(&self, broker_rack: Option<&str>, consumer_rack: &str, bytes: usize) {
        let locality = match broker_rack.filter(|rack| !rack.is_empty() && !consumer_rack.is_empty()) {
            Some(rack) if rack == consumer_rack => SAME_ZONE,
            Some(_) => CROSS_ZONE,
            None => UNKNOWN,
        };
        self.0.get_or_create(&[("locality", locality)]).inc_by(bytes as u64);
    }

    pub(super) fn register(&self, registry: &mut Registry) {
        for locality in [SAME_ZONE, CROSS_ZONE, UNKNOWN] {
            drop(self.0.get_or_create(&[("locality", locality)]));
        }
        registry.register(
            "ottla_fetched_bytes",
            "Bytes sent to consumers, by locality: same_zone, cross_zone, or unknown if a rack is missing",
            self.0.clone(),
        );
    }
}
