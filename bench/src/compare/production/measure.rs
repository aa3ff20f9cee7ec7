//! The steps of one measurement.

use std::time::{Duration, Instant};

use anyhow::Context as _;

use super::Options;
use super::consumer::Consumer;
use super::deployment::{Deployment, TIMEOUT};
use super::load::{Load, Rate};
use super::report::{Metric, Sample};
use super::tool::ProducerSummary;
use crate::compare::GIB;
use crate::load::MB;
use crate::usage::{MemoryPeak, total_cpu_seconds};

const RECORD_BYTES: u64 = 1024;
/// A producer below this fraction of its rate causes a warning.
const MIN_RATE: f64 = 0.95;
/// A consumer that finishes later than this after the producer causes a warning.
const MAX_LAG: Duration = Duration::from_secs(2);

pub(super) fn run(deployment: &mut Deployment, load: Load, options: &Options) -> anyhow::Result<Sample> {
    let records = |mb: u16| (u64::from(mb) * 1_000_000).div_ceil(RECORD_BYTES);
    let mut sample = match load.rate {
        Rate::Idle => measure_idle(deployment, load.partitions, options),
        Rate::Peak => measure_under_load(deployment, load, None, [records(options.peak_mb); 2]),
        Rate::Fixed(mb) => {
            let seconds = [u64::from(options.warm_up), u64::from(options.seconds) + 1];
            measure_under_load(
                deployment,
                load,
                Some(records(mb)),
                seconds.map(|duration| duration * records(mb)),
            )
        }
    }?;

    if let Err(error) = deployment.check_isrs(load.partitions) {
        sample.warnings.push(format!("after the measurement: {error:#}"));
    }
    Ok(sample)
}

fn measure_idle(deployment: &mut Deployment, partitions: u32, options: &Options) -> anyhow::Result<Sample> {
    prime(deployment, partitions)?;
    std::thread::sleep(Duration::from_secs(options.warm_up.into()));
    let ((), cpu, rss) = with_usage(deployment, |_| {
        std::thread::sleep(Duration::from_secs(options.seconds.into()));
        Ok(())
    })?;
    let values = [(Metric::Cores, cpu / f64::from(options.seconds)), (Metric::RssMb, rss)];
    Ok(Sample { values: values.into(), warnings: Vec::new() })
}

/// `rate` is in records per second, and `warm_up` and `measured` are record counts.
fn measure_under_load(
    deployment: &mut Deployment,
    load: Load,
    rate: Option<u64>,
    [warm_up, measured]: [u64; 2],
) -> anyhow::Result<Sample> {
    prime(deployment, load.partitions)?;
    let total = u64::from(load.partitions) + warm_up + measured;
    let mut consumer = Consumer::start(deployment, load, total)?;
    produce(deployment, warm_up, rate, "").context("warm-up")?;

    let ((produced, lag), cpu, rss) = with_usage(deployment, |deployment| {
        // The first second includes the TLS handshakes, which would determine the p99 of a short run.
        let produced =
            produce(deployment, measured, rate, &format!("--warmup-records={}", rate.unwrap_or(0)))?;
        let end = Instant::now();
        consumer.finish(total)?;
        Ok((produced, end.elapsed()))
    })?;

    let achieved_rate = produced.records_per_second * RECORD_BYTES as f64 / MB;
    let mut warnings = Vec::new();
    if rate.is_some_and(|rate| produced.records_per_second < rate as f64 * MIN_RATE) {
        warnings.push(format!("the producer reached only {achieved_rate:.2} MB/s"));
    }
    if lag > MAX_LAG {
        warnings.push(format!("the consumer finished {lag:.1?} after the producer"));
    }

    let values = [
        (Metric::CpuSecondsPerGib, cpu * GIB / (measured * RECORD_BYTES) as f64),
        (Metric::MbPerSecond, achieved_rate),
        (Metric::P99Ms, produced.p99_ms),
        (Metric::RssMb, rss),
    ];
    Ok(Sample { values: values.into(), warnings })
}

/// Writes a record to each partition. A new partition has a full ISR before its logs exist, so only an
/// acknowledgment shows that it is ready. `batch.size=1` makes the sticky partitioner switch partitions after
/// each record.
fn prime(deployment: &mut Deployment, partitions: u32) -> anyhow::Result<()> {
    produce(deployment, partitions.into(), None, "--command-property batch.size=1").context("first write")?;
    deployment.wait_for_isrs(partitions)
}

/// The tool's defaults are Java's: `acks=all`, idempotence, `batch.size=16384` and `linger.ms=5`.
fn produce(
    deployment: &Deployment,
    records: u64,
    rate: Option<u64>,
    extra_arguments: &str,
) -> anyhow::Result<ProducerSummary> {
    let throughput = rate.map_or_else(|| "-1".to_owned(), |rate| rate.to_string());
    let arguments = format!(
        "--num-records={records} --record-size={RECORD_BYTES} --throughput={throughput} {extra_arguments}"
    );
    // Allows half of a fixed rate, or about 5 MB/s at peak.
    let timeout = TIMEOUT + Duration::from_secs(2 * records / rate.unwrap_or(10_000));
    let mut producer = deployment.tool("kafka-producer-perf-test", &arguments)?;
    ProducerSummary::parse(&producer.finish(timeout).context("producer")?, records)
}

/// Returns the result of `step`, and the nodes' CPU seconds and peak RSS in MB during it.
fn with_usage<T>(
    deployment: &mut Deployment,
    step: impl FnOnce(&Deployment) -> anyhow::Result<T>,
) -> anyhow::Result<(T, f64, f64)> {
    let before = total_cpu_seconds(&deployment.pids()?)?;
    let memory = MemoryPeak::start(deployment.pids()?);
    let result = step(deployment);
    let after = deployment.pids().and_then(|pids| total_cpu_seconds(&pids));
    let rss = memory.finish() as f64 / MB;
    // A node's exit is reported first, because it explains a client's failure.
    let cpu = after? - before;
    Ok((result?, cpu, rss))
}
