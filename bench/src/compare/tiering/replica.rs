//! Compares the time until a new replica is in sync, for a 95% tiered and for an untiered partition.

use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};

use super::Options;
use super::deployment::TieredDeployment;
use crate::compare::Node;
use crate::compare::store::partition::{Partition, directory, segments};
use crate::compare::store::report::Report;
use crate::compare::store::wait_for;
use crate::load::MB;

const SETTLE_TIME: Duration = Duration::from_secs(3);

struct CatchUp {
    seconds: f64,
    copied_bytes: u64,
}

pub(super) fn measure(options: &Options, report: &mut Report) -> anyhow::Result<()> {
    let mut deployment = TieredDeployment::start(options, 2)?;
    let cluster = &mut deployment.cluster;

    // Each segment is 1% of the partition, so the local retention leaves between 4.5% and 5.5%.
    let segment_bytes = u64::from(options.replica_mb) * 10_000;
    let tiered = Partition::write(cluster, "tiered", options.replica_mb, segment_bytes)?;
    tiered.upload()?;
    tiered.retain_locally(segment_bytes * 9 / 2)?;
    let untiered = Partition::write(cluster, "untiered", options.replica_mb, segment_bytes)?;

    deployment.store.endpoint.set_delay(options.delay_ms);
    let follower = cluster.nodes().nth(1).context("the cluster has no second node")?;
    for _ in 0..options.pairs {
        let sides = [&catch_up(&tiered, follower)?, &catch_up(&untiered, follower)?];
        report.pair("replica: seconds until in sync, tiered / untiered", sides.map(|side| side.seconds));
        report.pair("replica: MB copied", sides.map(|side| side.copied_bytes as f64 / MB));
        remove_replicas([&tiered, &untiered], follower)?;
    }
    Ok(())
}

fn catch_up(partition: &Partition, follower: &Node) -> anyhow::Result<CatchUp> {
    // Flush the previous measurement's writes and deletions, so that they do not slow down this one.
    rustix::fs::syncfs(std::fs::File::open(follower.home())?)?;
    std::thread::sleep(SETTLE_TIME);

    let start = Instant::now();
    partition.reassign(&[1, 2])?;
    let seconds = start.elapsed().as_secs_f64();

    let copied_bytes = segments(&directory(follower, &partition.topic))?.values().sum();
    let local: u64 = segments(&partition.directory)?.values().sum();
    // The follower can roll at other offsets, and so its retention can delete one more segment.
    ensure!(copied_bytes >= local / 5 * 4, "the new replica has {copied_bytes} of {local} local bytes");
    Ok(CatchUp { seconds, copied_bytes })
}

/// Removes the follower's replicas and waits until their files are deleted, so that the deletion does not
/// slow down the next round.
fn remove_replicas(partitions: [&Partition; 2], follower: &Node) -> anyhow::Result<()> {
    partitions.iter().try_for_each(|partition| partition.reassign(&[1]))?;
    let is_replica = |name: &str| partitions.iter().any(|partition| name.starts_with(&*partition.topic));
    wait_for("the deletion of the replicas", || {
        let mut entries = std::fs::read_dir(follower.home().join("data"))?.flatten();
        Ok(!entries.any(|entry| is_replica(&entry.file_name().to_string_lossy())))
    })
}
