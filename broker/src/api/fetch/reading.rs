//! One read pass of a fetch: reads each requested partition (a [`FetchTarget`]) once.

use std::sync::Arc;
use std::time::Duration;

use ottla_log::{FileAccess, LeaderEpoch, Offset};
use ottla_security::{Operation, Resource};
use ottla_wire::messages::FetchRequest;
use ottla_wire::messages::fetch_response::{AbortedTransaction, EpochEndOffset, PartitionData};
use ottla_wire::{ErrorCode, Records, Str, Uuid};

use super::super::RequestContext;
use super::remote::RemoteDownloads;
use super::replica::{self, FetchingReplica};
use crate::broker::Broker;
use crate::fetch_session::{FetchTarget, PartitionFetchParams, PartitionKey, SessionReader};
use crate::partition::{
    Isolation, LogRead, MAX_REMOTE_BYTES, Partition, PartitionError, PartitionReader, WakeupCount,
};
use crate::quota::QuotaKind;

/// From this version on, consumers may read from followers (KIP-392).
const FOLLOWER_READS_FROM: i16 = 11;

/// From this version on, a consumer is redirected to a follower based on the rack derived from its IP
/// address. aiokafka sends version 11, and would poll the leader forever, because it ignores a redirect
/// unless it has sent a rack.
const DERIVED_RACK_FROM: i16 = 12;

/// The disks for which the reading thread may wait.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum DiskAccess {
    None,
    Device(u64),
}

/// The limits and options of a fetch request, capped by the broker's config and the client's quota.
#[derive(Debug, Clone)]
pub(crate) struct FetchLimits {
    pub(crate) max_wait: Option<Duration>,
    pub(super) min_bytes: usize,
    max_bytes: usize,
    /// Whether `max_bytes` is negative, which is an error.
    has_negative_max_bytes: bool,
    pub(super) isolation: Isolation,
    /// Whether topics are named by ID.
    pub(super) uses_topic_ids: bool,
    /// Whether the request continues a fetch session, which rotates its partitions.
    pub(super) is_incremental: bool,
    /// The follower that sent the request, if one did.
    pub(crate) replica: Option<FetchingReplica>,
    /// Whether the client is a consumer that may read from followers (KIP-392).
    allows_follower_reads: bool,
    /// The consumer's rack; empty if it is not known.
    pub(super) rack: Str,
    follows_redirects: bool,
}

impl FetchLimits {
    pub(super) fn of(broker: &Broker, context: &RequestContext, request: &FetchRequest) -> Self {
        let cap = broker.config.fetch.max_bytes;
        let quota = max_bytes_by_quota(broker, context)
            .filter(|_| FetchingReplica::of(context.api_version, request).is_none());
        let mut limits =
            Self::capped_at(quota.map_or(cap, |quota| quota.min(cap)), context.api_version, request);

        if limits.rack.is_empty() && limits.replica.is_none() {
            let racks = broker.client_racks.load();
            limits.rack =
                racks.rack_of(context.listener.as_str(), context.client_address).cloned().unwrap_or_default();
            limits.follows_redirects = context.api_version >= DERIVED_RACK_FROM;
        }
        limits
    }

    /// The limits of a request whose response is capped at `cap` bytes.
    pub(crate) fn capped_at(cap: i32, api_version: i16, request: &FetchRequest) -> Self {
        let replica = FetchingReplica::of(api_version, request);
        let max_bytes = request.max_bytes.min(cap);
        let size = |bytes: i32| usize::try_from(bytes).unwrap_or(0);

        Self {
            max_wait: super::max_wait(request.max_wait_ms),
            min_bytes: size(request.min_bytes).min(size(max_bytes)),
            max_bytes: size(max_bytes),
            has_negative_max_bytes: request.max_bytes < 0,
            isolation: match request.isolation_level {
                _ if replica.is_some() => Isolation::LogEnd,
                1 => Isolation::ReadCommitted,
                _ => Isolation::ReadUncommitted,
            },
            allows_follower_reads: replica.is_none() && api_version >= FOLLOWER_READS_FROM,
            replica,
            rack: request.rack_id.clone(),
            follows_redirects: true,
            uses_topic_ids: api_version >= super::TOPIC_IDS_VERSION,
            is_incremental: request.session_epoch > 0,
        }
    }

    /// Whether the consumer is sent to a replica in its rack, if there is one.
    pub(super) fn is_rack_aware(&self, broker: &Broker) -> bool {
        self.allows_follower_reads && self.follows_redirects && broker.config.replication.rack_aware
    }

    pub(super) fn reader(&self, acl_version: usize) -> SessionReader {
        let follower = self.replica.map(|replica| (replica.id, replica.broker_epoch));
        SessionReader {
            isolation: self.isolation,
            follower,
            is_valid: !self.has_negative_max_bytes,
            acl_version,
        }
    }
}

/// The largest response that the client's quota allows, in bytes.
fn max_bytes_by_quota(broker: &Broker, context: &RequestContext) -> Option<i32> {
    let client = context.client_id.as_deref().unwrap_or_default();
    let largest = broker.quotas.max_bytes_in_window(QuotaKind::Fetch, &context.principal.name, client)?;
    Some(i32::try_from(largest).unwrap_or(i32::MAX))
}

/// The result of one pass over the requested partitions.
#[derive(Debug, Default)]
pub(crate) struct FetchResult {
    /// One entry per target, in the same order.
    pub(crate) responses: Vec<(PartitionKey, PartitionData)>,
    /// Each partition's count of change notifications (wakeups) from before it was read, or `None` if the
    /// partition was not found.
    pub(super) wakeups: Vec<Option<WakeupCount>>,
    pub(crate) bytes: usize,
    pub(super) respond_immediately: bool,
    /// The bytes from tiered storage, if any partition is read from there.
    pub(super) remote_bytes: Option<usize>,
    pub(super) downloads: RemoteDownloads,
    /// The response size limit has cut a read short, so no more files are searched for batches that might
    /// fit.
    reached_max_bytes: bool,
}

/// One partition's response, and whether a limit excluded readable records from it.
type PartitionResult = (PartitionData, bool);

impl FetchResult {
    /// The start of a pass over `targets`.
    pub(crate) fn of(targets: &[FetchTarget]) -> Self {
        Self {
            responses: Vec::with_capacity(targets.len()),
            wakeups: Vec::with_capacity(targets.len()),
            ..Self::default()
        }
    }

    /// The same error for all `targets`.
    pub(super) fn failed(targets: &[FetchTarget], error: ErrorCode) -> Self {
        let response =
            |target: &FetchTarget| (target.params.key.clone(), failed(target.params.key.partition, error));
        let responses = targets.iter().map(response).collect();
        let wakeups = vec![None; targets.len()];
        Self { responses, wakeups, respond_immediately: true, ..Self::default() }
    }

    /// Whether to respond now, because there are enough bytes or something urgent, such as an error.
    pub(crate) fn should_respond(&self, limits: &FetchLimits) -> bool {
        self.respond_immediately || self.bytes >= limits.min_bytes
    }

    /// How many more bytes a partition may add.
    fn remaining_bytes(&self, limits: &FetchLimits, is_remote: bool) -> usize {
        let left = limits.max_bytes.saturating_sub(self.bytes);
        if is_remote {
            left.min(MAX_REMOTE_BYTES.saturating_sub(self.remote_bytes.unwrap_or(0)))
        } else {
            left
        }
    }

    /// Whether this pass skips the records of a partition in tiered storage: its download either is not
    /// ready, or does not fit in this response. Sending a part of the download would discard the rest.
    fn defers_remote_read(
        &mut self,
        partition: &Partition,
        offset: Offset,
        requested_bytes: usize,
        limits: &FetchLimits,
    ) -> bool {
        let max_bytes = requested_bytes.min(limits.max_bytes);
        let Some(fetch) = partition.remote_fetch(offset, max_bytes, limits.isolation) else { return false };

        let size = self.downloads.add(self.responses.len(), partition, fetch);
        size.is_none_or(|size| {
            self.remote_bytes > Some(0) && size.min(requested_bytes) > self.remaining_bytes(limits, true)
        })
    }

    fn add(&mut self, target: &FetchTarget, (data, has_more): PartitionResult, is_remote: bool) {
        let bytes = data.records.as_ref().map_or(0, Records::len);
        self.bytes += bytes;
        if is_remote {
            *self.remote_bytes.get_or_insert(0) += bytes;
        }

        // Delay storage errors: clients would retry at once, and the disk or object store may recover while
        // the request waits.
        let is_slow = |partition: &Arc<Partition>| {
            !partition.directory().is_offline() && (is_remote || partition.is_disk_paused())
        };
        let may_recover = [ErrorCode::KafkaStorageError, ErrorCode::ReplicaNotAvailable]
            .map(ErrorCode::code)
            .contains(&data.error_code)
            && target.partition.as_ref().is_ok_and(is_slow);
        self.respond_immediately |= (data.error_code != 0 && !may_recover)
            || (is_remote && bytes > 0)
            // Waiting for `min_bytes` would throttle a client with a backlog.
            || (has_more && self.bytes > 0)
            || data.diverging_epoch.end_offset >= 0
            || data.preferred_read_replica >= 0;

        self.responses.push((target.params.key.clone(), data));
    }
}

/// Reads `targets`, which are partitions with their preferred read replicas, into `result`. Stops before a
/// partition that needs a disk outside `access`, and returns that disk's device number.
pub(crate) fn read_partitions<'a>(
    result: &mut FetchResult,
    targets: impl Iterator<Item = (&'a FetchTarget, Option<i32>)>,
    limits: &FetchLimits,
    access: DiskAccess,
) -> Option<u64> {
    for (target, preferred_replica) in targets {
        let FetchTarget { params, partition: lookup } = target;
        let wakeups = lookup.as_ref().ok().map(|partition| partition.wakeup_count(limits.isolation));
        let offset = Offset(params.offset);
        let offset = lookup
            .as_ref()
            .map_or(offset, |partition| partition.remote_fetch_start(offset, limits.isolation));
        let is_remote = lookup.as_ref().is_ok_and(|partition| partition.is_remote(offset));
        let index = params.key.partition;
        let remaining_bytes = result.remaining_bytes(limits, is_remote);
        let requested_bytes = usize::try_from(params.max_bytes).unwrap_or(0);

        let response = match lookup {
            Ok(_) if limits.has_negative_max_bytes || params.max_bytes < 0 => {
                (failed(index, ErrorCode::InvalidRequest), false)
            }
            Ok(partition) => {
                let is_deferred =
                    is_remote && result.defers_remote_read(partition, offset, requested_bytes, limits);
                let read_limit = if is_deferred {
                    (0, false)
                } else {
                    (requested_bytes.min(remaining_bytes), result.bytes == 0)
                };
                let fetch =
                    PartitionFetch { partition, params, offset, limits, preferred_replica, read_limit };
                match fetch.run(result, access) {
                    Err(PartitionError::NeedsDisk) => return Some(partition.device()),
                    response => response.unwrap_or_else(|error| (failed(index, error.code()), false)),
                }
            }
            Err(error @ ErrorCode::NotLeaderOrFollower) => (failed(index, *error), false),
            Err(error) => (lookup_error(index, *error), false),
        };

        let hit_response_limit = response.1 && remaining_bytes <= requested_bytes;
        result.wakeups.push(wakeups);
        result.add(target, response, is_remote);
        result.reached_max_bytes |= hit_response_limit && result.bytes > 0;
    }
    None
}

/// Looks up partitions in the current metadata. Successive partitions of a topic share one authorization.
pub(super) fn partition_resolver<'a>(
    broker: &'a Broker,
    context: &'a RequestContext,
    is_replica: bool,
) -> impl FnMut(&PartitionKey) -> Result<Arc<Partition>, ErrorCode> + 'a {
    let authorized_name = move |key: &PartitionKey| {
        let topic = if context.api_version < super::TOPIC_IDS_VERSION {
            key.topic.clone()
        } else {
            broker.image().topics.by_id(&key.topic_id).ok_or(ErrorCode::UnknownTopicId)?.name.clone()
        };
        // Followers were authorized once for the whole request.
        let is_allowed = is_replica || broker.allows(context, Operation::Read, Resource::Topic(&topic));
        is_allowed.then_some(topic).ok_or(ErrorCode::TopicAuthorizationFailed)
    };

    let mut last: Option<(Uuid, Str, Result<Str, ErrorCode>)> = None;
    move |key| {
        last.take_if(|(id, name, _)| !key.is_in_topic(*id, name));
        let (.., topic) = last.get_or_insert_with(|| (key.topic_id, key.topic.clone(), authorized_name(key)));
        let partition = broker.find_partition(topic.as_ref().map_err(|error| *error)?, key.partition)?;
        // A recreated topic's partitions appear before the metadata image with its new ID is published.
        let is_same_topic = key.topic_id.is_zero() || key.topic_id == partition.topic_id();
        is_same_topic.then_some(partition).ok_or(ErrorCode::InconsistentTopicId)
    }
}

/// The read of one partition.
#[derive(Clone, Copy)]
struct PartitionFetch<'a> {
    partition: &'a Partition,
    params: &'a PartitionFetchParams,
    /// The fetch offset, advanced past remote segments that have no records left.
    offset: Offset,
    limits: &'a FetchLimits,
    preferred_replica: Option<i32>,
    /// The byte limit, and whether a first batch that exceeds it is returned anyway.
    read_limit: (usize, bool),
}

impl PartitionFetch<'_> {
    /// Reads from memory if it can, and else from the disk.
    fn run(self, result: &FetchResult, access: DiskAccess) -> Result<PartitionResult, PartitionError> {
        match self.read(FileAccess::Denied) {
            Err(PartitionError::NeedsDisk | PartitionError::Outdated) => {}
            response => return response,
        }

        // Skip an unresponsive disk: the request or its session may have partitions on other disks, which
        // must not wait.
        let is_skipped = self.partition.is_disk_paused() && self.partition.context().has_several_disks();
        if result.reached_max_bytes || is_skipped {
            Self { read_limit: (0, false), ..self }.read(FileAccess::Denied)
        } else if access == DiskAccess::Device(self.partition.device()) {
            self.partition.retry_outdated(|| self.read(FileAccess::Allowed))
        } else {
            Err(PartitionError::NeedsDisk)
        }
    }

    /// The shortcut for a consumer that needs no records, no redirect and no check for divergence.
    fn read_caught_up(self) -> Option<LogRead> {
        if self.limits.replica.is_some()
            || self.preferred_replica.is_some()
            || self.params.last_fetched_epoch >= 0
        {
            return None;
        }
        self.partition.read_caught_up(self.offset)
    }

    fn read(self, files: FileAccess) -> Result<PartitionResult, PartitionError> {
        let Self { partition, params, limits, .. } = self;
        check_can_serve(partition, params, limits)?;
        if let Some(read) = self.read_caught_up() {
            return Ok((with_records(read, params, limits.isolation), false));
        }

        let reader = partition.reader()?;
        let empty = || offsets_only(partition, &reader, params);

        if let Some(replica) = self.preferred_replica {
            return Ok((PartitionData { preferred_read_replica: replica, ..empty() }, false));
        }
        if let Some((epoch, end)) = find_diverging_epoch(&reader, params)? {
            let diverging_epoch = EpochEndOffset { epoch: epoch.0, end_offset: end.0, ..Default::default() };
            return Ok((PartitionData { diverging_epoch, ..empty() }, false));
        }

        let is_throttled = limits
            .replica
            .is_some_and(|follower| replica::is_throttled(partition.context(), partition, follower));
        let read_limit = if is_throttled { (0, false) } else { self.read_limit };
        let offset = reader.fetch_start(self.offset, limits.isolation);
        if files == FileAccess::Allowed {
            reader.prepare_read(offset, read_limit.0);
        }

        match reader.read(offset, read_limit, limits.isolation, files) {
            Ok(read) => {
                let has_more = read.has_more && !is_throttled;
                Ok((with_records(read, params, limits.isolation), has_more))
            }
            Err(PartitionError::RemotePending) => Ok((empty(), false)),
            // Apache Kafka's followers take the log start offset from this response.
            Err(error @ PartitionError::MovedToTieredStorage(_)) => Ok((
                PartitionData { error_code: error.code().code(), last_stable_offset: -1, ..empty() },
                false,
            )),
            Err(error) => Err(error),
        }
    }
}

/// Checks that this broker may serve the fetch for this partition.
fn check_can_serve(
    partition: &Partition,
    params: &PartitionFetchParams,
    limits: &FetchLimits,
) -> Result<(), PartitionError> {
    // In Fetch, unlike in ListOffsets, any negative epoch means none.
    let epoch = params.leader_epoch.max(-1);
    if limits.allows_follower_reads {
        return partition.check_replica(epoch);
    }

    partition.check_leader(epoch)?;
    limits.replica.map_or(Ok(()), |replica| replica.check(partition, epoch))
}

fn with_records(read: LogRead, params: &PartitionFetchParams, isolation: Isolation) -> PartitionData {
    let aborted = |txn: &ottla_log::AbortedTxn| AbortedTransaction {
        producer_id: txn.producer_id,
        first_offset: txn.first_offset.0,
        ..Default::default()
    };
    PartitionData {
        partition_index: params.key.partition,
        high_watermark: read.high_watermark.0,
        last_stable_offset: read.last_stable_offset.0,
        log_start_offset: read.log_start_offset.0,
        aborted_transactions: (isolation == Isolation::ReadCommitted)
            .then(|| read.aborted.iter().map(aborted).collect()),
        records: Some(read.records),
        ..Default::default()
    }
}

/// Where the fetching client's log diverges from this one, if it does (KIP-595).
pub(super) fn find_diverging_epoch(
    reader: &PartitionReader<'_>,
    params: &PartitionFetchParams,
) -> Result<Option<(LeaderEpoch, Offset)>, PartitionError> {
    if params.last_fetched_epoch < 0 {
        return Ok(None);
    }

    let end = reader.end_offset_for_epoch(LeaderEpoch(params.last_fetched_epoch));
    // This broker has not seen the epoch yet.
    let (epoch, end) = end.ok_or(PartitionError::OffsetOutOfRange(Offset(params.offset)))?;
    Ok((epoch.0 < params.last_fetched_epoch || end.0 < params.offset).then_some((epoch, end)))
}

/// A response with the log's offsets, but without records.
fn offsets_only(
    partition: &Partition,
    reader: &PartitionReader<'_>,
    params: &PartitionFetchParams,
) -> PartitionData {
    PartitionData {
        partition_index: params.key.partition,
        high_watermark: partition.high_watermark().0,
        last_stable_offset: reader.last_stable_offset().0,
        log_start_offset: partition.log_start_offset().0,
        aborted_transactions: None,
        records: Some(Records::default()),
        ..Default::default()
    }
}

/// The error response for a partition whose log was not accessed.
pub(super) fn lookup_error(partition_index: i32, error: ErrorCode) -> PartitionData {
    PartitionData { aborted_transactions: Some(Vec::new()), ..failed(partition_index, error) }
}

fn failed(partition_index: i32, error: ErrorCode) -> PartitionData {
    PartitionData {
        partition_index,
        error_code: error.code(),
        high_watermark: -1,
        last_stable_offset: -1,
        log_start_offset: -1,
        aborted_transactions: None,
        records: Some(Records::default()),
        ..Default::default()
    }
}
