//! A partition's current leader, and the epoch since which this broker has led it without interruption.

use std::sync::Arc;
use std::sync::atomic::{AtomicI32, Ordering};

use arc_swap::{ArcSwap, Guard};
use ottla_common::fault_injection::{Invariant, is_enforced};
use ottla_log::{Log, Offset};
use ottla_quorum::image::effective_min_isr;

use super::Partition;
use crate::partition::PartitionError;

/// Who leads the partition, as the metadata image says.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Leadership {
    /// The leader's node id, -1 if there is none.
    pub leader: i32,
    /// Whether this broker is the leader.
    pub here: bool,
    /// Goes up with every new leader.
    pub epoch: i32,
    /// Goes up with every change.
    pub partition_epoch: i32,
    /// Replicas in sync.
    pub isr: Vec<i32>,
    /// Replicas outside the ISR that the controller may elect (KIP-966).
    pub elr: Vec<i32>,
    /// All replicas.
    pub replicas: Vec<i32>,
    /// `min.insync.replicas` of the topic.
    pub min_isr: usize,
    /// Acknowledge what is on disk instead of what is in the page cache (`flush.messages` = 1).
    pub flushed: bool,
    /// Whether replicas that catch up count in this broker's quotas.
    pub throttled: Throttled,
}

/// In which quota of replication a partition counts, by its topic's configuration (KIP-73).
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Throttled {
    /// In the leader's (`leader.replication.throttled.replicas`).
    pub leading: bool,
    /// In the follower's (`follower.replication.throttled.replicas`).
    pub following: bool,
}

impl Leadership {
    /// How many have to be in sync, as the controller counts it.
    pub fn effective_min_isr(&self) -> usize {
        effective_min_isr(self.min_isr, &self.replicas)
    }

    /// Whether there is no other replica.
    pub fn is_alone(&self) -> bool {
        self.replicas.len() <= 1
    }

    /// Whether this broker has certainly led from `earlier` until now. A broker can skip metadata images, so
    /// any epoch between the two may have been another leader's.
    pub(super) fn continues(&self, earlier: &Self) -> bool {
        let has_skipped =
            self.epoch > earlier.epoch.saturating_add(1) && is_enforced(Invariant::DoubtSkippedEpochs);
        earlier.here && self.here && !has_skipped
    }

    /// Up to where this broker's log counts as a replica's: its end, or the end of what is on disk.
    pub(super) fn own_end(&self, log: &Log) -> Offset {
        if self.flushed { log.recovery_point() } else { log.end_offset() }
    }
}

/// The current leadership, and the epoch since which this broker has been the leader or a follower.
#[derive(Debug)]
pub(super) struct LeadershipState {
    leadership: ArcSwap<Leadership>,
    since: AtomicI32,
    /// The latest epoch that has ended according to its successor, whatever the metadata says.
    superseded_epoch: AtomicI32,
}

/// The epochs that this broker has led with no other leader in between, from the first to the one of
/// now. None once the partition is closed.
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
            since: AtomicI32::new(leadership.epoch),
            superseded_epoch: AtomicI32::new(i32::MIN),
            leadership: ArcSwap::from_pointee(leadership),
        }
    }

    pub(super) fn leadership(&self) -> Guard<Arc<Leadership>> {
        self.leadership.load()
    }

    pub(super) fn epochs_led(&self) -> EpochsLed {
        EpochsLed { first: self.since.load(Ordering::Acquire), last: self.leadership.load().epoch }
    }

    /// Applies the leadership from the current metadata.
    pub(super) fn set(&self, leadership: Leadership) {
        let new = Arc::new(leadership);
        let old = self.leadership.swap(Arc::clone(&new));
        if old != new && !new.continues(&old) {
            self.since.store(new.epoch, Ordering::Release);
        }
    }

    /// This broker leads no more, and has led under no epoch.
    pub(super) fn end(&self) {
        self.leadership.rcu(|leadership| Leadership { here: false, ..(**leadership).clone() });
        self.since.store(i32::MAX, Ordering::Release);
    }
}

impl Partition {
    /// Checks the leader epoch that a client believes in; -1 means that it does not care.
    ///
    /// # Errors
    /// This broker does not lead, or knows another epoch.
    pub fn check_leader(&self, client_epoch: i32) -> Result<(), PartitionError> {
        self.check_replica(client_epoch)?;
        if self.leadership_state.leadership().here { Ok(()) } else { Err(PartitionError::NotLeader) }
    }

    /// The same for whoever reads from any replica (KIP-392).
    ///
    /// # Errors
    /// This broker knows another epoch, or is giving up what the new leader has not.
    pub fn check_replica(&self, client_epoch: i32) -> Result<(), PartitionError> {
        self.log.check_online()?;
        let leadership = self.leadership_state.leadership();
        match client_epoch {
            e if e != -1 && e < leadership.epoch => Err(PartitionError::FencedLeaderEpoch(e)),
            e if e > leadership.epoch => Err(PartitionError::UnknownLeaderEpoch(e)),
            // A reader would wait until the truncation has published a new view.
            _ if self.pending_truncation.is_under_way() => Err(PartitionError::NotLeader),
            _ if self.is_handed_over() => Err(PartitionError::Stalled),
            _ => Ok(()),
        }
    }

    /// Whether another replica leads or is taking over, so that a write need not wait for this one.
    pub fn has_other_leader(&self) -> bool {
        !self.leadership_state.leadership().here || self.is_handed_over()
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
    pub fn confirm_successor(&self, epoch: i32) {
        self.leadership_state.superseded_epoch.store(epoch, Ordering::Release);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn under(epoch: i32, here: bool) -> Leadership {
        Leadership {
            leader: if here { 1 } else { 2 },
            here,
            epoch,
            partition_epoch: epoch,
            isr: vec![1, 2],
            elr: Vec::new(),
            replicas: vec![1, 2],
            min_isr: 1,
            flushed: false,
            throttled: Throttled::default(),
        }
    }

    fn led(leadership_state: &LeadershipState) -> Vec<i32> {
        (0..10).filter(|epoch| leadership_state.epochs_led().contains(*epoch)).collect()
    }

    #[test]
    fn epochs_count_since_this_broker_last_followed() {
        let leadership_state = LeadershipState::new(under(2, true));
        assert_eq!(led(&leadership_state), [2]);
        for epoch in 2..=4 {
            leadership_state.set(under(epoch, true));
        }
        assert_eq!(led(&leadership_state), [2, 3, 4], "it has followed nobody in between");
        leadership_state.set(under(5, false));
        leadership_state.set(under(7, true));
        assert_eq!(led(&leadership_state), [7]);
    }

    #[test]
    fn a_skipped_epoch_may_have_been_another_leaders() {
        let leadership_state = LeadershipState::new(under(2, true));
        leadership_state.set(under(4, true));
        assert_eq!(led(&leadership_state), [4]);
    }

    #[test]
    fn a_closed_partition_has_led_under_no_epoch() {
        let leadership_state = LeadershipState::new(under(2, true));
        leadership_state.end();
        assert!(!leadership_state.leadership().here && led(&leadership_state).is_empty());
    }
}
