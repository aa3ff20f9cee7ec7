//! Membership and assignment of share groups (KIP-932), a kind of [`super::modern`] group whose members share
//! partitions. Partitions are never revoked: the partition leader hands out records, and
//! [`crate::share_state`] tracks their delivery.
//!
//! Only partitions whose state the share coordinator has initialized are assigned.

mod assignor;
mod heartbeat;
pub mod record;
mod states;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

pub use heartbeat::ShareHeartbeat;
pub use states::{ShareInitialization, StatePartitions};

use super::Str;
use super::modern::{self, Counts, Group, GroupState, MemberInfo, ModernGroupType, TopicPartition};

/// The name of the only assignor.
pub const ASSIGNOR: &str = "simple";

/// Marker type for share groups.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Share;

/// One share group.
pub type ShareGroup = Group<Share>;
type Entry = modern::Entry<Share>;
type GroupContext<'a> = modern::GroupContext<'a, Share>;

/// A member's metadata and subscription.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct ShareMember {
    /// The client's rack.
    pub rack_id: Option<Str>,
    /// The client ID.
    pub client_id: Str,
    /// The client's address, in Kafka's format.
    pub client_host: Str,
    /// The subscribed topic names.
    pub topics: BTreeSet<Str>,
}

/// State specific to share groups.
#[derive(Debug, Clone, Default)]
pub struct ShareGroupState {
    states: Option<Arc<StatePartitions>>,
    // The remaining fields are not persisted.
    subscribed_names: Counts<Str>,
    /// No initialization starts before this monotonic time, because a request is in flight or has just
    /// failed.
    next_init_at: Option<i64>,
    /// The topic metadata for which all subscribed partitions are initialized and in the target assignment.
    fully_assigned_topics: modern::TopicsImageRef,
    /// The latest start offsets that were sent with the latest state epoch; `None` after a load.
    last_init: Option<ShareInitialization>,
    /// The state epoch of each partition's latest initialization, until its result arrives.
    pending_init_epochs: BTreeMap<TopicPartition, i32>,
}

impl ModernGroupType for Share {
    const NAME: &str = "share";
    type Unit = TopicPartition;
    type Member = ShareMember;
    type EpochInputs = ();
    type Entry = Option<Arc<StatePartitions>>;
    type State = ShareGroupState;
    type Settings = ();
    type Effects = ();

    fn member_info(_: &ShareMember) -> MemberInfo<'_> {
        MemberInfo::default()
    }

    fn topics(state: &ShareGroupState) -> BTreeSet<&Str> {
        state.subscribed_names.keys().collect()
    }

    fn may_consume(group: &ShareGroup, topic: &Str) -> bool {
        group.type_specific.subscribed_names.contains(topic)
    }

    fn apply(state: &mut ShareGroupState, states: Self::Entry) -> Self::Entry {
        state.fully_assigned_topics = modern::TopicsImageRef::default();
        std::mem::replace(&mut state.states, states)
    }

    fn has_entries(state: &ShareGroupState) -> bool {
        state.states.is_some()
    }

    fn tombstones(_: &ShareGroupState) -> Vec<Self::Entry> {
        vec![None]
    }

    fn on_member_changed(
        state: &mut ShareGroupState,
        _: &Str,
        old: Option<&ShareMember>,
        new: Option<&ShareMember>,
    ) {
        state.fully_assigned_topics = modern::TopicsImageRef::default();
        state.subscribed_names.replace(
            old.iter().flat_map(|member| &member.topics),
            new.iter().flat_map(|member| &member.topics),
        );
    }

    fn state(_: &ShareGroup) -> Option<GroupState> {
        Some(GroupState::Stable)
    }
}
