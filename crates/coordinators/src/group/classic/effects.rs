//! The inputs and outputs of the classic group state machine.

use std::collections::BTreeMap;

use bytes::Bytes;
use ottla_wire::ErrorCode;

use crate::group::Str;

/// Identifies a request whose response may be deferred. The shard maps it to the waiting client.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RequestToken(pub u64);

/// The broker's limits for classic groups.
#[derive(Debug, Clone, Copy)]
pub struct ClassicGroupLimits {
    /// `group.min.session.timeout.ms`.
    pub min_session_timeout_ms: i32,
    /// `group.max.session.timeout.ms`.
    pub max_session_timeout_ms: i32,
    /// `group.initial.rebalance.delay.ms`.
    pub initial_rebalance_delay_ms: i32,
    /// `group.max.size`.
    pub max_size: usize,
}

impl ClassicGroupLimits {
    /// Whether this session timeout is within the allowed range.
    pub fn allows_session(&self, timeout_ms: i32) -> bool {
        (self.min_session_timeout_ms..=self.max_session_timeout_ms).contains(&timeout_ms)
    }
}

/// How long a new member's JoinGroup may stay pending before the member is considered dead. Its client may
/// have disconnected, which goes unnoticed while the broker is not reading from the connection.
pub const NEW_MEMBER_JOIN_TIMEOUT_MS: i64 = 300_000;

/// A protocol that a member supports, with its metadata (for consumers: an assignor and a subscription).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Protocol {
    /// The protocol name.
    pub name: Str,
    /// Opaque to the broker.
    pub metadata: Bytes,
}

/// A JoinGroup request, without the group's ID.
#[derive(Debug, Clone)]
pub struct JoinRequest {
    /// Empty for a member that has no ID yet.
    pub member_id: Str,
    /// A newly generated ID, used if `member_id` is empty.
    pub fresh_member_id: Str,
    /// Set by static members.
    pub instance_id: Option<Str>,
    /// The client's ID.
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
    /// From version 4 on, a dynamic member first gets an ID, and then joins with it (KIP-394).
    pub requires_known_member_id: bool,
    /// From version 9 on, a returning static leader can be told to skip the assignment (KIP-814).
    pub supports_skip_assignment: bool,
    /// The client's reason for joining, if it sent one.
    pub reason: Option<Str>,
}

/// A successful JoinGroup response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JoinResponse {
    /// The member's ID.
    pub member_id: Str,
    /// The group's generation.
    pub generation: i32,
    /// The group's protocol type.
    pub protocol_type: Option<Str>,
    /// The protocol selected for this generation.
    pub protocol_name: Option<Str>,
    /// The leader's member ID.
    pub leader: Str,
    /// The leader must not compute an assignment.
    pub skip_assignment: bool,
    /// All members. Empty unless the response is for the leader.
    pub members: Vec<JoinedMember>,
}

/// A member in the leader's JoinGroup response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JoinedMember {
    /// The member ID.
    pub member_id: Str,
    /// The instance ID of a static member.
    pub instance_id: Option<Str>,
    /// The member's metadata for the selected protocol.
    pub metadata: Bytes,
}

/// A JoinGroup error response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JoinRejection {
    /// The ID that the member must use from now on, or the ID from its request. May be empty.
    pub member_id: Str,
    /// The error code.
    pub error: ErrorCode,
}

/// A SyncGroup request, without the group's ID.
#[derive(Debug, Clone)]
pub struct SyncRequest {
    /// The member ID.
    pub member_id: Str,
    /// The instance ID of a static member.
    pub instance_id: Option<Str>,
    /// The last generation known to the member.
    pub generation: i32,
    /// From version 5 on; checked if given.
    pub protocol_type: Option<Str>,
    /// From version 5 on; checked if given.
    pub protocol_name: Option<Str>,
    /// The assignments of all members, if the leader sends them.
    pub assignments: BTreeMap<Str, Bytes>,
}

/// A successful SyncGroup response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SyncResponse {
    /// The group's protocol type.
    pub protocol_type: Option<Str>,
    /// The group's protocol.
    pub protocol_name: Option<Str>,
    /// The member's assignment.
    pub assignment: Bytes,
}

/// The member ID and instance ID in a request.
#[derive(Debug, Clone, Copy)]
pub struct MemberRef<'a> {
    /// The member ID; may be empty.
    pub member_id: &'a Str,
    /// The instance ID of a static member.
    pub instance_id: Option<&'a Str>,
}

/// A member in a LeaveGroup request. The member ID may be empty if the instance ID is set.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LeavingMember {
    /// The member ID.
    pub member_id: Str,
    /// The instance ID.
    pub instance_id: Option<Str>,
}

/// The response to a request that can be deferred.
#[derive(Debug, Clone, PartialEq)]
pub enum ClassicResponse {
    /// A JoinGroup response.
    Join(Result<JoinResponse, JoinRejection>),
    /// A SyncGroup response.
    Sync(Result<SyncResponse, ErrorCode>),
}

/// The group state that is persisted in the group metadata record.
#[derive(Debug, Clone, PartialEq)]
pub struct GroupSnapshot {
    /// `None` in a group that only stores offsets.
    pub protocol_type: Option<Str>,
    /// The generation.
    pub generation: i32,
    /// The selected protocol.
    pub protocol_name: Option<Str>,
    /// The leader's member ID.
    pub leader: Option<Str>,
    /// When the group entered its state, in milliseconds since the epoch; −1 if unknown.
    pub state_timestamp_ms: i64,
    /// The members with their assignments.
    pub members: Vec<MemberSnapshot>,
}

/// The member state that is persisted in the group metadata record.
#[derive(Debug, Clone, PartialEq)]
pub struct MemberSnapshot {
    /// The member ID.
    pub member_id: Str,
    /// The instance ID of a static member.
    pub instance_id: Option<Str>,
    /// The client ID.
    pub client_id: Str,
    /// The client's address.
    pub client_host: Str,
    /// Milliseconds.
    pub rebalance_timeout_ms: i32,
    /// Milliseconds.
    pub session_timeout_ms: i32,
    /// The member's metadata for the selected protocol.
    pub subscription: Bytes,
    /// The member's assignment.
    pub assignment: Bytes,
}

/// A request to write the group metadata record.
#[derive(Debug, Clone, Default)]
pub struct GroupWrite {
    /// The stable state to roll back to if the append fails.
    pub rollback: Option<GroupSnapshot>,
}

/// The output of handling an event: responses to send, and a record to write.
#[derive(Debug, Default)]
pub struct GroupEffects {
    /// The responses, including those to earlier requests that were pending.
    pub responses: Vec<(RequestToken, ClassicResponse)>,
    /// Set if the group's state after the event must be persisted.
    pub write: Option<GroupWrite>,
}

impl GroupEffects {
    pub(super) fn reject_join(&mut self, token: RequestToken, member_id: Str, error: ErrorCode) {
        self.responses.push((token, ClassicResponse::Join(Err(JoinRejection { member_id, error }))));
    }

    pub(super) fn respond_to_sync(&mut self, token: RequestToken, response: Result<SyncResponse, ErrorCode>) {
        self.responses.push((token, ClassicResponse::Sync(response)));
    }
}
