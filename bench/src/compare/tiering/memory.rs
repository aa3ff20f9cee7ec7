//! Measures how much the broker's RSS grows while many consumers read different remote offsets.

use std::time::Instant;

use super::Options;
use super::deployment::TieredFixture;
use crate::compare::store::reader::{CheckingReader, FETCH_BYTES};
use crate::compare::store::report::Report;
use crate::compare::store::{join, wait_for};
use crate::load::MB;
use crate::usage;

const ALLOWANCE_MB: f64 = 32.0;

pub(super) fn measure(
    options: &Options,
    fixture: &mut TieredFixture,
    report: &mut Report,
) -> anyhow::Result<()> {
    let limit_mb = options.cache_bytes() as f64 / MB + ALLOWANCE_MB;
    for _ in 0..options.pairs {
        let pid = fixture.deployment.restart()?;
        let idle = usage::rss_bytes(pid)? as f64 / MB;
        let mut probe = CheckingReader::open(&fixture.partition, 1)?;
        wait_for("the remote log metadata", || Ok(probe.fetch(&mut 0).is_ok()))?;
        fixture.take_traffic(0)?;

        let start = Instant::now();
        let bytes = read_in_parallel(fixture, options.readers.into())?;
        let seconds = start.elapsed().as_secs_f64();

        let traffic = fixture.take_traffic(bytes)?;
        let extra = usage::resident_peak(pid)? as f64 / MB - idle;
        report.pair("memory: MB, extra RSS / cache limit plus 32 MB", [extra, limit_mb]);
        report.value("memory: idle RSS MB", idle);
        report.value("memory: MB/s of all readers", bytes as f64 / MB / seconds);
        report.value("memory: bytes downloaded per byte read", traffic.downloaded as f64 / bytes as f64);
    }
    Ok(())
}

/// Each reader reads its own part of the remote offsets. Returns the bytes that all have read.
fn read_in_parallel(fixture: &TieredFixture, readers: i64) -> anyhow::Result<u64> {
    let start = |index| fixture.local_start * index / readers;
    let read =
        |index| CheckingReader::open(&fixture.partition, FETCH_BYTES)?.read(start(index)..start(index + 1));
    std::thread::scope(|scope| {
        let threads: Vec<_> = (0..readers).map(|index| scope.spawn(move || read(index))).collect();
        threads.into_iter().map(join).sum()
    })
}
