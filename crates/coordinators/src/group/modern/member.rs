//! A member's current assignment, and its progress toward the target assignment.

use std::collections::{BTreeMap, BTreeSet};

use ottla_common::fault_injection::{Invariant, is_enforced};
use ottla_wire::Uuid;

use crate::group::Str;

/// The epoch with which a member joins.
pub const JOIN_EPOCH: i32 = 0;
/// The epoch with which a member leaves permanently.
pub const LEAVE_EPOCH: i32 = -1;
/// The epoch of a static member that has left temporarily. Its assignment is retained.
pub const STATIC_LEAVE_EPOCH: i32 = -2;

/// A topic's ID and a partition.
pub type TopicPartition = (Uuid, i32);
/// Partitions, sorted by topic.
pub type Partitions = BTreeSet<TopicPartition>;
/// Partitions or tasks, each with the member epoch at which it was assigned (KIP-1251).
pub type AssignmentEpochs<U> = BTreeMap<U, i32>;

/// The member metadata that is common to all group types.
#[derive(Debug, Clone, Copy, Default)]
pub struct MemberInfo<'a> {
    /// Set for a static member.
    pub instance_id: Option<&'a Str>,
    /// The time limit for revoking partitions or tasks.
    pub rebalance_timeout_ms: i32,
    /// Set for a classic protocol member, which chooses its own session timeout.
    pub session_timeout_ms: Option<i32>,
}

impl MemberInfo<'_> {
    /// Whether the member uses the classic protocol.
    pub fn is_classic(self) -> bool {
        self.session_timeout_ms.is_some()
    }
}

/// A member's reconciliation state.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum MemberState {
    /// The member has the full target assignment of its epoch.
    #[default]
    Stable,
    /// The member must revoke partitions or tasks before it can advance to the target epoch.
    Unrevoked,
    /// The member is waiting for other members to release partitions or tasks.
    Unreleased,
}

/// A member's current assignment.
#[derive(Debug, Clone, PartialEq)]
pub struct CurrentAssignment<U> {
    /// The member epoch.
    pub epoch: i32,
    /// The previous epoch, which the member still sends if a response was lost.
    pub previous_epoch: i32,
    /// The reconciliation state.
    pub state: MemberState,
    /// The assigned partitions or tasks.
    pub assigned: AssignmentEpochs<U>,
    /// The partitions or tasks pending revocation. They are not reassigned until the member has revoked them.
    pub revoking: AssignmentEpochs<U>,
}

impl<U> Default for CurrentAssignment<U> {
    fn default() -> Self {
        let (state, assigned, revoking) = Default::default();
        Self { epoch: JOIN_EPOCH, previous_epoch: -1, state, assigned, revoking }
    }
}

impl<U: Ord> CurrentAssignment<U> {
    /// Everything that the member may still be consuming: assigned or pending revocation.
    pub fn owned(&self) -> impl Iterator<Item = &U> {
        self.assigned.keys().chain(self.revoking.keys())
    }

    /// Whether the member is fully reconciled at this epoch.
    pub fn has_reached(&self, target_epoch: i32) -> bool {
        self.state == MemberState::Stable && self.epoch == target_epoch
    }

    /// Whether the member is already reconciled, or blocked on a revocation. If `owned` is `None`, assumes
    /// that it has not revoked anything.
    pub(in crate::group) fn cannot_advance(&self, target_epoch: i32, owned: Option<&BTreeSet<U>>) -> bool {
        self.has_reached(target_epoch) || (self.state == MemberState::Unrevoked && self.must_revoke(owned))
    }

    /// Whether the member still owns anything that is pending revocation.
    pub(in crate::group) fn must_revoke(&self, owned: Option<&BTreeSet<U>>) -> bool {
        let is_owned = |unit| owned.is_none_or(|owned| owned.contains(unit));
        self.revoking.keys().any(is_owned) && is_enforced(Invariant::AwaitRevocation)
    }

    /// Returns the assignment at `epoch`, with no pending revocation.
    pub(in crate::group) fn at_epoch(
        &self,
        epoch: i32,
        state: MemberState,
        assigned: AssignmentEpochs<U>,
    ) -> Self {
        let previous_epoch = if epoch == self.epoch { self.previous_epoch } else { self.epoch };
        Self { epoch, previous_epoch, state, assigned, revoking: AssignmentEpochs::new() }
    }

    /// Returns the assignment at the same epoch, with `revoking` pending revocation.
    pub(in crate::group) fn with_revocation(
        &self,
        assigned: AssignmentEpochs<U>,
        revoking: AssignmentEpochs<U>,
    ) -> Self {
        Self { state: MemberState::Unrevoked, assigned, revoking, ..*self }
    }
}

/// Groups partitions by topic. The partitions of each topic must be adjacent in `sorted`.
pub fn by_topic<'a>(sorted: impl IntoIterator<Item = &'a TopicPartition>) -> Vec<(Uuid, Vec<i32>)> {
    let mut topics: Vec<(Uuid, Vec<i32>)> = Vec::new();
    for (topic, partition) in sorted {
        match topics.last_mut().filter(|(last, _)| last == topic) {
            Some((_, partitions)) => partitions.push(*partition),
            None => topics.push((*topic, vec![*partition])),
        }
    }
    topics
}
