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

pub use heartbeat::Heartbeat;
pub use states::{Initialisation, States};

use super::Str;
use super::modern::{self, Counts, Group, GroupState, Kind, Terms, TopicPartition};

/// The name of the only assignor.
pub const ASSIGNOR: &str = "simple";

/// Marker type for share groups.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Share;

/// One share group.
pub type ShareGroup = Group<Share>;
type Entry = modern::Entry<Share>;
type Step<'a> = modern::Step<'a, Share>;

/// A member's metadata and subscription.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Member {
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
pub struct State {
    states: Option<Arc<States>>,
    // The remaining fields are not persisted.
    named_topics: Counts<Str>,
    /// No initialization starts before this monotonic time, because a request is in flight or has just
    /// failed.
    quiet_until: Option<i64>,
    /// The topic metadata for which all subscribed partitions are initialized and in the target assignment.
    complete_for: modern::Seen,
    /// The latest start offsets that were sent with the latest state epoch; `None` after a load.
    announced: Option<Initialisation>,
    /// The state epoch of each partition's latest initialization, until its result arrives.
    awaited_epochs: BTreeMap<TopicPartition, i32>,
}

impl Kind for Share {
    const NAME: &str = "share";
    type Unit = TopicPartition;
    type Member = Member;
    type Basis = ();
    type Entry = Option<Arc<States>>;
    type State = State;
    type Limits = ();
    type Effects = ();

    fn terms(_: &Member) -> Terms<'_> {
        Terms::default()
    }

    fn topics(state: &State) -> BTreeSet<&Str> {
        state.named_topics.keys().collect()
    }

    fn may_consume(group: &ShareGroup, topic: &Str) -> bool {
        group.own.named_topics.contains(topic)
    }

    fn apply(state: &mut State, states: Self::Entry) -> Self::Entry {
        state.complete_for = modern::Seen::default();
        std::mem::replace(&mut state.states, states)
    }

    fn has_entries(state: &State) -> bool {
        state.states.is_some()
    }

    fn tombstones(_: &State) -> Vec<Self::Entry> {
        vec![None]
    }

    fn note_member(state: &mut State, _: &Str, old: Option<&Member>, new: Option<&Member>) {
        state.complete_for = modern::Seen::default();
        state.named_topics.replace(
            old.iter().flat_map(|member| &member.topics),
            new.iter().flat_map(|member| &member.topics),
        );
    }

    fn state(_: &ShareGroup) -> Option<GroupState> {
        Some(GroupState::Stable)
    }
}
