//! Measures the overhead of backup by running the same load alternately on brokers with and without it. In
//! the results, "points" are restore points, which the broker uploads once per backup interval.

use std::time::Duration;

use anyhow::ensure;

use super::deployment::{BackedUpBroker, BackupActivity, Broker, ComparisonRole};
use super::{INTERVAL_SECONDS, Options, RECORD_BYTES};
use crate::compare::BROKER_CPU;
use crate::compare::coordinators::transactions::unthrottled_transaction_rate;
use crate::compare::coordinators::{TOPIC, create_topic, pin_clients};
use crate::compare::phase::LoadRun;
use crate::compare::store::join;
use crate::compare::store::report::Report;

const PARTITIONS: i32 = 8;
/// The ramp-up also makes the measurement start and end between restore points, so that it covers only
/// complete uploads.
const RAMP_SECONDS: u16 = 2;

pub(super) fn latency(options: &Options, report: &mut Report) -> anyhow::Result<()> {
    let (mut backed_up, mut baseline) = start(options, None)?;
    for _ in 0..options.pairs {
        let (without_backup, _) = produce(options, &mut baseline)?;
        let (with_backup, work) = backed_up.run(|broker| produce(options, broker))?;

        let sides = [&with_backup, &without_backup];
        report
            .pair("latency: p99 ms, with backup / without", sides.map(|phase| phase.outcome.latency.p99_ms));
        report.pair("latency: p50 ms", sides.map(|phase| phase.outcome.latency.p50_ms));
        report.pair("latency: broker CPU s", sides.map(|phase| phase.cpu));
        report.pair("latency: cores of the store and other processes", sides.map(|phase| phase.other_cores));
        report.value("latency: points under load", work.restore_points_under_load as f64);
        report.value("latency: bytes uploaded per byte produced", work.upload_amplification);
        warn_if_behind(options, "latency", &work, report);
    }
    Ok(())
}

/// Pins the broker and the clients to one CPU each. If they saturated both CPUs, MinIO would starve.
pub(super) fn transactions(options: &Options, report: &mut Report) -> anyhow::Result<()> {
    let (mut backed_up, mut baseline) = start(options, Some(BROKER_CPU))?;
    let run_pairs = || {
        pin_clients()?;
        for _ in 0..options.pairs {
            let (without_backup, _) = commit(options, &mut baseline)?;
            let (with_backup, work) = backed_up.run(|broker| commit(options, broker))?;
            report.pair("transactions: per second, with backup / without", [with_backup, without_backup]);
            report.value("transactions: points under load", work.restore_points_under_load as f64);
            report.value("transactions: bytes uploaded per byte produced", work.upload_amplification);
            warn_if_behind(options, "transactions", &work, report);
        }
        Ok(())
    };

    // Use a separate thread, so that later benchmarks do not inherit the CPU affinity.
    std::thread::scope(|scope| join(scope.spawn(run_pairs)))
}

fn start(options: &Options, cpu: Option<usize>) -> anyhow::Result<(BackedUpBroker, Broker)> {
    let backed_up = BackedUpBroker::start(options, "overhead", ComparisonRole::Measured, cpu)?;
    let baseline = Broker::start(options, ComparisonRole::Baseline, cpu, &[])?;
    for broker in [&backed_up.broker, &baseline] {
        create_topic(broker.cluster.first_address()?, TOPIC, PARTITIONS)?;
    }
    Ok((backed_up, baseline))
}

/// Returns the results and the bytes produced.
fn produce(options: &Options, broker: &mut Broker) -> anyhow::Result<(LoadRun, f64)> {
    let seconds = options.seconds + RAMP_SECONDS;
    let rate = options.latency_rate;
    // `pour` is the producer load generator.
    let command = format!("pour --topic={TOPIC} --rate={rate} --seconds={seconds} --ramp={RAMP_SECONDS}");
    let arguments: Vec<_> = command.split(' ').map(str::to_owned).collect();

    let load_run =
        LoadRun::run(&mut broker.cluster, &arguments, None, broker.home.path(), f64::from(seconds + 120))?;
    ensure!(load_run.outcome.failed == 0, "failed to produce {} records", load_run.outcome.failed);

    let bytes = load_run.outcome.bytes as f64;
    Ok((load_run, bytes))
}

/// Returns the transactions per second after the ramp, and a lower bound of the bytes produced.
fn commit(options: &Options, broker: &mut Broker) -> anyhow::Result<(f64, f64)> {
    let mut rate = 0.0;
    let mut bytes = 0.0;
    for seconds in [RAMP_SECONDS, options.seconds] {
        rate = unthrottled_transaction_rate(
            broker.node()?,
            options.producers,
            Duration::from_secs(seconds.into()),
        )?;
        bytes += rate * f64::from(seconds) * f64::from(RECORD_BYTES);
    }
    Ok((rate, bytes))
}

fn warn_if_behind(options: &Options, measure: &str, work: &BackupActivity, report: &mut Report) {
    let completed = work.restore_points_under_load;
    let expected = usize::from(options.seconds / INTERVAL_SECONDS);
    if completed < expected {
        report.warn(format!(
            "{measure}: the backup fell behind, with {completed} of {expected} points under load"
        ));
    }
}
