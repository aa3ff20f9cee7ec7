//! A diskless observer of a cluster's metadata, which keeps only the committed image.
//!
//! It fetches the metadata log like a consumer (replica ID −1), so the leader responds but does not track it
//! as a replica. It does no I/O: the caller sends [`Observer::request`] to a controller and passes the
//! response to [`Observer::receive`], whose result indicates where to send the next request.

use std::collections::VecDeque;

use bytes::{Bytes, BytesMut};
use ottla_wire::batch::{Batch, BatchError, batches};
use ottla_wire::{ErrorCode, Str, Uuid};

use crate::image::MetadataImage;
use crate::messages::{QuorumRequest, QuorumResponse, decode_response, encode_request};
use crate::raft::message::{Fetch, FetchData, FetchSnapshot, Leader, Request, Response, ResponseBody};
use crate::replay::{Replay, ReplayError};
use crate::snapshot::{SnapshotContentError, SnapshotId, SnapshotReader, check_batch};
use crate::voters::{ReplicaKey, VoterSet};

/// The replica key of a fetcher that is not a replica.
const NO_REPLICA: ReplicaKey = ReplicaKey::new(-1, Uuid::ZERO);
/// A batch that exceeds this limit is still returned in full.
const MAX_FETCH_BYTES: i32 = 256 << 10;

/// The result of a fetch, which determines the next request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FetchOutcome {
    /// The image includes everything that was committed when the leader responded.
    CaughtUp,
    /// There is more to fetch from the same node.
    Behind,
    /// The node is not the leader. Contains the leader's host and port, if known.
    NotLeader(Option<(Str, u16)>),
}

/// A response could not be applied.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ObserverError {
    /// The node responded with an error code.
    #[error("{}", .0.name())]
    Rejected(ErrorCode),
    /// A batch cannot be applied.
    #[error(transparent)]
    Replay(#[from] ReplayError),
    /// A snapshot cannot be read.
    #[error("cannot load the fetched metadata snapshot: {0}")]
    Snapshot(#[from] SnapshotContentError),
    /// Records that this observer saw as committed are not in the leader's log.
    #[error("the local metadata log has diverged from the leader's log")]
    Diverged,
    /// The response does not match the request.
    #[error("the metadata fetch response does not continue from the requested position")]
    UnexpectedResponse,
}

/// A snapshot that is being fetched.
#[derive(Debug)]
struct PartialSnapshot {
    id: SnapshotId,
    position: i64,
    /// The received bytes of an incomplete batch.
    incomplete_batch: BytesMut,
    /// The minimum length that `incomplete_batch` must reach before it can be parsed.
    min_batch_len: usize,
    reader: SnapshotReader,
}

/// A follower without a log.
#[derive(Debug)]
pub struct Observer {
    cluster_id: Str,
    max_wait_ms: i32,
    epoch: i32,
    committed: Replay,
    /// Fetched batches that are not yet known to be committed.
    pending: VecDeque<Batch>,
    high_watermark: i64,
    partial_snapshot: Option<PartialSnapshot>,
}

impl Observer {
    /// Starts with an empty image. The controller may delay a fetch without new data for up to `max_wait_ms`.
    pub fn new(cluster_id: Str, max_wait_ms: i32) -> Self {
        Self {
            committed: Replay::new(MetadataImage::empty(cluster_id.clone()), None),
            cluster_id,
            max_wait_ms,
            epoch: 0,
            pending: VecDeque::new(),
            high_watermark: -1,
            partial_snapshot: None,
        }
    }

    /// The committed metadata fetched so far.
    pub fn image(&self) -> &MetadataImage {
        self.committed.image()
    }

    /// The part of a snapshot that has been read, while one is being fetched.
    pub fn partial_image(&self) -> Option<&MetadataImage> {
        self.partial_snapshot.as_ref().map(|snapshot| snapshot.reader.image())
    }

    /// The voter set, if the log contains one.
    pub fn voters(&self) -> Option<&VoterSet> {
        self.committed.voters()
    }

    /// The high watermark from the last response, or −1 if unknown.
    pub fn high_watermark(&self) -> i64 {
        self.high_watermark
    }

    /// Builds the next request.
    pub fn request(&self) -> QuorumRequest {
        let epoch = self.epoch;
        let replica = NO_REPLICA;
        let max_bytes = MAX_FETCH_BYTES;

        let request = match &self.partial_snapshot {
            Some(PartialSnapshot { id, position, .. }) => {
                let id = *id;
                let position = *position;
                Request::FetchSnapshot(FetchSnapshot { epoch, replica, id, position, max_bytes })
            }
            None => {
                let (offset, last_epoch) = self.fetch_position();
                let high_watermark = self.high_watermark;
                let max_wait_ms = self.max_wait_ms;
                Request::Fetch(Fetch {
                    epoch,
                    replica,
                    offset,
                    last_epoch,
                    high_watermark,
                    max_wait_ms,
                    max_bytes,
                })
            }
        };

        encode_request(&request, &self.cluster_id, NO_REPLICA.id)
    }

    /// Handles the response to [`Observer::request`].
    ///
    /// # Errors
    /// See [`ObserverError`]. The caller can retry after a backoff. If the observer cannot continue from its
    /// position, it has reset itself to an empty image.
    pub fn receive(&mut self, response: QuorumResponse) -> Result<FetchOutcome, ObserverError> {
        let Response { error, epoch, leader, body } = decode_response(response);
        if epoch > self.epoch {
            // A different leader's snapshot with the same ID may have different bytes.
            (self.epoch, self.partial_snapshot) = (epoch, None);
        }

        match error {
            ErrorCode::None => {}
            ErrorCode::NotLeaderOrFollower | ErrorCode::FencedLeaderEpoch | ErrorCode::UnknownLeaderEpoch => {
                // A node in an older epoch can only know a former leader.
                let leader = leader.filter(|_| epoch == self.epoch);
                return Ok(FetchOutcome::NotLeader(leader.and_then(address)));
            }
            error => {
                self.partial_snapshot = None;
                return Err(ObserverError::Rejected(error));
            }
        }

        let outcome = match body {
            ResponseBody::Fetch(FetchData::Records { records, high_watermark }) => {
                self.handle_records(&records, high_watermark)
            }
            ResponseBody::Fetch(FetchData::Diverging { epoch, end_offset }) => {
                self.handle_divergence(epoch, end_offset)
            }
            ResponseBody::Fetch(FetchData::Snapshot(id)) => self.begin_snapshot(id),
            ResponseBody::FetchSnapshot { id, size, position, bytes } => {
                self.handle_snapshot_chunk(id, size, position, &bytes)
            }
            _ => Err(ObserverError::UnexpectedResponse),
        };

        if outcome.is_err() {
            *self = Self { epoch: self.epoch, ..Self::new(self.cluster_id.clone(), self.max_wait_ms) };
        }
        outcome
    }

    /// The next offset to fetch, and the epoch of the preceding record.
    fn fetch_position(&self) -> (i64, i32) {
        let last = self.committed.last_position();
        let committed = (last.offset + 1, last.epoch.max(0));
        self.pending
            .back()
            .map_or(committed, |batch| (batch.header.next_offset(), batch.header.partition_leader_epoch))
    }

    fn handle_records(
        &mut self,
        records: &Bytes,
        high_watermark: i64,
    ) -> Result<FetchOutcome, ObserverError> {
        // The image retains slices of these bytes, and with them the whole buffer. Copy them, because the
        // response's buffer may be far larger than the records.
        let records = Bytes::copy_from_slice(records);
        for batch in batches(&records) {
            if matches!(batch, Err(BatchError::Truncated { .. })) {
                break;
            }
            let batch = check_batch(batch)?;
            if batch.header.base_offset != self.fetch_position().0 {
                return Err(ObserverError::UnexpectedResponse);
            }
            self.pending.push_back(batch);
        }

        self.high_watermark = high_watermark;
        while let Some(batch) =
            self.pending.pop_front_if(|batch| batch.header.next_offset() <= high_watermark)
        {
            self.committed.apply_batch(&batch)?;
        }

        let is_caught_up = self.committed.last_position().offset + 1 == high_watermark;
        Ok(if is_caught_up { FetchOutcome::CaughtUp } else { FetchOutcome::Behind })
    }

    /// Drops the pending batches that the leader's log lacks. Committed batches must never diverge.
    fn handle_divergence(&mut self, epoch: i32, end_offset: i64) -> Result<FetchOutcome, ObserverError> {
        let before = self.pending.len();
        self.pending.retain(|batch| {
            batch.header.next_offset() <= end_offset && batch.header.partition_leader_epoch <= epoch
        });
        if self.pending.len() == before { Err(ObserverError::Diverged) } else { Ok(FetchOutcome::Behind) }
    }

    fn begin_snapshot(&mut self, id: SnapshotId) -> Result<FetchOutcome, ObserverError> {
        if id.end_offset <= self.committed.last_position().offset {
            return Err(ObserverError::Diverged);
        }

        let reader = SnapshotReader::new(self.cluster_id.clone());
        self.partial_snapshot = Some(PartialSnapshot {
            id,
            position: 0,
            incomplete_batch: BytesMut::new(),
            min_batch_len: 0,
            reader,
        });
        Ok(FetchOutcome::Behind)
    }

    fn handle_snapshot_chunk(
        &mut self,
        id: SnapshotId,
        size: i64,
        position: i64,
        bytes: &Bytes,
    ) -> Result<FetchOutcome, ObserverError> {
        let part = self.partial_snapshot.take().filter(|part| part.id == id && part.position == position);
        let mut part = part.filter(|_| !bytes.is_empty()).ok_or(ObserverError::UnexpectedResponse)?;

        part.position += i64::try_from(bytes.len()).unwrap_or(i64::MAX);
        part.append_chunk(bytes)?;

        if part.position < size {
            self.partial_snapshot = Some(part);
        } else {
            self.committed = part.reader.finish(id)?;
            self.pending.clear();
        }
        Ok(FetchOutcome::Behind)
    }
}

impl PartialSnapshot {
    /// Buffers a chunk and applies every complete batch.
    fn append_chunk(&mut self, bytes: &Bytes) -> Result<(), SnapshotContentError> {
        self.incomplete_batch.extend_from_slice(bytes);
        if self.incomplete_batch.len() < self.min_batch_len {
            return Ok(());
        }

        let mut rest = std::mem::take(&mut self.incomplete_batch).freeze();
        self.min_batch_len = 0;
        while !rest.is_empty() {
            let batch = match Batch::parse(&rest) {
                Err(BatchError::Truncated { needed, .. }) => {
                    (self.incomplete_batch, self.min_batch_len) = (BytesMut::from(&*rest), needed);
                    break;
                }
                batch => check_batch(batch)?,
            };
            self.reader.apply_batch(&batch)?;
            rest = rest.slice(batch.bytes.len()..);
        }
        Ok(())
    }
}

fn address(leader: Leader) -> Option<(Str, u16)> {
    leader.endpoints.into_iter().next().map(|endpoint| (endpoint.host, endpoint.port))
}
