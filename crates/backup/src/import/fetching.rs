//! Fetches many partitions from their leaders at once, and adds the batches to packs (record data objects).

use std::collections::{BTreeMap, VecDeque};

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use ottla_log::{Offset, TimestampMs};

use super::log_copy::{FetchedChunk, ReadContext};
use super::partition::{CopyKind, PartitionDraft};
use super::sampling;
use super::source::{FetchLimits, OffsetKind, SourceCluster, SourcePartition};
use crate::error::BackupError;
use crate::pack_writer::PackWriter;

/// A broker looks up every partition of a request, even once the response is full.
const PARTITIONS_PER_FETCH: usize = 500;
/// The broker reads for one request while the other response is stored.
const FETCHES_PER_BROKER: usize = 2;
const MAX_WAIT_MS: i32 = 500;
/// A broker discards a read from tiered storage that takes too long. So after an empty response, the fetches
/// shrink by this factor, and may wait longer.
const SHRINK_FACTOR: u64 = 8;
const MAX_SHRINKS: u32 = 2;
const SLOW_WAIT_MS: i32 = 2000;
const MAX_EMPTY_RESPONSES: u32 = 3;
/// Partitions with less lag keep their order, so that a merge finds their extents side by side.
const SHORT_LAG: u64 = 100_000;

pub(super) struct LogFetcher<'a> {
    pub(super) source: &'a dyn SourceCluster,
    pub(super) packs: PackWriter<'a>,
    /// The memory for fetch responses.
    pub(super) buffer_bytes: u64,
}

/// The partitions that wait for a fetch from one broker, as indexes of their drafts.
#[derive(Default)]
struct LeaderQueue {
    waiting: VecDeque<usize>,
    running: usize,
    /// The number of fetches so far.
    started: u64,
    /// The consecutive responses without any records.
    empty_responses: u32,
    /// How often the fetches have shrunk.
    shrinks: u32,
}

impl LeaderQueue {
    fn can_start(&self) -> bool {
        !self.waiting.is_empty() && self.running < FETCHES_PER_BROKER
    }

    fn start(&mut self) -> Vec<usize> {
        let share = self.waiting.len().div_ceil(FETCHES_PER_BROKER - self.running);
        self.running += 1;
        self.started += 1;
        self.waiting.drain(..share.min(PARTITIONS_PER_FETCH)).collect()
    }

    fn limits(&self, max_bytes: u64) -> FetchLimits {
        FetchLimits {
            max_bytes: (max_bytes / SHRINK_FACTOR.pow(self.shrinks)).max(1),
            max_wait_ms: if self.shrinks == 0 { MAX_WAIT_MS } else { SLOW_WAIT_MS },
        }
    }

    /// Ends a fetch that had shrunk this often. Returns whether even the smallest fetches return nothing.
    fn finish(&mut self, shrinks: u32, is_empty: bool) -> bool {
        self.running -= 1;
        self.empty_responses = if is_empty { self.empty_responses + 1 } else { 0 };
        if is_empty {
            self.shrinks = (shrinks + 1).clamp(self.shrinks, MAX_SHRINKS);
        }
        self.empty_responses >= MAX_EMPTY_RESPONSES && shrinks == MAX_SHRINKS
    }
}

impl LogFetcher<'_> {
    /// Copies up to the sampled ends, the shortest backlog first. Returns false if the time did not suffice.
    pub(super) async fn copy(
        &mut self,
        drafts: &mut [PartitionDraft<'_>],
        kind: CopyKind,
        time_limit_ms: i64,
    ) -> bool {
        let source = self.source;
        let deadline = source.monotonic().plus(time_limit_ms);
        let max_bytes = self.packs.target_bytes;
        let max_fetches = (self.buffer_bytes / max_bytes).max(1);

        let mut queues = queue_by_leader(drafts, kind);
        let mut fetches = FuturesUnordered::new();
        loop {
            while (fetches.len() as u64) < max_fetches
                && source.monotonic() < deadline
                && self.packs.failure.is_none()
                && let Some((&broker, queue)) =
                    queues.iter_mut().filter(|(_, queue)| queue.can_start()).min_by_key(|(_, it)| it.started)
            {
                let indexes = queue.start();
                let positions = positions_of(drafts, &indexes, kind);
                let limits = queue.limits(max_bytes);
                let shrinks = queue.shrinks;
                fetches.push(async move {
                    let requested_at = source.now();
                    (broker, indexes, shrinks, requested_at, source.fetch(broker, &positions, limits).await)
                });
            }

            let Some((broker, indexes, shrinks, requested_at, mut response)) = fetches.next().await else {
                break;
            };

            // Otherwise a partition can be empty just because the response was full.
            let is_empty = response.as_ref().is_ok_and(|results| {
                !results.is_empty() && results.values().flatten().all(|fetched| fetched.batches.is_empty())
            });
            let queue = queues.entry(broker).or_default();
            let is_stalled = queue.finish(shrinks, is_empty);

            let mut unfinished = Vec::new();
            for index in indexes {
                let Some(draft) = drafts.get_mut(index) else { continue };
                let result = match &mut response {
                    Ok(results) => results.remove(&draft.source.key),
                    Err(error) => Some(Err(error.clone())),
                };
                let has_delete_horizons = matches!(&result, Some(Ok(fetched)) if fetched.has_delete_horizons);

                let chunk = match result {
                    Some(Ok(_)) if is_stalled => self.confirm_gap(draft, kind).await,
                    Some(Ok(fetched)) => {
                        draft.pending(kind).map_or(Ok(None), |(log, end)| log.parse(&fetched.batches, end))
                    }
                    Some(Err(error)) => Err(error),
                    None => Ok(None),
                };

                let read = ReadContext {
                    requested_at,
                    received_at: source.now(),
                    leader_epoch: draft.source.leader.epoch,
                    delete_retention_ms: draft.delete_retention_ms,
                    has_delete_horizons,
                };
                match chunk {
                    Ok(Some(chunk)) => self.store(draft, kind, chunk, read).await,
                    Ok(None) => {}
                    Err(error) => draft.error = Some(error),
                }
                unfinished.extend(draft.pending(kind).map(|_| index));
            }
            unfinished.into_iter().rev().for_each(|index| queue.waiting.push_front(index));
        }

        queues.values().all(|queue| queue.waiting.is_empty())
    }

    /// Explains why a partition returns nothing below its end. Compaction may have removed its last records,
    /// but another partition's slow read from tiered storage can also use up a response. So a fetch of this
    /// partition alone must be empty too, and a search by timestamp must find no later record.
    async fn confirm_gap(
        &self,
        draft: &PartitionDraft<'_>,
        kind: CopyKind,
    ) -> Result<Option<FetchedChunk>, BackupError> {
        let Some((log, end)) = draft.pending(kind) else { return Ok(None) };
        let stalled = BackupError::unavailable(
            "its leader returns no records. With tiered storage, raise remote.fetch.max.wait.ms on the \
             source",
        );
        if !draft.is_compacted {
            return Err(stalled);
        }

        let position = [(draft.source.clone(), log.position())];
        let limits = FetchLimits { max_bytes: 1, max_wait_ms: 0 };
        let mut response = self.source.fetch(draft.source.leader.broker, &position, limits).await?;
        let Some(fetched) = response.remove(&draft.source.key).transpose()? else { return Ok(None) };
        if !fetched.batches.is_empty() {
            return log.parse(&fetched.batches, end);
        }

        let later = OffsetKind::FirstSince(TimestampMs(draft.max_timestamp(kind).0.saturating_add(1)));
        let mut found = sampling::offsets(self.source, std::slice::from_ref(&draft.source), later).await;
        if fetched.high_watermark >= end && found.take(draft.source.key)? >= end {
            return Ok(Some(log.gap_to(end)));
        }
        Err(stalled)
    }

    async fn store(
        &mut self,
        draft: &mut PartitionDraft<'_>,
        kind: CopyKind,
        mut chunk: FetchedChunk,
        read: ReadContext,
    ) {
        if draft.admit(kind, &chunk, read) {
            chunk.extent = self.packs.append(chunk.extent, &chunk.content).await;
            draft.push(kind, chunk, read);
        }
    }
}

fn queue_by_leader(drafts: &[PartitionDraft<'_>], kind: CopyKind) -> BTreeMap<i32, LeaderQueue> {
    let mut pending = Vec::new();
    for (index, draft) in drafts.iter().enumerate() {
        if let Some((log, end)) = draft.pending(kind) {
            pending.push((
                end.0.abs_diff(log.position().0).max(SHORT_LAG),
                index,
                draft.source.leader.broker,
            ));
        }
    }
    pending.sort_unstable();

    let mut queues = BTreeMap::<i32, LeaderQueue>::new();
    for (_, index, broker) in pending {
        queues.entry(broker).or_default().waiting.push_back(index);
    }
    queues
}

fn positions_of(
    drafts: &[PartitionDraft<'_>],
    indexes: &[usize],
    kind: CopyKind,
) -> Vec<(SourcePartition, Offset)> {
    let position = |index: &usize| {
        let draft = drafts.get(*index)?;
        Some((draft.source.clone(), draft.pending(kind)?.0.position()))
    };
    indexes.iter().filter_map(position).collect()
}
