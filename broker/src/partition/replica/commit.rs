//! Who waits for acks=all, until the high watermark has passed the batch; and for DeleteRecords, until the
//! low watermark has. With acks=0 or 1, a batch waits only during a handover.

use ottla_common::fault_injection::{Invariant, is_enforced};
use ottla_log::{Appended, LeaderEpoch, Offset};
use tokio::sync::watch;

use super::Partition;
use super::leadership::EpochsLed;
use crate::partition::{PartitionError, ProduceError};

/// How far a partition is committed, for those who wait for that.
#[derive(Debug)]
pub(super) struct Commits(watch::Sender<Committed>);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Committed {
    high_watermark: Offset,
    led: EpochsLed,
    /// The directory has not failed.
    is_alive: bool,
}

impl Commits {
    pub(super) fn new(high_watermark: Offset, led: EpochsLed) -> Self {
        Self(watch::Sender::new(Committed { high_watermark, led, is_alive: true }))
    }
}

impl Committed {
    /// Whether what was appended under `epoch` is safe below `offset`.
    fn has(&self, epoch: i32, offset: Offset) -> bool {
        self.led.contains(epoch) && self.high_watermark >= offset
    }

    /// Whether waiting is pointless: this broker has lost the leadership under `epoch`, or its disk has
    /// failed.
    fn is_over(&self, epoch: i32) -> bool {
        !self.led.contains(epoch) || !self.is_alive
    }
}

impl Partition {
    /// Whether what was appended is safe already, because there is no other replica. Otherwise the caller has
    /// to wait.
    pub fn is_committed_alone(&self, appended: &Appended) -> bool {
        let leadership = self.leadership_state.leadership();
        leadership.is_alone()
            && leadership.epoch == appended.leader_epoch.0
            && self.high_watermark() > appended.last_offset
    }

    /// Whether this broker leads, and has since the epoch with no other leader in between.
    pub fn leads_since(&self, epoch: i32) -> bool {
        self.leadership_state.leadership().here && self.commits.0.borrow().led.contains(epoch)
    }

    /// The high watermark for what was appended under `epoch`: `None` once another broker may have led,
    /// when something else may be at these offsets.
    pub fn committed_under(&self, epoch: LeaderEpoch) -> Option<Offset> {
        let committed = *self.commits.0.borrow();
        let counts = committed.led.contains(epoch.0) || !is_enforced(Invariant::AskForEpoch);
        counts.then_some(committed.high_watermark)
    }

    /// Waits until the high watermark is at or above `offset`, under the epoch of now.
    #[cfg(test)]
    pub(crate) async fn wait_committed(&self, offset: Offset) -> Result<(), ProduceError> {
        let epoch = self.leadership_state.leadership().epoch;
        self.wait_committed_under(LeaderEpoch(epoch), offset).await
    }

    /// Waits until what was appended under `epoch`, below `offset`, is safe.
    ///
    /// # Errors
    /// The partition has another leader, or had one meanwhile, or is gone, or its directory failed; or fewer
    /// replicas are in sync by then than must be.
    pub async fn wait_committed_under(&self, epoch: LeaderEpoch, offset: Offset) -> Result<(), ProduceError> {
        let mut committed = self.commits.0.subscribe();
        let decided = |now: &Committed| now.has(epoch.0, offset) || now.is_over(epoch.0);
        match committed.wait_for(decided).await {
            Ok(now) if now.has(epoch.0, offset) => {}
            _ if self.log.is_offline() => return Err(ProduceError::Offline),
            _ => return Err(ProduceError::NotLeader),
        }
        if self.leadership_state.leadership().is_alone() || self.has_enough_in_sync() {
            Ok(())
        } else {
            Err(ProduceError::NotEnoughReplicasAfterAppend)
        }
    }

    /// Whether a batch with acks=0 or 1 needs no wait: this broker still leads, and no stall report or
    /// shutdown can have changed that.
    pub fn is_acknowledgeable(&self, appended: &Appended) -> bool {
        // In this order, because a handover settles after the new leadership is applied.
        let is_in_doubt =
            self.log.directory().is_handover_pending() && !self.possible_successors().is_empty();
        !is_in_doubt && self.still_leads(appended.leader_epoch)
    }

    /// Waits until the batch [is acknowledgeable](Self::is_acknowledgeable) or committed. Every possible
    /// successor has a committed batch, so producers go on even if no controller is reachable.
    ///
    /// # Errors
    /// Another broker has taken over, the partition is gone, or its directory failed.
    pub async fn wait_acknowledgeable(&self, appended: &Appended) -> Result<(), ProduceError> {
        let epoch = appended.leader_epoch;
        let end = Offset(appended.last_offset.0 + 1);
        let mut changes = self.commits.0.subscribe();
        loop {
            let committed = *changes.borrow_and_update();
            if committed.has(epoch.0, end) || self.is_acknowledgeable(appended) {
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
        self.leadership_state.leadership().here && self.leadership_state.epochs_led().contains(epoch.0)
    }

    /// Waits until all replicas that live begin at `offset` or above; returns where the last of them does.
    ///
    /// # Errors
    /// The partition has another leader or is gone, or its directory failed.
    pub async fn wait_low_watermark(&self, offset: Offset) -> Result<Offset, PartitionError> {
        let epoch = self.leadership_state.leadership().epoch;
        let mut committed = self.commits.0.subscribe();
        let reached = || self.low_watermark().filter(|low| *low >= offset);
        let decided = |now: &Committed| reached().is_some() || now.is_over(epoch);
        let known = committed.wait_for(decided).await.is_ok_and(|now| now.led.contains(epoch));
        self.check_leader(-1)?;
        reached().filter(|_| known).ok_or(PartitionError::NotLeader)
    }

    /// Has those who wait look again. The high watermark is read under the lock of the channel: otherwise one
    /// thread could read it, another could move it and tell of it, and the first would then tell of the old
    /// one last.
    pub(super) fn tell_committed(&self) {
        self.context.due.mark_high_watermarks();
        self.commits.0.send_modify(|committed| {
            *committed = Committed {
                high_watermark: self.high_watermark(),
                led: self.leadership_state.epochs_led(),
                is_alive: !self.log.is_offline(),
            };
        });
    }
}
