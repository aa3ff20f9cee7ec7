//! A partition's current leader, and the epoch since which this broker has led it without interruption.

use std::sync::Arc;
use std::sync::atomic::{AtomicI32, Ordering};

use arc_swap::{ArcSwap, Guard};
use ottla_common::fault_injection::{Invariant, is_enforced};
use ottla_log::{Log, Offset};
use ottla_quorum::image::effective_min_isr;

use super::Partition;
use crate::partition::PartitionError;

/// A partition's leader, replicas and replication settings from the metadata image.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Leadership {
    /// The leader's node id, -1 if there is none.
    pub leader: i32,
    /// Whether this broker is the leader.
    pub is_leader: bool,
    /// The leader epoch, which increases with every leader change.
    pub epoch: i32,
    /// Increases with every change to the partition's state.
    pub partition_epoch: i32,
    /// The in-sync replicas.
    pub isr: Vec<i32>,
    /// Replicas outside the ISR that the controller may elect (KIP-966).
    pub elr: Vec<i32>,
    /// All replicas.
    pub replicas: Vec<i32>,
    /// How many of the replicas a reassignment is adding.
    pub adding_replicas: usize,
    /// `min.insync.replicas` of the topic.
    pub min_isr: usize,
    /// Whether records are acknowledged only once they are flushed to disk (`flush.messages` = 1).
    pub durable_acks: bool,
    /// Whether catch-up traffic counts against this broker's replication quotas.
    pub throttled: Throttled,
}

/// The replication quotas that apply to a partition, according to its topic's configuration (KIP-73).
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Throttled {
    /// The leader quota (`leader.replication.throttled.replicas`).
    pub leading: bool,
    /// The follower quota (`follower.replication.throttled.replicas`).
    pub following: bool,
}

impl Leadership {
    /// The minimum ISR size, as the controller computes it.
    pub fn effective_min_isr(&self) -> usize {
        effective_min_isr(self.min_isr, &self.replicas)
    }

    /// The number of replicas as Kafka's metrics count them: without those that a reassignment is adding.
    pub fn replication_factor(&self) -> usize {
        self.replicas.len().saturating_sub(self.adding_replicas)
    }

    /// Whether there is no other replica.
    pub fn is_sole_replica(&self) -> bool {
        self.replicas.len() <= 1
    }

    /// Whether this broker has certainly led from `earlier` until now. A broker can skip metadata images, so
    /// any epoch between the two may have been another leader's.
    pub(super) fn continues(&self, earlier: &Self) -> bool {
        let has_skipped =
            self.epoch > earlier.epoch.saturating_add(1) && is_enforced(Invariant::DetectSkippedEpochs);
        earlier.is_leader && self.is_leader && !has_skipped
    }

    /// The end offset that this replica acknowledges: the log end, or the end of the flushed data.
    pub(super) fn acked_end(&self, log: &Log) -> Offset {
        if self.durable_acks { log.recovery_point() } else { log.end_offset() }
    }
}

/// The current leadership, and the epoch since which this broker has led (on a follower, the current one).
#[derive(Debug)]
pub(super) struct LeadershipState {
    leadership: ArcSwap<Leadership>,
    first_epoch: AtomicI32,
    /// The latest epoch that the new leader has confirmed as ended, even if the local metadata is behind.
    superseded_epoch: AtomicI32,
}

/// The range of epochs, up to the current one, in which this broker has led without interruption. Empty once
/// the partition is closed. On a follower, it holds only the current epoch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct EpochsLed {
    first: i32,
    last: i32,
}

impl EpochsLed {
    pub(super) fn contains(self, epoch: i32) -> bool {
        (self.first..=self.last).contains(&epoch)
    }
}

impl LeadershipState {
    pub(super) fn new(leadership: Leadership) -> Self {
        Self {
            first_epoch: AtomicI32::new(leadership.epoch),
            superseded_epoch: AtomicI32::new(i32::MIN),
            leadership: ArcSwap::from_pointee(leadership),
        }
    }

    pub(super) fn leadership(&self) -> Guard<Arc<Leadership>> {
        self.leadership.load()
    }

    pub(super) fn epochs_led(&self) -> EpochsLed {
        EpochsLed { first: self.first_epoch.load(Ordering::Acquire), last: self.leadership.load().epoch }
    }

    /// Applies the leadership from the current metadata.
    pub(super) fn set(&self, leadership: Leadership) {
        let new = Arc::new(leadership);
        let old = self.leadership.swap(Arc::clone(&new));
        if old != new && !new.continues(&old) {
            self.first_epoch.store(new.epoch, Ordering::Release);
        }
    }

    /// Ends the leadership and empties the range of led epochs.
    pub(super) fn end(&self) {
        self.leadership.rcu(|leadership| Leadership { is_leader: false, ..(**leadership).clone() });
        self.first_epoch.store(i32::MAX, Ordering::Release);
    }
}

impl Partition {
    /// Checks that this broker is the leader in the client's leader epoch. An epoch of -1 is not checked.
    ///
    /// # Errors
    /// This broker is not the leader, or has a different epoch.
    pub fn check_leader(&self, client_epoch: i32) -> Result<(), PartitionError> {
        self.check_replica(client_epoch)?;
        if self.leadership_state.leadership().is_leader { Ok(()) } else { Err(PartitionError::NotLeader) }
    }

    /// Checks the client's leader epoch for a read from any replica (KIP-392).
    ///
    /// # Errors
    /// This broker has a different epoch or is truncating its log, or the disk is offline or stalled.
    pub fn check_replica(&self, client_epoch: i32) -> Result<(), PartitionError> {
        self.log.check_online()?;

        let leadership = self.leadership_state.leadership();
        match client_epoch {
            e if e != -1 && e < leadership.epoch => Err(PartitionError::FencedLeaderEpoch(e)),
            e if e > leadership.epoch => Err(PartitionError::UnknownLeaderEpoch(e)),
            // A reader would wait until the truncation has published a new view.
            _ if self.pending_truncation.is_running() => Err(PartitionError::NotLeader),
            _ if self.is_handed_over() => Err(PartitionError::Stalled),
            _ => Ok(()),
        }
    }

    /// Whether another replica leads or is taking over, so that a write need not wait for this one.
    pub fn has_other_leader(&self) -> bool {
        !self.leadership_state.leadership().is_leader || self.is_handed_over()
    }

    /// Whether the controller has taken this replica out of service because its disk is stalled.
    /// The metadata here may not show that, as the metadata log can be on the same disk.
    pub fn is_handed_over(&self) -> bool {
        let directory = self.log.directory();
        if !directory.is_stalled() {
            return false;
        }

        let state = &self.leadership_state;
        state.superseded_epoch.load(Ordering::Acquire) == state.leadership().epoch
            || (directory.is_handed_over() && self.isr().iter().any(|id| *id != self.context.node_id))
    }

    /// Records that another replica leads in a later epoch than `epoch`.
    pub fn confirm_new_leader(&self, epoch: i32) {
        self.leadership_state.superseded_epoch.store(epoch, Ordering::Release);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn leadership_in(epoch: i32, is_leader: bool) -> Leadership {
        Leadership {
            leader: if is_leader { 1 } else { 2 },
            is_leader,
            epoch,
            partition_epoch: epoch,
            isr: vec![1, 2],
            elr: Vec::new(),
            replicas: vec![1, 2],
            adding_replicas: 0,
            min_isr: 1,
            durable_acks: false,
            throttled: Throttled::default(),
        }
    }

    fn led_epochs(leadership_state: &LeadershipState) -> Vec<i32> {
        (0..10).filter(|epoch| leadership_state.epochs_led().contains(*epoch)).collect()
    }

    #[test]
    fn led_epochs_reset_when_the_broker_becomes_a_follower() {
        let leadership_state = LeadershipState::new(leadership_in(2, true));
        assert_eq!(led_epochs(&leadership_state), [2]);

        for epoch in 2..=4 {
            leadership_state.set(leadership_in(epoch, true));
        }
        assert_eq!(led_epochs(&leadership_state), [2, 3, 4], "the leadership was uninterrupted");

        leadership_state.set(leadership_in(5, false));
        leadership_state.set(leadership_in(7, true));
        assert_eq!(led_epochs(&leadership_state), [7]);
    }

    #[test]
    fn a_skipped_epoch_may_have_been_another_leaders() {
        let leadership_state = LeadershipState::new(leadership_in(2, true));
        leadership_state.set(leadership_in(4, true));
        assert_eq!(led_epochs(&leadership_state), [4]);
    }

    #[test]
    fn a_closed_partition_has_led_under_no_epoch() {
        let leadership_state = LeadershipState::new(leadership_in(2, true));
        leadership_state.end();
        assert!(!leadership_state.leadership().is_leader && led_epochs(&leadership_state).is_empty());
    }
}
