//! Produces and consumes a number of records. The warm-up and the measurement consist of such rounds.

use std::time::{Duration, Instant};

use anyhow::Context as _;

use super::consumer::{Consumer, EndToEndLatency};
use super::deployment::{Deployment, TIMEOUT};
use super::load::{Load, Rate};
use super::meter::{Usage, with_usage};
use crate::compare::tool::ProducerSummary;

pub(super) const RECORD_BYTES: u64 = 1024;
const LARGE_BATCHES: &str = "--command-property batch.size=262144 linger.ms=100";

pub(super) struct Round {
    pub records: u64,
    pub produced: ProducerSummary,
    /// How long after the producer the consumer finished.
    pub lag: Duration,
    pub end_to_end: Option<EndToEndLatency>,
    pub usage: Usage,
}

/// `waiting` has the processes of another cluster that is running without load.
pub(super) fn run(
    deployment: &mut Deployment,
    load: Load,
    records: u64,
    waiting: &[u32],
) -> anyhow::Result<Round> {
    let rate = fixed_rate(load);
    // The first second includes the TLS handshakes, which would determine the p99 of a short run.
    let skipped = rate.filter(|rate| *rate < records).unwrap_or(0);
    let arguments = format!("--warmup-records={skipped} {}", batching(load));

    let primed = u64::from(load.partitions);
    let total = primed + records;
    deployment.check_space(total * RECORD_BYTES)?;
    prime(deployment, load.partitions)?;
    let mut consumer = Consumer::start(deployment, load, total, primed + skipped)?;

    let ((produced, lag), usage) = with_usage(deployment, waiting, |deployment| {
        let produced = produce(deployment, records, rate, &arguments)?;
        let end = Instant::now();
        consumer.finish(total)?;
        Ok((produced, end.elapsed()))
    })?;
    Ok(Round { records, produced, lag, end_to_end: consumer.end_to_end_latency(), usage })
}

/// The producer's arguments for the load's batch size.
pub(super) fn batching(load: Load) -> &'static str {
    if load.batched { LARGE_BATCHES } else { "" }
}

/// Allows half of a fixed rate, or about 5 MB/s without one.
pub(super) fn timeout(records: u64, rate: Option<u64>) -> Duration {
    TIMEOUT + Duration::from_secs(2 * records / rate.unwrap_or(10_000))
}

/// The records per second of a fixed-rate load.
pub(super) fn fixed_rate(load: Load) -> Option<u64> {
    match load.rate {
        Rate::Fixed(megabytes) => Some(records_in(megabytes)),
        Rate::Peak | Rate::Idle | Rate::Backlog => None,
    }
}

pub(super) fn records_in(megabytes: u16) -> u64 {
    (u64::from(megabytes) * 1_000_000).div_ceil(RECORD_BYTES)
}

/// Writes a record to each partition. A new partition has a full ISR before its logs exist, so only an
/// acknowledgment shows that it is ready. `batch.size=1` makes the sticky partitioner switch partitions after
/// each record.
pub(super) fn prime(deployment: &mut Deployment, partitions: u32) -> anyhow::Result<()> {
    produce(deployment, partitions.into(), None, "--command-property batch.size=1").context("first write")?;
    deployment.wait_for_isrs(partitions)
}

/// The tool's defaults are Java's: `acks=all`, idempotence, `batch.size=16384` and `linger.ms=5`.
pub(super) fn produce(
    deployment: &Deployment,
    records: u64,
    rate: Option<u64>,
    extra_arguments: &str,
) -> anyhow::Result<ProducerSummary> {
    let throughput = rate.map_or_else(|| "-1".to_owned(), |rate| rate.to_string());
    let arguments = format!(
        "--num-records={records} --record-size={RECORD_BYTES} --throughput={throughput} {extra_arguments}"
    );
    let mut producer = deployment.tool("kafka-producer-perf-test", &arguments)?;
    ProducerSummary::parse(&producer.finish(timeout(records, rate)).context("producer")?, records)
}
