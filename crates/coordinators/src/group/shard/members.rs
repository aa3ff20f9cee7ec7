//! Routes the classic protocol's requests (JoinGroup, SyncGroup, Heartbeat, LeaveGroup) to classic and
//! consumer groups.

use std::collections::HashMap;

use ottla_common::clock::Now;
use ottla_wire::ErrorCode;

use super::{GroupUndo, Shard};
use crate::group::Str;
use crate::group::classic::{
    ClassicGroup, ClassicResponse, GroupEffects, GroupSnapshot, JoinRejection, JoinRequest, JoinResponse,
    LeavingMember, MemberRef, RequestToken, SyncRequest, SyncResponse,
};
use crate::group::consumer::ConsumerGroup;
use crate::group::record::GroupRecord;
use crate::group::streams::StreamsGroup;
use crate::runtime::{Reply, WriteContext};

/// The reply channels of pending JoinGroup and SyncGroup requests.
#[derive(Debug, Default)]
pub(super) struct PendingReplies {
    tokens: u64,
    joins: HashMap<RequestToken, Reply<Result<JoinResponse, JoinRejection>>>,
    syncs: HashMap<RequestToken, Reply<SyncResponse>>,
}

impl PendingReplies {
    pub(super) fn forget(&mut self, token: RequestToken) {
        self.joins.remove(&token);
        self.syncs.remove(&token);
    }

    fn next_token(&mut self) -> RequestToken {
        self.tokens += 1;
        RequestToken(self.tokens)
    }

    /// Sends the responses. Those that depend on a record (every assignment, and a static member's new ID)
    /// are deferred through `context` until the record is replicated.
    fn send_responses(
        &mut self,
        effects: GroupEffects,
        mut context: Option<&mut WriteContext<Shard>>,
    ) -> Option<()> {
        let wrote = effects.write.is_some();
        for (token, response) in effects.responses {
            match (response, &mut context) {
                (ClassicResponse::Join(joined @ Ok(_)), Some(context)) if wrote => {
                    context.respond(self.joins.remove(&token)?, Ok(joined));
                }
                (ClassicResponse::Sync(synced @ Ok(_)), Some(context)) => {
                    context.respond(self.syncs.remove(&token)?, synced);
                }
                (ClassicResponse::Join(joined), _) => self.joins.remove(&token)?.send(Ok(joined)),
                (ClassicResponse::Sync(result), _) => self.syncs.remove(&token)?.send(result),
            }
        }
        Some(())
    }
}

impl Shard {
    /// Handles JoinGroup. The response may be deferred until a later event.
    pub fn join(
        &mut self,
        id: &Str,
        join: JoinRequest,
        reply: Reply<Result<JoinResponse, JoinRejection>>,
        context: &mut WriteContext<Self>,
    ) {
        let limits = self.config.limits;
        let now = context.now;
        let is_consumer_group = self.consumers.get(id).is_some_and(|group| !group.members().is_empty());
        let join_error = if !limits.allows_session(join.session_timeout_ms) {
            Some(ErrorCode::InvalidSessionTimeout)
        } else {
            (!join.member_id.is_empty() && !self.classic_groups.contains_key(id) && !is_consumer_group)
                .then_some(ErrorCode::UnknownMemberId)
        };
        let is_incompatible = self.shares.get(id).is_some()
            || self.streams.get(id).is_some_and(|group| !group.members().is_empty());

        if is_incompatible && limits.allows_session(join.session_timeout_ms) {
            let error = ErrorCode::InconsistentGroupProtocol;
            return reply.send(Ok(Err(JoinRejection { member_id: Str::default(), error })));
        }
        if let Some(error) = join_error {
            return reply.send(Ok(Err(JoinRejection { member_id: join.member_id, error })));
        }

        if is_consumer_group {
            let joined = self.with_modern_group(id, context, |group: &mut ConsumerGroup, group_context| {
                group.join(join, group_context)
            });
            return context.respond(reply, joined.ok_or(ErrorCode::UnknownMemberId));
        }

        // Replace an empty group of another type, and keep its offsets.
        self.with_modern_group(id, context, ConsumerGroup::write_tombstones);
        self.with_modern_group(id, context, StreamsGroup::write_tombstones);
        self.ensure_group(id, now);

        let token = self.pending_replies.next_token();
        self.pending_replies.joins.insert(token, reply);
        self.with_classic_group(id, context, |group, effects| group.join(token, join, &limits, now, effects));
    }

    /// Handles SyncGroup. The response may be deferred until a later event.
    pub fn sync(
        &mut self,
        id: &Str,
        sync: SyncRequest,
        reply: Reply<SyncResponse>,
        context: &mut WriteContext<Self>,
    ) {
        if !self.classic_groups.contains_key(id) {
            let synced = self.with_modern_group(id, context, |group: &mut ConsumerGroup, group_context| {
                group.sync(sync, group_context)
            });
            return context.respond(reply, synced.unwrap_or(Err(ErrorCode::UnknownMemberId)));
        }

        let token = self.pending_replies.next_token();
        let now = context.now;
        self.pending_replies.syncs.insert(token, reply);
        self.with_classic_group(id, context, |group, effects| group.sync(token, sync, now, effects));
    }

    /// Handles Heartbeat.
    ///
    /// # Errors
    /// The member must rejoin.
    pub fn heartbeat(
        &mut self,
        id: &Str,
        from: MemberRef<'_>,
        generation: i32,
        context: &mut WriteContext<Self>,
    ) -> Result<(), ErrorCode> {
        let now = context.now;
        let response =
            self.with_classic_group(id, context, |group, _| group.heartbeat(from, generation, now));
        let in_consumer_group = || {
            self.with_modern_group(id, context, |group: &mut ConsumerGroup, group_context| {
                group.classic_heartbeat(from, generation, group_context)
            })
        };
        response.or_else(in_consumer_group).unwrap_or(Err(ErrorCode::UnknownMemberId))
    }

    /// Handles LeaveGroup. Returns the outcome for each member.
    pub fn leave(
        &mut self,
        id: &Str,
        leaving: &[LeavingMember],
        context: &mut WriteContext<Self>,
    ) -> Vec<ErrorCode> {
        let limits = self.config.limits;
        let now = context.now;
        let results = self
            .with_classic_group(id, context, |group, effects| group.leave(leaving, &limits, now, effects));
        let results = results.or_else(|| {
            self.with_modern_group(id, context, |group: &mut ConsumerGroup, group_context| {
                group.remove(leaving, group_context)
            })
        });
        results.unwrap_or_else(|| vec![ErrorCode::UnknownMemberId; leaving.len()])
    }

    /// Passes an event to a classic group, then updates its deadline, writes its record and sends its
    /// responses.
    pub(super) fn with_classic_group<R>(
        &mut self,
        id: &Str,
        context: &mut WriteContext<Self>,
        event: impl FnOnce(&mut ClassicGroup, &mut GroupEffects) -> R,
    ) -> Option<R> {
        let mut effects = GroupEffects::default();
        let group = self.classic_groups.get_mut(id)?;
        let result = event(group, &mut effects);

        self.deadlines.set(id, group.next_deadline());
        if let Some(write) = &mut effects.write {
            let record = GroupRecord::Group { group: id.clone(), snapshot: Some(group.snapshot()) };
            context.write_applied(&record, vec![GroupUndo::ClassicWrite(id.clone(), write.rollback.take())]);
        }
        self.pending_replies.send_responses(effects, Some(context));
        Some(result)
    }

    /// Handles a failed append of a group's record. The group is restored from `before` if that is set.
    /// Otherwise it rebalances, which writes the record again.
    pub(super) fn undo_group_write(&mut self, id: Str, before: Option<GroupSnapshot>, now: Now) {
        let is_rollback = before.is_some();
        if let Some(before) = before {
            self.replace_group(id.clone(), Some(ClassicGroup::from_snapshot(id.clone(), before)));
        }

        let limits = self.config.limits;
        let mut effects = GroupEffects::default();
        let Some(group) = self.classic_groups.get_mut(&id) else { return };
        if is_rollback {
            group.on_loaded(&limits, now, &mut effects);
        } else {
            group.on_write_failed(&limits, now, &mut effects);
        }

        self.deadlines.set(&id, group.next_deadline());
        self.pending_replies.send_responses(effects, None);
    }
}
