//! ConsumerGroupHeartbeat: a member joins, reports its partitions, receives its assignment, or leaves.

use std::collections::BTreeSet;

use ottla_wire::ErrorCode;

use super::{ConsumerGroup, Limits, MayDescribe, Member, Step};
use crate::group::Str;
use crate::group::classic::Identity;
use crate::group::modern::{Beat, Duty, JOIN_EPOCH, Partitions, Refusal, TopicPartition};

/// A ConsumerGroupHeartbeat request, without the group ID. `None` means unchanged since the last heartbeat.
#[derive(Default)]
pub struct Heartbeat {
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
    pub expression: Option<Str>,
    /// The error message, if the regex does not compile.
    pub expression_fault: Option<String>,
    /// The preferred server-side assignor.
    pub assignor: Option<Str>,
    /// The partitions that the member owns.
    pub owned: Option<Partitions>,
    /// Checks the client's Describe permission on a topic. `None` allows all topics.
    pub may_describe: Option<MayDescribe>,
}

impl Heartbeat {
    fn identity(&self) -> Identity<'_> {
        Identity { member_id: &self.member_id, instance_id: self.instance_id.as_ref() }
    }

    /// Whether this is a full heartbeat. Clients send one after an error, since they may have missed a
    /// response.
    fn is_full(&self) -> bool {
        let subscribes = self.topics.is_some() || self.expression.is_some();
        subscribes && self.rebalance_timeout_ms.is_some() && self.owned.is_some()
    }

    /// Returns the member with this heartbeat's updates, or `None` if nothing changes.
    fn changed(&self, old: &Member) -> Option<Member> {
        fn keeps<T: PartialEq>(sent: Option<&T>, old: Option<&T>) -> bool {
            sent.is_none() || sent == old
        }

        let is_same = keeps(self.instance_id.as_ref(), old.instance_id.as_ref())
            && keeps(self.rack_id.as_ref(), old.rack_id.as_ref())
            && keeps(self.assignor.as_ref(), old.assignor.as_ref())
            && keeps(self.topics.as_ref(), Some(&old.topics))
            && keeps(self.expression.as_ref(), Some(&old.expression))
            && keeps(self.rebalance_timeout_ms.as_ref(), Some(&old.rebalance_timeout_ms))
            && (&self.client_id, &self.client_host, None)
                == (&old.client_id, &old.client_host, old.classic.as_ref());

        (!is_same).then(|| Member {
            instance_id: self.instance_id.clone().or_else(|| old.instance_id.clone()),
            rack_id: self.rack_id.clone().or_else(|| old.rack_id.clone()),
            client_id: self.client_id.clone(),
            client_host: self.client_host.clone(),
            topics: self.topics.as_ref().unwrap_or(&old.topics).clone(),
            expression: self.expression.as_ref().unwrap_or(&old.expression).clone(),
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
    pub fn admit(&self, request: &Heartbeat, limits: &Limits) -> Result<(), Refusal> {
        self.check_member(request.identity(), request.epoch, request.owned.as_ref(), limits)?;
        let regex_error = request.expression_fault.clone().filter(|_| request.epoch >= JOIN_EPOCH);
        regex_error.map_or(Ok(()), |message| Err(Refusal(ErrorCode::InvalidRegularExpression, message)))
    }

    /// Handles a heartbeat that the group has admitted.
    pub fn heartbeat(&mut self, mut request: Heartbeat, context: &mut Step<'_>) -> Beat<TopicPartition> {
        let id = request.member_id.clone();
        if request.epoch < JOIN_EPOCH {
            return self.leave(&id, request.epoch, context);
        }

        if request.epoch == JOIN_EPOCH {
            tracing::info!(group = %self.id, member = %id, client = %request.client_id, "member joined the group");
            self.take_over_instance(request.identity(), context);
            self.release(&id, &[Duty::Join, Duty::Sync]);
        }

        let before = self.current(&id);
        let updated = match self.members.get(&id) {
            Some(old) => request.changed(old),
            None => Some(request.changed(&Member::default()).unwrap_or_default()),
        };
        let has_resubscribed = self.subscribe(&id, updated, context);

        self.resolve_if_due(request.may_describe.take(), context);
        self.assign_if_due(context);
        self.reconcile(&id, request.owned.as_ref(), has_resubscribed, context);
        self.answer(&id, &before, request.epoch == JOIN_EPOCH || request.is_full(), context)
    }
}
