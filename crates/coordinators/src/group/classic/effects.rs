//! The requests to a classic group, and their effects.

use std::collections::BTreeMap;

use bytes::Bytes;
use ottla_wire::ErrorCode;

use crate::group::Str;

/// Identifies a request whose answer may come later. The shard knows the client that waits.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Token(pub u64);

/// The broker's limits for classic groups.
#[derive(Debug, Clone, Copy)]
pub struct Limits {
    /// `group.min.session.timeout.ms`.
    pub min_session_timeout_ms: i32,
    /// `group.max.session.timeout.ms`.
    pub max_session_timeout_ms: i32,
    /// `group.initial.rebalance.delay.ms`.
    pub initial_rebalance_delay_ms: i32,
    /// `group.max.size`.
    pub max_size: usize,
}

impl Limits {
    /// Whether a member may ask for this session timeout, in milliseconds.
    pub fn allows_session(&self, timeout_ms: i32) -> bool {
        (self.min_session_timeout_ms..=self.max_session_timeout_ms).contains(&timeout_ms)
    }
}

/// How long the join of a new member may wait, in ms. Then the member is taken for dead: its client may have
/// left, and nobody notices while nothing is read from the connection.
pub const NEW_MEMBER_JOIN_TIMEOUT_MS: i64 = 300_000;

/// A protocol that a member offers, with its metadata for it (for consumers: an assignor and a subscription).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Protocol {
    /// Its name.
    pub name: Str,
    /// Opaque to the broker.
    pub metadata: Bytes,
}

/// A JoinGroup request, without the group's id.
#[derive(Debug, Clone)]
pub struct Join {
    /// Empty for a member that has no id yet.
    pub member_id: Str,
    /// The id for a member that has none yet. It was never used before.
    pub fresh_member_id: Str,
    /// Set by static members.
    pub instance_id: Option<Str>,
    /// The client's id.
    pub client_id: Str,
    /// The client's address, as Kafka prints it.
    pub client_host: Str,
    /// The protocol type; `consumer` for consumers.
    pub protocol_type: Str,
    /// In order of preference, without duplicate names.
    pub protocols: Vec<Protocol>,
    /// Milliseconds.
    pub session_timeout_ms: i32,
    /// Milliseconds. Requests of version 0 have none, and the session timeout is used.
    pub rebalance_timeout_ms: i32,
    /// From version 4 on, a dynamic member first gets an id, and then joins with it (KIP-394).
    pub requires_known_member_id: bool,
    /// From version 9 on, a returning static leader can be told to skip the assignment (KIP-814).
    pub supports_skip_assignment: bool,
    /// Why the member joins, if the client says so.
    pub reason: Option<Str>,
}

/// The answer to a successful join.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Joined {
    /// The member's id.
    pub member_id: Str,
    /// The group's generation.
    pub generation: i32,
    /// The group's protocol type.
    pub protocol_type: Option<Str>,
    /// The protocol selected for this generation.
    pub protocol_name: Option<Str>,
    /// The leader's member id.
    pub leader: Str,
    /// The leader must not compute an assignment.
    pub skip_assignment: bool,
    /// All members, for the leader alone.
    pub members: Vec<JoinedMember>,
}

/// A member, as the leader sees it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JoinedMember {
    /// Its id.
    pub member_id: Str,
    /// Its instance id.
    pub instance_id: Option<Str>,
    /// Its metadata for the selected protocol.
    pub metadata: Bytes,
}

/// The answer to a refused join.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JoinRefused {
    /// The id that the member must use from now on, or the one that it has sent. May be empty.
    pub member_id: Str,
    /// Why.
    pub error: ErrorCode,
}

/// A SyncGroup request, without the group's id.
#[derive(Debug, Clone)]
pub struct Sync {
    /// The member.
    pub member_id: Str,
    /// Its instance id.
    pub instance_id: Option<Str>,
    /// The member's generation, as far as it knows.
    pub generation: i32,
    /// From version 5 on; checked if given.
    pub protocol_type: Option<Str>,
    /// From version 5 on; checked if given.
    pub protocol_name: Option<Str>,
    /// The assignments of all members, if the leader sends them.
    pub assignments: BTreeMap<Str, Bytes>,
}

/// The answer to a successful sync.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Synced {
    /// The group's protocol type.
    pub protocol_type: Option<Str>,
    /// The group's protocol.
    pub protocol_name: Option<Str>,
    /// The member's assignment.
    pub assignment: Bytes,
}

/// The member that a request says it comes from.
#[derive(Debug, Clone, Copy)]
pub struct Identity<'a> {
    /// The member id; may be empty.
    pub member_id: &'a Str,
    /// The instance id of a static member.
    pub instance_id: Option<&'a Str>,
}

/// A member that leaves. Its id may be empty if the instance id names it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Leaving {
    /// The member id.
    pub member_id: Str,
    /// The instance id.
    pub instance_id: Option<Str>,
}

/// The answer to a request.
#[derive(Debug, Clone, PartialEq)]
pub enum Answer {
    /// To JoinGroup.
    Join(Result<Joined, JoinRefused>),
    /// To SyncGroup.
    Sync(Result<Synced, ErrorCode>),
}

/// The state of a group, as its record has it.
#[derive(Debug, Clone, PartialEq)]
pub struct GroupSnapshot {
    /// `None` in a group that only stores offsets.
    pub protocol_type: Option<Str>,
    /// The generation.
    pub generation: i32,
    /// The selected protocol.
    pub protocol_name: Option<Str>,
    /// The leader's member id.
    pub leader: Option<Str>,
    /// When the group entered its state, in milliseconds since the epoch; −1 if unknown.
    pub state_timestamp_ms: i64,
    /// The members with their assignments.
    pub members: Vec<MemberSnapshot>,
}

/// A member as the group's record keeps it.
#[derive(Debug, Clone, PartialEq)]
pub struct MemberSnapshot {
    /// Its id.
    pub member_id: Str,
    /// Its instance id.
    pub instance_id: Option<Str>,
    /// Its client's id.
    pub client_id: Str,
    /// Its client's address.
    pub client_host: Str,
    /// Milliseconds.
    pub rebalance_timeout_ms: i32,
    /// Milliseconds.
    pub session_timeout_ms: i32,
    /// Its metadata for the selected protocol.
    pub subscription: Bytes,
    /// Its assignment.
    pub assignment: Bytes,
}

/// The group's record is due.
#[derive(Debug, Clone, Default)]
pub struct GroupWrite {
    /// The stable group that it goes back to if the log refuses the record.
    pub before: Option<GroupSnapshot>,
}

/// What follows from an event: answers to send, and a record to write.
#[derive(Debug, Default)]
pub struct Effects {
    /// Answers, also to requests that have been waiting.
    pub answers: Vec<(Token, Answer)>,
    /// Set if the group must be written, as it is after the event.
    pub write: Option<GroupWrite>,
}

impl Effects {
    pub(super) fn refuse_join(&mut self, token: Token, member_id: Str, error: ErrorCode) {
        self.answers.push((token, Answer::Join(Err(JoinRefused { member_id, error }))));
    }

    pub(super) fn answer_sync(&mut self, token: Token, answer: Result<Synced, ErrorCode>) {
        self.answers.push((token, Answer::Sync(answer)));
    }
}
