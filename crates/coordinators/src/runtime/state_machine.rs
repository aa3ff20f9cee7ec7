//! The interface between a coordinator and the runtime: [`StateMachine`] and [`WriteContext`].

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use arc_swap::ArcSwap;
use bytes::Bytes;
use ottla_common::clock::Now;
use ottla_common::transaction::{Guard, Marker};
use ottla_quorum::MetadataImage;
use ottla_wire::batch::Compression;
use ottla_wire::{EncodeError, ErrorCode};
use tokio::sync::oneshot;

use crate::record::{KeyValue, RecordError};

/// The state of one partition of a coordinator's topic. It reads no clock and does no I/O.
///
/// The state reflects the whole log, including records that are not replicated yet. An operation is a
/// function of the state and a [`WriteContext`].
#[doc(alias = "CoordinatorShard")]
pub trait StateMachine: Send + Sized + 'static {
    /// The topic that holds the state.
    const TOPIC: &str;
    /// The state machine's settings.
    type Config: Clone + Send + Sync;
    /// A state change.
    type Record;
    /// The information needed to roll back a record.
    type Undo: Send;
    /// Work that runs outside the state machine. Its result is submitted as a [`Job`].
    type Command: Send;

    /// Creates an empty state.
    fn new(config: Self::Config, now: Now) -> Self;

    /// Encodes a record's key and value.
    ///
    /// # Errors
    /// A string or an array is too long for the format.
    fn encode(record: &Self::Record) -> Result<KeyValue, EncodeError>;

    /// Decodes a record, or returns `None` for an unknown type. The result does not keep the buffer alive.
    ///
    /// # Errors
    /// The record has a known type, but its key or value is malformed.
    fn decode(key: Bytes, value: Option<Bytes>) -> Result<Option<Self::Record>, RecordError>;

    /// The record that represents a transaction marker, or `None` if this state machine has no transactional
    /// writes.
    fn marker(_producer_id: i64, _commit: bool) -> Option<Self::Record> {
        None
    }

    /// Applies a record, for a request or during replay. `transaction` is the producer ID of a transactional
    /// record. Compaction may have removed earlier records that this one refers to.
    fn apply(&mut self, record: Self::Record, transaction: Option<i64>, now: Now) -> Self::Undo;

    /// Rolls back the newest record after a failed append.
    fn undo(&mut self, undo: Self::Undo, now: Now);

    /// Called when a command is dropped because a record that it waited for could not be appended. That
    /// record may belong to another key. The failed records have already been rolled back.
    fn on_command_dropped(&mut self, _command: Self::Command, _now: Now) {}

    /// Called once the whole log is replayed and replicated, before any operation runs. Reads may
    /// come earlier.
    fn on_loaded(&mut self, context: &mut WriteContext<Self>);

    /// When [`StateMachine::on_deadline`] is due, on the monotonic clock.
    fn next_deadline(&self) -> i64;

    /// Handles the timers that are due.
    fn on_deadline(&mut self, context: &mut WriteContext<Self>);
}

/// The settings of the runtime.
#[derive(Debug, Clone, Copy)]
pub struct CoordinatorSettings {
    /// How long a response waits for replication.
    pub commit_timeout_ms: i64,
    /// The read size when loading the log.
    pub load_buffer_bytes: usize,
    /// The codec of the batches that are written.
    pub compression: Compression,
}

/// The producer whose transaction an operation writes to.
#[derive(Debug, Clone, Copy)]
pub struct TransactionalWriter {
    /// The producer ID.
    pub producer_id: i64,
    /// The producer epoch.
    pub producer_epoch: i16,
    /// The partition's verification guard, if the transaction is not open there yet.
    pub guard: Option<Guard>,
}

/// The type of batch that an operation's records are written to.
#[derive(Debug, Clone, Copy, Default)]
pub(super) enum BatchKind {
    #[default]
    Coordinator,
    Producer(TransactionalWriter),
    Marker(Marker),
}

/// A queued operation.
pub type Job<M> = Box<dyn FnOnce(&mut M, &mut WriteContext<M>) + Send>;

/// Sends a deferred response, given the result of replicating its records.
pub(super) type DeferredResponse = Box<dyn FnOnce(Result<(), ErrorCode>) + Send>;

/// The sending half of a response channel. If it is dropped, the client gets `NOT_COORDINATOR`.
#[derive(Debug)]
pub struct Reply<T>(oneshot::Sender<Result<T, ErrorCode>>);

/// The receiving half of a [`Reply`].
#[derive(Debug)]
pub struct ReplyFuture<T>(oneshot::Receiver<Result<T, ErrorCode>>);

impl<T> Reply<T> {
    /// Creates a response channel.
    pub fn new() -> (Self, ReplyFuture<T>) {
        let (sender, receiver) = oneshot::channel();
        (Self(sender), ReplyFuture(receiver))
    }

    /// Responds immediately. The response must not depend on unreplicated records.
    pub fn send(self, response: Result<T, ErrorCode>) {
        // The client may have disconnected.
        let _ = self.0.send(response);
    }
}

impl<T> Future for ReplyFuture<T> {
    type Output = Result<T, ErrorCode>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        Pin::new(&mut self.0).poll(context).map(|sent| sent.unwrap_or(Err(ErrorCode::NotCoordinator)))
    }
}

/// An operation's inputs (time, epoch and metadata) and outputs (records, responses and commands).
pub struct WriteContext<M: StateMachine> {
    /// The time of the operation.
    pub now: Now,
    /// The leader epoch in which this coordinator was loaded.
    pub epoch: i32,
    pub(super) image: Arc<ArcSwap<MetadataImage>>,
    pub(super) batch_kind: BatchKind,
    /// Groups of records. A group is never split across batches.
    pub(super) atomic_groups: Vec<Vec<Result<KeyValue, EncodeError>>>,
    /// The undo information of each unreplicated record, oldest first.
    pub(super) undos: VecDeque<M::Undo>,
    pub(super) responses: Vec<DeferredResponse>,
    pub(super) commands: Vec<M::Command>,
    pub(super) is_full_snapshot: bool,
    /// The operation's error if its records are too large for the log. The default is `UNKNOWN_SERVER_ERROR`.
    pub(super) oversize_error: Option<ErrorCode>,
    /// The nonce of the current pause, and its expiry time on the monotonic clock.
    pub(super) active_pause: Option<(u64, i64)>,
}

impl<M: StateMachine> WriteContext<M> {
    /// The metadata that is in effect on this broker.
    pub fn image(&self) -> Arc<MetadataImage> {
        self.image.load_full()
    }

    /// Writes a record and applies it. An operation's records are appended in one batch.
    pub fn write(&mut self, machine: &mut M, record: M::Record) {
        let encoded = M::encode(&record);
        let undo = machine.apply(record, self.transaction(), self.now);
        self.push(encoded, undo);
    }

    /// Makes this operation part of a producer's transaction. Must be called before its first write.
    pub fn in_transaction(&mut self, writer: TransactionalWriter) {
        self.batch_kind = BatchKind::Producer(writer);
    }

    /// The producer ID, if this operation is transactional.
    pub fn transaction(&self) -> Option<i64> {
        if let BatchKind::Producer(writer) = self.batch_kind { Some(writer.producer_id) } else { None }
    }

    /// Writes a transaction marker and applies it. The operation must not write anything else.
    pub fn end_transaction(&mut self, machine: &mut M, marker: Marker) {
        if let Some(record) = M::marker(marker.producer_id, marker.commit) {
            self.batch_kind = BatchKind::Marker(marker);
            self.undos.push_back(machine.apply(record, None, self.now));
        }
    }

    /// Writes a record that the state machine has already applied.
    pub fn write_applied(&mut self, record: &M::Record, undo: M::Undo) {
        self.push(M::encode(record), undo);
    }

    /// Allows a batch boundary here, for operations that are too large for one batch.
    pub fn allow_batch_split(&mut self) {
        self.atomic_groups.push(Vec::new());
    }

    /// Sets the error that this operation responds with if its records are too large for the log. Must be
    /// called before [`WriteContext::respond`].
    pub fn set_oversize_error(&mut self, error: ErrorCode) {
        self.oversize_error = Some(error);
    }

    /// Responds once all records up to this operation are replicated.
    pub fn respond<T: Send + 'static>(&mut self, reply: Reply<T>, response: Result<T, ErrorCode>) {
        let oversize_error = self.oversize_error.unwrap_or(ErrorCode::UnknownServerError);
        self.responses.push(Box::new(move |replicated| match replicated {
            Err(ErrorCode::MessageTooLarge) => reply.send(Err(oversize_error)),
            other => reply.send(other.and(response)),
        }));
    }

    /// Schedules a command to run once all records up to this operation are replicated.
    pub fn schedule_command(&mut self, command: M::Command) {
        self.commands.push(command);
    }

    /// Marks this operation's records as a full snapshot of the state. Once they are replicated, all earlier
    /// records are deleted from the log.
    pub fn mark_full_snapshot(&mut self) {
        self.is_full_snapshot = true;
    }

    /// Pauses responses and commands by treating no further records as replicated, until `resume` is called
    /// or `duration_ms` elapses. Replaces any earlier pause.
    pub fn pause(&mut self, nonce: u64, duration_ms: i64) {
        self.active_pause = Some((nonce, self.now.monotonic_ms.saturating_add(duration_ms)));
    }

    /// Ends the pause with this nonce. Returns `false` if it has expired or was replaced.
    pub fn resume(&mut self, nonce: u64) -> bool {
        self.active_pause.take_if(|(current, _)| *current == nonce).is_some()
    }

    /// The undo information of the unreplicated records, oldest first.
    pub fn unreplicated(&self) -> impl DoubleEndedIterator<Item = &M::Undo> {
        self.undos.iter()
    }

    fn push(&mut self, encoded: Result<KeyValue, EncodeError>, undo: M::Undo) {
        self.undos.push_back(undo);
        match self.atomic_groups.last_mut() {
            Some(group) => group.push(encoded),
            None => self.atomic_groups.push(vec![encoded]),
        }
    }
}
