//! Truncates the copy to match the original, and fills it.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use ottla_common::clock::Millis;
use ottla_common::fault_injection::{Invariant, is_enforced};
use ottla_log::{AppendError, Log, LogError, Offset, ReadError, Slice, TimestampMs};
use tracing::{error, warn};

use super::progress::{Facts, Next, Why};
use super::{Move, Work};
use crate::partition::replica_manager::checkpoints::Kind;
use crate::partition::{LogDirectory, ReplicaManager};
use crate::storage::Writer;

/// Backoff while a directory is offline or full.
const LONG_MS: i64 = 1_000;

/// The outcome of one step of a move.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::partition::replica_manager) enum Step {
    /// Run the next step immediately.
    Goes,
    /// Run the next step after this many milliseconds.
    Rest(i64),
    /// The move has ended.
    Done,
}

#[derive(Debug)]
pub(super) enum Fault {
    /// An error in the original's files.
    Source(LogError),
    /// An error in the copy's files.
    Target(LogError),
    /// The copy rejected a batch from the original as invalid.
    Refused(AppendError),
    /// Only the reserved space is left on the target disk.
    NoRoom,
    /// A checkpoint cannot be written now.
    Unnoted,
}

impl Fault {
    fn is_no_room(&self) -> bool {
        match self {
            Self::NoRoom => true,
            Self::Target(error) => error.is_no_space(),
            _ => false,
        }
    }
}

impl ReplicaManager {
    /// Runs one step of a claimed move, then releases the claim. Blocks on disk I/O.
    pub(in crate::partition::replica_manager) fn advance(
        &self,
        moving: &Arc<Move>,
        now: TimestampMs,
        at: Millis,
    ) {
        if let Step::Rest(ms) = self.step(moving, now, at) {
            // Measure the backoff from the end of the step, which may have been slow.
            moving.rests_until.store(self.context().now().plus(ms).0, Ordering::Release);
        }
        moving.taken.store(false, Ordering::Release);
    }

    /// Runs one step of a move. Blocks on disk I/O.
    pub(in crate::partition::replica_manager) fn step(
        &self,
        moving: &Arc<Move>,
        now: TimestampMs,
        at: Millis,
    ) -> Step {
        let mut state = moving.work.lock();
        if state.copy.is_none() {
            return Step::Done;
        }
        if !moving.is_possible() || moving.failed.load(Ordering::Acquire) {
            return Step::Rest(LONG_MS);
        }

        let next = state.progress.next(&self.facts(moving, &state, at));
        let result = match next {
            Next::Fit => self.fit(moving, &mut state, now),
            Next::Copy => self.copy_piece(moving, &mut state, now, at),
            Next::Ask => {
                state.progress.ask();
                self.ask(moving)
            }
            Next::Swap => self.swap(moving, &mut state, now),
            Next::Rest(reason) => Ok(self.rest(moving, &mut state, reason)),
        };

        if let Some(copy) = &state.copy {
            moving.metrics.note(copy);
        }
        let is_full = matches!(&result, Err(error) if error.is_no_room());
        moving.waits_for_room.store(is_full, Ordering::Release);

        result.unwrap_or_else(|error| {
            if judge(moving, error) {
                self.moves.counts.failed();
            }
            Step::Rest(LONG_MS)
        })
    }

    fn facts(&self, moving: &Move, state: &Work, at: Millis) -> Facts {
        let end = state.copy.as_ref().map_or(Offset::ZERO, Log::end_offset);
        Facts {
            cut: is_enforced(Invariant::Fit) && moving.partition.outdates_copy(),
            behind: end < moving.partition.log_end_offset(),
            throttled: self.context().quotas.moves.is_exceeded(at),
            noted: moving.noted.load(Ordering::Acquire) || !is_enforced(Invariant::TellController),
            cleaned: moving.partition.is_being_cleaned(),
        }
    }

    #[expect(clippy::unnecessary_wraps, reason = "a step like the others")]
    fn ask(&self, moving: &Move) -> Result<Step, Fault> {
        moving.asked.store(true, Ordering::Release);
        self.moves.placements.notify_one();
        Ok(Step::Goes)
    }

    fn rest(&self, moving: &Move, state: &mut Work, reason: Why) -> Step {
        let (backoff_ms, should_resend) = state.progress.rest(reason);
        if should_resend && moving.asked.load(Ordering::Acquire) {
            self.moves.placements.notify_one();
        }
        Step::Rest(backoff_ms)
    }

    /// Truncates the copy to its common prefix with the original, and checkpoints the truncation.
    fn fit(&self, moving: &Move, state: &mut Work, now: TimestampMs) -> Result<Step, Fault> {
        let Some(copy) = state.copy.as_mut() else { return Ok(Step::Done) };
        if let Some(offset) = moving.partition.misfit(copy) {
            state.unnoted_cut = true;
            state.progress.fitted(false);
            let original = moving.partition.look(|log| (log.config().clone(), log.remote_prefix()));
            let Some((config, prefix)) = original else { return Ok(Step::Rest(LONG_MS)) };

            copy.update_config(config);
            match prefix.map_err(Fault::Source)?.filter(|remote| offset <= remote.offsets.end) {
                Some(prefix) => copy.restart_after(&prefix, now).map_err(Fault::Target)?,
                None => copy.cut_to(offset, now).map_err(Fault::Target)?,
            }
            moving.metrics.note(copy);
        }

        if state.unnoted_cut {
            let results = [Kind::RecoveryPoint, Kind::HighWatermark]
                .map(|kind| self.checkpoint_in(&moving.target, kind));
            results.into_iter().collect::<Result<(), _>>().map_err(|_| Fault::Unnoted)?;
            state.unnoted_cut = false;
        }

        state.progress.fitted(true);
        Ok(Step::Goes)
    }

    fn copy_piece(
        &self,
        moving: &Move,
        state: &mut Work,
        now: TimestampMs,
        at: Millis,
    ) -> Result<Step, Fault> {
        let Some(copy) = state.copy.as_mut() else { return Ok(Step::Done) };
        let from = copy.end_offset();
        let read = moving.partition.look(|original| {
            let slice = original.read(from, self.context().piece, original.end_offset(), true);
            slice.map(|slice| (slice, original.start_offset(), original.end_offset()))
        });

        let Some(read) = read else { return Ok(Step::Rest(LONG_MS)) };
        let (slice, start, end) = match read {
            Err(ReadError::OffsetOutOfRange { .. }) => {
                state.progress.fitted(false);
                return Ok(Step::Goes);
            }
            other => other.map_err(source)?,
        };

        let reached_end = slice.next_offset >= end;
        let bytes = append(copy, &moving.target, slice, now)?;
        self.context().quotas.moves.record(bytes, at);
        self.moves.counts.copied(bytes);

        copy.advance_start_offset(start.min(copy.end_offset())).map_err(Fault::Target)?;
        copy.drop_below_start(now).map_err(Fault::Target)?;
        copy.purge(now).map_err(Fault::Target)?;
        if copy.should_flush(now) {
            copy.flush(now).map_err(Fault::Target)?;
        }

        Ok(if state.progress.copied(reached_end) { Step::Goes } else { Step::Rest(10) })
    }
}

/// Appends a slice of the original to the copy, and returns its size in bytes.
pub(super) fn append(
    copy: &mut Log,
    target: &LogDirectory,
    slice: Slice,
    now: TimestampMs,
) -> Result<usize, Fault> {
    let first = slice.first_offset;
    let dir = copy.dir().to_owned();
    let bytes = slice
        .records
        .read()
        .map_err(|error| Fault::Source(LogError::Io { action: "read", path: dir, source: error }))?;

    if bytes.is_empty() {
        return Ok(0);
    }
    if !target.file_system().take(bytes.len(), Writer::Client) {
        return Err(Fault::NoRoom);
    }

    // The log start offset is inside the first batch.
    if first < copy.end_offset() && copy.start_offset() == copy.end_offset() {
        copy.truncate_fully_and_start_at(first, now).map_err(Fault::Target)?;
    }

    let size = bytes.len();
    match copy.append_as_follower(bytes, now) {
        Ok(_) => Ok(size),
        Err(AppendError::Log(error)) => Err(Fault::Target(error)),
        Err(other) => Err(Fault::Refused(other)),
    }
}

pub(super) fn source(error: ReadError) -> Fault {
    match error {
        ReadError::Log(error) => Fault::Source(error),
        other => Fault::Source(LogError::Corrupt { path: PathBuf::new(), reason: other.to_string() }),
    }
}

/// Handles a failed step. A full disk is temporary, and any other disk error takes its directory offline.
/// Returns whether this error has permanently stalled the move.
fn judge(moving: &Move, failure: Fault) -> bool {
    let name = moving.partition.name();
    match failure {
        // The copy's files are left for the next startup to recover.
        Fault::Target(error) => moving.target.judge(name, &error),
        // One corrupt batch must not take the whole directory offline.
        Fault::Source(error @ LogError::Corrupt { .. }) => return give_up(moving, &error.to_string()),
        Fault::Source(error) => moving.partition.judge(&error),
        Fault::Refused(error) => return give_up(moving, &error.to_string()),
        Fault::NoRoom => {
            warn!(
                partition = %name, to = %moving.target.path().display(),
                "log directory move paused: the target disk is full; it resumes when space is freed"
            );
        }
        Fault::Unnoted => {
            warn!(partition = %name, "log directory move paused: failed to write checkpoint files; \
                 retrying. Check the disk's free space");
        }
    }
    false
}

fn give_up(moving: &Move, reason: &str) -> bool {
    error!(
        partition = %moving.partition.name(), reason,
        "log directory move stalled: failed to copy the log (see \
         docs/operations/disks.md#move-partitions-between-disks)"
    );
    !moving.failed.swap(true, Ordering::AcqRel)
}
