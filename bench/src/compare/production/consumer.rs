//! The consumer group of a measurement, with or without fetch sessions.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::thread::JoinHandle;
use std::time::{Duration, Instant, SystemTime};

use anyhow::{Context as _, ensure};
use hdrhistogram::Histogram;
use parking_lot::Mutex;
use rdkafka::consumer::{BaseConsumer, Consumer as _};
use rdkafka::{Message as _, Timestamp};

use super::deployment::{Deployment, TIMEOUT};
use super::load::Load;
use crate::client::{ClientErrorLogger, Target};
use crate::compare::tool::{Tool, check_consumed, consumed_count};

pub(super) enum Consumer {
    Tool(Tool),
    Sessionless(Librdkafka),
    /// No consumer is needed: the floor (the minimal baseline server) pushes records to its own reader
    /// process.
    Floor,
}

/// A thread that reads with librdkafka, which lists every partition in every fetch. It stops on drop.
pub(super) struct Librdkafka {
    progress: Arc<Progress>,
    thread: Option<JoinHandle<()>>,
}

/// From the producer's send call to the consumer's poll, in whole milliseconds.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) struct EndToEndLatency {
    pub p50_ms: f64,
    pub p99_ms: f64,
}

struct Progress {
    records: AtomicU64,
    /// The number of first records whose latency is not measured.
    unmeasured: u64,
    latencies_ms: Mutex<Histogram<u64>>,
    stop: AtomicBool,
}

impl Consumer {
    /// Starts a consumer of `records` records, and waits until it is reading. The group is named after the
    /// topic, so it continues where the previous consumer of that topic stopped. The latency excludes the
    /// first `unmeasured` records.
    pub fn start(deployment: &Deployment, load: Load, records: u64, unmeasured: u64) -> anyhow::Result<Self> {
        if deployment.is_floor() {
            Ok(Self::Floor)
        } else if load.sessionless {
            let consumer = Librdkafka::start(&deployment.target, &deployment.topic(), unmeasured)?;
            consumer.wait_for(load.partitions.into())?;
            Ok(Self::Sessionless(consumer))
        } else {
            start_tool(deployment, records).map(Self::Tool)
        }
    }

    /// Waits until the consumer has read all `records`.
    pub fn finish(&mut self, records: u64) -> anyhow::Result<()> {
        match self {
            Self::Tool(tool) => check_consumed(&tool.finish(TIMEOUT).context("consumer")?, records),
            Self::Sessionless(consumer) => consumer.wait_for(records),
            Self::Floor => Ok(()),
        }
    }

    /// Only librdkafka runs in this process, where each record's timestamp is available.
    pub fn end_to_end_latency(&self) -> Option<EndToEndLatency> {
        match self {
            Self::Sessionless(consumer) => consumer.progress.latency(),
            Self::Tool(_) | Self::Floor => None,
        }
    }
}

impl Progress {
    fn new(unmeasured: u64) -> anyhow::Result<Self> {
        let latencies_ms = Mutex::new(Histogram::new_with_max(TIMEOUT.as_secs() * 1000, 3)?);
        Ok(Self { records: AtomicU64::new(0), unmeasured, latencies_ms, stop: AtomicBool::new(false) })
    }

    fn add_record(&self, sent: Timestamp, received: Timestamp) {
        if self.records.load(Relaxed) >= self.unmeasured
            && let Some((sent_ms, received_ms)) = sent.to_millis().zip(received.to_millis())
        {
            self.latencies_ms.lock().saturating_record(u64::try_from(received_ms - sent_ms).unwrap_or(0));
        }
        self.records.fetch_add(1, Relaxed);
    }

    fn latency(&self) -> Option<EndToEndLatency> {
        let latencies = self.latencies_ms.lock();
        let quantile = |quantile| latencies.value_at_quantile(quantile) as f64;
        (!latencies.is_empty()).then(|| EndToEndLatency { p50_ms: quantile(0.5), p99_ms: quantile(0.99) })
    }
}

impl Librdkafka {
    fn start(target: &Target, topic: &str, unmeasured: u64) -> anyhow::Result<Self> {
        let mut config = target.config();
        config.set("group.id", topic).set("auto.offset.reset", "earliest");
        let client: BaseConsumer<_> =
            config.create_with_context(ClientErrorLogger::new("consumer".to_owned()))?;
        client.subscribe(&[topic])?;

        let progress = Arc::new(Progress::new(unmeasured)?);
        let shared = Arc::clone(&progress);
        let thread = std::thread::spawn(move || {
            while !shared.stop.load(Relaxed) {
                if let Some(Ok(message)) = client.poll(Duration::from_millis(100)) {
                    shared.add_record(message.timestamp(), SystemTime::now().into());
                }
            }
        });
        Ok(Self { progress, thread: Some(thread) })
    }

    fn wait_for(&self, records: u64) -> anyhow::Result<()> {
        let deadline = Instant::now() + TIMEOUT;
        let read = || self.progress.records.load(Relaxed);
        while read() < records {
            ensure!(Instant::now() < deadline, "the consumer read only {} of {records} records", read());
            std::thread::sleep(Duration::from_millis(20));
        }
        Ok(())
    }
}

impl Drop for Librdkafka {
    fn drop(&mut self) {
        self.progress.stop.store(true, Relaxed);
        let _ = self.thread.take().map(JoinHandle::join);
    }
}

fn start_tool(deployment: &Deployment, records: u64) -> anyhow::Result<Tool> {
    // The tool reports only when records arrive, so a longer interval could hide the first ones.
    let progress = "--show-detailed-stats --reporting-interval=1";
    let group = deployment.topic();
    let arguments =
        format!("--group={group} --num-records={records} --timeout={} {progress}", TIMEOUT.as_millis());
    let mut consumer = deployment.tool("kafka-consumer-perf-test", &arguments)?;

    let deadline = Instant::now() + TIMEOUT;
    while consumed_count(&consumer.output()?) == 0 {
        let is_running = !consumer.has_finished().context("consumer")?;
        ensure!(is_running && Instant::now() < deadline, "the group read nothing: {}", consumer.output()?);
        std::thread::sleep(Duration::from_millis(50));
    }

    Ok(consumer)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_latency_excludes_the_first_records() {
        let progress = Progress::new(2).unwrap();
        let add = |latency_ms: i64| progress.add_record(5000.into(), (5000 + latency_ms).into());

        add(900);
        add(900);
        assert_eq!(progress.latency(), None);

        (1..=100).for_each(add);
        assert_eq!(progress.latency(), Some(EndToEndLatency { p50_ms: 50.0, p99_ms: 99.0 }));
        assert_eq!(progress.records.load(Relaxed), 102);
    }
}
