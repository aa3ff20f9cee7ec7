//! Runs one [`StateMachine`] on its log. Operations see all written records, but their responses wait until
//! those records are replicated.
//!
//! A *position* counts the records that the state machine has applied since it was loaded. Records up to
//! `replicated` are committed, records up to `appended` are in the log, and the rest are in the open batch.
//! Only the open batch is ever undone. An appended record can be lost only in a leader change, which discards
//! the whole state machine.
//!
//! No operation runs until the high watermark has passed all records of previous leaders. Below
//! `min.insync.replicas` it cannot, so the state can be [read](Runtime::read) earlier.

mod load;
mod log;
mod state_machine;
#[cfg(test)]
mod tests;

use std::collections::VecDeque;
use std::sync::Arc;

use arc_swap::ArcSwap;
use ottla_common::clock::Now;
use ottla_common::fault_injection::{Invariant, is_enforced};
use ottla_common::transaction::Guard;
use ottla_log::CompressionLevels;
use ottla_log::compression::{CompressionError, compress};
use ottla_quorum::MetadataImage;
use ottla_wire::ErrorCode;
use ottla_wire::batch::{BatchBuilder, BatchError, Compression, NO_SEQUENCE, Record};

use crate::record::KeyValue;
pub use load::LoadError;
use load::replay;
pub use log::StateLog;
use state_machine::{BatchKind, DeferredResponse};
pub use state_machine::{
    CoordinatorSettings, Job, Reply, ReplyFuture, StateMachine, TransactionalWriter, WriteContext,
};

/// The batch size limit. It is exceeded only if a single operation's records are larger.
const BATCH_BYTES: usize = 128 * 1024;

#[derive(Debug, thiserror::Error)]
#[error(transparent)]
enum BatchBuildError {
    Batch(#[from] BatchError),
    Compression(#[from] CompressionError),
}

/// The parameters for loading a runtime.
pub struct RuntimeParams<M: StateMachine> {
    /// The partition's log.
    pub log: Arc<dyn StateLog>,
    /// The state machine's configuration.
    pub config: M::Config,
    /// The runtime's configuration.
    pub settings: CoordinatorSettings,
    /// The broker's current metadata.
    pub image: Arc<ArcSwap<MetadataImage>>,
    /// The leader epoch in which this coordinator starts.
    pub epoch: i32,
}

/// A loaded state machine, its unreplicated records, and the responses and commands that wait for them.
pub struct Runtime<M: StateMachine> {
    /// The state, including records that are not replicated yet.
    pub machine: M,
    context: WriteContext<M>,
    log: Arc<dyn StateLog>,
    commit_timeout_ms: i64,
    compression: Compression,
    /// Cleared once all records of previous leaders are replicated.
    loading: Option<Loading<M>>,
    replicated: usize,
    appended: usize,
    open_batch: Option<BatchBuilder>,
    /// The end offset and end position of each unreplicated batch.
    batches: VecDeque<(i64, usize)>,
    /// Deferred responses, each with the position that it waits for and its deadline.
    responses: VecDeque<(usize, i64, DeferredResponse)>,
    commands: VecDeque<(usize, M::Command)>,
    /// A position and an offset: once the position is replicated, the log can be deleted below the offset.
    pending_deletion: Option<(usize, i64)>,
}

/// What a runtime that is not ready yet waits for, and what waits for it.
struct Loading<M: StateMachine> {
    /// The log end offset at load time.
    end: i64,
    deferred_jobs: Vec<Job<M>>,
}

impl<M: StateMachine> Runtime<M> {
    /// Replays the whole log. Blocks on disk I/O.
    pub fn load(params: RuntimeParams<M>, now: Now) -> Result<Self, LoadError> {
        let RuntimeParams { log, config, settings, image, epoch } = params;
        let mut machine = M::new(config, now);
        let end = replay(&mut machine, &*log, settings.load_buffer_bytes, now)?;

        let (batch_kind, atomic_groups, undos, responses, commands) = Default::default();
        Ok(Self {
            machine,
            context: WriteContext {
                now,
                epoch,
                image,
                batch_kind,
                atomic_groups,
                undos,
                responses,
                commands,
                is_full_snapshot: false,
                oversize_error: None,
                active_pause: None,
            },
            log,
            commit_timeout_ms: settings.commit_timeout_ms,
            compression: settings.compression,
            loading: Some(Loading { end, deferred_jobs: Vec::new() }),
            replicated: 0,
            appended: 0,
            open_batch: None,
            batches: VecDeque::new(),
            responses: VecDeque::new(),
            commands: VecDeque::new(),
            pending_deletion: None,
        })
    }

    /// Whether operations can run, which requires that all records from previous leaders are replicated.
    pub fn is_ready(&self) -> bool {
        self.loading.is_none()
    }

    /// The high watermark at which [`Runtime::advance`] has something to do.
    pub fn awaited_offset(&self) -> Option<i64> {
        match &self.loading {
            Some(loading) => Some(loading.end),
            None => self.batches.front().filter(|_| self.context.active_pause.is_none()).map(|(end, _)| *end),
        }
    }

    /// When [`Runtime::advance`] is due, on the monotonic clock.
    pub fn next_deadline(&self) -> i64 {
        let earliest = self.responses.front().map_or(i64::MAX, |(_, deadline, _)| *deadline);
        let earliest = self.context.active_pause.map_or(earliest, |(_, until)| earliest.min(until));
        if self.is_ready() { earliest.min(self.machine.next_deadline()) } else { earliest }
    }

    /// The state for a request that writes nothing. Below `min.insync.replicas` it includes the unreplicated
    /// records of previous leaders: the high watermark can be far below the writes that they acknowledged.
    ///
    /// # Errors
    /// The runtime is not ready, but should be soon.
    pub fn read(&mut self, now: Now) -> Result<(&M, &WriteContext<M>), ErrorCode> {
        self.context.now = now;
        if self.is_ready() || self.log.is_under_min_isr() {
            Ok((&self.machine, &self.context))
        } else {
            Err(ErrorCode::CoordinatorLoadInProgress)
        }
    }

    /// [Executes](Runtime::execute) a job as soon as the runtime is ready.
    pub fn execute_when_ready(&mut self, now: Now, job: Job<M>) {
        match &mut self.loading {
            Some(loading) => loading.deferred_jobs.push(job),
            None => self.execute(now, job),
        }
    }

    /// Runs an operation on the state machine. Its records stay in the open batch until [`Runtime::advance`].
    pub fn execute(&mut self, now: Now, operation: impl FnOnce(&mut M, &mut WriteContext<M>)) {
        self.context.now = now;
        self.context.oversize_error = None;
        operation(&mut self.machine, &mut self.context);

        let position = self.replicated + self.context.undos.len();
        let deadline = now.monotonic_ms.saturating_add(self.commit_timeout_ms);
        self.responses
            .extend(self.context.responses.drain(..).map(|response| (position, deadline, response)));
        self.commands.extend(self.context.commands.drain(..).map(|command| (position, command)));
        if std::mem::take(&mut self.context.is_full_snapshot) {
            self.pending_deletion = Some((position, self.log.bounds().1));
        }

        if let Err(error) = self.batch_records() {
            self.undo(error);
        }
    }

    /// Fires due timers, appends the open batch, and sends the responses whose records are replicated.
    /// Returns the commands that can run now, or `None` once another coordinator may have written to the log.
    pub fn advance(&mut self, now: Now) -> Option<Vec<M::Command>> {
        let committed = self.log.committed()?;
        if let Some(loaded) = self.loading.take_if(|loading| loading.end <= committed) {
            self.execute(now, M::on_loaded);
            for job in loaded.deferred_jobs {
                self.execute(now, job);
            }
        }
        if self.is_ready() && self.machine.next_deadline() <= now.monotonic_ms {
            self.execute(now, M::on_deadline);
        }

        if let Err(error) = self.append() {
            self.undo(error);
        }

        let committed =
            if is_enforced(Invariant::AwaitReplication) { self.log.committed()? } else { i64::MAX };
        // A backup can pause the coordinator: newly replicated records then trigger no responses or commands.
        self.context.active_pause.take_if(|(_, until)| *until <= now.monotonic_ms);
        let is_paused = self.context.active_pause.is_some() && is_enforced(Invariant::PauseTxnCoordinators);
        Some(self.complete_pending(if is_paused { i64::MIN } else { committed }, now))
    }

    /// Adds the last operation's records to the open batch. Transactional records get their own batch, so
    /// that the partition can reject them without affecting other operations.
    fn batch_records(&mut self) -> Result<(), ErrorCode> {
        let batch_kind = std::mem::take(&mut self.context.batch_kind);
        let record_groups = std::mem::take(&mut self.context.atomic_groups);
        if let BatchKind::Marker(marker) = batch_kind {
            self.append()?;
            return self.log.append_marker(marker).map(|end| self.record_append(end, 1));
        }

        for record_group in record_groups {
            let records: Result<Vec<KeyValue>, _> = record_group.into_iter().collect();
            let size = |(key, value): &KeyValue| key.len() + value.as_ref().map_or(0, bytes::Bytes::len);
            let group_bytes = records.as_ref().map_or(BATCH_BYTES, |records| records.iter().map(size).sum());
            // Flush first, so that an oversized operation does not fail the others.
            let is_full =
                self.open_batch.as_ref().is_some_and(|open| open.size_in_bytes() + group_bytes > BATCH_BYTES);
            if is_full || matches!(batch_kind, BatchKind::Producer(_)) {
                self.append()?;
            }

            let records = records.map_err(|error| {
                tracing::error!(topic = M::TOPIC, %error, "failed to encode a coordinator record; \
                     the request fails with UNKNOWN_SERVER_ERROR. Check for an overlong group ID or other \
                     client-supplied name");
                ErrorCode::UnknownServerError
            })?;

            let timestamp = self.context.now.wall_ms;
            let records = records.into_iter().map(|(key, value)| Record {
                timestamp,
                key: Some(key),
                value,
                headers: Vec::new(),
            });
            if let BatchKind::Producer(writer) = batch_kind {
                let batch =
                    BatchBuilder::new(0).producer(writer.producer_id, writer.producer_epoch, NO_SEQUENCE);
                let mut batch = batch.transactional(true);
                records.for_each(|record| batch.push(record));
                self.append_batch(batch, writer.guard)?;
            } else {
                records.for_each(|record| {
                    self.open_batch.get_or_insert_with(|| BatchBuilder::new(0)).push(record);
                });
            }

            if group_bytes >= BATCH_BYTES {
                self.append()?;
            }
        }
        Ok(())
    }

    fn append(&mut self) -> Result<(), ErrorCode> {
        self.open_batch.take().map_or(Ok(()), |batch| self.append_batch(batch, None))
    }

    fn append_batch(&mut self, batch: BatchBuilder, guard: Option<Guard>) -> Result<(), ErrorCode> {
        let records = usize::try_from(batch.record_count()).unwrap_or(0);
        let codec = self.compression;
        let batch = batch.build_with(codec, |body| Ok(compress(codec, CompressionLevels::default(), body)?));
        let batch = batch.map_err(|error: BatchBuildError| {
            tracing::error!(topic = M::TOPIC, %error, "failed to build a batch of coordinator records; \
                 the requests in it fail with UNKNOWN_SERVER_ERROR");
            ErrorCode::UnknownServerError
        })?;

        self.log.append(batch, guard).map(|end| self.record_append(end, records))
    }

    fn record_append(&mut self, end: i64, records: usize) {
        self.appended += records;
        self.batches.push_back((end, self.appended));
    }

    /// Rolls back all records that were not appended, newest first, and fails the operations that depend on
    /// them.
    fn undo(&mut self, error: ErrorCode) {
        for undo in self.context.undos.split_off(self.appended - self.replicated).into_iter().rev() {
            if is_enforced(Invariant::RollBackFailedAppend) {
                self.machine.undo(undo, self.context.now);
            }
        }

        while let Some((_, _, respond)) =
            self.responses.pop_back_if(|(position, ..)| *position > self.appended)
        {
            respond(Err(error));
        }
        while let Some((_, command)) = self.commands.pop_back_if(|(position, _)| *position > self.appended) {
            self.machine.on_command_dropped(command, self.context.now);
        }
        self.pending_deletion.take_if(|(position, _)| *position > self.appended);
    }

    /// Sends the responses that are replicated or timed out, and returns the commands that are ready. The
    /// records of a timed-out response are kept, since they may still be replicated.
    fn complete_pending(&mut self, committed: i64, now: Now) -> Vec<M::Command> {
        while let Some((_, position)) = self.batches.pop_front_if(|(end, _)| *end <= committed) {
            self.context.undos.drain(..position - self.replicated);
            self.replicated = position;
        }

        let replicated = self.replicated;
        if let Some((_, offset)) = self.pending_deletion.take_if(|(position, _)| *position <= replicated) {
            self.log.delete_before(offset);
        }

        let is_complete = |(position, deadline, _): &mut (usize, i64, DeferredResponse)| {
            *position <= replicated || *deadline <= now.monotonic_ms
        };
        while let Some((position, _, respond)) = self.responses.pop_front_if(is_complete) {
            respond(if position <= replicated { Ok(()) } else { Err(ErrorCode::CoordinatorNotAvailable) });
        }

        let due = self.commands.partition_point(|(position, _)| *position <= replicated);
        self.commands.drain(..due).map(|(_, command)| command).collect()
    }
}
