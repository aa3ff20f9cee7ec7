//! A member's current assignment, and its progress toward the target assignment.

use std::collections::{BTreeMap, BTreeSet};

use ottla_common::fault_injection::{Invariant, is_enforced};
use ottla_wire::Uuid;

use crate::group::Str;

/// The epoch with which a member joins.
pub const JOIN_EPOCH: i32 = 0;
/// The epoch with which a member leaves for good.
pub const LEAVE_EPOCH: i32 = -1;
/// The epoch of a static member that is away. What it held waits for it.
pub const AWAY_EPOCH: i32 = -2;

/// A topic's id and a partition.
pub type TopicPartition = (Uuid, i32);
/// Partitions, sorted by topic.
pub type Partitions = BTreeSet<TopicPartition>;
/// Partitions or tasks, each with the member epoch at which it was assigned (KIP-1251).
pub type Held<U> = BTreeMap<U, i32>;

/// What all kinds of groups know of a member.
#[derive(Debug, Clone, Copy, Default)]
pub struct Terms<'a> {
    /// Set for a static member.
    pub instance_id: Option<&'a Str>,
    /// How long it may take to give something up, in milliseconds.
    pub rebalance_timeout_ms: i32,
    /// Set for a member of the classic protocol, which chooses its own.
    pub session_timeout_ms: Option<i32>,
}

impl Terms<'_> {
    /// Whether it speaks the classic protocol.
    pub fn is_classic(self) -> bool {
        self.session_timeout_ms.is_some()
    }
}

/// How far a member is on the way to its target.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum MemberState {
    /// It has all of its epoch's target.
    #[default]
    Stable,
    /// It must give something up before it reaches the target's epoch.
    Unrevoked,
    /// It waits for something that others still hold.
    Unreleased,
}

/// What a member holds now.
#[derive(Debug, Clone, PartialEq)]
pub struct Current<U> {
    /// Its epoch.
    pub epoch: i32,
    /// The epoch that it still sends if an answer was lost.
    pub previous_epoch: i32,
    /// How far it is.
    pub state: MemberState,
    /// What it may consume.
    pub assigned: Held<U>,
    /// What it was told to give up. Nobody else gets these before it has done so.
    pub revoking: Held<U>,
}

impl<U> Default for Current<U> {
    fn default() -> Self {
        let (state, assigned, revoking) = Default::default();
        Self { epoch: JOIN_EPOCH, previous_epoch: -1, state, assigned, revoking }
    }
}

impl<U: Ord> Current<U> {
    /// All that it may still read.
    pub fn held(&self) -> impl Iterator<Item = &U> {
        self.assigned.keys().chain(self.revoking.keys())
    }

    /// Whether it has the whole target of this epoch.
    pub fn has_reached(&self, target_epoch: i32) -> bool {
        self.state == MemberState::Stable && self.epoch == target_epoch
    }

    /// Whether it can take no step towards the target. Without `owned` it may read all that it had.
    pub(in crate::group) fn stays(&self, target_epoch: i32, owned: Option<&BTreeSet<U>>) -> bool {
        self.has_reached(target_epoch) || (self.state == MemberState::Unrevoked && self.must_revoke(owned))
    }

    /// Whether it still reads something that it is to give up.
    pub(in crate::group) fn must_revoke(&self, owned: Option<&BTreeSet<U>>) -> bool {
        let is_read = |unit| owned.is_none_or(|owned| owned.contains(unit));
        self.revoking.keys().any(is_read) && is_enforced(Invariant::AwaitRevocation)
    }

    /// The member at `epoch`, with these and nothing to give up.
    pub(in crate::group) fn at(&self, epoch: i32, state: MemberState, assigned: Held<U>) -> Self {
        let previous_epoch = if epoch == self.epoch { self.previous_epoch } else { self.epoch };
        Self { epoch, previous_epoch, state, assigned, revoking: Held::new() }
    }

    /// The member at its epoch, when it keeps `assigned` and must give up `revoking`.
    pub(in crate::group) fn giving_up(&self, assigned: Held<U>, revoking: Held<U>) -> Self {
        Self { state: MemberState::Unrevoked, assigned, revoking, ..*self }
    }
}

/// Each topic once, with its partitions. `sorted` has those of a topic in a row.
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
