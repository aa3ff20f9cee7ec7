//! A typical consumer group that auto-commits every second. It tracks every record that it receives.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use parking_lot::Mutex;
use rdkafka::config::FromClientConfigAndContext as _;
use rdkafka::consumer::{BaseConsumer, Consumer as _};
use rdkafka::message::{BorrowedMessage, Message as _};

use super::RunContext;
use crate::checker::Deliveries;
use crate::client::ClientErrorLogger;
use crate::record;

/// A consumer that receives nothing for this long is replaced.
const STALL_TIMEOUT: Duration = Duration::from_secs(30);

/// A running consumer group.
pub(super) struct Group {
    deliveries: Arc<Mutex<Deliveries>>,
    threads: Vec<JoinHandle<()>>,
}

impl Group {
    pub(super) fn start(load: &Arc<RunContext>, index: u32, bases: &[i64]) -> anyhow::Result<Self> {
        let name = format!("verify-{}-{index}", load.run);
        let deliveries = Arc::new(Mutex::new(Deliveries::new(name.clone(), load.run, bases)));

        let threads = (0..load.options.consumers)
            .map(|consumer| {
                let client = client(load, &name, consumer)?;
                let load = Arc::clone(load);
                let deliveries = Arc::clone(&deliveries);
                let member = Member { load, deliveries, group: name.clone(), consumer, client };
                Ok(std::thread::Builder::new()
                    .name(format!("{name}-{consumer}"))
                    .spawn(move || member.run())?)
            })
            .collect::<anyhow::Result<_>>()?;
        Ok(Self { deliveries, threads })
    }

    /// Joins the consumer threads and returns the group's deliveries. The threads exit once
    /// [`RunContext::consuming`] is cleared.
    pub(super) fn finish(self) -> Deliveries {
        for thread in self.threads {
            let _ = thread.join();
        }
        std::mem::replace(&mut *self.deliveries.lock(), Deliveries::new(String::new(), 0, &[]))
    }
}

/// Waits until every group has received `acked` records and deliveries have stopped. Gives up on a group that
/// stalls for `timeout`. A group that makes progress gets twice as long in total, because it may merely be
/// slow on a busy host.
pub(super) fn wait_for_deliveries(groups: &[Group], acked: u64, timeout: Duration) {
    let hard_deadline = Instant::now() + timeout * 2;
    for group in groups {
        let mut last_count = 0;
        let mut deadline = hard_deadline;
        while last_count < acked && Instant::now() < deadline {
            std::thread::sleep(Duration::from_millis(20));
            let delivered = group.deliveries.lock().delivered();
            if delivered > last_count {
                (last_count, deadline) = (delivered, hard_deadline.min(Instant::now() + timeout));
            }
        }
    }

    let deadline = hard_deadline.max(Instant::now() + Duration::from_secs(1));
    // The log may also contain unacknowledged records, so wait until the counts stop changing.
    let sum = || groups.iter().map(|group| group.deliveries.lock().delivered()).sum::<u64>();
    loop {
        let before = sum();
        std::thread::sleep(Duration::from_millis(300));
        if sum() == before || Instant::now() >= deadline {
            return;
        }
    }
}

fn client(
    load: &Arc<RunContext>,
    group: &str,
    consumer: u32,
) -> anyhow::Result<BaseConsumer<ClientErrorLogger>> {
    let mut config = load.options.target.config();
    config.set("group.id", group).set("client.id", format!("{group}-{consumer}"));
    config.set("auto.offset.reset", "earliest").set("auto.commit.interval.ms", "1000");
    config.set("session.timeout.ms", "10000").set("heartbeat.interval.ms", "1000");
    config.set("check.crcs", "true").set("fetch.wait.max.ms", "100");
    for (key, value) in &load.options.target.settings {
        config.set(key, value);
    }

    BaseConsumer::from_config_and_context(&config, ClientErrorLogger::new(group.to_owned()))
        .context("consumer")
}

struct Member {
    load: Arc<RunContext>,
    deliveries: Arc<Mutex<Deliveries>>,
    group: String,
    consumer: u32,
    client: BaseConsumer<ClientErrorLogger>,
}

impl Member {
    fn run(mut self) {
        if let Err(error) = self.client.subscribe(&[&self.load.topic]) {
            return eprintln!("subscribe: {error}");
        }

        let mut last_progress = Instant::now();
        while self.load.consuming.load(Ordering::Relaxed) {
            // Poll errors only indicate unreachable brokers, which the client already logs.
            if let Some(Ok(message)) = self.client.poll(Duration::from_millis(100)) {
                self.record_delivery(&message);
                last_progress = Instant::now();
            } else if last_progress.elapsed() > STALL_TIMEOUT {
                last_progress = Instant::now();
                if let Err(error) = self.replace_client() {
                    eprintln!("{}-{}: {error:#}", self.group, self.consumer);
                }
            }
        }

        // A deadlocked client cannot be closed. The process is about to exit anyway.
        if last_progress.elapsed() > STALL_TIMEOUT / 2 {
            std::mem::forget(self.client);
        }
    }

    /// librdkafka can deadlock while removing a broker (librdkafka issue 5476). It then sends no more
    /// requests and cannot be closed.
    fn replace_client(&mut self) -> anyhow::Result<()> {
        eprintln!(
            "{}-{}: no records for {STALL_TIMEOUT:?}, continuing with a new client",
            self.group, self.consumer
        );
        let client = client(&self.load, &self.group, self.consumer)?;
        client.subscribe(&[&self.load.topic])?;

        // Dropping the old client leaves the group, but blocks forever if the client is deadlocked.
        let old_client = std::mem::replace(&mut self.client, client);
        std::thread::spawn(move || drop(old_client));
        Ok(())
    }

    fn record_delivery(&self, message: &BorrowedMessage<'_>) {
        let Some((id, _)) = message.payload().and_then(record::read) else { return };
        if id.run != self.load.run {
            return;
        }

        if self.deliveries.lock().record_delivery(message.partition(), message.offset(), id) {
            self.load.series.lock().record_delivery(self.load.schedule.due(id.number), self.load.now());
        }
    }
}
