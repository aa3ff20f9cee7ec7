//! Appending as the leader, and deleting records.

use std::sync::Arc;

use bytes::Bytes;
use ottla_common::transaction::Guard;
use ottla_log::{AppendError, Appended, LeaderEpoch, Log, Offset, Origin, Standing, TimestampMs};
use ottla_wire::batch::BatchHeader;

use super::{Leadership, Partition};
use crate::blocking;
use crate::partition::{PartitionError, ProduceError, has_tiering_state};
use crate::storage::Writer;

/// `acks` of a produce request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RequiredAcks {
    /// 0: no response.
    None,
    /// 1: the leader's log.
    Leader,
    /// -1: all replicas in sync.
    All,
}

/// What entitles a batch to begin or end a transaction.
#[derive(Clone, Copy)]
pub(super) enum Claim<'a> {
    /// The caller knows.
    Standing(Standing),
    /// This guard, if it still holds when the log is locked.
    Guard(Guard),
    /// A marker, if `is_current` accepts the leader epoch when the log is locked.
    Marker { standing: Standing, is_current: &'a dyn Fn(i32) -> bool },
}

impl Partition {
    /// Appends one produce request's records as the leader. With [`RequiredAcks::All`] the caller waits with
    /// [`Partition::wait_committed_under`] afterwards. A page-cache write: short, but not for a task that
    /// must never block. It verifies no transaction: see [`Partition::append_verified`].
    ///
    /// # Errors
    /// Nothing was written then, unless the broker lost the leadership during the write.
    pub fn append(
        self: &Arc<Self>,
        records: Bytes,
        origin: Origin,
        acks: RequiredAcks,
        now: TimestampMs,
    ) -> Result<Appended, ProduceError> {
        self.append_claiming(records, origin, acks, Claim::Standing(Standing::Trusted), now)
    }

    pub(super) fn append_claiming(
        self: &Arc<Self>,
        records: Bytes,
        origin: Origin,
        acks: RequiredAcks,
        claim: Claim,
        now: TimestampMs,
    ) -> Result<Appended, ProduceError> {
        if !self.leadership_state.leadership().here && !self.log.is_offline() {
            // Without the lock: a follower that cuts the log holds it for long.
            return Err(ProduceError::NotLeader);
        }
        let directory = self.log.directory();
        let _tracked = directory.stalls().track_append();
        let mut log = self.log.write();
        let header = BatchHeader::parse(&records).ok();
        let standing = self.standing(claim, header.as_ref())?;
        let batch = header.filter(|_| origin == Origin::Client);
        let leader_epoch = self.leadership_state.leadership().epoch;
        if let Some(batch) = &batch {
            self.refusals.lock().check(batch, leader_epoch, now)?;
        }
        let outcome = self.append_in_turn(log.as_mut(), records, origin, acks, standing, now);
        if let Some(header) = header.filter(BatchHeader::is_transactional)
            && let (Ok(Appended { duplicate: false, .. }), Some(log)) = (&outcome, log.as_mut())
        {
            self.guards.lock().appended(&header);
            log.forget_replicated(self.high_watermark());
        }
        if let Some(batch) = &batch {
            let mut refusals = self.refusals.lock();
            if outcome.is_err() || !refusals.is_empty() {
                refusals.note(batch, &outcome, leader_epoch, now);
            }
        }
        // The write may have blocked until another broker took over. Only acks=all would notice later.
        if acks == RequiredAcks::Leader && (!self.leadership_state.leadership().here || self.is_handed_over())
        {
            return outcome.and(Err(ProduceError::NotLeader));
        }
        outcome
    }

    /// Runs an append that the broker itself retries, so it fails instead of waiting for a stalled disk.
    ///
    /// # Errors
    /// The append's own, or the disk is stalled.
    pub async fn append_unless_stalled(
        self: &Arc<Self>,
        append: impl FnOnce(&Arc<Self>) -> Result<Appended, ProduceError> + Send + 'static,
    ) -> Result<Appended, ProduceError> {
        if self.is_stalled() {
            return Err(if self.leadership().here { ProduceError::Stalled } else { ProduceError::NotLeader });
        }
        let directory = self.directory();
        let _permit = directory.write_permit(false, || true).await.ok_or(ProduceError::Stalled)?;
        if !self.context.has_several_disks() {
            return self.context.run_coordinator_appends(|| append(self));
        }
        // The calling task may be a coordinator whose own log is on another disk.
        let partition = Arc::clone(self);
        blocking::permitted(move || append(&partition)).await.unwrap_or(Err(ProduceError::NotLeader))
    }

    /// Rejects a client's batch because the disk is stalled. The producer's later batches are rejected too,
    /// until it resends this one.
    pub fn reject_stalled(&self, records: &Bytes, now: TimestampMs) -> ProduceError {
        let leadership = self.leadership_state.leadership();
        if !leadership.here {
            return ProduceError::NotLeader;
        }
        if let Ok(batch) = BatchHeader::parse(records) {
            self.refusals.lock().note(&batch, &Err::<(), _>(ProduceError::Stalled), leadership.epoch, now);
        }
        ProduceError::Stalled
    }

    fn standing(&self, claim: Claim, batch: Option<&BatchHeader>) -> Result<Standing, ProduceError> {
        match (claim, batch) {
            (Claim::Standing(standing), _) => Ok(standing),
            (Claim::Marker { standing, is_current }, _) => {
                is_current(self.leadership_state.leadership().epoch)
                    .then_some(standing)
                    .ok_or(ProduceError::NotLeader)
            }
            // Another broker has led meanwhile. That is not the producer's fault: it is to try again.
            (Claim::Guard(guard), _) if !self.leadership_state.epochs_led().contains(guard.leader_epoch) => {
                Err(ProduceError::NotLeader)
            }
            (Claim::Guard(guard), Some(batch)) => Ok(self.guards.lock().standing(batch.producer_id, guard)),
            (Claim::Guard(_), None) => Ok(Standing::Unverified),
        }
    }

    fn append_in_turn(
        self: &Arc<Self>,
        log: Option<&mut Log>,
        records: Bytes,
        origin: Origin,
        acks: RequiredAcks,
        standing: Standing,
        now: TimestampMs,
    ) -> Result<Appended, ProduceError> {
        let leadership = self.leadership_state.leadership();
        self.check_may_append(&leadership, acks)?;
        let log = log.ok_or(ProduceError::NotLeader)?;
        self.take_room(records.len(), origin)?;
        let epoch = LeaderEpoch(leadership.epoch);
        let mut appended = log
            .append_with_standing(records, epoch, origin, standing, now)
            .inspect_err(|error| self.judge_append(error))
            .map_err(ProduceError::Append)?;
        if appended.duplicate {
            // The log has it, whoever appended it: it counts under this epoch.
            appended.leader_epoch = epoch;
        } else {
            self.log.directory().stalls().record_progress();
            self.advance(log, appended.size);
            if log.should_flush(now) {
                self.flush_soon();
            }
        }
        Ok(appended)
    }

    pub(super) fn check_may_append(
        &self,
        leadership: &Leadership,
        acks: RequiredAcks,
    ) -> Result<(), ProduceError> {
        if self.log.is_offline() {
            return Err(ProduceError::Offline);
        }
        if !leadership.here {
            return Err(ProduceError::NotLeader);
        }
        if acks == RequiredAcks::All {
            let (isr, min) = self.in_sync(leadership);
            if isr < min {
                return Err(ProduceError::NotEnoughReplicas { isr, min });
            }
        }
        Ok(())
    }

    /// Takes room for `bytes` on the disk. A log whose cut is not noted yet has none.
    fn take_room(&self, bytes: usize, origin: Origin) -> Result<(), ProduceError> {
        let is_client = origin == Origin::Client && !has_tiering_state(&self.name.topic);
        let writer = if is_client { Writer::Client } else { Writer::Coordinator };
        let directory = self.log.directory();
        let file_system = directory.file_system();
        if self.pending_truncation.unnoted().is_some() || !file_system.take(bytes, writer) {
            return Err(ProduceError::NoSpace { reserve: file_system.reserve() });
        }
        Ok(())
    }

    pub(super) fn judge_append(&self, error: &AppendError) {
        if let AppendError::Log(error) = error {
            self.judge(error);
        }
    }

    /// Hides the records below `before`, or all that are committed; returns the log start. The caller writes
    /// the checkpoint of log starts then.
    ///
    /// # Errors
    /// This broker does not lead, the topic is only compacted, or the offset is not in `0..=` the high
    /// watermark.
    pub fn delete_records(&self, before: Option<Offset>) -> Result<Offset, PartitionError> {
        let directory = self.log.directory();
        let _tracked = directory.stalls().track_append();
        let mut guard = self.log.write();
        self.check_leader(-1)?;
        let log = guard.as_mut().ok_or(PartitionError::NotLeader)?;
        let config = log.config();
        if config.compact && !config.delete {
            return Err(PartitionError::Compacted);
        }
        let high_watermark = self.high_watermark();
        let before = before.unwrap_or(high_watermark);
        if before < Offset::ZERO || before > high_watermark {
            return Err(PartitionError::OffsetOutOfRange(before));
        }
        log.advance_start_offset(before).inspect_err(|error| self.judge(error))?;
        self.advance(log, 0);
        Ok(log.start_offset())
    }
}
