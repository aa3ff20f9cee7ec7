//! Compares produce latency on a tiered topic, during uploads and remote reads, with that on an untiered
//! topic. The produce load and the read rate match the cold read scenario in [`crate::strain`].

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::ensure;

use super::Options;
use super::deployment::TieredFixture;
use crate::compare::phase::LoadRun;
use crate::compare::store::join;
use crate::compare::store::reader::CheckingReader;
use crate::compare::store::report::Report;
use crate::load::MB;

/// The producer's command line. Segments are small, so that each partition rolls every few seconds.
const LOAD: &str = "pour --rate=20 --partitions=8 --linger=1 --topic-config=segment.bytes=8388608";
/// Both topics delete their local segments at the same rate.
const UNTIERED: &str = "--topic-config=retention.bytes=8388608";
const TIERED: &str = "--topic-config=local.retention.bytes=8388608 --topic-config=remote.storage.enable=true";
const RAMP_SECONDS: u32 = 2;
const COLD_FETCH_BYTES: i32 = 4_000_000;

pub(super) fn measure(
    options: &Options,
    fixture: &mut TieredFixture,
    report: &mut Report,
) -> anyhow::Result<()> {
    let pids = fixture.deployment.cluster.pids()?;
    let mut offset = 0;
    let fixture = &*fixture;
    let rate = f64::from(options.reader_rate);
    let title = match options.reader_rate {
        0 => "latency: p99 ms, tiered / untiered",
        _ => "latency: p99 ms, tiered with a reader / untiered",
    };

    for pair in 0..options.pairs {
        let untiered = produce(options, fixture, &pids, &format!("untiered-{pair}"), UNTIERED)?;
        fixture.take_traffic(0)?;

        let stop = AtomicBool::new(false);
        let start = Instant::now();
        let (tiered, read) = std::thread::scope(|scope| {
            let reader = scope.spawn(|| read_paced(fixture, &mut offset, rate, &stop));
            let tiered = produce(options, fixture, &pids, &format!("tiered-{pair}"), TIERED);
            stop.store(true, Ordering::Relaxed);
            anyhow::Ok((tiered?, join(reader)?))
        })?;

        let read_rate = read as f64 / MB / start.elapsed().as_secs_f64();
        let uploaded = fixture.take_traffic(read)?.uploaded as f64 / tiered.outcome.bytes as f64;
        let sides = [&tiered, &untiered];
        report.pair(title, sides.map(|side| side.outcome.latency.p99_ms));
        report.pair("latency: p50 ms", sides.map(|side| side.outcome.latency.p50_ms));
        report.pair("latency: broker CPU s", sides.map(|side| side.cpu));
        report.value("latency: cores of the store, the reader and other processes", tiered.other_cores);
        report.value("latency: reader MB/s", read_rate);
        report.value("latency: bytes uploaded per byte produced", uploaded);

        if read_rate < 0.9 * rate || uploaded < 0.5 {
            report.warn(format!("latency, pair {}: the reader or the uploads fell behind", pair + 1));
        }
    }
    Ok(())
}

fn produce(
    options: &Options,
    fixture: &TieredFixture,
    pids: &[u32],
    topic: &str,
    configs: &str,
) -> anyhow::Result<LoadRun> {
    let seconds = u32::from(options.seconds) + RAMP_SECONDS;
    let leader = fixture.partition.leader;
    let command = format!(
        "{LOAD} {configs} --bootstrap={leader} --topic={topic} --seconds={seconds} --ramp={RAMP_SECONDS}"
    );
    let arguments: Vec<_> = command.split(' ').map(str::to_owned).collect();

    let output_dir = fixture.deployment.home.path();
    let load_run = LoadRun::run_with_pids(pids, &arguments, None, output_dir, f64::from(seconds + 120))?;
    ensure!(load_run.outcome.failed == 0, "failed to produce {} records to {topic}", load_run.outcome.failed);

    fixture.partition.target().delete_topic(topic)?;
    Ok(load_run)
}

/// Reads the remote records in a cycle, at `rate` MB/s at most. Returns the bytes read.
fn read_paced(
    fixture: &TieredFixture,
    offset: &mut i64,
    rate: f64,
    stop: &AtomicBool,
) -> anyhow::Result<u64> {
    let mut reader = CheckingReader::open(&fixture.partition, COLD_FETCH_BYTES)?;
    let start = Instant::now();
    let mut bytes = 0;

    while rate > 0.0 && !stop.load(Ordering::Relaxed) {
        bytes += reader.fetch(offset)?;
        *offset %= fixture.local_start;
        let due = Duration::try_from_secs_f64(bytes as f64 / MB / rate)?;
        std::thread::sleep(due.saturating_sub(start.elapsed()));
    }
    Ok(bytes)
}
