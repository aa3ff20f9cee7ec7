//! Routes the classic protocol's requests (JoinGroup, SyncGroup, Heartbeat, LeaveGroup) to classic and
//! consumer groups.

use std::collections::HashMap;

use ottla_common::clock::Now;
use ottla_wire::ErrorCode;

use super::{Change, Shard};
use crate::group::Str;
use crate::group::classic::{
    Answer, ClassicGroup, Effects, GroupSnapshot, Identity, Join, JoinRefused, Joined, Leaving, Sync, Synced,
    Token,
};
use crate::group::consumer::ConsumerGroup;
use crate::group::record::GroupRecord;
use crate::group::streams::StreamsGroup;
use crate::runtime::{Reply, WriteContext};

/// The reply channels of pending JoinGroup and SyncGroup requests.
#[derive(Debug, Default)]
pub(super) struct Waiting {
    tokens: u64,
    joins: HashMap<Token, Reply<Result<Joined, JoinRefused>>>,
    syncs: HashMap<Token, Reply<Synced>>,
}

impl Waiting {
    pub(super) fn forget(&mut self, token: Token) {
        self.joins.remove(&token);
        self.syncs.remove(&token);
    }

    fn token(&mut self) -> Token {
        self.tokens += 1;
        Token(self.tokens)
    }

    /// Sends the responses. Those that depend on a record (every assignment, and a static member's new ID)
    /// are deferred through `context` until the record is replicated.
    fn answer(&mut self, effects: Effects, mut turn: Option<&mut WriteContext<Shard>>) -> Option<()> {
        let wrote = effects.write.is_some();
        for (token, answer) in effects.answers {
            match (answer, &mut turn) {
                (Answer::Join(joined @ Ok(_)), Some(turn)) if wrote => {
                    turn.answer(self.joins.remove(&token)?, Ok(joined));
                }
                (Answer::Sync(synced @ Ok(_)), Some(turn)) => turn.answer(self.syncs.remove(&token)?, synced),
                (Answer::Join(joined), _) => self.joins.remove(&token)?.send(Ok(joined)),
                (Answer::Sync(refused), _) => self.syncs.remove(&token)?.send(refused),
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
        join: Join,
        reply: Reply<Result<Joined, JoinRefused>>,
        turn: &mut WriteContext<Self>,
    ) {
        let limits = self.config.limits;
        let now = turn.now;
        let is_mixed = self.consumers.get(id).is_some_and(|group| !group.members().is_empty());
        let refusal = if !limits.allows_session(join.session_timeout_ms) {
            Some(ErrorCode::InvalidSessionTimeout)
        } else {
            (!join.member_id.is_empty() && !self.groups.contains_key(id) && !is_mixed)
                .then_some(ErrorCode::UnknownMemberId)
        };
        let is_foreign =
            self.shares.get(id).is_some() || self.streams.get(id).is_some_and(|it| !it.members().is_empty());

        if is_foreign && limits.allows_session(join.session_timeout_ms) {
            let error = ErrorCode::InconsistentGroupProtocol;
            return reply.send(Ok(Err(JoinRefused { member_id: Str::default(), error })));
        }
        if let Some(error) = refusal {
            return reply.send(Ok(Err(JoinRefused { member_id: join.member_id, error })));
        }

        if is_mixed {
            let joined = self.with(id, turn, |group: &mut ConsumerGroup, step| group.join(join, step));
            return turn.answer(reply, joined.ok_or(ErrorCode::UnknownMemberId));
        }

        // Replace an empty group of another type, and keep its offsets.
        self.with(id, turn, ConsumerGroup::dissolve);
        self.with(id, turn, StreamsGroup::dissolve);
        self.ensure_group(id, now);

        let token = self.waiting.token();
        self.waiting.joins.insert(token, reply);
        self.with_group(id, turn, |group, effects| group.join(token, join, &limits, now, effects));
    }

    /// Handles SyncGroup. The response may be deferred until a later event.
    pub fn sync(&mut self, id: &Str, sync: Sync, reply: Reply<Synced>, turn: &mut WriteContext<Self>) {
        if !self.groups.contains_key(id) {
            let synced = self.with(id, turn, |group: &mut ConsumerGroup, step| group.sync(sync, step));
            return turn.answer(reply, synced.unwrap_or(Err(ErrorCode::UnknownMemberId)));
        }

        let token = self.waiting.token();
        let now = turn.now;
        self.waiting.syncs.insert(token, reply);
        self.with_group(id, turn, |group, effects| group.sync(token, sync, now, effects));
    }

    /// Handles Heartbeat.
    ///
    /// # Errors
    /// The member must rejoin.
    pub fn heartbeat(
        &mut self,
        id: &Str,
        from: Identity<'_>,
        generation: i32,
        turn: &mut WriteContext<Self>,
    ) -> Result<(), ErrorCode> {
        let now = turn.now;
        let answer = self.with_group(id, turn, |group, _| group.heartbeat(from, generation, now));
        let mixed = || {
            self.with(id, turn, |group: &mut ConsumerGroup, step| {
                group.classic_heartbeat(from, generation, step)
            })
        };
        answer.or_else(mixed).unwrap_or(Err(ErrorCode::UnknownMemberId))
    }

    /// Handles LeaveGroup. Returns the outcome for each member.
    pub fn leave(&mut self, id: &Str, leaving: &[Leaving], turn: &mut WriteContext<Self>) -> Vec<ErrorCode> {
        let limits = self.config.limits;
        let now = turn.now;
        let fates = self.with_group(id, turn, |group, effects| group.leave(leaving, &limits, now, effects));
        let fates = fates
            .or_else(|| self.with(id, turn, |group: &mut ConsumerGroup, step| group.remove(leaving, step)));
        fates.unwrap_or_else(|| vec![ErrorCode::UnknownMemberId; leaving.len()])
    }

    /// Passes an event to a classic group, then updates its deadline, writes its record and sends its
    /// responses.
    pub(super) fn with_group<R>(
        &mut self,
        id: &Str,
        turn: &mut WriteContext<Self>,
        event: impl FnOnce(&mut ClassicGroup, &mut Effects) -> R,
    ) -> Option<R> {
        let mut effects = Effects::default();
        let group = self.groups.get_mut(id)?;
        let result = event(group, &mut effects);

        self.deadlines.set(id, group.next_deadline());
        if let Some(write) = &mut effects.write {
            let record = GroupRecord::Group { group: id.clone(), snapshot: Some(group.snapshot()) };
            turn.write_applied(&record, vec![Change::Written(id.clone(), write.before.take())]);
        }
        self.waiting.answer(effects, Some(turn));
        Some(result)
    }

    /// Handles a failed append of a group's record. The group is restored from `before` if that is set.
    /// Otherwise it rebalances, which writes the record again.
    pub(super) fn unwrite(&mut self, id: Str, before: Option<GroupSnapshot>, now: Now) {
        let goes_back = before.is_some();
        if let Some(before) = before {
            self.replace_group(id.clone(), Some(ClassicGroup::from_snapshot(id.clone(), before)));
        }

        let limits = self.config.limits;
        let mut effects = Effects::default();
        let Some(group) = self.groups.get_mut(&id) else { return };
        if goes_back {
            group.on_loaded(&limits, now, &mut effects);
        } else {
            group.on_unwritten(&limits, now, &mut effects);
        }

        self.deadlines.set(&id, group.next_deadline());
        self.waiting.answer(effects, None);
    }
}
