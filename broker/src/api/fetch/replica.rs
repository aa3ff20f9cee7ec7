//! Fetches by followers. They read up to the log end offset, and their fetch offsets report their progress to
//! the leader.

use std::sync::Arc;

use ottla_common::clock::Millis;
use ottla_log::Offset;
use ottla_wire::messages::FetchRequest;
use ottla_wire::messages::fetch_response::PartitionData;
use ottla_wire::{ErrorCode, Records};

use super::reading::{self, FetchResult};
use crate::broker::Broker;
use crate::fetch_session::{FetchTarget, PartitionFetchParams, PartitionKey, has_records};
use crate::partition::{BrokerContext, FollowerFetch, NO_BROKER_EPOCH, Partition, PartitionError};

/// From this version on, followers send their broker epoch (KIP-903).
const BROKER_EPOCH_FROM: i16 = 15;

/// The follower that sends a fetch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct FetchingReplica {
    pub(super) id: i32,
    pub(super) broker_epoch: i64,
}

impl FetchingReplica {
    /// Returns the follower that sent the request, or `None` for a consumer.
    pub(super) fn of(api_version: i16, request: &FetchRequest) -> Option<Self> {
        let (id, broker_epoch) = if api_version < BROKER_EPOCH_FROM {
            (request.replica_id, NO_BROKER_EPOCH)
        } else {
            (request.replica_state.replica_id, request.replica_state.replica_epoch)
        };
        (id >= 0).then_some(Self { id, broker_epoch })
    }

    /// The progress that this follower's request reports for one partition.
    pub(super) fn fetch(self, requested: &PartitionFetchParams, at: Millis) -> FollowerFetch {
        let offset = Offset(requested.offset);
        let log_start = Offset(requested.log_start);
        FollowerFetch { replica: self.id, broker_epoch: self.broker_epoch, offset, log_start, at }
    }

    /// Whether the follower may fetch from the partition.
    pub(super) fn check(self, partition: &Partition, leader_epoch: i32) -> Result<(), PartitionError> {
        partition.check_follower(self.id, self.broker_epoch, leader_epoch >= 0)
    }
}

/// Whether the replica is configured as throttled and out of sync, and the quota is used up (KIP-73).
pub(super) fn is_throttled(context: &BrokerContext, partition: &Partition, replica: FetchingReplica) -> bool {
    partition.leadership().throttled.leading
        && context.quotas.leader.is_exceeded(context.now())
        && !partition.isr().contains(&replica.id)
}

/// Charges the bytes sent for throttled partitions to the leader replication quota.
pub(super) fn record_throttled_bytes(broker: &Broker, targets: &[FetchTarget], result: &FetchResult) {
    let quota = &broker.partitions.context().quotas.leader;
    if !quota.is_limited() {
        return;
    }

    for (target, (_, data)) in targets.iter().zip(&result.responses) {
        let bytes = data.records.as_ref().map_or(0, Records::len);
        if bytes > 0
            && target.partition.as_ref().is_ok_and(|partition| partition.leadership().throttled.leading)
        {
            quota.record(bytes, broker.partitions.context().now());
        }
    }
}

/// Records the follower's progress. This happens once per request, because reading again during a long poll
/// reveals nothing new about the follower. Returns the partitions for which the follower requests the same
/// records again, which is rare.
pub(super) fn record_progress(
    targets: &[FetchTarget],
    replica: FetchingReplica,
    at: Millis,
) -> Vec<(PartitionKey, Arc<Partition>)> {
    let mut refetched_partitions = Vec::new();
    for FetchTarget { params, partition } in targets {
        let Ok(partition) = partition else { continue };
        if record_partition_progress(partition, params, replica, at) {
            refetched_partitions.push((params.key.clone(), Arc::clone(partition)));
        }
    }
    refetched_partitions
}

/// Records which partitions' records were resent. The leader stops waiting for a follower that never appends
/// them.
pub(super) fn record_resent(
    refetched_partitions: &[(PartitionKey, Arc<Partition>)],
    result: &FetchResult,
    replica: FetchingReplica,
) {
    for (key, partition) in refetched_partitions {
        if result.responses.iter().any(|(sent, data)| sent == key && has_records(data)) {
            partition.record_follower_resend(replica.id);
        }
    }
}

/// Whether `result` has a high watermark for which the follower's consumers may be waiting.
pub(super) fn needs_high_watermark(
    targets: &[FetchTarget],
    result: &FetchResult,
    replica: FetchingReplica,
) -> bool {
    high_watermarks(targets, result)
        .any(|(partition, offset)| partition.follower_needs_high_watermark(replica.id, offset))
}

/// Records the high watermarks of a response, so that each ends only one long poll.
pub(super) fn record_high_watermarks(
    targets: &[FetchTarget],
    result: &FetchResult,
    replica: FetchingReplica,
) {
    for (partition, offset) in high_watermarks(targets, result) {
        partition.record_sent_high_watermark(replica.id, offset);
    }
}

/// The high watermarks in `result` that the follower will apply. It ignores partitions with an error or a
/// diverging epoch.
fn high_watermarks<'a>(
    targets: &'a [FetchTarget],
    result: &'a FetchResult,
) -> impl Iterator<Item = (&'a Arc<Partition>, Offset)> {
    targets.iter().zip(&result.responses).filter_map(|(target, (_, data))| {
        let is_applied = data.error_code == 0 && data.diverging_epoch.end_offset < 0;
        is_applied.then_some((target.partition.as_ref().ok()?, Offset(data.high_watermark)))
    })
}

fn record_partition_progress(
    partition: &Arc<Partition>,
    requested: &PartitionFetchParams,
    replica: FetchingReplica,
    at: Millis,
) -> bool {
    let epoch = requested.leader_epoch.max(-1);
    let is_valid = partition.check_leader(epoch).is_ok()
        && partition
            .reader()
            .is_ok_and(|reader| matches!(reading::find_diverging_epoch(&reader, requested), Ok(None)));
    is_valid && partition.record_follower_fetch(&replica.fetch(requested, at), epoch)
}

/// The results for a client that claims to be a follower, but lacks `ClusterAction`.
pub(super) fn unauthorized_results(
    requested: Vec<PartitionFetchParams>,
) -> Vec<(PartitionKey, PartitionData)> {
    let result = |params: PartitionFetchParams| {
        let data = reading::lookup_error(params.key.partition, ErrorCode::TopicAuthorizationFailed);
        (params.key, data)
    };
    requested.into_iter().map(result).collect()
}
