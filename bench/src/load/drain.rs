//! The `drain` subcommand: consumes every partition of a topic from start to end.

use std::time::{Duration, Instant};

use anyhow::Context as _;
use rdkafka::config::FromClientConfigAndContext as _;
use rdkafka::consumer::BaseConsumer;
use rdkafka::message::Message as _;

use super::{LoadOutcome, MB, Options};
use crate::client::{ClientErrorLogger, Topic, assign, watermarks};
use crate::schedule::Schedule;
use crate::usage;

/// Consumes a topic at the configured rate.
///
/// # Errors
///
/// Fails if the timeout expires first.
pub fn drain(options: &Options) -> anyhow::Result<LoadOutcome> {
    let topic = Topic { name: options.topic.clone(), partitions: 1, replication: 1, configs: Vec::new() };
    let partitions = options.target.ensure_topic(&topic)?;
    let reader = client(options)?;

    let deadline = Instant::now() + Duration::try_from_secs_f64(options.seconds)?;
    let offsets = watermarks(&reader, &options.topic, partitions, deadline)?;
    let expected: u64 = offsets.iter().map(|(first, next)| (next - first).unsigned_abs()).sum();
    assign(&reader, &options.topic, (0..).zip(offsets.iter().map(|(first, _)| *first)))?;

    let start = Instant::now();
    let schedule = options.records_per_second().map(Schedule::new);
    let mut outcome = LoadOutcome::default();
    while outcome.records < expected {
        anyhow::ensure!(Instant::now() < deadline, "read {} of {expected} records in time", outcome.records);
        if let Some(Ok(message)) = reader.poll(Duration::from_millis(100)) {
            outcome.bytes += message.payload().map_or(0, <[u8]>::len) as u64;
            outcome.records += 1;
        }
        if let Some(schedule) = schedule {
            let due = start + Duration::from_nanos(schedule.due(outcome.records));
            std::thread::sleep(due.saturating_duration_since(Instant::now()));
        }
    }

    outcome.rate = outcome.bytes as f64 / start.elapsed().as_secs_f64().max(0.001) / MB;
    outcome.cpu = usage::cpu_seconds(std::process::id())?;
    Ok(outcome)
}

fn client(options: &Options) -> anyhow::Result<BaseConsumer<ClientErrorLogger>> {
    let mut config = options.target.config();
    config.set("group.id", "drain-unused").set("client.id", "drain").set("enable.auto.commit", "false");
    config.set("auto.offset.reset", "error");
    // A small prefetch queue makes the client fetch only as fast as records are consumed.
    config.set("queued.max.messages.kbytes", "4096").set("queued.min.messages", "4096");
    config.set("fetch.queue.backoff.ms", "5");
    for (key, value) in &options.target.settings {
        config.set(key, value);
    }

    BaseConsumer::from_config_and_context(&config, ClientErrorLogger::new("drain".to_owned()))
        .context("consumer")
}
