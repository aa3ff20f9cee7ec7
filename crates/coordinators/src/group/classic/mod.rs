//! The classic rebalance protocol: all members join, and the group leader assigns the partitions (KIP-62,
//! 134, 345, 394, 814).
//!
//! A pure state machine: its inputs are events and the current time, and its outputs are responses and
//! records ([`GroupEffects`]). The caller runs the timer ([`ClassicGroup::next_deadline`]) and writes the
//! group's record ([`GroupEffects::write`]). Responses that depend on that record are sent once it is
//! replicated.
//!
//! ```text
//!   Empty ─join─▶ PreparingRebalance ─all joined / timeout─▶ CompletingRebalance ─leader's sync────────▶ Stable
//!     ▲                 │   ▲                                      │                                        │
//!     └── no members ───┘   └──────── join, leave, expiry ─────────┴────────────────────────────────────────┘
//! ```

mod effects;
mod join;
mod member;
mod members;
#[cfg(test)]
mod proptests;
mod rebalance;
mod session;
mod subscription;
mod sync;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

use ottla_common::clock::Now;
use ottla_wire::ErrorCode;

pub use effects::{
    ClassicGroupLimits, ClassicResponse, GroupEffects, GroupSnapshot, GroupWrite, JoinRejection, JoinRequest,
    JoinResponse, JoinedMember, LeavingMember, MemberRef, MemberSnapshot, NEW_MEMBER_JOIN_TIMEOUT_MS,
    Protocol, RequestToken, SyncRequest, SyncResponse,
};
pub use member::Member;
pub use members::ClassicMembers;

use super::{Str, timers::Timers};

/// The protocol type of consumers; the broker can read its subscriptions.
pub const CONSUMER_PROTOCOL_TYPE: &str = "consumer";

/// The state of a group, named as in Kafka.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ClassicGroupState {
    /// The group has no members, but may have offsets.
    Empty,
    /// Waiting for all members to join or rejoin.
    PreparingRebalance,
    /// All members have joined and are waiting for the leader's assignment.
    CompletingRebalance,
    /// All members have their assignments.
    Stable,
}

impl ClassicGroupState {
    /// The name in Kafka's protocol.
    pub fn name(self) -> &'static str {
        match self {
            Self::Empty => "Empty",
            Self::PreparingRebalance => "PreparingRebalance",
            Self::CompletingRebalance => "CompletingRebalance",
            Self::Stable => "Stable",
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Timer {
    /// The member's session expires.
    Session(Str),
    /// The join phase ends.
    JoinPhase,
    /// Members that have not sent SyncGroup are removed.
    SyncPhase,
}

/// The first rebalance of a group waits for more members. Each new member extends the delay, up to the
/// rebalance timeout.
#[derive(Debug, Clone, Copy)]
struct InitialDelay {
    delay_ms: i64,
    remaining_ms: i64,
}

/// One classic group. See the module's documentation.
#[derive(Debug, Clone)]
pub struct ClassicGroup {
    id: Str,
    state: ClassicGroupState,
    previous_state: ClassicGroupState,
    state_timestamp_ms: i64,
    generation: i32,
    protocol_type: Option<Str>,
    protocol_name: Option<Str>,
    members: ClassicMembers,
    /// Member IDs that were issued but have not been used to join yet.
    pending_joins: BTreeSet<Str>,
    /// Members of this generation that have not sent SyncGroup yet.
    pending_syncs: BTreeSet<Str>,
    initial_delay: Option<InitialDelay>,
    new_member_added: bool,
    /// Set if the group's record has members but no leader, which means that it was downgraded from a
    /// consumer group with partitions still to be assigned. Cleared by the next generation.
    needs_downgrade_rebalance: bool,
    timers: Timers<Timer>,
    /// The topics to which the consumers subscribe; `None` if unknown.
    subscribed_topics: Option<BTreeSet<Str>>,
}

impl ClassicGroup {
    /// Creates an empty group.
    pub fn new(id: Str, now: Now) -> Self {
        Self {
            id,
            state: ClassicGroupState::Empty,
            previous_state: ClassicGroupState::Empty,
            state_timestamp_ms: now.wall_ms,
            generation: 0,
            protocol_type: None,
            protocol_name: None,
            members: ClassicMembers::default(),
            pending_joins: BTreeSet::new(),
            pending_syncs: BTreeSet::new(),
            initial_delay: None,
            new_member_added: false,
            needs_downgrade_rebalance: false,
            timers: Timers::default(),
            subscribed_topics: None,
        }
    }

    /// Restores a group from its record. [`ClassicGroup::on_loaded`] starts the session timers.
    pub fn from_snapshot(id: Str, snapshot: GroupSnapshot) -> Self {
        let mut group = Self::new(id, Now { monotonic_ms: 0, wall_ms: snapshot.state_timestamp_ms });
        group.state =
            if snapshot.members.is_empty() { ClassicGroupState::Empty } else { ClassicGroupState::Stable };
        group.generation = snapshot.generation;
        group.protocol_type = snapshot.protocol_type.filter(|name| !name.is_empty());
        group.protocol_name = snapshot.protocol_name;

        for member in snapshot.members {
            group.members.add(restore_member(member, group.protocol_name.as_ref()));
        }

        group.needs_downgrade_rebalance = snapshot.leader.is_none() && !group.members.is_empty();
        group.members.restore_leader(snapshot.leader);
        group.subscribed_topics = group.compute_subscribed_topics();
        group
    }

    /// The group ID.
    pub fn id(&self) -> &Str {
        &self.id
    }

    /// The current state.
    pub fn state(&self) -> ClassicGroupState {
        self.state
    }

    /// The current generation, which never decreases.
    pub fn generation(&self) -> i32 {
        self.generation
    }

    /// The protocol type, or `None` if the group only stores offsets.
    pub fn protocol_type(&self) -> Option<&Str> {
        self.protocol_type.as_ref()
    }

    /// The protocol selected for the current generation.
    pub fn protocol_name(&self) -> Option<&Str> {
        self.protocol_name.as_ref()
    }

    /// The group's members.
    pub fn members(&self) -> &ClassicMembers {
        &self.members
    }

    /// Whether the group has neither members nor pending joins.
    pub fn is_unused(&self) -> bool {
        self.state == ClassicGroupState::Empty && self.pending_joins.is_empty()
    }

    /// The earliest monotonic deadline at which [`ClassicGroup::on_deadline`] must be called.
    pub fn next_deadline(&self) -> Option<i64> {
        self.timers.next()
    }

    /// Starts the session timers of loaded members. Rebalances if the group is too large or was stored
    /// without a leader.
    pub fn on_loaded(&mut self, limits: &ClassicGroupLimits, now: Now, out: &mut GroupEffects) {
        for id in self.members.ids() {
            self.restart_session(&id, now);
        }

        if self.members.len() > limits.max_size {
            self.prepare_rebalance("the loaded group is over its maximum size", limits, now, out);
        } else if self.needs_downgrade_rebalance {
            self.prepare_rebalance("the group was converted from a consumer group", limits, now, out);
        }
    }

    /// Handles a failure to write the assignment: rebalances if the group is stable.
    pub fn on_write_failed(&mut self, limits: &ClassicGroupLimits, now: Now, out: &mut GroupEffects) {
        if self.state == ClassicGroupState::Stable {
            self.prepare_rebalance("failed to store the assignment", limits, now, out);
        }
    }

    /// Whether a member's generation is valid. After a downgrade from a consumer group, each member's own
    /// epoch is accepted until the members have rejoined.
    fn is_valid_generation(&self, generation: i32) -> bool {
        generation == self.generation
            || (self.needs_downgrade_rebalance && (0..self.generation).contains(&generation))
    }

    /// The tokens of all pending requests.
    pub fn pending_requests(&self) -> impl Iterator<Item = RequestToken> {
        self.members.iter().flat_map(|member| [member.awaiting_join, member.awaiting_sync]).flatten()
    }

    /// Returns the state to persist in the group's record.
    pub fn snapshot(&self) -> GroupSnapshot {
        let members = self.members.iter().map(|member| MemberSnapshot {
            member_id: member.id.clone(),
            instance_id: member.instance_id.clone(),
            client_id: member.client_id.clone(),
            client_host: member.client_host.clone(),
            rebalance_timeout_ms: member.rebalance_timeout_ms,
            session_timeout_ms: member.session_timeout_ms,
            subscription: member.metadata(self.protocol_name.as_ref()),
            assignment: member.assignment.clone(),
        });

        GroupSnapshot {
            protocol_type: self.protocol_type.clone(),
            generation: self.generation,
            protocol_name: self.protocol_name.clone(),
            leader: self.members.leader().cloned(),
            state_timestamp_ms: self.state_timestamp_ms,
            members: members.collect(),
        }
    }

    /// Checks that the member exists and is not fenced.
    fn check_member(&self, from: MemberRef<'_>) -> Result<(), ErrorCode> {
        if let Some(instance_id) = from.instance_id {
            match self.members.static_member(instance_id) {
                None => return Err(ErrorCode::UnknownMemberId),
                Some(id) if id != from.member_id => return Err(ErrorCode::FencedInstanceId),
                Some(_) => {}
            }
        }

        if self.members.contains(from.member_id) { Ok(()) } else { Err(ErrorCode::UnknownMemberId) }
    }

    fn transition(&mut self, state: ClassicGroupState, now: Now) {
        tracing::debug!(group = %self.id, from = ?self.state, to = ?state, generation = self.generation, "group state changed");
        self.previous_state = self.state;
        self.state = state;
        self.state_timestamp_ms = now.wall_ms;
    }

    fn restart_session(&mut self, id: &Str, now: Now) {
        if let Some(member) = self.members.get(id) {
            let deadline = now.monotonic_ms + i64::from(member.session_timeout_ms);
            self.timers.schedule(Timer::Session(id.clone()), deadline);
        }
    }

    /// Removes a member, cancels its session timer and rejects its pending requests.
    fn remove_member(&mut self, id: &Str, out: &mut GroupEffects) {
        self.timers.cancel(&Timer::Session(id.clone()));
        self.pending_joins.remove(id);
        self.pending_syncs.remove(id);

        if let Some(member) = self.members.remove(id) {
            if let Some(token) = member.awaiting_join {
                out.reject_join(token, Str::default(), ErrorCode::UnknownMemberId);
            }
            if let Some(token) = member.awaiting_sync {
                out.respond_to_sync(token, Err(ErrorCode::UnknownMemberId));
            }
        }
    }
}

fn restore_member(member: MemberSnapshot, protocol: Option<&Str>) -> Member {
    let rebalance_timeout_ms = if member.rebalance_timeout_ms == -1 {
        member.session_timeout_ms
    } else {
        member.rebalance_timeout_ms
    };
    let protocols = protocol.map(|name| Protocol { name: name.clone(), metadata: member.subscription });

    Member {
        id: member.member_id,
        instance_id: member.instance_id,
        client_id: member.client_id,
        client_host: member.client_host,
        rebalance_timeout_ms,
        session_timeout_ms: member.session_timeout_ms,
        protocols: protocols.into_iter().collect(),
        assignment: member.assignment,
        is_new: false,
        awaiting_join: None,
        awaiting_sync: None,
    }
}
