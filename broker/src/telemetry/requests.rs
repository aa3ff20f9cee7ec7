//! Requests by API: counts by version, sizes and times with quantiles (`kafka.network:type=RequestMetrics`).

use std::collections::BTreeMap;
use std::fmt::Error;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ottla_wire::ApiKey;
use parking_lot::Mutex;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeLabelSet, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::Registry;

/// Quantiles cover the current window and the previous one.
const WINDOW: Duration = Duration::from_secs(60);
/// Buckets per power of two, so that a value is known to within an eighth.
const BUCKETS_PER_DOUBLING: u32 = 8;
pub(super) const QUANTILES: [(f64, &str); 5] =
    [(0.5, "0.50"), (0.75, "0.75"), (0.95, "0.95"), (0.99, "0.99"), (0.999, "0.999")];

/// A request that is being measured.
#[derive(Debug, Clone, Copy)]
pub struct RequestTiming {
    /// The request's API.
    pub api: ApiKey,
    /// The API version.
    pub version: i16,
    /// When its last byte was read.
    pub received_at: Instant,
    /// The request size.
    pub bytes: usize,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct VersionLabel {
    request: &'static str,
    version: i32,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct RequestLabel {
    request: &'static str,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct QuantileLabel {
    request: &'static str,
    quantile: &'static str,
}

/// Counts and times per API.
#[derive(Debug, Default)]
pub struct RequestMetrics {
    requests: Family<VersionLabel, Counter>,
    histograms: Arc<Mutex<BTreeMap<&'static str, Histograms>>>,
}

/// The measurements of one API.
#[derive(Debug)]
struct Histograms {
    bytes: Histogram,
    micros: Histogram,
}

impl RequestMetrics {
    /// Records a request whose response was sent.
    pub fn record(&self, timing: &RequestTiming) {
        let request = timing.api.name();
        self.requests.get_or_create(&VersionLabel { request, version: i32::from(timing.version) }).inc();

        let now = Instant::now();
        let took = now.saturating_duration_since(timing.received_at);
        let mut histograms = self.histograms.lock();
        let new = || Histograms { bytes: Histogram::new(now), micros: Histogram::new(now) };
        let api = histograms.entry(request).or_insert_with(new);
        api.bytes.add(timing.bytes as u64, now);
        api.micros.add(u64::try_from(took.as_micros()).unwrap_or(u64::MAX), now);
    }

    pub(super) fn register(&self, registry: &mut Registry) {
        let name = "kafka_network_requestmetrics_requests";
        registry.register(name, "Requests completed", self.requests.clone());
        registry.register_collector(Box::new(HistogramsCollector(Arc::clone(&self.histograms))));
    }
}

/// Counts values in logarithmic buckets, over two windows. When the newer window ends, it replaces the older
/// one.
#[derive(Debug)]
pub(super) struct Histogram {
    pub(super) count: u64,
    window_start: Instant,
    newer: BTreeMap<u32, u64>,
    older: BTreeMap<u32, u64>,
}

impl Histogram {
    pub(super) fn new(now: Instant) -> Self {
        Self { count: 0, window_start: now, newer: BTreeMap::new(), older: BTreeMap::new() }
    }

    pub(super) fn add(&mut self, value: u64, now: Instant) {
        self.expire(now);

        self.count += 1;
        *self.newer.entry(bucket(value)).or_default() += 1;
    }

    /// Drops the expired windows. Scrapes call it too, because an idle API adds no values.
    pub(super) fn expire(&mut self, now: Instant) {
        let age = now.saturating_duration_since(self.window_start);
        if age >= WINDOW * 2 {
            *self = Self { count: self.count, ..Self::new(now) };
        } else if age >= WINDOW {
            self.older = std::mem::take(&mut self.newer);
            self.window_start += WINDOW;
        }
    }

    /// The value that this `fraction` of all values does not exceed.
    pub(super) fn quantile(&self, fraction: f64) -> f64 {
        let mut buckets = self.older.clone();
        for (bucket, count) in &self.newer {
            *buckets.entry(*bucket).or_default() += count;
        }

        let total: u64 = buckets.values().sum();
        let mut remaining = fraction * total as f64;
        for (bucket, count) in buckets {
            remaining -= count as f64;
            if remaining <= 0.0 {
                return upper_bound(bucket) as f64;
            }
        }
        0.0
    }
}

fn bucket(value: u64) -> u32 {
    if value < u64::from(BUCKETS_PER_DOUBLING) {
        return u32::try_from(value).unwrap_or(0);
    }

    let power = value.ilog2();
    let step = (value >> (power - BUCKETS_PER_DOUBLING.ilog2())) & u64::from(BUCKETS_PER_DOUBLING - 1);
    (power - BUCKETS_PER_DOUBLING.ilog2() + 1) * BUCKETS_PER_DOUBLING + u32::try_from(step).unwrap_or(0)
}

/// The largest value of a bucket.
fn upper_bound(bucket: u32) -> u64 {
    if bucket < BUCKETS_PER_DOUBLING {
        return u64::from(bucket);
    }

    let shift = bucket / BUCKETS_PER_DOUBLING - 1;
    let step = u64::from(bucket % BUCKETS_PER_DOUBLING) + u64::from(BUCKETS_PER_DOUBLING) + 1;
    step.checked_shl(shift).unwrap_or(u64::MAX).saturating_sub(1)
}

#[derive(Debug)]
struct HistogramsCollector(Arc<Mutex<BTreeMap<&'static str, Histograms>>>);

/// A metric's name, help text, histogram, and the divisor that converts its unit.
type Metric = (&'static str, &'static str, fn(&Histograms) -> &Histogram, f64);

const METRICS: [Metric; 2] = [
    ("requestbytes", "Request size in bytes", |api| &api.bytes, 1.0),
    (
        "totaltimems",
        "Milliseconds from receiving a request to sending the last byte of its response",
        |api| &api.micros,
        1000.0,
    ),
];

impl Collector for HistogramsCollector {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), Error> {
        let now = Instant::now();
        let mut histograms = self.0.lock();
        for api in histograms.values_mut() {
            api.bytes.expire(now);
            api.micros.expire(now);
        }

        for (name, help, histogram, unit) in METRICS {
            let name = format!("kafka_network_requestmetrics_{name}");
            let mut family = encoder.encode_descriptor(&name, help, None, MetricType::Gauge)?;
            for (request, api) in histograms.iter() {
                for (fraction, quantile) in QUANTILES {
                    let metric = ConstGauge::new(histogram(api).quantile(fraction) / unit);
                    metric.encode(family.encode_family(&QuantileLabel { request, quantile })?)?;
                }
            }

            let name = format!("{name}_count");
            let mut family = encoder.encode_descriptor(
                &name,
                "Number of requests in the latency measurement",
                None,
                MetricType::Gauge,
            )?;
            for (request, api) in histograms.iter() {
                let metric = ConstGauge::new(i64::try_from(histogram(api).count).unwrap_or(i64::MAX));
                metric.encode(family.encode_family(&RequestLabel { request })?)?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn buckets_are_an_eighth_wide() {
        for value in [0, 1, 7, 8, 9, 15, 16, 17, 100, 1000, 123_456, 10_000_000, u64::MAX / 2] {
            let upper = upper_bound(bucket(value));
            assert!(upper >= value, "{value} is above its bucket's end {upper}");
            assert!(upper - value <= value / 8 + 1, "{value} is far below its bucket's end {upper}");
        }
    }

    #[test]
    fn values_expire_without_further_requests() {
        for scrapes in [vec![30, 90, 119], vec![30]] {
            let start = Instant::now();
            let mut histogram = Histogram::new(start);
            histogram.add(1000, start);

            for second in scrapes {
                histogram.expire(start + Duration::from_secs(second));
                assert!(histogram.quantile(0.99) >= 1000.0);
            }

            histogram.expire(start + WINDOW * 2);
            assert!(histogram.quantile(0.99) < 1.0);

            histogram.add(1, start + WINDOW * 2);
            assert!(histogram.quantile(0.99) < 2.0);
            assert_eq!(histogram.count, 2);
        }
    }

    #[test]
    fn values_expire_without_scrapes() {
        let start = Instant::now();
        let mut histogram = Histogram::new(start);

        histogram.add(1000, start);
        histogram.add(1, start + WINDOW * 2);

        assert!(histogram.quantile(0.99) < 2.0);
    }

    #[test]
    fn computes_quantiles_and_expires_old_windows() {
        let start = Instant::now();
        let mut histogram = Histogram::new(start);
        for ms in 1..=100 {
            histogram.add(ms, start);
        }
        assert!((45.0..60.0).contains(&histogram.quantile(0.5)), "{}", histogram.quantile(0.5));
        assert!((95.0..115.0).contains(&histogram.quantile(0.99)));

        for minute in 1..=2 {
            histogram.add(1, start + WINDOW * minute);
        }
        assert!(histogram.quantile(0.99) < 2.0, "old values have expired");
        assert_eq!(histogram.count, 102);
    }
}
