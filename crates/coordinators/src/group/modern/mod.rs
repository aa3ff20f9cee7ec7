//! The logic shared by consumer, share and streams groups. The coordinator computes the assignment, and each
//! member reconciles through its own heartbeats. There is no group-wide synchronization barrier.
//!
//! ```text
//! members, topics ─▶ group epoch ─assignor─▶ target epoch ─reconcile─▶ each member's epoch
//! ```
//!
//! A pure state machine. An [`Entry`] is a decoded coordinator record. The state is the latest entry of each
//! key, so replaying a compacted log yields the same group. A [`ModernGroupType`] supplies the behavior
//! specific to each group type.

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
pub use limits::{BrokerGroupSettings, DynamicGroupConfigs, GroupSettings};
pub use member::{
    AssignmentEpochs, CurrentAssignment, JOIN_EPOCH, LEAVE_EPOCH, MemberInfo, MemberState, Partitions,
    STATIC_LEAVE_EPOCH, TopicPartition, by_topic,
};
pub use membership::HeartbeatResult;
pub(super) use session::MemberTimer;
pub(super) use target::TopicsImageRef;

use super::Str;
use super::timers::Timers;

/// The default group epoch and target epoch, until they are first written.
pub(super) const FIRST_EPOCH: i32 = 1;

/// A group type: consumer, share or streams.
pub trait ModernGroupType: Debug + Clone + Default + PartialEq + Send + 'static {
    /// The type's name in Kafka's protocol and configs.
    const NAME: &str;
    /// The unit of assignment: a partition or a task.
    type Unit: Debug + Clone + Ord + Send + Sync;
    /// A member's metadata and subscription.
    type Member: Debug + Clone + Default + PartialEq + Send + Sync;
    /// The inputs that the group epoch is based on, other than topic metadata.
    type EpochInputs: Debug + Clone + Default + PartialEq + Send;
    /// The type-specific entries.
    type Entry: Debug + Clone + PartialEq + Send;
    /// The type-specific entries, and state derived from all entries.
    type State: Debug + Clone + Default + Send;
    /// The type-specific settings.
    type Settings: Debug + Clone + Send + Sync;
    /// The outputs of an event, other than entries.
    type Effects: Default;

    /// Returns the member metadata that is common to all group types.
    fn member_info(member: &Self::Member) -> MemberInfo<'_>;

    /// The topics whose metadata changes bump the group epoch.
    fn topics(state: &Self::State) -> BTreeSet<&Str>;

    /// Whether a member may be consuming the topic, so that its offsets must be kept.
    fn may_consume(group: &Group<Self>, topic: &Str) -> bool;

    /// Applies a type-specific entry. Returns the entry that undoes it.
    fn apply(state: &mut Self::State, entry: Self::Entry) -> Self::Entry;

    /// Whether any type-specific entry exists.
    fn has_entries(state: &Self::State) -> bool;

    /// The tombstones of the type-specific entries.
    fn tombstones(state: &Self::State) -> Vec<Self::Entry>;

    /// Called when a member is added, updated or removed.
    fn on_member_changed(
        state: &mut Self::State,
        id: &Str,
        old: Option<&Self::Member>,
        new: Option<&Self::Member>,
    );

    /// Called when a member's current assignment changes.
    fn on_assignment_changed(
        _: &mut Self::State,
        _id: &Str,
        _old: &CurrentAssignment<Self::Unit>,
        _new: &CurrentAssignment<Self::Unit>,
    ) {
    }

    /// Applies dynamic configs to the type-specific settings.
    fn configure(_: &mut Self::Settings, _: &DynamicGroupConfigs<'_>) {}

    /// Removes entries that the next epoch does not need.
    fn remove_unused_entries(_: &mut Group<Self>, _: &mut GroupContext<'_, Self>) {}

    /// Converts the group to another type if removing these members calls for it. Returns whether it did.
    fn try_downgrade(_: &mut Group<Self>, _leaving: &[Str], _: &mut GroupContext<'_, Self>) -> bool {
        false
    }

    /// Overrides the state of a non-empty group, which is otherwise derived from the epochs.
    fn state(_: &Group<Self>) -> Option<GroupState> {
        None
    }
}

/// One group. See the module's documentation.
#[derive(Debug, Clone)]
pub struct Group<K: ModernGroupType> {
    pub(super) id: Str,
    pub(super) epoch: Option<GroupEpoch<K::EpochInputs>>,
    target_epoch: Option<TargetEpoch>,
    pub(super) members: BTreeMap<Str, Arc<K::Member>>,
    targets: BTreeMap<Str, Arc<BTreeSet<K::Unit>>>,
    assignments: BTreeMap<Str, Arc<CurrentAssignment<K::Unit>>>,
    pub(super) type_specific: K::State,
    // The remaining fields are not persisted.
    pub(super) static_members: BTreeMap<Str, Str>,
    timers: Timers<(Str, MemberTimer)>,
    session_timeout_ms: i32,
    /// The time of the last write, on the monotonic clock.
    changed_at: Option<i64>,
    /// The topic metadata against which the metadata hash was last checked.
    pub(super) hashed_topics: TopicsImageRef,
}

/// The state of a group, named as in Kafka.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum GroupState {
    /// The group has no members, but may have offsets.
    Empty,
    /// The topics of a streams group do not match its topology.
    NotReady,
    /// A new target assignment must be computed.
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

/// The error code and message with which a request is rejected.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupError(pub ErrorCode, pub String);

/// The inputs and outputs of one event in a group.
pub struct GroupContext<'a, K: ModernGroupType> {
    /// The metadata.
    pub image: &'a MetadataImage,
    /// The group's settings.
    pub settings: GroupSettings<K>,
    /// The time of the event.
    pub now: Now,
    /// The entries that the group has applied, each paired with its undo entry.
    pub applied_entries: Vec<(Entry<K>, Entry<K>)>,
    /// The type-specific outputs.
    pub effects: K::Effects,
}

impl<K: ModernGroupType> Group<K> {
    /// A group without entries.
    pub fn new(id: Str, session_timeout_ms: i32) -> Self {
        let (epoch, target_epoch, members, targets, assignments, type_specific) = Default::default();
        let (static_members, timers, changed_at, hashed_topics) = Default::default();
        Self {
            id,
            epoch,
            target_epoch,
            members,
            targets,
            assignments,
            type_specific,
            static_members,
            timers,
            session_timeout_ms,
            changed_at,
            hashed_topics,
        }
    }

    /// The group ID.
    pub fn id(&self) -> &Str {
        &self.id
    }

    /// The group epoch, which is bumped whenever a new assignment is needed.
    pub fn epoch(&self) -> i32 {
        self.epoch.as_ref().map_or(FIRST_EPOCH, |group| group.epoch)
    }

    /// The epoch of the target assignment.
    pub fn target_epoch(&self) -> i32 {
        self.target_epoch.map_or(FIRST_EPOCH, |target| target.epoch)
    }

    /// The members, by ID.
    pub fn members(&self) -> &BTreeMap<Str, Arc<K::Member>> {
        &self.members
    }

    /// A member's current assignment.
    pub fn current_assignment(&self, member_id: &Str) -> Arc<CurrentAssignment<K::Unit>> {
        self.assignments.get(member_id).cloned().unwrap_or_default()
    }

    /// A member's target assignment.
    pub fn target_assignment(&self, member_id: &Str) -> Arc<BTreeSet<K::Unit>> {
        self.targets.get(member_id).cloned().unwrap_or_default()
    }

    /// The group's state.
    pub fn state(&self) -> GroupState {
        if self.members.is_empty() {
            GroupState::Empty
        } else if let Some(state) = K::state(self) {
            state
        } else if self.epoch() > self.target_epoch() {
            GroupState::Assigning
        } else if self.members.keys().all(|id| self.current_assignment(id).has_reached(self.target_epoch())) {
            GroupState::Stable
        } else {
            GroupState::Reconciling
        }
    }
}
