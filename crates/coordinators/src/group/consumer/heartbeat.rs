//! ConsumerGroupHeartbeat: a member joins, reports its partitions, receives its assignment, or leaves.

use std::collections::BTreeSet;

use ottla_wire::ErrorCode;

use super::{ConsumerGroup, ConsumerMember, GroupContext, GroupSettings, MayDescribe};
use crate::group::Str;
use crate::group::classic::MemberRef;
use crate::group::modern::{
    GroupError, HeartbeatResult, JOIN_EPOCH, MemberTimer, Partitions, TopicPartition,
};

/// A ConsumerGroupHeartbeat request, without the group ID. `None` means unchanged since the last heartbeat.
#[derive(Default)]
pub struct ConsumerHeartbeat {
    /// The member's ID.
    pub member_id: Str,
    /// The member epoch, or a special epoch to join or leave.
    pub epoch: i32,
    /// Set by static members.
    pub instance_id: Option<Str>,
    /// The client's rack.
    pub rack_id: Option<Str>,
    /// The client ID.
    pub client_id: Str,
    /// The client's address.
    pub client_host: Str,
    /// Milliseconds.
    pub rebalance_timeout_ms: Option<i32>,
    /// The subscribed topic names.
    pub topics: Option<BTreeSet<Str>>,
    /// The subscribed regex, or empty for no regex.
    pub regex: Option<Str>,
    /// The error message, if the regex does not compile.
    pub regex_error: Option<String>,
    /// The preferred server-side assignor.
    pub assignor: Option<Str>,
    /// The partitions that the member owns.
    pub owned: Option<Partitions>,
    /// Checks the client's Describe permission on a topic. `None` allows all topics.
    pub may_describe: Option<MayDescribe>,
}

impl ConsumerHeartbeat {
    fn identity(&self) -> MemberRef<'_> {
        MemberRef { member_id: &self.member_id, instance_id: self.instance_id.as_ref() }
    }

    /// Whether this is a full heartbeat. Clients send one after an error, since they may have missed a
    /// response.
    fn is_full(&self) -> bool {
        let subscribes = self.topics.is_some() || self.regex.is_some();
        subscribes && self.rebalance_timeout_ms.is_some() && self.owned.is_some()
    }

    /// Returns the member that this join describes. A join is complete, so a restarted static member keeps no
    /// rack, assignor or subscription that it has dropped.
    fn joined_member(&self, old: Option<&ConsumerMember>) -> ConsumerMember {
        let instance_id = old.and_then(|old| old.instance_id.clone());
        let blank = ConsumerMember { instance_id, ..ConsumerMember::default() };
        self.updated_member(&blank).unwrap_or(blank)
    }

    /// Returns the member with this heartbeat's updates, or `None` if nothing changes.
    fn updated_member(&self, old: &ConsumerMember) -> Option<ConsumerMember> {
        fn is_unchanged<T: PartialEq>(sent: Option<&T>, old: Option<&T>) -> bool {
            sent.is_none() || sent == old
        }

        let is_same = is_unchanged(self.instance_id.as_ref(), old.instance_id.as_ref())
            && is_unchanged(self.rack_id.as_ref(), old.rack_id.as_ref())
            && is_unchanged(self.assignor.as_ref(), old.assignor.as_ref())
            && is_unchanged(self.topics.as_ref(), Some(&old.topics))
            && is_unchanged(self.regex.as_ref(), Some(&old.regex))
            && is_unchanged(self.rebalance_timeout_ms.as_ref(), Some(&old.rebalance_timeout_ms))
            && (&self.client_id, &self.client_host, None)
                == (&old.client_id, &old.client_host, old.classic.as_ref());

        (!is_same).then(|| ConsumerMember {
            instance_id: self.instance_id.clone().or_else(|| old.instance_id.clone()),
            rack_id: self.rack_id.clone().or_else(|| old.rack_id.clone()),
            client_id: self.client_id.clone(),
            client_host: self.client_host.clone(),
            topics: self.topics.as_ref().unwrap_or(&old.topics).clone(),
            regex: self.regex.as_ref().unwrap_or(&old.regex).clone(),
            rebalance_timeout_ms: self.rebalance_timeout_ms.unwrap_or(old.rebalance_timeout_ms),
            assignor: self.assignor.clone().or_else(|| old.assignor.clone()),
            classic: None,
        })
    }
}

impl ConsumerGroup {
    /// Validates a heartbeat without changing the group.
    ///
    /// # Errors
    /// The member is unknown or fenced, the group is full, or the regex is invalid.
    pub fn validate_heartbeat(
        &self,
        request: &ConsumerHeartbeat,
        settings: &GroupSettings,
    ) -> Result<(), GroupError> {
        self.check_member(request.identity(), request.epoch, request.owned.as_ref(), settings)?;
        let regex_error = request.regex_error.clone().filter(|_| request.epoch >= JOIN_EPOCH);
        regex_error.map_or(Ok(()), |message| Err(GroupError(ErrorCode::InvalidRegularExpression, message)))
    }

    /// Handles a heartbeat that the group has admitted.
    pub fn heartbeat(
        &mut self,
        mut request: ConsumerHeartbeat,
        context: &mut GroupContext<'_>,
    ) -> HeartbeatResult<TopicPartition> {
        let id = request.member_id.clone();
        if request.epoch < JOIN_EPOCH {
            return self.leave(&id, request.epoch, context);
        }

        if request.epoch == JOIN_EPOCH {
            tracing::info!(group = %self.id, member = %id, client = %request.client_id, "member joined the group");
            self.readmit_static_member(request.identity(), context);
            self.cancel_timers(&id, &[MemberTimer::Join, MemberTimer::Sync]);
        }

        let before = self.current_assignment(&id);
        let updated = match self.members.get(&id).map(AsRef::as_ref) {
            Some(old) if request.epoch != JOIN_EPOCH => request.updated_member(old),
            old => Some(request.joined_member(old)).filter(|new| old != Some(new)),
        };
        let has_resubscribed = self.subscribe(&id, updated, context);

        self.resolve_regexes_if_due(request.may_describe.take(), context);
        self.assign_if_due(context);
        self.reconcile(&id, request.owned.as_ref(), has_resubscribed, context);
        self.complete_heartbeat(&id, &before, request.epoch == JOIN_EPOCH || request.is_full(), context)
    }
}
