//! The training's steps that read old records: from the disk, in the cleaner and from tiered storage.

use super::clients::Clients;
use super::mix::{COMPACTED, TIERED, TrainingLoad};
use super::nodes::TrainingNodes;
use crate::compare::store::partition::segments;
use crate::page_cache::evict_topic;

/// The smallest size that a topic accepts.
const SEGMENT_BYTES: (&str, &str) = ("segment.bytes", "1048576");
/// About a quarter of what the compacted and the tiered load write, or less.
const MAX_REMAINING_BYTES: u64 = 2_500_000;

/// Reads the records that the load has written.
pub(super) fn read_cold(
    nodes: &mut TrainingNodes,
    clients: &Clients,
    load: &TrainingLoad,
) -> anyhow::Result<()> {
    for log_dir in nodes.log_dirs() {
        evict_topic(&log_dir, load.topic)?;
    }
    clients.consume(load, "cold")
}

pub(super) fn compact(nodes: &mut TrainingNodes, clients: &Clients) -> anyhow::Result<()> {
    let configs = [SEGMENT_BYTES, ("cleanup.policy", "compact"), ("min.cleanable.dirty.ratio", "0.01")];
    clients.create_topic(&COMPACTED, &configs)?;
    clients.produce(&COMPACTED)?;
    wait_until_small(nodes, &COMPACTED)
}

pub(super) fn read_tiered(nodes: &mut TrainingNodes, clients: &Clients) -> anyhow::Result<()> {
    let configs = [SEGMENT_BYTES, ("remote.storage.enable", "true"), ("local.retention.bytes", "1")];
    clients.create_topic(&TIERED, &configs)?;
    clients.produce(&TIERED)?;
    wait_until_small(nodes, &TIERED)?;
    clients.consume(&TIERED, "tiered")
}

/// Waits until every replica has removed most of the load's only partition from its disk.
fn wait_until_small(nodes: &mut TrainingNodes, load: &TrainingLoad) -> anyhow::Result<()> {
    for log_dir in nodes.log_dirs() {
        let partition = log_dir.join(format!("{}-0", load.topic));
        nodes.wait_until("the removal of old records", || {
            Ok(segments(&partition)?.values().sum::<u64>() <= MAX_REMAINING_BYTES)
        })?;
    }
    Ok(())
}
