//! The admin port's reports on client activity. They scan every partition, so they must run on a blocking
//! thread.

use std::collections::BTreeMap;
use std::path::Path;

use ottla_client::admin::{
    ActivityReport, CommittedOffsets, FileSystemSpace, LoadReport, Offsets, OffsetsReport, ReplicaLoad,
};
use ottla_coordinators::group::shard::GroupProgress;
use serde::Serialize;

use super::metrics::{group_progress, late_transactions};
use crate::broker::Broker;

/// The size limit for the JSON of end offsets, and separately for that of groups. The client reads at most 1
/// MiB.
const MAX_SECTION_BYTES: usize = 480 << 10;

pub(super) fn activity_report(broker: &Broker) -> ActivityReport {
    let (records_in, bytes_in, bytes_out) = broker.metrics.topics.totals();
    ActivityReport { records_in, bytes_in, bytes_out, late_transactions: late_transactions(broker) }
}

/// Reads the groups first, so that no committed offset appears to be ahead of a local high watermark.
pub(super) fn offsets_report(broker: &Broker) -> OffsetsReport {
    let (groups, has_all_groups) = group_progress(broker);
    let (groups, groups_fit) = limit_json_size(groups.into_iter().map(committed_offsets), MAX_SECTION_BYTES);

    let mut end_offsets = Offsets::new();
    for partition in broker.partitions.all().iter().filter(|partition| partition.leadership().is_leader) {
        let name = partition.name();
        end_offsets
            .entry(name.topic.to_string())
            .or_default()
            .push((name.partition, partition.high_watermark().0));
    }
    let (end_offsets, ends_fit) = limit_json_size(end_offsets, MAX_SECTION_BYTES);

    OffsetsReport {
        ends: end_offsets.into_iter().collect(),
        groups,
        is_partial: !(has_all_groups && groups_fit && ends_fit),
    }
}

pub(super) fn load_report(broker: &Broker) -> LoadReport {
    let mut replicas: BTreeMap<String, BTreeMap<i32, ReplicaLoad>> = BTreeMap::new();
    for partition in broker.partitions.all() {
        let name = partition.name();
        let (bytes_in, bytes_out) = partition.leader_traffic();
        let load = ReplicaLoad(partition.size(), bytes_in, bytes_out);
        replicas.entry(name.topic.to_string()).or_default().insert(name.partition, load);
    }
    let (replicas, all_fit) = limit_json_size(replicas, 2 * MAX_SECTION_BYTES);

    let directories = broker.partitions.directories();
    let healthy: Vec<_> = directories.iter().filter(|dir| !dir.is_offline() && !dir.is_paused()).collect();
    let by_device: BTreeMap<_, _> =
        healthy.iter().map(|dir| (dir.file_system().device(), dir.path())).collect();
    let space = |path: &&Path| {
        let (total, usable) = crate::api::describe_log_dirs::read_disk_space(path)?;
        Some(FileSystemSpace { total: total.unsigned_abs(), usable: usable.unsigned_abs() })
    };
    let file_systems: Vec<_> = by_device.values().filter_map(space).collect();
    let has_all_space = healthy.len() == directories.len() && file_systems.len() == by_device.len();

    LoadReport {
        replicas: replicas.into_iter().collect(),
        file_systems,
        is_partial: !(all_fit && has_all_space),
    }
}

fn committed_offsets(group: GroupProgress) -> CommittedOffsets {
    let mut offsets = Offsets::new();
    for ((topic, partition), offset) in group.offsets {
        offsets.entry(topic.to_string()).or_default().push((partition, offset));
    }
    CommittedOffsets { group: group.id.to_string(), members: group.members, offsets }
}

/// Returns the items that fit into `remaining` bytes of JSON, and whether all of them fit.
fn limit_json_size<T: Serialize>(items: impl IntoIterator<Item = T>, mut remaining: usize) -> (Vec<T>, bool) {
    let mut included_items = Vec::new();
    let mut all_fit = true;
    for item in items {
        match serde_json::to_vec(&item).ok().and_then(|text| remaining.checked_sub(text.len() + 1)) {
            Some(rest) => {
                remaining = rest;
                included_items.push(item);
            }
            None => all_fit = false,
        }
    }
    (included_items, all_fit)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn skips_an_oversized_item_and_keeps_later_ones() {
        assert_eq!(limit_json_size(["a", "far too long", "b"], 8), (vec!["a", "b"], false));
        assert_eq!(limit_json_size(["a", "b"], 8), (vec!["a", "b"], true));
    }
}
