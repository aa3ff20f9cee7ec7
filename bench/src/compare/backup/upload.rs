//! Measures how fast a backlog is uploaded while each connection to the store is slow.

use std::time::Instant;

use anyhow::ensure;

use super::Options;
use super::deployment::{BackedUpBroker, ComparisonRole};
use crate::compare::store::backlog::{self, CONNECTION_BYTES_PER_SECOND};
use crate::compare::store::partition::{Partition, segments};
use crate::compare::store::report::Report;
use crate::compare::store::wait_for;
use crate::load::MB;

const SEGMENT_BYTES: u64 = 1 << 30;
/// The upload counts as started after this many bytes, which is more than an idle broker uploads.
const UPLOAD_STARTED_BYTES: u64 = 100_000;

pub(super) fn measure(options: &Options, report: &mut Report) -> anyhow::Result<()> {
    backlog::compare_with_target(options.pairs, report, || rate(options))
}

/// Returns the MB/s at which the backlog is uploaded after the producer finishes, including the pauses
/// between restore points.
fn rate(options: &Options) -> anyhow::Result<f64> {
    let mut source = BackedUpBroker::start(options, "upload", ComparisonRole::Measured, None)?;
    source.bucket.store.endpoint.set_upload_rate(CONNECTION_BYTES_PER_SECOND);
    let partition =
        Partition::write(&mut source.broker.cluster, "backlog", options.upload_mb, SEGMENT_BYTES)?;
    let log_bytes: u64 = segments(&partition.directory)?.values().sum();

    let mut received = 0;
    let mut wait_for_bytes = |target_bytes: u64| {
        wait_for("the upload", || {
            received += source.bucket.store.endpoint.take_traffic().uploaded;
            Ok(received >= target_bytes)
        })?;
        anyhow::Ok(received)
    };
    let backlog = log_bytes.saturating_sub(wait_for_bytes(UPLOAD_STARTED_BYTES)?);
    let start = Instant::now();
    wait_for_bytes(log_bytes)?;
    let seconds = start.elapsed().as_secs_f64();

    // Check that little was uploaded twice, because retries would inflate the rate.
    source.wait_until_backed_up()?;
    received += source.bucket.store.endpoint.take_traffic().uploaded;
    ensure!(received <= log_bytes + log_bytes / 20, "the store received {received} bytes for {log_bytes}");
    ensure!(
        backlog >= log_bytes / 4,
        "the producer left a backlog of only {backlog} bytes; use a faster --disk"
    );
    Ok(backlog as f64 / MB / seconds)
}
