//! Tracks sequential readers, and divides the read-ahead budget among them.
//!
//! A stream is a series of reads of one partition, each of which starts within or right after the previous
//! one. A few streams share the budget equally. Among many, each gets its share of the recent traffic, so
//! that it uses its blocks before the other streams evict them.

use std::collections::BTreeMap;
use std::ops::Range;

use ottla_log::Offset;
use ottla_wire::Uuid;

use crate::{PartitionId, ReadRequest, RemoteSegment};

/// Up to this many active streams share the budget equally.
const FEW_STREAMS: usize = 4;
/// How long a stream counts as active after its last read. That is about five minutes.
const ACTIVE_TICKS: u64 = 60;
/// The maximum number of tracked streams. Each takes about 200 bytes.
const MAX_STREAMS: usize = 16_384;
/// The window of recent traffic, as N times the budget. A stream that stops wastes at most 1/N of its
/// traffic.
const TRAFFIC_WINDOW_FACTOR: usize = 4;
/// The minimum read-ahead beyond a read, in bytes. With less, partly used blocks would overfill the cache.
const MIN_READ_AHEAD: usize = 3 << 20;

/// A partition, and the offset at which a stream's last read ended.
type StreamKey = (PartitionId, Offset);

/// Where the batch after a stream's last read starts.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ResumePoint {
    pub segment: Uuid,
    pub position: u64,
}

#[derive(Debug)]
struct ReadStream {
    /// The offset at which its last read started.
    start: Offset,
    resume: Option<ResumePoint>,
    /// Its part of the recent traffic at its last read.
    recent_bytes: usize,
    /// [`ReadStreams::total_bytes`] after its last read.
    read_at: u64,
}

#[derive(Debug, Default)]
pub(crate) struct ReadStreams {
    budget: usize,
    streams: BTreeMap<StreamKey, ReadStream>,
    /// By `read_at`, each with the tick of its last read.
    by_age: BTreeMap<u64, (StreamKey, u64)>,
    total_bytes: u64,
    ticks: u64,
}

impl ReadStreams {
    pub(crate) fn new(budget: usize) -> Self {
        Self { budget, ..Self::default() }
    }

    pub(crate) fn tick(&mut self) {
        self.ticks += 1;
    }

    /// The position of `offset` in a segment, if a read has ended there.
    pub(crate) fn position(&self, segment: &RemoteSegment, offset: Offset) -> Option<u64> {
        let resume = self.streams.get(&(segment.partition, offset))?.resume?;
        (resume.segment == segment.id).then_some(resume.position)
    }

    /// Whether a stream's last read has already returned `offset`.
    pub(crate) fn has_returned(&self, partition: PartitionId, offset: Offset) -> bool {
        self.find(partition, offset).is_some_and(|((_, end), _)| offset < end)
    }

    /// How many bytes a read may keep in the cache. `None` if it should download only what it returns.
    pub(crate) fn cache_allowance(&self, partition: PartitionId, request: &ReadRequest) -> Option<usize> {
        let own_stream = self.find(partition, request.offsets.start);
        let traffic_share = own_stream
            .map_or(0, |(_, stream)| self.recent_bytes(stream) / TRAFFIC_WINDOW_FACTOR)
            .min(self.budget);

        let active = self.by_age.values().rev().take_while(|(_, tick)| self.ticks - tick < ACTIVE_TICKS);
        let others = active.filter(|(key, _)| own_stream.is_none_or(|(own_key, _)| own_key != *key));
        let count = request.readers.max(others.take(FEW_STREAMS).count() + 1);

        if count <= FEW_STREAMS {
            Some(traffic_share.max(self.budget / count))
        } else {
            (traffic_share >= request.max_bytes.saturating_add(MIN_READ_AHEAD)).then_some(traffic_share)
        }
    }

    /// Records a read that has returned `bytes`.
    pub(crate) fn advance(
        &mut self,
        partition: PartitionId,
        offsets: Range<Offset>,
        bytes: usize,
        resume: Option<ResumePoint>,
    ) {
        // This also keeps `read_at` unique.
        self.total_bytes += bytes.max(1) as u64;
        let previous = self.find(partition, offsets.start).map(|(key, _)| key);
        let previous = previous.and_then(|key| self.remove(key));
        let recent_bytes = previous.map_or(0, |stream| self.recent_bytes(&stream)).saturating_add(bytes);

        let key = (partition, offsets.end);
        let read_at = self.total_bytes;
        self.remove(key);
        self.streams.insert(key, ReadStream { start: offsets.start, resume, recent_bytes, read_at });
        self.by_age.insert(read_at, (key, self.ticks));

        if self.streams.len() > MAX_STREAMS
            && let Some((_, (oldest, _))) = self.by_age.pop_first()
        {
            self.streams.remove(&oldest);
        }
    }

    /// Forgets a stream that has reached the local log at `offset`.
    pub(crate) fn finish(&mut self, partition: PartitionId, offset: Offset) {
        self.remove((partition, offset));
    }

    fn find(&self, partition: PartitionId, offset: Offset) -> Option<(StreamKey, &ReadStream)> {
        let (key, stream) = self.streams.range((partition, offset)..=(partition, Offset::MAX)).next()?;
        (stream.start <= offset).then_some((*key, stream))
    }

    fn remove(&mut self, key: StreamKey) -> Option<ReadStream> {
        let stream = self.streams.remove(&key)?;
        self.by_age.remove(&stream.read_at);
        Some(stream)
    }

    /// A stream's bytes decay with all traffic since its last read.
    fn recent_bytes(&self, stream: &ReadStream) -> usize {
        let window_bytes = self.budget.saturating_mul(TRAFFIC_WINDOW_FACTOR).max(1) as u128;
        let since = u128::from(self.total_bytes - stream.read_at);
        usize::try_from(stream.recent_bytes as u128 * window_bytes / (window_bytes + since))
            .unwrap_or(usize::MAX)
    }
}
