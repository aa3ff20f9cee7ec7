//! The consumer group of a measurement, with or without fetch sessions.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use rdkafka::consumer::{BaseConsumer, Consumer as _};

use super::deployment::{Deployment, TIMEOUT};
use super::load::Load;
use super::tool::{Tool, check_consumed, consumed_count};
use crate::client::{ClientErrorLogger, Target};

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

#[derive(Default)]
struct Progress {
    records: AtomicU64,
    stop: AtomicBool,
}

impl Consumer {
    /// Starts a consumer of `records` records, and waits until it is reading. The group is named after the
    /// topic, so it continues where the previous consumer of that topic stopped.
    pub fn start(deployment: &Deployment, load: Load, records: u64) -> anyhow::Result<Self> {
        if deployment.is_floor() {
            Ok(Self::Floor)
        } else if load.sessionless {
            let consumer = Librdkafka::start(&deployment.target, &deployment.topic())?;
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
}

impl Librdkafka {
    fn start(target: &Target, topic: &str) -> anyhow::Result<Self> {
        let mut config = target.config();
        config.set("group.id", topic).set("auto.offset.reset", "earliest");
        let client: BaseConsumer<_> =
            config.create_with_context(ClientErrorLogger::new("consumer".to_owned()))?;
        client.subscribe(&[topic])?;

        let progress = Arc::new(Progress::default());
        let shared = Arc::clone(&progress);
        let thread = std::thread::spawn(move || {
            while !shared.stop.load(Relaxed) {
                if let Some(Ok(_)) = client.poll(Duration::from_millis(100)) {
                    shared.records.fetch_add(1, Relaxed);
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
