//! Reads all requested partitions once.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ottla_log::{LeaderEpoch, Lookup, Offset};
use ottla_security::{Operation, Resource};
use ottla_wire::messages::FetchRequest;
use ottla_wire::messages::fetch_response::{AbortedTransaction, EpochEndOffset, PartitionData};
use ottla_wire::{ErrorCode, Records, Str, Uuid};

use super::super::RequestContext;
use super::preferred;
use super::replica::{self, Replica};
use crate::blocking;
use crate::broker::Broker;
use crate::fetch_session::{FetchTarget, PartitionKey, SessionReader, Wanted};
use crate::partition::{
    BrokerContext, Isolation, MAX_REMOTE_BYTES, Partition, PartitionError, PartitionReader, WakeupCount,
};
use crate::quota::QuotaKind;

/// From this version on, consumers may read from followers (KIP-392).
const FROM_ANY_FROM: i16 = 11;

/// From this version on, consumers are redirected by their address. aiokafka sends version 11, and would poll
/// the leader forever, because it ignores a redirect unless it has sent a rack.
const DERIVED_RACK_FROM: i16 = 12;

/// The file searches that a fetch needs on each device, with the most bytes that each may read.
type Lookups = BTreeMap<u64, Vec<(Lookup, usize)>>;

/// What a request allows, within the limits of the broker and of the client's quota.
#[derive(Debug)]
pub(crate) struct Limits {
    pub(crate) max_wait: Option<Duration>,
    pub(super) min_bytes: usize,
    max_bytes: usize,
    /// Whether `max_bytes` is negative, which is an error.
    negative: bool,
    pub(super) isolation: Isolation,
    /// Whether topics are named by ID.
    pub(super) by_id: bool,
    /// The follower that sent the request, if one did.
    pub(crate) replica: Option<Replica>,
    /// Whether the client is a consumer that may read from followers (KIP-392).
    from_any: bool,
    /// The consumer's rack; empty if it is not known.
    pub(super) rack: Str,
    follows_redirects: bool,
}

impl Limits {
    pub(super) fn of(broker: &Broker, context: &RequestContext, request: &FetchRequest) -> Self {
        let most = broker.config.fetch.max_bytes;
        let quota = quota(broker, context).filter(|_| Replica::of(context.api_version, request).is_none());
        let mut limits =
            Self::within(quota.map_or(most, |quota| quota.min(most)), context.api_version, request);
        if limits.rack.is_empty() && limits.replica.is_none() {
            let racks = broker.client_racks.load();
            limits.rack =
                racks.rack_of(context.listener.as_str(), context.client_address).cloned().unwrap_or_default();
            limits.follows_redirects = context.api_version >= DERIVED_RACK_FROM;
        }
        limits
    }

    /// The limits of a request whose response may have `most` bytes.
    pub(crate) fn within(most: i32, api_version: i16, request: &FetchRequest) -> Self {
        let (replica, max_bytes) = (Replica::of(api_version, request), request.max_bytes.min(most));
        let size = |bytes: i32| usize::try_from(bytes).unwrap_or(0);
        Self {
            max_wait: super::max_wait(request.max_wait_ms),
            min_bytes: size(request.min_bytes).min(size(max_bytes)),
            max_bytes: size(max_bytes),
            negative: request.max_bytes < 0,
            isolation: match request.isolation_level {
                _ if replica.is_some() => Isolation::LogEnd,
                1 => Isolation::ReadCommitted,
                _ => Isolation::ReadUncommitted,
            },
            from_any: replica.is_none() && api_version >= FROM_ANY_FROM,
            replica,
            rack: request.rack_id.clone(),
            follows_redirects: true,
            by_id: api_version >= super::IDS_FROM,
        }
    }

    /// Whether the consumer is sent to a replica in its rack, if there is one.
    pub(super) fn prefers_own_rack(&self, broker: &Broker) -> bool {
        self.from_any && self.follows_redirects && broker.config.replication.rack_aware
    }

    pub(super) fn reader(&self, acl_version: usize) -> SessionReader {
        let follower = self.replica.map(|it| (it.id, it.broker_epoch));
        SessionReader { isolation: self.isolation, follower, is_valid: !self.negative, acl_version }
    }
}

/// The most bytes that the client's quota allows in one response.
fn quota(broker: &Broker, context: &RequestContext) -> Option<i32> {
    let client = context.client_id.as_deref().unwrap_or_default();
    let largest = broker.quotas.largest(QuotaKind::Fetch, &context.principal.name, client)?;
    Some(i32::try_from(largest).unwrap_or(i32::MAX))
}

/// What was read.
#[derive(Debug, Default)]
pub(crate) struct Reading {
    /// One for each target, in their order.
    pub(crate) answers: Vec<(PartitionKey, PartitionData)>,
    /// For each target, its wakeups before it was read. `None` if it was not found.
    pub(super) wakeups: Vec<Option<WakeupCount>>,
    pub(crate) bytes: usize,
    pub(super) urgent: bool,
    /// The bytes from tiered storage, if any partition is read from there.
    pub(super) remote_bytes: Option<usize>,
}

impl Reading {
    /// Whether the answer should go out now: enough bytes, or something that the client must know.
    pub(crate) fn is_enough(&self, limits: &Limits) -> bool {
        self.urgent || self.bytes >= limits.min_bytes
    }

    /// How many more bytes a partition may add.
    fn room(&self, limits: &Limits, is_remote: bool) -> usize {
        let left = limits.max_bytes.saturating_sub(self.bytes);
        if is_remote {
            left.min(MAX_REMOTE_BYTES.saturating_sub(self.remote_bytes.unwrap_or(0)))
        } else {
            left
        }
    }

    fn add(&mut self, target: &FetchTarget, data: PartitionData, is_remote: bool) {
        let bytes = data.records.as_ref().map_or(0, Records::len);
        self.bytes += bytes;
        if is_remote {
            *self.remote_bytes.get_or_insert(0) += bytes;
        }
        // Clients would retry at once, and the disk or the store may recover while the request waits.
        let is_slow = |it: &Arc<Partition>| !it.directory().is_offline() && (is_remote || it.is_stalled());
        let may_recover = [ErrorCode::KafkaStorageError, ErrorCode::ReplicaNotAvailable]
            .map(ErrorCode::code)
            .contains(&data.error_code)
            && target.partition.as_ref().is_ok_and(is_slow);
        self.urgent |= (data.error_code != 0 && !may_recover)
            || (is_remote && bytes > 0)
            || data.diverging_epoch.end_offset >= 0
            || data.preferred_read_replica >= 0;
        self.answers.push((target.wanted.key.clone(), data));
    }
}

/// Reads the partitions in the order of the request. The first one with records returns at least one batch,
/// whatever its size. The others return only what still fits. If files must be searched first, that happens
/// on the blocking pool.
pub(super) async fn read(
    broker: &Broker,
    context: &RequestContext,
    targets: &[FetchTarget],
    limits: &Limits,
) -> Reading {
    let pass = |lookups: Option<&mut Lookups>| {
        let preferred = |partition: &Partition, offset| {
            let choose = || preferred::replica(broker, context, partition, offset, &limits.rack);
            limits.prefers_own_rack(broker).then(choose)?
        };
        pass(broker.partitions.context(), preferred, targets, limits, lookups)
    };
    let mut lookups = Lookups::new();
    let reading = pass(Some(&mut lookups));
    if lookups.is_empty() {
        return reading;
    }
    let left = limits.max_bytes;
    for (device, lookups) in lookups {
        let look_up = move || {
            look_up(&lookups, left);
            Ok(())
        };
        // An error here occurs again when the partition is read, and is reported there.
        let _ = match limits.replica {
            Some(_) => blocking::followers_read(device, look_up).await,
            None => blocking::disk_read(device, look_up).await,
        };
    }
    pass(None)
}

/// Runs the lookups until the response would be full.
fn look_up(lookups: &[(Lookup, usize)], mut left: usize) {
    for (lookup, max_bytes) in lookups {
        left = left.saturating_sub(lookup.run((*max_bytes).min(left)).unwrap_or(0));
        if left == 0 {
            return;
        }
    }
}

/// Reads the partitions. With `lookups`, partitions whose files must be searched first are only added there.
/// `preferred` names the replica from which a consumer should read an offset instead.
pub(crate) fn pass(
    context: &BrokerContext,
    preferred: impl Fn(&Partition, i64) -> Option<i32>,
    targets: &[FetchTarget],
    limits: &Limits,
    mut lookups: Option<&mut Lookups>,
) -> Reading {
    let (answers, wakeups) = (Vec::with_capacity(targets.len()), Vec::with_capacity(targets.len()));
    let mut reading = Reading { answers, wakeups, ..Reading::default() };
    for target @ FetchTarget { wanted, partition: found } in targets {
        // First check whether the partition may be read here. A log that is being truncated to match a new
        // leader's is locked.
        if let (Ok(partition), Some(lookups)) = (found, &mut lookups)
            && wanted.offset < partition.log_end_offset().0
            && check(partition, wanted, limits).is_ok()
            && !partition.is_stalled()
            && let Some(lookup) = partition.lookup(Offset(wanted.offset))
        {
            lookups
                .entry(partition.device())
                .or_default()
                .push((lookup, usize::try_from(wanted.max_bytes).unwrap_or(0)));
            continue;
        }
        reading.wakeups.push(found.as_ref().ok().map(|partition| partition.told(limits.isolation)));
        let is_remote = found.as_ref().is_ok_and(|it| it.is_remote(Offset(wanted.offset)));
        let data = match found {
            Ok(partition) => {
                let left = reading.room(limits, is_remote);
                let data = if limits.negative || wanted.max_bytes < 0 {
                    Err(ErrorCode::InvalidRequest)
                } else {
                    read_or_send(context, &preferred, partition, wanted, limits, (left, reading.bytes == 0))
                };
                data.unwrap_or_else(|error| failed(wanted.key.partition, error))
            }
            Err(error @ ErrorCode::NotLeaderOrFollower) => failed(wanted.key.partition, *error),
            Err(error) => not_read(wanted.key.partition, *error),
        };
        reading.add(target, data, is_remote);
    }
    reading
}

/// Looks up partitions in the current metadata. Successive partitions of a topic share one authorization.
pub(super) fn finder<'a>(
    broker: &'a Broker,
    context: &'a RequestContext,
    is_replica: bool,
) -> impl FnMut(&PartitionKey) -> Result<Arc<Partition>, ErrorCode> + 'a {
    let authorized_name = move |key: &PartitionKey| {
        let topic = if context.api_version < super::IDS_FROM {
            key.topic.clone()
        } else {
            broker.image().topics.by_id(&key.topic_id).ok_or(ErrorCode::UnknownTopicId)?.name.clone()
        };
        // Whether a replica is allowed was decided for the whole request.
        let is_allowed = is_replica || broker.allows(context, Operation::Read, Resource::Topic(&topic));
        is_allowed.then_some(topic).ok_or(ErrorCode::TopicAuthorizationFailed)
    };
    let mut last: Option<(Uuid, Str, Result<Str, ErrorCode>)> = None;
    move |key| {
        last.take_if(|(id, name, _)| *id != key.topic_id || *name != key.topic);
        let (.., topic) = last.get_or_insert_with(|| (key.topic_id, key.topic.clone(), authorized_name(key)));
        let partition = broker.find_partition(topic.as_ref().map_err(|error| *error)?, key.partition)?;
        // A topic that is created again has its new partitions before the image that names them is in effect.
        let is_same_topic = key.topic_id.is_zero() || key.topic_id == partition.topic_id();
        is_same_topic.then_some(partition).ok_or(ErrorCode::InconsistentTopicId)
    }
}

/// Reads the partition, unless the consumer should read from another replica.
fn read_or_send(
    context: &BrokerContext,
    preferred: impl Fn(&Partition, i64) -> Option<i32>,
    partition: &Partition,
    wanted: &Wanted,
    limits: &Limits,
    (left, min_one): (usize, bool),
) -> Result<PartitionData, ErrorCode> {
    check(partition, wanted, limits)?;
    let preferred = preferred(partition, wanted.offset);
    if preferred.is_none() && partition.is_stalled() && partition.lookup(Offset(wanted.offset)).is_some() {
        return Err(ErrorCode::KafkaStorageError);
    }
    let reader = partition.reader().map_err(|error| error.code())?;
    if let Some(replica) = preferred {
        return Ok(PartitionData { preferred_read_replica: replica, ..bounds(partition, &reader, wanted) });
    }
    if let Some((epoch, end)) = diverging(&reader, wanted)? {
        let diverging_epoch = EpochEndOffset { epoch: epoch.0, end_offset: end.0, ..Default::default() };
        return Ok(PartitionData { diverging_epoch, ..bounds(partition, &reader, wanted) });
    }
    let mut data = match read_one(&reader, wanted, limits.isolation, left, min_one) {
        Err(PartitionError::RemotePending) => bounds(partition, &reader, wanted),
        // Apache Kafka's followers take the log start offset from this response.
        Err(error @ PartitionError::MovedToTieredStorage(_)) => PartitionData {
            error_code: error.code().code(),
            last_stable_offset: -1,
            ..bounds(partition, &reader, wanted)
        },
        read => read.map_err(|error| error.code())?,
    };
    drop(reader);
    if limits.replica.is_some_and(|replica| replica::is_held(context, partition, replica)) {
        data.records = Some(Records::default());
    }
    Ok(data)
}

/// Whether this broker may answer for the partition.
fn check(partition: &Partition, wanted: &Wanted, limits: &Limits) -> Result<(), ErrorCode> {
    // In Fetch, unlike in ListOffsets, any negative epoch means none.
    let epoch = wanted.leader_epoch.max(-1);
    let checked =
        if limits.from_any { partition.check_replica(epoch) } else { partition.check_leader(epoch) };
    checked.map_err(|error| error.code())?;
    match &limits.replica {
        Some(replica) => replica.check(partition, epoch),
        None => Ok(()),
    }
}

fn read_one(
    reader: &PartitionReader<'_>,
    wanted: &Wanted,
    isolation: Isolation,
    left: usize,
    min_one: bool,
) -> Result<PartitionData, PartitionError> {
    let max_bytes = usize::try_from(wanted.max_bytes).unwrap_or(0).min(left);
    let read = reader.read(Offset(wanted.offset), max_bytes, isolation, min_one)?;
    let aborted = |txn: &ottla_log::AbortedTxn| AbortedTransaction {
        producer_id: txn.producer_id,
        first_offset: txn.first_offset.0,
        ..Default::default()
    };
    Ok(PartitionData {
        partition_index: wanted.key.partition,
        high_watermark: read.high_watermark.0,
        last_stable_offset: read.last_stable_offset.0,
        log_start_offset: read.log_start_offset.0,
        aborted_transactions: (isolation == Isolation::ReadCommitted)
            .then(|| read.aborted.iter().map(aborted).collect()),
        records: Some(read.records),
        ..Default::default()
    })
}

/// Where the reader's log diverges from this one, if it does (KIP-595).
pub(super) fn diverging(
    reader: &PartitionReader<'_>,
    wanted: &Wanted,
) -> Result<Option<(LeaderEpoch, Offset)>, ErrorCode> {
    if wanted.last_fetched_epoch < 0 {
        return Ok(None);
    }
    let end = reader.end_offset_for_epoch(LeaderEpoch(wanted.last_fetched_epoch));
    // This broker has not seen the epoch yet.
    let (epoch, end) = end.ok_or(ErrorCode::OffsetOutOfRange)?;
    Ok((epoch.0 < wanted.last_fetched_epoch || end.0 < wanted.offset).then_some((epoch, end)))
}

/// An answer with the offsets of the log, but without records.
fn bounds(partition: &Partition, reader: &PartitionReader<'_>, wanted: &Wanted) -> PartitionData {
    PartitionData {
        partition_index: wanted.key.partition,
        high_watermark: partition.high_watermark().0,
        last_stable_offset: reader.last_stable_offset().0,
        log_start_offset: partition.log_start_offset().0,
        aborted_transactions: None,
        records: Some(Records::default()),
        ..Default::default()
    }
}

/// The answer for a partition that was not looked at.
pub(super) fn not_read(partition_index: i32, error: ErrorCode) -> PartitionData {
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
