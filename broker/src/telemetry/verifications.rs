//! Transaction verification metrics (`kafka.server:type=AddPartitionsToTxnManager`).

use std::fmt::Error;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::Registry;

use super::requests::{Histogram, QUANTILES};

const FAILURES: &str = "kafka_server_addpartitionstotxnmanager_verificationfailurerate";
const TIME: &str = "kafka_server_addpartitionstotxnmanager_verificationtimems";

/// The latency and the failures of verifications.
#[derive(Debug, Default)]
pub struct VerificationMetrics {
    failures: Counter,
    micros: LatencyHistogram,
}

/// `None` before the first verification.
#[derive(Debug, Default, Clone)]
struct LatencyHistogram(Arc<Mutex<Option<Histogram>>>);

impl VerificationMetrics {
    /// Records a verification. `failed` is the number of partitions that were not confirmed.
    pub fn record(&self, elapsed: Duration, failed: usize) {
        self.failures.inc_by(failed as u64);
        let now = Instant::now();
        let micros = u64::try_from(elapsed.as_micros()).unwrap_or(u64::MAX);
        self.micros.0.lock().get_or_insert_with(|| Histogram::new(now)).add(micros, now);
    }

    pub(super) fn register(&self, registry: &mut Registry) {
        let help = "Partitions that failed transaction verification with the coordinator";
        registry.register(FAILURES, help, self.failures.clone());
        registry.register_collector(Box::new(self.micros.clone()));
    }
}

impl Collector for LatencyHistogram {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), Error> {
        let Some(micros) = &mut *self.0.lock() else { return Ok(()) };
        micros.expire(Instant::now());

        let help = "Milliseconds that a transaction's first batch waited for verification by the coordinator";
        let mut family = encoder.encode_descriptor(TIME, help, None, MetricType::Gauge)?;
        for (fraction, quantile) in QUANTILES {
            let metric = ConstGauge::new(micros.quantile(fraction) / 1000.0);
            metric.encode(family.encode_family(&[("quantile", quantile)])?)?;
        }

        let name = format!("{TIME}_count");
        let family = encoder.encode_descriptor(
            &name,
            "Number of transaction verifications in the latency measurement",
            None,
            MetricType::Gauge,
        )?;
        ConstGauge::new(i64::try_from(micros.count).unwrap_or(i64::MAX)).encode(family)
    }
}
