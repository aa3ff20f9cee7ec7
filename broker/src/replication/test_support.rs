//! Test helpers that serve fetches with the production code in `api::fetch`, without a full broker, and that
//! inspect log contents.

use std::collections::BTreeMap;
use std::os::unix::fs::FileExt as _;
use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use ottla_log::{LeaderEpoch, Offset, TimestampMs};
use ottla_wire::batch::{BatchHeader, batches};
use ottla_wire::messages::fetch_response::FetchableTopicResponse;
use ottla_wire::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use ottla_wire::messages::list_offsets_response::{ListOffsetsPartitionResponse, ListOffsetsTopicResponse};
use ottla_wire::messages::{FetchRequest, FetchResponse, ListOffsetsRequest, ListOffsetsResponse};
use ottla_wire::{ErrorCode, Records, Str};

use super::fetcher::{LogAction, LogCommand};
use super::follow::{FetchPositions, LogWork, execute_commands};
use crate::api::fetch::reading::{self, FetchLimits, FetchResult};
use crate::api::fetch::{self, pending::PendingFetch};
use crate::fetch_session::{FetchSessionCache, FetchSessionContext, FetchTarget, PartitionKey};
use crate::partition::{BrokerContext, Isolation, Partition, ReplicaManager};

/// A fetch at the broker that serves it.
pub(crate) struct ServedFetch {
    context: Arc<BrokerContext>,
    pub(crate) pending: PendingFetch,
}

impl ServedFetch {
    /// Starts serving a fetch, and records the follower's progress.
    pub(crate) fn begin(
        find: impl Fn(&PartitionKey) -> Result<Arc<Partition>, ErrorCode>,
        sessions: &FetchSessionCache,
        request: FetchRequest,
        context: &Arc<BrokerContext>,
    ) -> Result<Self, FetchResponse> {
        let version = if request.replica_state.replica_id < 0 { 13 } else { 18 };
        let limits = FetchLimits::capped_at(i32::MAX, version, &request);
        let session = (request.session_id, request.session_epoch);
        let (fetch_params, forgotten) = fetch::partitions(request);

        let session_context = sessions
            .begin(session, true, fetch_params, &forgotten, Instant::now())
            .map_err(|error| FetchResponse { error_code: error.code(), ..Default::default() })?;
        Ok(Self {
            context: Arc::clone(context),
            pending: PendingFetch::new(session_context, limits, 0, context, find),
        })
    }

    /// Reads the data that is currently available to the client.
    pub(crate) fn read(&self) -> FetchResult {
        self.read_targets(&self.pending.targets)
    }

    fn read_targets(&self, targets: &[FetchTarget]) -> FetchResult {
        let mut result = FetchResult::of(targets);
        let mut access = reading::DiskAccess::None;
        loop {
            let rows = targets.iter().skip(result.responses.len()).map(|target| (target, None));
            match reading::read_partitions(&mut result, rows, &self.pending.limits, access) {
                Some(device) => access = reading::DiskAccess::Device(device),
                None => return result,
            }
        }
    }

    /// Whether the client has sent a later request in this session.
    pub(crate) fn is_abandoned(&self) -> bool {
        matches!(&self.pending.session, FetchSessionContext::Incremental(session) if session.idle().is_none())
    }

    /// Reads the partitions that the session skips, and describes the first one with an unreported change.
    pub(crate) fn missed_change(
        &self,
        find: impl Fn(&PartitionKey) -> Result<Arc<Partition>, ErrorCode>,
    ) -> Option<String> {
        let FetchSessionContext::Incremental(session) = &self.pending.session else { return None };
        session.idle()?.into_iter().find_map(|(params, log_start)| {
            let known = (params.offset, log_start);
            let partition = find(&params.key);
            let result = self.read_targets(&[FetchTarget { params, partition }]);
            let (key, data) = &result.responses[0];

            let is_missed = match ErrorCode::try_from(data.error_code).unwrap() {
                ErrorCode::None => result.bytes > 0 || (data.high_watermark, data.log_start_offset) != known,
                // Sessions are notified of a failed directory with a short delay, and never of a stale broker
                // epoch.
                ErrorCode::KafkaStorageError | ErrorCode::NotLeaderOrFollower => false,
                _ => true,
            };
            is_missed.then(|| format!("a fetch session skips {key:?} at {known:?}, which has {data:?}"))
        })
    }

    /// Builds the response, with its records in memory.
    pub(crate) fn finish(self, sessions: &FetchSessionCache, result: FetchResult) -> FetchResponse {
        let (session_id, rows) = self.pending.finish(sessions, result, &self.context, Instant::now());

        let mut responses = Vec::new();
        for (key, mut data) in rows {
            data.records = data.records.map(|records| Records::Bytes(in_memory(records)));
            let topic_id = key.topic_id;
            let partitions = vec![data];
            responses.push(FetchableTopicResponse { topic_id, partitions, ..Default::default() });
        }
        FetchResponse { session_id, responses, ..Default::default() }
    }
}

/// Serves a fetch for topic `t` without waiting.
pub(super) fn fetch(
    partitions: &ReplicaManager,
    sessions: &FetchSessionCache,
    request: FetchRequest,
) -> FetchResponse {
    let find = |key: &PartitionKey| partitions.find("t", key.partition).ok_or(ErrorCode::UnknownTopicId);
    match ServedFetch::begin(find, sessions, request, partitions.context()) {
        Ok(served) => {
            assert_eq!(served.missed_change(find), None);
            let result = served.read();
            served.finish(sessions, result)
        }
        Err(rejection) => rejection,
    }
}

/// Serves a follower's ListOffsets request for log start or end offsets.
pub(crate) fn list_offsets(partitions: &ReplicaManager, request: &ListOffsetsRequest) -> ListOffsetsResponse {
    let row = |topic: &Str, query: &ListOffsetsPartition| {
        let partition = partitions.find(topic, query.partition_index);
        let checked = match &partition {
            Some(partition) => {
                partition.check_leader(query.current_leader_epoch).map_err(|error| error.code())
            }
            None => Err(ErrorCode::NotLeaderOrFollower),
        };
        let is_end = query.timestamp == -1;
        let offset = partition.map_or(Offset(-1), |partition| {
            if is_end { partition.log_end_offset() } else { partition.log_start_offset() }
        });

        ListOffsetsPartitionResponse {
            partition_index: query.partition_index,
            error_code: checked.err().map_or(0, ErrorCode::code),
            offset: offset.0,
            ..Default::default()
        }
    };

    let topic = |topic: &ListOffsetsTopic| ListOffsetsTopicResponse {
        name: topic.name.clone(),
        partitions: topic.partitions.iter().map(|query| row(&topic.name, query)).collect(),
        ..Default::default()
    };
    ListOffsetsResponse { topics: request.topics.iter().map(topic).collect(), ..Default::default() }
}

/// Runs the work like a faulty follower that ignores divergence and continues from its log end offset.
pub(crate) fn run_without_truncations(
    work: LogWork,
    partitions: &ReplicaManager,
    now: TimestampMs,
) -> FetchPositions {
    let LogWork::ApplyDeferred(commands) = work else { return work.run(partitions, now) };
    let is_truncation = |command: &LogCommand| matches!(command.action, LogAction::Truncate { .. });
    let (truncations, others): (Vec<_>, Vec<_>) = commands.into_iter().partition(is_truncation);

    let mut results = execute_commands(partitions, others, now);
    for command in truncations {
        let mut position =
            partitions.get(&command.name).and_then(|partition| partition.follower_position(now).ok());
        for position in position.iter_mut() {
            position.last_epoch = LeaderEpoch::NONE;
        }
        results.push((command, position));
    }
    FetchPositions::DeferredApplied(results)
}

/// Counts the deferred commands whose action matches `predicate`.
pub(crate) fn count_deferred(work: &LogWork, predicate: impl Fn(&LogAction) -> bool) -> usize {
    let LogWork::ApplyDeferred(commands) = work else { return 0 };
    commands.iter().filter(|command| predicate(&command.action)).count()
}

fn in_memory(records: Records) -> Bytes {
    match records {
        Records::Bytes(bytes) => bytes,
        Records::Region(region) => {
            let mut bytes = vec![0; region.len];
            region.file.read_exact_at(&mut bytes, region.position).unwrap();
            bytes.into()
        }
    }
}

/// The raw batches from the one that contains `start` up to `end`.
pub(crate) fn read_raw_batches(partition: &Partition, start: Offset, end: Offset) -> Vec<Bytes> {
    let mut raw_batches = Vec::new();
    let mut at = start;
    while at < end {
        let read = partition.read(at, 1 << 20, Isolation::LogEnd, true).unwrap();
        let bytes = in_memory(read.records);
        for batch in batches(&bytes) {
            let batch = batch.unwrap();
            at = Offset(batch.header.next_offset());
            if at <= end {
                raw_batches.push(batch.bytes);
            }
        }
        if bytes.is_empty() {
            break;
        }
    }
    raw_batches
}

/// Offsets, epoch and checksum of each batch.
pub(crate) fn describe_batches(batches: &[Bytes]) -> String {
    let header = |bytes: &Bytes| BatchHeader::parse(bytes).unwrap();
    let headers = batches.iter().map(header);
    let describe = |batch: BatchHeader| {
        format!(
            "{}-{}@{}#{:x}",
            batch.base_offset,
            batch.last_offset(),
            batch.partition_leader_epoch,
            batch.crc
        )
    };
    format!("{:?}", headers.map(describe).collect::<Vec<_>>())
}

/// The last value of each batch, by its offset.
pub(super) fn values(partition: &Partition) -> BTreeMap<i64, Bytes> {
    let mut values = BTreeMap::new();
    for bytes in read_raw_batches(partition, partition.log_start_offset(), partition.log_end_offset()) {
        for batch in batches(&bytes) {
            let batch = batch.unwrap();
            let last = batch.records().unwrap().last().unwrap().unwrap();
            values.insert(last.offset, last.value.unwrap());
        }
    }
    values
}
