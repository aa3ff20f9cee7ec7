//! The steps of one measurement, and the warnings about its validity.

use std::time::Duration;

use anyhow::Context as _;

use super::Options;
use super::backlog::{self, ColdRead};
use super::deployment::Deployment;
use super::load::{Load, Rate};
use super::meter::{Usage, with_usage};
use super::report::{Metric, Sample};
use super::round::{self, RECORD_BYTES, Round, fixed_rate, prime, records_in};
use super::warm_up::WarmUp;
use crate::compare::GIB;
use crate::load::MB;

/// A waiting cluster that uses more cores causes a warning.
pub(super) const MAX_WAITING_CORES: f64 = 0.1;
/// With fewer idle cores, the machine counts as saturated.
const MIN_IDLE_CORES: f64 = 0.5;
/// A producer below this fraction of its rate causes a warning.
const MIN_RATE: f64 = 0.95;
/// A consumer that finishes later than this after the producer causes a warning.
const MAX_LAG: Duration = Duration::from_secs(2);
/// A backlog of which less came from the disk causes a warning.
const MIN_UNCACHED_FRACTION: f64 = 0.9;
/// An idle cluster uses too few clock ticks to show whether it is steady.
const IDLE_WARM_UP_SECONDS: u16 = 30;

/// Measures on a new topic. `waiting` has the processes of another cluster that is running without load.
pub(super) fn run(
    deployment: &mut Deployment,
    load: Load,
    warm_up: &mut WarmUp,
    waiting: &[u32],
    options: &Options,
) -> anyhow::Result<Sample> {
    deployment.create_topic(load.partitions)?;
    let mut sample = match load.rate {
        Rate::Idle => measure_idle(deployment, load.partitions, waiting, options)?,
        Rate::Backlog => backlog_sample(&backlog::run(deployment, load, warm_up, waiting, options)?),
        Rate::Fixed(_) | Rate::Peak => {
            warm_up.run(deployment, load, options).context("warm-up")?;
            let round = round::run(deployment, load, measured_records(load, warm_up, options), waiting)?;
            load_sample(load, &round, warm_up, options)
        }
    };

    if let Err(error) = deployment.check_isrs(load.partitions) {
        sample.warnings.push(format!("after the measurement: {error:#}"));
    }
    Ok(sample)
}

fn measure_idle(
    deployment: &mut Deployment,
    partitions: u32,
    waiting: &[u32],
    options: &Options,
) -> anyhow::Result<Sample> {
    prime(deployment, partitions)?;
    std::thread::sleep(Duration::from_secs(options.warm_up.unwrap_or(IDLE_WARM_UP_SECONDS).into()));

    let ((), usage) = with_usage(deployment, waiting, |_| {
        std::thread::sleep(Duration::from_secs(options.seconds.into()));
        Ok(())
    })?;
    Ok(usage_sample(Rate::Idle, &usage))
}

fn measured_records(load: Load, warm_up: &WarmUp, options: &Options) -> u64 {
    let seconds = u64::from(options.seconds);
    match (fixed_rate(load), options.peak_mb) {
        (Some(rate), _) => rate * (seconds + 1),
        (None, Some(megabytes)) => records_in(megabytes),
        // The producer takes a count, not a duration. The margin allows for a faster run.
        (None, None) => warm_up.peak_rate() * seconds * 6 / 5,
    }
}

fn load_sample(load: Load, round: &Round, warm_up: &WarmUp, options: &Options) -> Sample {
    let Round { records, produced, lag, end_to_end, usage } = round;
    let achieved_rate = produced.records_per_second * RECORD_BYTES as f64 / MB;
    let Sample { mut values, mut warnings } = usage_sample(load.rate, usage);
    values.extend([
        (Metric::CpuSecondsPerGib, usage.cpu_seconds() * GIB / (records * RECORD_BYTES) as f64),
        (Metric::MbPerSecond, achieved_rate),
        (Metric::P99Ms, produced.p99_ms),
        (Metric::WarmUpSeconds, warm_up.seconds()),
        (Metric::MeasuredSeconds, usage.seconds),
    ]);
    // At the peak, the latency is only the time in the producer's queue.
    if let Some(latency) = end_to_end.filter(|_| load.rate != Rate::Peak) {
        values.extend([(Metric::EndToEndP50Ms, latency.p50_ms), (Metric::EndToEndP99Ms, latency.p99_ms)]);
    }

    if fixed_rate(load).is_some_and(|rate| produced.records_per_second < rate as f64 * MIN_RATE) {
        warnings.push(format!("the producer reached only {achieved_rate:.2} MB/s"));
    }
    if *lag > MAX_LAG {
        warnings.push(format!("the consumer finished {lag:.1?} after the producer"));
    }

    let is_timed = load.rate != Rate::Peak || options.peak_mb.is_none();
    if is_timed && options.warm_up.is_none() && !warm_up.is_steady() {
        warnings
            .push(format!("CPU use was not steady after {:.0} s; raise --max-warm-up", warm_up.seconds()));
    }
    if is_timed && usage.seconds < f64::from(options.seconds) {
        warnings.push(format!("the measurement took only {:.1} s", usage.seconds));
    }
    Sample { values, warnings }
}

fn backlog_sample(read: &ColdRead) -> Sample {
    let ColdRead { consumed, uncached_fraction, usage } = read;
    let Sample { mut values, mut warnings } = usage_sample(Rate::Backlog, usage);
    values.extend([
        (Metric::CpuSecondsPerGib, usage.cpu_seconds() * GIB / (consumed.records * RECORD_BYTES) as f64),
        (Metric::MbPerSecond, consumed.records_per_second * RECORD_BYTES as f64 / MB),
        (Metric::MeasuredSeconds, usage.seconds),
    ]);

    if *uncached_fraction < MIN_UNCACHED_FRACTION {
        let percent = uncached_fraction * 100.0;
        warnings.push(format!(
            "only {percent:.0}% of the backlog came from a disk; do not use a tmpfs as --disk"
        ));
    }
    Sample { values, warnings }
}

fn usage_sample(rate: Rate, usage: &Usage) -> Sample {
    let Usage { node_cores, jit_cores, waiting_cores, idle_cores, peak_rss_mb, .. } = *usage;
    let values = vec![
        (Metric::Cores, node_cores),
        (Metric::RssMb, peak_rss_mb),
        (Metric::IdleCores, idle_cores),
        (Metric::JitCores, jit_cores),
        (Metric::WaitingCores, waiting_cores),
    ];

    let mut warnings = Vec::new();
    if matches!(rate, Rate::Fixed(_) | Rate::Idle) && idle_cores < MIN_IDLE_CORES {
        warnings.push(format!("saturated, with {idle_cores:.2} cores idle; compare CPU at a lighter load"));
    }
    if matches!(rate, Rate::Peak | Rate::Backlog) && idle_cores >= MIN_IDLE_CORES {
        warnings.push(format!("{idle_cores:.2} cores were idle; the disk or a client may limit the peak"));
    }
    if usage.is_compiling() {
        warnings.push(format!("JIT compilers used {jit_cores:.2} of the nodes' {node_cores:.2} cores"));
    }
    if waiting_cores > MAX_WAITING_CORES {
        warnings.push(format!("the waiting cluster used {waiting_cores:.2} cores; omit --reuse-apache"));
    }
    Sample { values, warnings }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::compare::tool::ConsumerSummary;

    #[test]
    fn a_backlog_from_the_page_cache_is_flagged() {
        let sample = |uncached_fraction| {
            let consumed = ConsumerSummary { records: 1 << 20, records_per_second: 250_000.0 };
            let usage = Usage { seconds: 4.0, node_cores: 0.5, ..Usage::default() };
            backlog_sample(&ColdRead { consumed, uncached_fraction, usage })
        };

        let cold = sample(1.0);
        assert!(cold.values.contains(&(Metric::MbPerSecond, 256.0)));
        assert!(cold.values.contains(&(Metric::CpuSecondsPerGib, 2.0)));
        assert_eq!(cold.warnings.concat(), "");
        assert!(sample(0.5).warnings.concat().contains("only 50% of the backlog"));
    }

    #[test]
    fn conditions_that_distort_a_comparison_are_flagged() {
        let warnings = |rate, usage: Usage| usage_sample(rate, &usage).warnings.concat();
        let fixed = Rate::Fixed(10);
        let light = Usage { node_cores: 1.0, idle_cores: 0.5, ..Usage::default() };
        let saturated = Usage { idle_cores: 0.4, ..light };

        assert_eq!(warnings(fixed, light), "");
        assert_eq!(warnings(Rate::Peak, saturated), "");
        assert!(warnings(fixed, saturated).contains("saturated"));
        assert!(warnings(Rate::Peak, light).contains("limit the peak"));
        assert!(warnings(Rate::Backlog, light).contains("limit the peak"));
        assert!(warnings(fixed, Usage { jit_cores: 0.1, ..light }).contains("JIT"));
        assert!(warnings(fixed, Usage { waiting_cores: 0.2, ..light }).contains("waiting"));
    }
}
