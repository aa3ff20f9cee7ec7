//! Measures how fast a backlog is uploaded while each connection to the store is slow.

use std::time::Instant;

use anyhow::ensure;

use super::Options;
use super::deployment::{TieredDeployment, in_parallel};
use crate::compare::store::backlog::{self, CONNECTION_BYTES_PER_SECOND};
use crate::compare::store::partition::Partition;
use crate::compare::store::report::Report;
use crate::load::MB;

const PARTITIONS: usize = 10;

pub(super) fn measure(options: &Options, report: &mut Report) -> anyhow::Result<()> {
    backlog::compare_with_target(options.pairs, report, || rate(options))
}

/// Measures the upload rate in MB/s, with a new broker and an empty store.
fn rate(options: &Options) -> anyhow::Result<f64> {
    let mut deployment = TieredDeployment::start(options, 1)?;
    // Warm up: the first upload also waits for the internal topics and the bucket prefix ownership check.
    in_parallel(&deployment.write_segments("first", 1, 2)?, Partition::upload)?;
    let partitions = deployment.write_segments("upload", PARTITIONS, options.upload_mb)?;

    let endpoint = &deployment.store.endpoint;
    endpoint.set_delay(options.delay_ms);
    endpoint.set_upload_rate(CONNECTION_BYTES_PER_SECOND);
    endpoint.take_traffic();

    let start = Instant::now();
    let bytes: u64 = in_parallel(&partitions, Partition::upload)?.into_iter().sum();
    let seconds = start.elapsed().as_secs_f64();

    let received = endpoint.take_traffic().uploaded;
    ensure!(received >= bytes, "uploaded {bytes} bytes, but the store received only {received}");
    Ok(bytes as f64 / MB / seconds)
}
