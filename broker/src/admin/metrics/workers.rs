//! The idle time of the worker threads, which do the work of Kafka's network processors. Tokio already
//! measures it per worker, so requests pay nothing for it.

use std::fmt::Error;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::gauge::ConstGauge;
use tokio::runtime::{Handle, RuntimeMetrics};

/// The shortest period of the average, however many servers scrape the node.
const MIN_WINDOW: Duration = Duration::from_secs(30);

/// Collects the idle ratio of a runtime's workers.
#[derive(Debug)]
pub struct WorkerCollector {
    runtime: RuntimeMetrics,
    window: Mutex<IdleWindow>,
}

impl WorkerCollector {
    /// Starts measuring the workers of `runtime`.
    pub fn new(runtime: &Handle) -> Self {
        let runtime = runtime.metrics();
        let start = BusyTime::read(&runtime);
        Self { runtime, window: Mutex::new(IdleWindow { start, next_start: start }) }
    }
}

impl Collector for WorkerCollector {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), Error> {
        let idle = self.window.lock().idle_ratio(BusyTime::read(&self.runtime));

        let name = "kafka_network_socketserver_networkprocessoravgidle_percent";
        let help = "Recent share of time in which the worker threads were idle, from 0 to 1";
        ConstGauge::new(idle).encode(encoder.encode_descriptor(name, help, None, MetricType::Gauge)?)
    }
}

/// The total time that the average worker had been busy at some moment.
#[derive(Clone, Copy, Debug)]
struct BusyTime {
    at: Instant,
    seconds: f64,
}

impl BusyTime {
    fn read(runtime: &RuntimeMetrics) -> Self {
        let workers = runtime.num_workers();
        let total: Duration = (0..workers).map(|worker| runtime.worker_total_busy_duration(worker)).sum();
        Self { at: Instant::now(), seconds: total.as_secs_f64() / workers as f64 }
    }
}

#[derive(Debug)]
struct IdleWindow {
    start: BusyTime,
    next_start: BusyTime,
}

impl IdleWindow {
    fn idle_ratio(&mut self, now: BusyTime) -> f64 {
        if now.at.duration_since(self.next_start.at) >= MIN_WINDOW {
            self.start = std::mem::replace(&mut self.next_start, now);
        }

        let elapsed = now.at.duration_since(self.start.at).as_secs_f64();
        // Workers report in batches, so the busy time can run ahead of the clock.
        (1.0 - (now.seconds - self.start.seconds) / elapsed).clamp(0.0, 1.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn old_load_expires_but_frequent_scrapes_do_not_shorten_the_window() {
        let start = BusyTime { at: Instant::now(), seconds: 0.0 };
        let after = |elapsed, seconds| BusyTime { at: start.at + Duration::from_secs(elapsed), seconds };
        let mut window = IdleWindow { start, next_start: start };

        assert_eq!(window.idle_ratio(after(30, 30.0)), 0.0);
        assert_eq!(window.idle_ratio(after(40, 30.0)), 0.25);
        assert_eq!(window.idle_ratio(after(60, 30.0)), 1.0);
    }
}
