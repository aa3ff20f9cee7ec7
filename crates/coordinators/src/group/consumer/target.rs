//! Decides when to bump the group epoch and when to compute a new target assignment.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::assignor::{Assignor, Candidate, Spec};
use super::{Consumer, ConsumerGroup, Entry, Member, OwnLimits, Step, Work};
use crate::group::Str;
use crate::group::modern::{Kind as _, Partitions};

/// Up to this many partitions and subscriptions, the assignor runs inline. That takes about a millisecond,
/// and saves the member a heartbeat.
const INLINE_SIZE: usize = 5_000;

impl ConsumerGroup {
    /// The assignor that most members prefer. Ties are broken by the order in the broker config.
    pub fn assignor(&self, limits: &OwnLimits) -> Assignor {
        let votes = |assignor: &Assignor| self.own.wanted_assignors.get(&Str::from_static(assignor.name()));
        limits.assignors().rev().max_by_key(votes).unwrap_or(Assignor::Uniform)
    }

    /// Stores an updated member, and bumps the group epoch if a new assignment is needed. Returns whether the
    /// member's subscription changed.
    pub(super) fn subscribe(&mut self, id: &Str, updated: Option<Member>, context: &mut Step<'_>) -> bool {
        let Some(new) = updated.map(Arc::new) else {
            self.follow_topics(context);
            return false;
        };

        let old = self.members.get(id).cloned().unwrap_or_default();
        let assignor = self.assignor(&context.limits.own);
        self.write(Entry::Member(id.clone(), Some(Arc::clone(&new))), context);
        self.drop_unused_expressions(context);

        let topics_changed = old.topics != new.topics;
        let regex_changed = old.expression != new.expression;
        // A new regex bumps the epoch only once it is resolved.
        let is_resolved = new.expression.is_empty() || self.own.expressions.contains_key(&new.expression);
        if topics_changed || (regex_changed && is_resolved) || assignor != self.assignor(&context.limits.own)
        {
            self.raise_epoch(context);
        } else {
            self.follow_topics(context);
        }
        topics_changed || regex_changed
    }

    /// Bumps the group epoch if the metadata of the subscribed topics has changed.
    fn follow_topics(&mut self, context: &mut Step<'_>) {
        if self.has_other_topics(context.image) {
            self.raise_epoch(context);
        }
    }

    /// Runs or schedules the assignor, if it is due and not already running.
    pub(super) fn assign_if_due(&mut self, context: &mut Step<'_>) {
        if !self.is_assignor_due(context) || self.own.pace.assigning.is_running(context.now) {
            return;
        }

        let spec = self.spec(context);
        if context.limits.own.offloads_assignor && self.size(context) > INLINE_SIZE {
            let started_at = self.own.pace.assigning.begin(context.now);
            context.effects.work.push(Work::Assign { began: started_at, epoch: self.epoch(), spec });
        } else {
            self.set_target(self.epoch(), spec.assign(), context);
        }
    }

    /// Applies a target assignment that was computed in the background. A result for an older group epoch is
    /// still applied, so that a constantly changing group makes progress.
    pub(super) fn on_assigned(
        &mut self,
        epoch: i32,
        targets: BTreeMap<Str, Partitions>,
        context: &mut Step<'_>,
    ) {
        // A static member may have rejoined with a new ID, which does not bump the epoch. Its partitions
        // would then be left without an owner.
        let is_usable = epoch < self.epoch() || targets.keys().all(|id| self.members.contains_key(id));
        if is_usable && (self.target_epoch() + 1..=self.epoch()).contains(&epoch) {
            self.set_target(epoch, targets, context);
        }
    }

    fn spec(&self, context: &Step<'_>) -> Spec {
        let candidate = |(id, member): (&Str, &Arc<Member>)| Candidate {
            id: id.clone(),
            member: Arc::clone(member),
            matched: self.own.expressions.get(&member.expression).cloned(),
            previous: self.target(id),
        };
        let members = self.members.iter().map(candidate).collect();
        Spec {
            assignor: self.assignor(&context.limits.own),
            members,
            topics: Arc::clone(&context.image.topics),
        }
    }

    /// Estimates the cost of running the assignor.
    fn size(&self, context: &Step<'_>) -> usize {
        let topics = Consumer::topics(&self.own);
        let found = topics.iter().filter_map(|name| context.image.topics.by_name(name));
        found.map(|topic| topic.partitions.len() + self.members.len()).sum()
    }
}
