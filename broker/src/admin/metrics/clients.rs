//! The metrics that clients have pushed (KIP-714). They have no type, since two clients may disagree on it.

use std::collections::BTreeMap;
use std::fmt::Error;
use std::sync::{Arc, Weak};

use ottla_common::clock;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;

use crate::broker::Broker;
use crate::client_metrics::PushedMetrics;

/// Collects the latest push of each client.
#[derive(Debug)]
pub struct ClientMetricsCollector(pub Weak<Broker>);

/// Instance ID, client ID, and the labels that the client supplied.
type Series<'a> = (String, &'a str, &'a [(String, String)]);

impl Collector for ClientMetricsCollector {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), Error> {
        let Some(broker) = self.0.upgrade() else { return Ok(()) };
        let (reports, dropped) = {
            let mut instances = broker.client_metrics.instances.lock();
            (instances.reports(clock::monotonic()), instances.dropped_pushes)
        };

        for (name, series) in by_name(&reports) {
            let mut family = encoder.encode_descriptor(
                name,
                "Metric pushed by clients (KIP-714)",
                None,
                MetricType::Unknown,
            )?;
            for ((instance, client_id, client_labels), value) in &series {
                let mut labels = vec![("client_id", *client_id), ("client_instance_id", instance.as_str())];
                labels.extend(client_labels.iter().map(|(name, value)| (name.as_str(), value.as_str())));
                ConstGauge::new(*value).encode(family.encode_family(&labels)?)?;
            }
        }

        let name = "ottla_client_pushes_left_out";
        let help = "Client metric pushes dropped because the memory limit for them was reached";
        ConstCounter::new(dropped).encode(encoder.encode_descriptor(name, help, None, MetricType::Counter)?)
    }
}

/// Groups samples by name, because a scrape must list each family contiguously and each series once.
fn by_name(reports: &[Arc<PushedMetrics>]) -> BTreeMap<&str, BTreeMap<Series<'_>, f64>> {
    let mut families = BTreeMap::<_, BTreeMap<_, _>>::new();
    for report in reports {
        for sample in &report.samples {
            let series = (report.instance.to_string(), report.client_id.as_str(), sample.labels.as_slice());
            families.entry(sample.name.as_str()).or_default().insert(series, sample.value);
        }
    }
    families
}
