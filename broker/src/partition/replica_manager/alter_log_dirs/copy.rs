//! The steps of a move between log directories that truncate the copy (Kafka's future replica) to match the
//! original log, and fill it.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use ottla_common::clock::Millis;
use ottla_common::fault_injection::{Invariant, is_enforced};
use ottla_log::{AppendError, Log, LogError, LogSlice, Offset, ReadError, TimestampMs};
use tracing::{error, warn};

use super::progress::{MoveAction, MoveConditions, WaitReason};
use super::{Move, MoveState};
use crate::partition::replica_manager::checkpoints::CheckpointKind;
use crate::partition::{LogDirectory, ReplicaManager};
use crate::storage::Writer;

/// Backoff while a directory is offline or full.
const ERROR_BACKOFF_MS: i64 = 1_000;

/// The outcome of one step of a move.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::partition::replica_manager) enum MoveOutcome {
    /// Run the next step immediately.
    Continue,
    /// Run the next step after this many milliseconds.
    Backoff(i64),
    /// The move has ended.
    Done,
}

#[derive(Debug)]
pub(super) enum StepError {
    /// An error in the original's files.
    Source(LogError),
    /// An error in the copy's files.
    Target(LogError),
    /// The copy rejected a batch from the original as invalid.
    InvalidBatch(AppendError),
    /// Only the reserved space is left on the target disk.
    NoSpace,
    /// A checkpoint cannot be written now.
    CheckpointFailed,
}

impl StepError {
    fn is_no_space(&self) -> bool {
        match self {
            Self::NoSpace => true,
            Self::Target(error) => error.is_no_space(),
            _ => false,
        }
    }
}

impl ReplicaManager {
    /// Runs one step of a move that this worker has claimed, then releases it to other workers. Blocks on
    /// disk I/O.
    pub(in crate::partition::replica_manager) fn advance_move(
        &self,
        moving: &Arc<Move>,
        now: TimestampMs,
        monotonic_now: Millis,
    ) {
        if let MoveOutcome::Backoff(ms) = self.run_move_step(moving, now, monotonic_now) {
            // Measure the backoff from the end of the step, which may have been slow.
            moving.backoff_until.store(self.context().now().plus(ms).0, Ordering::Release);
        }
        moving.is_claimed.store(false, Ordering::Release);
    }

    /// Runs one step of a move. Blocks on disk I/O.
    pub(in crate::partition::replica_manager) fn run_move_step(
        &self,
        moving: &Arc<Move>,
        now: TimestampMs,
        monotonic_now: Millis,
    ) -> MoveOutcome {
        let mut state = moving.state.lock();
        if state.copy.is_none() {
            return MoveOutcome::Done;
        }
        if !moving.are_dirs_online() || moving.failed.load(Ordering::Acquire) {
            return MoveOutcome::Backoff(ERROR_BACKOFF_MS);
        }

        let next = state.progress.next(&self.move_conditions(moving, &state, monotonic_now));
        let result = match next {
            MoveAction::Align => self.align_copy(moving, &mut state, now),
            MoveAction::Copy => self.copy_chunk(moving, &mut state, now, monotonic_now),
            MoveAction::Assign => {
                state.progress.mark_requested();
                self.request_assignment(moving)
            }
            MoveAction::Swap => self.swap(moving, &mut state, now),
            MoveAction::Wait(reason) => Ok(self.back_off_move(moving, &mut state, reason)),
        };

        if let Some(copy) = &state.copy {
            moving.metrics.update(copy);
        }
        let is_full = matches!(&result, Err(error) if error.is_no_space());
        moving.is_waiting_for_space.store(is_full, Ordering::Release);

        result.unwrap_or_else(|error| {
            if handle_step_error(moving, error) {
                self.moves.counts.record_failed();
            }
            MoveOutcome::Backoff(ERROR_BACKOFF_MS)
        })
    }

    fn move_conditions(&self, moving: &Move, state: &MoveState, monotonic_now: Millis) -> MoveConditions {
        let end = state.copy.as_ref().map_or(Offset::ZERO, Log::end_offset);
        MoveConditions {
            truncated: is_enforced(Invariant::TruncateFutureLog) && moving.partition.is_future_log_stale(),
            behind: end < moving.partition.log_end_offset(),
            throttled: self.context().quotas.moves.is_exceeded(monotonic_now),
            confirmed: moving.is_confirmed.load(Ordering::Acquire)
                || !is_enforced(Invariant::NotifyController),
            cleaning: moving.partition.is_being_cleaned(),
            has_unverified_gap: moving.partition.has_unverified_gap(),
        }
    }

    #[expect(clippy::unnecessary_wraps, reason = "all steps have the same return type")]
    fn request_assignment(&self, moving: &Move) -> Result<MoveOutcome, StepError> {
        moving.is_requested.store(true, Ordering::Release);
        self.moves.assignments_changed.notify_one();
        Ok(MoveOutcome::Continue)
    }

    fn back_off_move(&self, moving: &Move, state: &mut MoveState, reason: WaitReason) -> MoveOutcome {
        let (backoff_ms, should_resend) = state.progress.next_backoff(reason);
        if should_resend && moving.is_requested.load(Ordering::Acquire) {
            self.moves.assignments_changed.notify_one();
        }
        MoveOutcome::Backoff(backoff_ms)
    }

    /// Truncates the copy to its common prefix with the original, and checkpoints the truncation.
    fn align_copy(
        &self,
        moving: &Move,
        state: &mut MoveState,
        now: TimestampMs,
    ) -> Result<MoveOutcome, StepError> {
        let Some(copy) = state.copy.as_mut() else { return Ok(MoveOutcome::Done) };
        if let Some(offset) = moving.partition.future_log_divergence(copy) {
            state.needs_checkpoint = true;
            state.progress.set_aligned(false);
            let original = moving.partition.read_log(|log| (log.config().clone(), log.remote_prefix()));
            let Some((config, prefix)) = original else { return Ok(MoveOutcome::Backoff(ERROR_BACKOFF_MS)) };

            copy.update_config(config);
            match prefix.map_err(StepError::Source)?.filter(|remote| offset <= remote.offsets.end) {
                Some(prefix) => copy.reset_to_remote_prefix(&prefix, now).map_err(StepError::Target)?,
                None => copy.truncate_or_reset_to(offset, now).map_err(StepError::Target)?,
            }
            moving.metrics.update(copy);
        }

        if state.needs_checkpoint {
            let results = [CheckpointKind::RecoveryPoint, CheckpointKind::HighWatermark]
                .map(|kind| self.checkpoint_in(&moving.target, kind));
            results.into_iter().collect::<Result<(), _>>().map_err(|_| StepError::CheckpointFailed)?;
            state.needs_checkpoint = false;
        }

        state.progress.set_aligned(true);
        Ok(MoveOutcome::Continue)
    }

    fn copy_chunk(
        &self,
        moving: &Move,
        state: &mut MoveState,
        now: TimestampMs,
        monotonic_now: Millis,
    ) -> Result<MoveOutcome, StepError> {
        let Some(copy) = state.copy.as_mut() else { return Ok(MoveOutcome::Done) };
        let from = copy.end_offset();
        let read = moving.partition.read_log(|original| {
            let slice = original.read(from, self.context().copy_chunk_bytes, original.end_offset(), true);
            slice.map(|slice| (slice, original.start_offset(), original.end_offset()))
        });

        let Some(read) = read else { return Ok(MoveOutcome::Backoff(ERROR_BACKOFF_MS)) };
        let (slice, start, end) = match read {
            Err(ReadError::OffsetOutOfRange { .. }) => {
                state.progress.set_aligned(false);
                return Ok(MoveOutcome::Continue);
            }
            other => other.map_err(source_error)?,
        };

        let reached_end = slice.next_offset >= end;
        let bytes = append(copy, &moving.target, slice, now)?;
        self.context().quotas.moves.record(bytes, monotonic_now);
        self.moves.counts.record_copied(bytes);

        copy.advance_start_offset(start.min(copy.end_offset())).map_err(StepError::Target)?;
        copy.drop_below_start(now).map_err(StepError::Target)?;
        copy.purge(monotonic_now.0).map_err(StepError::Target)?;
        if copy.should_flush(now) {
            copy.flush(now).map_err(StepError::Target)?;
        }

        Ok(if state.progress.record_chunk(reached_end) {
            MoveOutcome::Continue
        } else {
            MoveOutcome::Backoff(10)
        })
    }
}

/// Appends a slice of the original to the copy, and returns its size in bytes.
pub(super) fn append(
    copy: &mut Log,
    target: &LogDirectory,
    slice: LogSlice,
    now: TimestampMs,
) -> Result<usize, StepError> {
    let first = slice.first_offset;
    let dir = copy.dir().to_owned();
    let bytes = slice
        .records
        .read()
        .map_err(|error| StepError::Source(LogError::Io { action: "read", path: dir, source: error }))?;

    if bytes.is_empty() {
        return Ok(0);
    }
    if !target.file_system().try_consume(bytes.len(), Writer::Client) {
        return Err(StepError::NoSpace);
    }

    // The log start offset is inside the first batch.
    if first < copy.end_offset() && copy.start_offset() == copy.end_offset() {
        copy.truncate_fully_and_start_at(first, now).map_err(StepError::Target)?;
    }

    let size = bytes.len();
    match copy.append_as_follower(bytes, now) {
        Ok(_) => Ok(size),
        Err(AppendError::Log(error)) => Err(StepError::Target(error)),
        Err(other) => Err(StepError::InvalidBatch(other)),
    }
}

pub(super) fn source_error(error: ReadError) -> StepError {
    match error {
        ReadError::Log(error) => StepError::Source(error),
        other => StepError::Source(LogError::Corrupt { path: PathBuf::new(), reason: other.to_string() }),
    }
}

/// Handles a failed step. A full disk is temporary, and any other disk error takes its directory offline.
/// Returns whether this error has permanently stalled the move.
fn handle_step_error(moving: &Move, failure: StepError) -> bool {
    let name = moving.partition.name();
    match failure {
        // The copy's files are left for the next startup to recover.
        StepError::Target(error) => moving.target.handle_log_error(name, &error),
        // One corrupt batch must not take the whole directory offline.
        StepError::Source(error @ LogError::Corrupt { .. }) => return stall_move(moving, &error.to_string()),
        StepError::Source(error) => moving.partition.handle_log_error(&error),
        StepError::InvalidBatch(error) => return stall_move(moving, &error.to_string()),
        StepError::NoSpace => {
            warn!(
                partition = %name, to = %moving.target.path().display(),
                "log directory move paused: the target disk is full; it resumes when space is freed"
            );
        }
        StepError::CheckpointFailed => {
            warn!(partition = %name, "log directory move paused: failed to write checkpoint files; \
                 retrying. Check the disk's free space");
        }
    }
    false
}

fn stall_move(moving: &Move, reason: &str) -> bool {
    error!(
        partition = %moving.partition.name(), reason,
        "log directory move stalled: failed to copy the log (see \
         docs/operations/disks.md#move-partitions-between-disks)"
    );
    !moving.failed.swap(true, Ordering::AcqRel)
}
