//! Waiting for replication. An acks=all produce waits for the high watermark, and DeleteRecords for the low
//! watermark. With acks=0 or 1, a batch waits only during a leadership handover.

use ottla_common::fault_injection::{Invariant, is_enforced};
use ottla_log::{LeaderEpoch, LogAppendInfo, Offset};
use tokio::sync::watch;

use super::Partition;
use super::leadership::EpochsLed;
use crate::partition::{PartitionError, ProduceError};

/// Publishes a partition's commit progress to waiting requests.
#[derive(Debug)]
pub(super) struct CommitWatch(watch::Sender<CommitState>);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct CommitState {
    high_watermark: Offset,
    epochs_led: EpochsLed,
    /// The directory has not failed.
    is_alive: bool,
}

impl CommitWatch {
    pub(super) fn new(high_watermark: Offset, epochs_led: EpochsLed) -> Self {
        Self(watch::Sender::new(CommitState { high_watermark, epochs_led, is_alive: true }))
    }
}

impl CommitState {
    /// Whether the records below `offset` that were appended under `epoch` are committed.
    fn is_committed(&self, epoch: i32, offset: Offset) -> bool {
        self.epochs_led.contains(epoch) && self.high_watermark >= offset
    }

    /// Whether waiting is pointless: this broker has lost the leadership under `epoch`, or its disk has
    /// failed.
    fn has_lost_leadership(&self, epoch: i32) -> bool {
        !self.epochs_led.contains(epoch) || !self.is_alive
    }
}

impl Partition {
    /// Whether the batch is already committed because this is the only replica. Otherwise the caller must
    /// wait.
    pub fn is_committed_as_sole_replica(&self, appended: &LogAppendInfo) -> bool {
        let leadership = self.leadership_state.leadership();
        leadership.is_sole_replica()
            && leadership.epoch == appended.leader_epoch.0
            && self.high_watermark() > appended.last_offset
    }

    /// Whether this broker has been the leader continuously since `epoch`.
    pub fn leads_since(&self, epoch: i32) -> bool {
        self.leadership_state.leadership().is_leader && self.commits.0.borrow().epochs_led.contains(epoch)
    }

    /// The high watermark for records appended under `epoch`. Returns `None` once another broker may have
    /// led, because those offsets may then hold different records.
    pub fn high_watermark_in_epoch(&self, epoch: LeaderEpoch) -> Option<Offset> {
        let committed = *self.commits.0.borrow();
        let is_valid = committed.epochs_led.contains(epoch.0) || !is_enforced(Invariant::CheckLeaderEpoch);
        is_valid.then_some(committed.high_watermark)
    }

    /// Waits until the high watermark reaches `offset` in the current leader epoch.
    #[cfg(test)]
    pub(crate) async fn wait_committed(&self, offset: Offset) -> Result<(), ProduceError> {
        let epoch = self.leadership_state.leadership().epoch;
        self.wait_committed_in_epoch(LeaderEpoch(epoch), offset).await
    }

    /// Waits until the records below `offset` that were appended under `epoch` are committed.
    ///
    /// # Errors
    /// The leader changed, the partition was removed, its directory failed, or the ISR has shrunk below
    /// `min.insync.replicas`.
    pub async fn wait_committed_in_epoch(
        &self,
        epoch: LeaderEpoch,
        offset: Offset,
    ) -> Result<(), ProduceError> {
        let mut committed = self.commits.0.subscribe();
        let is_done =
            |state: &CommitState| state.is_committed(epoch.0, offset) || state.has_lost_leadership(epoch.0);
        match committed.wait_for(is_done).await {
            Ok(current) if current.is_committed(epoch.0, offset) => {}
            _ if self.log.is_offline() => return Err(ProduceError::Offline),
            _ => return Err(ProduceError::NotLeader),
        }

        if self.leadership_state.leadership().is_sole_replica() || self.has_enough_in_sync() {
            Ok(())
        } else {
            Err(ProduceError::NotEnoughReplicasAfterAppend)
        }
    }

    /// Whether a batch with acks=0 or 1 can be acknowledged now: this broker still leads, and the controller
    /// cannot have elected another leader because of a disk stall or shutdown.
    pub fn is_acknowledgeable(&self, appended: &LogAppendInfo) -> bool {
        // Check the handover first, because it completes only after the new leadership is applied.
        let is_in_doubt = self.log.directory().is_handover_pending() && !self.leader_candidates().is_empty();
        !is_in_doubt && self.still_leads(appended.leader_epoch)
    }

    /// Waits until the batch [is acknowledgeable](Self::is_acknowledgeable) or committed. A committed batch
    /// is on every replica that can become leader, so producers continue even if no controller is reachable.
    ///
    /// # Errors
    /// Another broker has taken over, the partition is gone, or its directory failed.
    pub async fn wait_acknowledgeable(&self, appended: &LogAppendInfo) -> Result<(), ProduceError> {
        let epoch = appended.leader_epoch;
        let end = Offset(appended.last_offset.0 + 1);
        let mut changes = self.commits.0.subscribe();
        loop {
            let committed = *changes.borrow_and_update();
            if committed.is_committed(epoch.0, end) || self.is_acknowledgeable(appended) {
                return Ok(());
            }

            if self.log.is_offline() {
                return Err(ProduceError::Offline);
            }
            if !self.still_leads(epoch) || changes.changed().await.is_err() {
                return Err(ProduceError::NotLeader);
            }
        }
    }

    /// Unlike [`Self::leads_since`], this takes no lock, and is current before waiters are woken.
    fn still_leads(&self, epoch: LeaderEpoch) -> bool {
        self.leadership_state.leadership().is_leader && self.leadership_state.epochs_led().contains(epoch.0)
    }

    /// Waits until the log start offset of every live replica reaches `offset`. Returns the low watermark.
    ///
    /// # Errors
    /// The partition has another leader or is gone, or its directory failed.
    pub async fn wait_low_watermark(&self, offset: Offset) -> Result<Offset, PartitionError> {
        let epoch = self.leadership_state.leadership().epoch;
        let mut committed = self.commits.0.subscribe();
        let reached = || self.low_watermark().filter(|low| *low >= offset);
        let is_done = |state: &CommitState| reached().is_some() || state.has_lost_leadership(epoch);
        let kept_leadership =
            committed.wait_for(is_done).await.is_ok_and(|state| state.epochs_led.contains(epoch));

        self.check_leader(-1)?;
        reached().filter(|_| kept_leadership).ok_or(PartitionError::NotLeader)
    }

    /// Publishes the commit state and wakes the waiters. The high watermark is read under the channel's lock.
    /// Otherwise a thread could overwrite a newer value that another thread has just published.
    pub(super) fn publish_commit_state(&self) {
        self.context.due_work.mark_high_watermarks_dirty();
        self.commits.0.send_modify(|committed| {
            *committed = CommitState {
                high_watermark: self.high_watermark(),
                epochs_led: self.leadership_state.epochs_led(),
                is_alive: !self.log.is_offline(),
            };
        });
    }
}
