//! The queue of ISR changes to send to the controller (AlterPartition), and counters for their outcomes.

use std::sync::Weak;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use tokio::sync::Notify;

use super::Partition;

/// An ISR change that the leader proposes to the controller.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct IsrProposal {
    /// Distinguishes the response to this proposal from responses to older ones.
    pub version: u64,
    /// The epoch under which this broker leads.
    pub leader_epoch: i32,
    /// The partition epoch that it builds on.
    pub partition_epoch: i32,
    /// The members with their broker epochs, [`NO_BROKER_EPOCH`](super::NO_BROKER_EPOCH) if one is not known.
    /// This broker's own epoch is never in it.
    pub isr: Vec<(i32, i64)>,
    /// True for an ISR expansion, false for a shrink.
    pub is_expansion: bool,
}

impl IsrProposal {
    /// The node IDs of the proposed ISR.
    pub(super) fn members(&self) -> Vec<i32> {
        self.isr.iter().map(|(id, _)| *id).collect()
    }
}

/// The controller's response to a proposal.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ProposalOutcome {
    /// The change was committed. Contains the partition's new state.
    Accepted {
        /// Its leader epoch.
        leader_epoch: i32,
        /// Its new partition epoch.
        partition_epoch: i32,
        /// Its ISR.
        isr: Vec<i32>,
    },
    /// Nothing changed: a member is ineligible, or the operation was not attempted.
    Rejected,
    /// The controller has newer partition state, which this broker will get with a metadata update.
    Stale,
    /// The proposal can be resent.
    Retry,
}

/// The unsent proposals of all partitions, in submission order. At most one per partition is current.
#[derive(Debug, Default)]
pub struct IsrProposals {
    waiting: Mutex<Vec<(Weak<Partition>, IsrProposal)>>,
    notify: Notify,
}

impl IsrProposals {
    /// Queues a proposal and wakes the sender.
    pub fn submit(&self, partition: Weak<Partition>, proposal: IsrProposal) {
        self.waiting.lock().push((partition, proposal));
        self.notify.notify_one();
    }

    /// Drains the queue.
    pub fn take(&self) -> Vec<(Weak<Partition>, IsrProposal)> {
        std::mem::take(&mut *self.waiting.lock())
    }

    /// Waits until the queue may be nonempty.
    pub async fn submitted(&self) {
        self.notify.notified().await;
    }
}

/// Counts ISR shrinks, expansions and failed updates for the partitions that this broker leads.
#[derive(Debug, Default)]
pub struct IsrChanges {
    shrinks: AtomicU64,
    expands: AtomicU64,
    failed: AtomicU64,
}

/// The counts since the start of the broker.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct IsrChangeCounts {
    /// Accepted ISR shrinks.
    pub shrinks: u64,
    /// Accepted ISR expansions.
    pub expands: u64,
    /// Proposals that were rejected or stale.
    pub failed: u64,
}

impl IsrChanges {
    /// Counts a controller response. As in Kafka, changes that the controller makes itself when a broker goes
    /// down are not counted.
    pub(super) fn count(&self, proposal: &IsrProposal, outcome: &ProposalOutcome) {
        let counter = match outcome {
            ProposalOutcome::Accepted { .. } if proposal.is_expansion => &self.expands,
            ProposalOutcome::Accepted { .. } => &self.shrinks,
            ProposalOutcome::Rejected | ProposalOutcome::Stale => &self.failed,
            ProposalOutcome::Retry => return,
        };
        counter.fetch_add(1, Ordering::Relaxed);
    }

    /// The current counts.
    pub fn counts(&self) -> IsrChangeCounts {
        let read = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        IsrChangeCounts {
            shrinks: read(&self.shrinks),
            expands: read(&self.expands),
            failed: read(&self.failed),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_proposal_outcomes() {
        let changes = IsrChanges::default();
        let accepted = ProposalOutcome::Accepted { leader_epoch: 1, partition_epoch: 1, isr: Vec::new() };

        for (is_expansion, outcome) in [
            (true, &accepted),
            (false, &accepted),
            (false, &accepted),
            (true, &ProposalOutcome::Rejected),
            (false, &ProposalOutcome::Stale),
            (true, &ProposalOutcome::Retry),
        ] {
            let proposal = IsrProposal {
                version: 1,
                leader_epoch: 1,
                partition_epoch: 1,
                isr: Vec::new(),
                is_expansion,
            };
            changes.count(&proposal, outcome);
        }

        assert_eq!(changes.counts(), IsrChangeCounts { shrinks: 2, expands: 1, failed: 2 });
    }
}
