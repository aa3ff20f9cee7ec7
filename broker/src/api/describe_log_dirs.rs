//! DescribeLogDirs (35): the replicas in each log directory, the space on its file system (KIP-113, KIP-827),
//! and whether it is cordoned (KIP-1066).

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

use ottla_quorum::MetadataVersion;
use ottla_security::{Operation, Resource};
use ottla_wire::messages::describe_log_dirs_response::{
    DescribeLogDirsPartition, DescribeLogDirsResult, DescribeLogDirsTopic,
};
use ottla_wire::messages::{DescribeLogDirsRequest, DescribeLogDirsResponse};
use ottla_wire::{ErrorCode, Str};
use tracing::warn;

use super::RequestContext;
use crate::broker::Broker;
use crate::partition::{FutureReplica, LogDirectory, Partition};

/// `None` selects all partitions.
type RequestedPartitions = Option<BTreeSet<(Str, i32)>>;

/// Describes every log directory. A failed one has an error.
pub async fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext,
    request: DescribeLogDirsRequest,
) -> DescribeLogDirsResponse {
    if !broker.allows(context, Operation::Describe, Resource::Cluster) {
        let error_code = ErrorCode::ClusterAuthorizationFailed.code();
        return DescribeLogDirsResponse { error_code, ..Default::default() };
    }

    let requested: RequestedPartitions = request.topics.map(|topics| {
        let indexes = topics.into_iter().flat_map(|topic| {
            let name = topic.topic;
            topic.partitions.into_iter().map(move |index| (name.clone(), index))
        });
        indexes.collect()
    });

    let partitions = Arc::clone(&broker.partitions);
    let supports_cordons =
        broker.image().metadata_version().is_some_and(MetadataVersion::has_cordoned_log_dirs);
    let describe_all = move || {
        let replicas = (partitions.all(), partitions.future_replicas());
        let describe = |directory: &Arc<LogDirectory>| {
            let result = describe(directory, &replicas, &requested);
            DescribeLogDirsResult { is_cordoned: supports_cordons && result.is_cordoned, ..result }
        };
        partitions.directories().iter().map(describe).collect()
    };

    match tokio::task::spawn_blocking(describe_all).await {
        Ok(results) => DescribeLogDirsResponse { results, ..Default::default() },
        Err(_) => {
            DescribeLogDirsResponse { error_code: ErrorCode::UnknownServerError.code(), ..Default::default() }
        }
    }
}

/// The current replicas, and the future replicas that will replace them in other directories.
type Replicas = (Vec<Arc<Partition>>, Vec<FutureReplica>);

fn describe(
    directory: &Arc<LogDirectory>,
    (all, future): &Replicas,
    requested: &RequestedPartitions,
) -> DescribeLogDirsResult {
    let log_dir = Str::from(directory.absolute_path().to_string_lossy().into_owned());
    let space = if directory.is_offline() { None } else { read_disk_space(directory.path()) };
    let Some((total_bytes, usable_bytes)) = space else {
        return DescribeLogDirsResult {
            error_code: ErrorCode::KafkaStorageError.code(),
            log_dir,
            ..Default::default()
        };
    };

    let mut topics: BTreeMap<Str, Vec<DescribeLogDirsPartition>> = BTreeMap::new();
    let current = all.iter().filter(|partition| Arc::ptr_eq(&partition.directory(), directory));
    let future = future.iter().filter(|future| Arc::ptr_eq(&future.directory, directory));
    let rows = current.map(|partition| (partition.name(), row(partition)));
    for (name, row) in rows.chain(future.map(|future| (future.partition.name(), future_row(future)))) {
        let key = (name.topic.clone(), name.partition);
        if requested.as_ref().is_none_or(|requested| requested.contains(&key)) {
            topics.entry(key.0).or_default().push(row);
        }
    }

    let topics = topics.into_iter().map(|(name, mut partitions)| {
        partitions.sort_by_key(|partition| partition.partition_index);
        DescribeLogDirsTopic { name, partitions, ..Default::default() }
    });
    DescribeLogDirsResult {
        log_dir,
        topics: topics.collect(),
        total_bytes,
        usable_bytes,
        is_cordoned: directory.is_cordoned(),
        ..Default::default()
    }
}

fn row(partition: &Partition) -> DescribeLogDirsPartition {
    let lag = partition.high_watermark().0 - partition.log_end_offset().0;
    DescribeLogDirsPartition {
        partition_index: partition.name().partition,
        partition_size: i64::try_from(partition.size()).unwrap_or(i64::MAX),
        offset_lag: lag.max(0),
        ..Default::default()
    }
}

/// A future replica's lag is measured against the end of the current log.
fn future_row(future: &FutureReplica) -> DescribeLogDirsPartition {
    DescribeLogDirsPartition {
        partition_index: future.partition.name().partition,
        partition_size: i64::try_from(future.size).unwrap_or(i64::MAX),
        offset_lag: future.partition.log_end_offset().0 - future.end.0,
        is_future_key: true,
        ..Default::default()
    }
}

/// The size of the file system, and how much of it can still be written, in bytes.
pub(crate) fn read_disk_space(path: &Path) -> Option<(i64, i64)> {
    let stat = rustix::fs::statvfs(path)
        .inspect_err(|error| {
            warn!(directory = %path.display(), %error, "failed to query free disk space; \
             DescribeLogDirs omits this directory's total and usable bytes");
        })
        .ok()?;
    let bytes = |blocks: u64| i64::try_from(blocks.saturating_mul(stat.f_frsize)).unwrap_or(i64::MAX);
    Some((bytes(stat.f_blocks), bytes(stat.f_bavail)))
}
