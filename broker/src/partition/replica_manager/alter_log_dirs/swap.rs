//! The last step of a move between log directories: the copy (Kafka's future replica) replaces the original
//! log.

use std::path::PathBuf;
use std::sync::Arc;

use ottla_common::fault_injection::{Invariant, is_enforced};
use ottla_log::{Log, LogError, Offset, TimestampMs};
use tracing::{error, info};

use super::copy::{MoveOutcome, StepError, append, source_error};
use super::{Move, MoveState};
use crate::partition::directory::partition_dir;
use crate::partition::replica_manager::checkpoints::CheckpointKind;
use crate::partition::{LogDirectory, ReplicaManager};

impl ReplicaManager {
    /// Replaces the original with the copy, unless the copy is more than one chunk behind, or the original
    /// was truncated or starts after the copy's end.
    pub(super) fn swap(
        &self,
        moving: &Arc<Move>,
        state: &mut MoveState,
        now: TimestampMs,
    ) -> Result<MoveOutcome, StepError> {
        let Some(copy) = state.copy.as_mut() else { return Ok(MoveOutcome::Done) };
        // Flush before locking the partition, so that little is left to flush under the lock.
        copy.flush(now).map_err(StepError::Target)?;
        moving.metrics.update(copy);

        // Clients may have seen the log start offset, so it must survive the loss of the original's
        // directory.
        if moving.partition.log_start_offset() > Offset::ZERO {
            self.checkpoint_in(&moving.target, CheckpointKind::LogStart)
                .map_err(|_| StepError::CheckpointFailed)?;
        }

        let source = moving.partition.directory();
        let chunk_bytes = self.context().copy_chunk_bytes;
        let Some(original) = exchange(moving, state, chunk_bytes, now)? else {
            return Ok(MoveOutcome::Continue);
        };

        let partition = &moving.partition;
        moving.target.sync_entries();
        source.decrement_partition_count();
        self.moves.all.lock().remove(partition.name());
        partition.pause_cleaning(false);
        self.remove_later(original);
        self.moves.counts.record_completed();
        info!(partition = %partition.name(), to = %moving.target.path().display(), "moved");

        // A pending checkpoint retry for the source directory would no longer find the partition.
        self.checkpoint_truncations_of([Arc::clone(partition)]);
        // Best effort: these writes only drop the original's checkpoint entries a little earlier.
        for kind in [CheckpointKind::RecoveryPoint, CheckpointKind::HighWatermark, CheckpointKind::Cleaner] {
            drop(self.checkpoint_in(&moving.target, kind));
            drop(self.checkpoint_in(&source, kind));
        }
        Ok(MoveOutcome::Done)
    }
}

/// Exchanges the two logs while appends are blocked. Returns the original if they were exchanged.
fn exchange(
    moving: &Move,
    state: &mut MoveState,
    chunk_bytes: usize,
    now: TimestampMs,
) -> Result<Option<Log>, StepError> {
    let Some(copy) = state.copy.take() else { return Ok(None) };
    let partition = &moving.partition;
    let (unused, exchanged) = partition.swap_log(copy, &moving.target, |copy, original| {
        if partition.is_future_log_stale() && is_enforced(Invariant::TruncateFutureLog) {
            return Ok(false);
        }

        let is_ready = prepare(moving, copy, original, chunk_bytes, now)?;
        if is_ready {
            rename(moving, copy, original)?;
        }
        Ok(is_ready)
    });

    if exchanged.as_ref().is_ok_and(|exchanged| *exchanged) {
        return Ok(Some(unused));
    }

    state.copy = Some(unused);
    state.progress.record_chunk(false);
    exchanged.map(|_| None)
}

/// Copies the last batches, and flushes the copy if its recovery point is behind the original's. Returns
/// false if more than one chunk is missing, or if the original starts after the copy's end.
fn prepare(
    moving: &Move,
    copy: &mut Log,
    original: &Log,
    chunk_bytes: usize,
    now: TimestampMs,
) -> Result<bool, StepError> {
    // Records beyond the copy's end were deleted since the last chunk, so the copy must be aligned first.
    if copy.end_offset() < original.local_start_offset() {
        return Ok(false);
    }

    if copy.end_offset() < original.end_offset() && is_enforced(Invariant::AwaitFutureLogCatchUp) {
        let slice = original
            .read(copy.end_offset(), chunk_bytes, original.end_offset(), true)
            .map_err(source_error)?;
        append(copy, &moving.target, slice, now)?;
    }
    if copy.end_offset() != original.end_offset() && is_enforced(Invariant::AwaitFutureLogCatchUp) {
        return Ok(false);
    }

    if copy.recovery_point() < original.recovery_point() {
        copy.flush(now).map_err(StepError::Target)?;
    }
    copy.inherit_state_from(original).map_err(StepError::Target)?;
    // A cleaning that finished during the move did not compact the records that were already copied.
    copy.set_cleaned_up_to(moving.initial_cleaner_offset.min(original.cleaned_up_to()));
    Ok(true)
}

/// Durably renames the original for deletion, and gives its name to the copy. On failure, restores the
/// original's name, or takes its directory offline if that fails too.
fn rename(moving: &Move, copy: &mut Log, original: &mut Log) -> Result<(), StepError> {
    let name = moving.partition.name().to_string();
    let source = moving.partition.directory();
    let old = original.dir().to_owned();
    let deleted = partition_dir::deleted_path(&old, &partition_dir::unique_suffix());

    original.rename(&deleted).map_err(StepError::Source)?;
    let moved = sync(&source)
        .map_err(StepError::Source)
        .and_then(|()| copy.rename(&moving.target.path().join(&name)).map_err(StepError::Target));

    if moved.is_err()
        && let Err(error) = original.rename(&old).and_then(|()| sync(&source))
    {
        error!(
            partition = name, %error,
            "failed to restore the replica's directory name after a failed log directory move; taking the \
             source log directory offline (see docs/operations/disks.md)"
        );
        source.take_offline(&error.to_string());
    }
    moved
}

fn sync(directory: &LogDirectory) -> Result<(), LogError> {
    let path: PathBuf = directory.path().to_owned();
    directory.disk().sync_dir(&path).map_err(|source| LogError::Io { action: "sync", path, source })
}
