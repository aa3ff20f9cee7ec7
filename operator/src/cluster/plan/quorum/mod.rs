//! Plans the next voter change (KIP-853), one at a time, from the desired voters and the leader's description
//! of the quorum.
//!
//! A change is made only if a majority of the *resulting* voters has caught up with the leader, so that it
//! can be committed and the quorum does not stall. Additions come before removals, except for a voter whose
//! disk was replaced: its old directory must be removed before its ID can be added again.

use crate::kafka::quorum::{Quorum, QuorumReplica};
use ottla_wire::Uuid;
use std::{cmp::Reverse, collections::BTreeSet};

/// The next action on the voter set.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum QuorumPlan {
    /// The voters match the desired set.
    UpToDate,
    /// Apply this change.
    Step(VoterChange),
    /// A change is needed but not yet possible, for this reason.
    Blocked(String),
}

/// A change of one voter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum VoterChange {
    /// Adds a voter.
    Add {
        /// The node ID.
        id: i32,
        /// The directory of its metadata log.
        directory: Uuid,
    },
    /// Removes a voter.
    Remove {
        /// The node ID.
        id: i32,
        /// The directory of its metadata log.
        directory: Uuid,
    },
}

/// The next step towards `desired_voters`.
pub fn plan(desired_voters: &BTreeSet<i32>, quorum: &Quorum) -> QuorumPlan {
    let view = QuorumView { quorum };
    let to_add: Vec<i32> = desired_voters.iter().copied().filter(|id| view.voter(*id).is_none()).collect();
    let replaced = desired_voters.iter().find_map(|id| view.replaced(*id));
    let to_remove: Vec<&QuorumReplica> =
        quorum.voters.iter().filter(|v| !desired_voters.contains(&v.id)).collect();
    if to_add.is_empty() && to_remove.is_empty() && replaced.is_none() {
        return QuorumPlan::UpToDate;
    }

    if quorum.leader.is_none() {
        return QuorumPlan::Blocked("there is no active controller; check the controller pods".to_owned());
    }
    if quorum.voters.iter().any(|v| v.directory.is_zero()) {
        return QuorumPlan::Blocked(
            "the voters are static (kraft.version 0) and cannot be changed; upgrade the feature \
             kraft.version to 1, or revert the change to spec.nodePools"
                .to_owned(),
        );
    }

    if let Some(old) = replaced {
        return if quorum.has_caught_up(old) {
            QuorumPlan::Blocked(format!(
                "controller {} has a new volume; waiting a few seconds for its old voter entry to become \
             inactive",
                old.id
            ))
        } else {
            view.remove(old)
        };
    }

    if let Some(candidate) = to_add.iter().find_map(|id| view.candidate(*id)) {
        return view.add(candidate);
    }
    if let Some(id) = to_add.first() {
        return QuorumPlan::Blocked(format!(
            "controller {id} has not started as a controller yet, or has not caught up with the metadata log"
        ));
    }

    match view.first_to_remove(to_remove) {
        Some(voter) => view.remove(voter),
        None => QuorumPlan::UpToDate,
    }
}

struct QuorumView<'a> {
    quorum: &'a Quorum,
}

impl<'a> QuorumView<'a> {
    fn voter(&self, id: i32) -> Option<&'a QuorumReplica> {
        self.quorum.voters.iter().find(|v| v.id == id)
    }

    /// The voter's old entry, if the node has rejoined with a different directory.
    fn replaced(&self, id: i32) -> Option<&'a QuorumReplica> {
        let voter = self.voter(id)?;
        let has_rejoined = |o: &&QuorumReplica| {
            o.id == id && o.directory != voter.directory && self.quorum.recently_reached_log_end(o)
        };
        self.quorum.observers.iter().find(has_rejoined).map(|_| voter)
    }

    fn candidate(&self, id: i32) -> Option<&'a QuorumReplica> {
        let is_ready =
            |o: &&QuorumReplica| o.id == id && !o.directory.is_zero() && self.quorum.has_caught_up(o);
        self.quorum.observers.iter().find(is_ready)
    }

    /// Prefers voters that have not caught up, then the highest ID. The active controller is last, because
    /// removing it causes a leadership change.
    fn first_to_remove(&self, mut voters: Vec<&'a QuorumReplica>) -> Option<&'a QuorumReplica> {
        voters
            .sort_by_key(|v| (Some(v.id) == self.quorum.leader, self.quorum.has_caught_up(v), Reverse(v.id)));
        voters.first().copied()
    }

    fn add(&self, candidate: &QuorumReplica) -> QuorumPlan {
        let up = self.quorum.voters.iter().filter(|v| self.quorum.has_caught_up(v)).count() + 1;
        let step = VoterChange::Add { id: candidate.id, directory: candidate.directory };
        let voters = self.quorum.voters.len() + 1;
        self.if_majority(step, up, voters, || format!("controller {} will be added once", candidate.id))
    }

    fn remove(&self, voter: &QuorumReplica) -> QuorumPlan {
        let is_removed = |v: &&QuorumReplica| v.id == voter.id && v.directory == voter.directory;
        let others = self.quorum.voters.iter().filter(|v| !is_removed(v));
        let up = others.filter(|v| self.quorum.has_caught_up(v)).count();
        let step = VoterChange::Remove { id: voter.id, directory: voter.directory };
        let voters = self.quorum.voters.len() - 1;
        self.if_majority(step, up, voters, || format!("controller {} will be removed once", voter.id))
    }

    fn if_majority(
        &self,
        step: VoterChange,
        up: usize,
        voters: usize,
        message_prefix: impl Fn() -> String,
    ) -> QuorumPlan {
        if voters > 0 && up > voters / 2 {
            return QuorumPlan::Step(step);
        }
        QuorumPlan::Blocked(format!("{} a majority of the other controllers has caught up", message_prefix()))
    }
}

#[cfg(test)]
mod tests;
