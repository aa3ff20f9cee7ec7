//! Measures a new consumer group that reads a backlog which is not in the page cache.

use anyhow::Context as _;

use super::Options;
use super::deployment::{Deployment, TIMEOUT};
use super::load::{Load, Rate};
use super::meter::{Usage, with_usage};
use super::round::{self, RECORD_BYTES, records_in};
use super::warm_up::WarmUp;
use crate::compare::tool::ConsumerSummary;
use crate::page_cache::evict_topic;
use crate::usage::disk_read_bytes;

pub(super) struct ColdRead {
    pub consumed: ConsumerSummary,
    /// What the nodes read from the disk, as a fraction of the backlog.
    pub uncached_fraction: f64,
    pub usage: Usage,
}

/// `waiting` has the processes of another cluster that is running without load.
pub(super) fn run(
    deployment: &mut Deployment,
    load: Load,
    warm_up: &mut WarmUp,
    waiting: &[u32],
    options: &Options,
) -> anyhow::Result<ColdRead> {
    warm_up.run(deployment, Load { rate: Rate::Peak, ..load }, options).context("warm-up")?;
    deployment.delete_topic()?;
    deployment.create_topic(load.partitions)?;

    let backlog = records_in(options.backlog_mb);
    let records = u64::from(load.partitions) + backlog;
    deployment.check_space(records * RECORD_BYTES)?;
    round::prime(deployment, load.partitions)?;
    round::produce(deployment, backlog, None, round::batching(load))?;

    // The warm-up's consumers were caught up, so a JVM has not compiled the code for large responses yet.
    read_cold(deployment, records, &[]).context("warm-up")?;
    read_cold(deployment, records, waiting)
}

fn read_cold(deployment: &mut Deployment, records: u64, waiting: &[u32]) -> anyhow::Result<ColdRead> {
    for log_dir in deployment.log_dirs() {
        evict_topic(&log_dir, &deployment.topic())?;
    }

    let pids = deployment.pids()?;
    let read_bytes = || pids.iter().copied().map(disk_read_bytes).sum::<anyhow::Result<u64>>();
    let read_before = read_bytes()?;

    // Without --group, the tool joins a new group.
    let arguments = format!("--num-records={records} --timeout={}", TIMEOUT.as_millis());
    let (output, usage) = with_usage(deployment, waiting, |deployment| {
        deployment.tool("kafka-consumer-perf-test", &arguments)?.finish(round::timeout(records, None))
    })?;

    Ok(ColdRead {
        consumed: ConsumerSummary::parse(&output, records)?,
        uncached_fraction: (read_bytes()? - read_before) as f64 / (records * RECORD_BYTES) as f64,
        usage,
    })
}
