//! What consumer, share and streams groups have in common: the coordinator assigns, and each member takes up
//! its part by its own heartbeats. No member waits for all others.
//!
//! ```text
//! members, topics ─▶ group epoch ─assignor─▶ target epoch ─reconcile─▶ each member's epoch
//! ```
//!
//! A pure state machine. Its state is the newest [`Entry`] of each key, so a compacted log gives the same
//! group. A [`Kind`] says what is assigned, and how.

mod counts;
mod entry;
mod hash;
mod limits;
mod member;
mod membership;
mod offsets;
pub(super) mod record;
mod session;
mod target;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::sync::Arc;

use ottla_common::clock::Now;
use ottla_quorum::MetadataImage;
use ottla_wire::ErrorCode;

pub(super) use counts::Counts;
pub(super) use entry::put;
pub use entry::{Entry, GroupEpoch, TargetEpoch};
pub(super) use hash::metadata_hash;
pub use limits::{Configs, Limits, NodeLimits};
pub use member::{
    AWAY_EPOCH, Current, Held, JOIN_EPOCH, LEAVE_EPOCH, MemberState, Partitions, Terms, TopicPartition,
    by_topic,
};
pub use membership::Beat;
pub(super) use session::Duty;
pub(super) use target::Seen;

use super::Str;
use super::timers::Timers;

/// The epochs of a group that has written none.
const FIRST_EPOCH: i32 = 1;

/// A protocol of groups.
pub trait Kind: Debug + Clone + Default + PartialEq + Send + 'static {
    /// Its name in Kafka's protocol and configs.
    const NAME: &str;
    /// What is assigned: a partition, or a task.
    type Unit: Debug + Clone + Ord + Send + Sync;
    /// Who a member is, and what it asks for.
    type Member: Debug + Clone + Default + PartialEq + Send + Sync;
    /// What a group's epoch rests on, beside its topics.
    type Basis: Debug + Clone + Default + PartialEq + Send;
    /// The entries that only this kind has.
    type Entry: Debug + Clone + PartialEq + Send;
    /// Those entries, and what follows from all entries.
    type State: Debug + Clone + Default + Send;
    /// The settings that only this kind has.
    type Limits: Debug + Clone + Send + Sync;
    /// What follows from an event, beside entries.
    type Effects: Default;

    /// What all kinds know of a member.
    fn terms(member: &Self::Member) -> Terms<'_>;

    /// The topics whose changes raise the epoch, sorted.
    fn topics(state: &Self::State) -> BTreeSet<&Str>;

    /// Whether the offsets of a topic must stay, since a member may read it.
    fn may_consume(group: &Group<Self>, topic: &Str) -> bool;

    /// Puts one of its own entries in place. Returns the entry that takes it back.
    fn apply(state: &mut Self::State, entry: Self::Entry) -> Self::Entry;

    /// Whether any of its own entries is there.
    fn has_entries(state: &Self::State) -> bool;

    /// The tombstones of its own entries.
    fn tombstones(state: &Self::State) -> Vec<Self::Entry>;

    /// Notes that a member has come, changed or gone.
    fn note_member(state: &mut Self::State, id: &Str, old: Option<&Self::Member>, new: Option<&Self::Member>);

    /// Notes that a member holds something else.
    fn note_current(_: &mut Self::State, _id: &Str, _old: &Current<Self::Unit>, _new: &Current<Self::Unit>) {}

    /// Takes over the configs that change while the broker runs.
    fn configure(_: &mut Self::Limits, _: &Configs<'_>) {}

    /// Removes entries that the next epoch does not need.
    fn tidy(_: &mut Group<Self>, _: &mut Step<'_, Self>) {}

    /// Ends the group if it takes another kind once these members are gone. Returns whether it has.
    fn makes_way(_: &mut Group<Self>, _leaving: &[Str], _: &mut Step<'_, Self>) -> bool {
        false
    }

    /// The state of a group with members, if it is not the one that the epochs give.
    fn state(_: &Group<Self>) -> Option<GroupState> {
        None
    }
}

/// One group. See the module's documentation.
#[derive(Debug, Clone)]
pub struct Group<K: Kind> {
    pub(super) id: Str,
    pub(super) epoch: Option<GroupEpoch<K::Basis>>,
    target_epoch: Option<TargetEpoch>,
    pub(super) members: BTreeMap<Str, Arc<K::Member>>,
    targets: BTreeMap<Str, Arc<BTreeSet<K::Unit>>>,
    currents: BTreeMap<Str, Arc<Current<K::Unit>>>,
    pub(super) own: K::State,
    // The rest is not written.
    pub(super) instances: BTreeMap<Str, Str>,
    timers: Timers<(Str, Duty)>,
    session_timeout_ms: i32,
    /// When it last wrote an entry, on the monotonic clock.
    changed_at: Option<i64>,
    /// The topics with which its hash was last compared.
    pub(super) hashed: Seen,
}

/// The state of a group, by Kafka's names.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum GroupState {
    /// The group has no members, but may have offsets.
    Empty,
    /// The topics of a streams group are not as its topology needs them.
    NotReady,
    /// The assignor is due.
    Assigning,
    /// Some members have not reached their target.
    Reconciling,
    /// All members have reached their target.
    Stable,
}

impl GroupState {
    /// The name in Kafka's protocol.
    pub fn name(self) -> &'static str {
        match self {
            Self::Empty => "Empty",
            Self::NotReady => "NotReady",
            Self::Assigning => "Assigning",
            Self::Reconciling => "Reconciling",
            Self::Stable => "Stable",
        }
    }
}

/// Why a request is refused: its error code, and a sentence for the client.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Refusal(pub ErrorCode, pub String);

/// What a group knows of the world during an event, and what follows from the event.
pub struct Step<'a, K: Kind> {
    /// The metadata.
    pub image: &'a MetadataImage,
    /// The group's settings.
    pub limits: Limits<K>,
    /// The time of the event.
    pub now: Now,
    /// The entries that the group has applied, each with the one that takes it back.
    pub written: Vec<(Entry<K>, Entry<K>)>,
    /// What else follows.
    pub effects: K::Effects,
}

impl<K: Kind> Group<K> {
    /// A group without entries.
    pub fn new(id: Str, session_timeout_ms: i32) -> Self {
        let (epoch, target_epoch, members, targets, currents, own) = Default::default();
        let (instances, timers, changed_at, hashed) = Default::default();
        Self {
            id,
            epoch,
            target_epoch,
            members,
            targets,
            currents,
            own,
            instances,
            timers,
            session_timeout_ms,
            changed_at,
            hashed,
        }
    }

    /// Its id.
    pub fn id(&self) -> &Str {
        &self.id
    }

    /// Its epoch. It rises whenever the assignor must run.
    pub fn epoch(&self) -> i32 {
        self.epoch.as_ref().map_or(FIRST_EPOCH, |it| it.epoch)
    }

    /// The epoch for which the assignor has last run.
    pub fn target_epoch(&self) -> i32 {
        self.target_epoch.map_or(FIRST_EPOCH, |it| it.epoch)
    }

    /// Its members, by id.
    pub fn members(&self) -> &BTreeMap<Str, Arc<K::Member>> {
        &self.members
    }

    /// What a member holds.
    pub fn current(&self, member_id: &Str) -> Arc<Current<K::Unit>> {
        self.currents.get(member_id).cloned().unwrap_or_default()
    }

    /// What a member is to hold.
    pub fn target(&self, member_id: &Str) -> Arc<BTreeSet<K::Unit>> {
        self.targets.get(member_id).cloned().unwrap_or_default()
    }

    /// Its state.
    pub fn state(&self) -> GroupState {
        if self.members.is_empty() {
            GroupState::Empty
        } else if let Some(state) = K::state(self) {
            state
        } else if self.epoch() > self.target_epoch() {
            GroupState::Assigning
        } else if self.members.keys().all(|id| self.current(id).has_reached(self.target_epoch())) {
            GroupState::Stable
        } else {
            GroupState::Reconciling
        }
    }
}
