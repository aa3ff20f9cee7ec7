//! Decides when to bump the group epoch and when to compute a new target assignment.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::assignor::{Assignor, Candidate, Spec};
use super::{Consumer, ConsumerGroup, Entry, Member, OwnLimits, Step, Work};
use crate::group::Str;
use crate::group::modern::{Kind as _, Partitions};

/// Up to so many partitions and subscriptions the assignor runs at once. That takes about a millisecond, and
/// spares the member a heartbeat.
const INLINE_SIZE: usize = 5_000;

impl ConsumerGroup {
    /// The assignor that most members prefer. The broker's order decides a tie.
    pub fn assignor(&self, limits: &OwnLimits) -> Assignor {
        let votes = |assignor: &Assignor| self.own.wanted_assignors.get(&Str::from_static(assignor.name()));
        limits.assignors().rev().max_by_key(votes).unwrap_or(Assignor::Uniform)
    }

    /// Stores a member that has changed, and raises the epoch if the assignor must run. Returns whether the
    /// member subscribes to something else.
    pub(super) fn subscribe(&mut self, id: &Str, updated: Option<Member>, step: &mut Step<'_>) -> bool {
        let Some(new) = updated.map(Arc::new) else {
            self.follow_topics(step);
            return false;
        };
        let old = self.members.get(id).cloned().unwrap_or_default();
        let assignor = self.assignor(&step.limits.own);
        self.write(Entry::Member(id.clone(), Some(Arc::clone(&new))), step);
        self.drop_unused_expressions(step);
        let renames = old.topics != new.topics;
        let rephrases = old.expression != new.expression;
        // A new expression raises the epoch when its topics are known.
        let is_resolved = new.expression.is_empty() || self.own.expressions.contains_key(&new.expression);
        if renames || (rephrases && is_resolved) || assignor != self.assignor(&step.limits.own) {
            self.raise_epoch(step);
        } else {
            self.follow_topics(step);
        }
        renames || rephrases
    }

    /// Raises the epoch if the subscribed topics are not what they were.
    fn follow_topics(&mut self, step: &mut Step<'_>) {
        if self.has_other_topics(step.image) {
            self.raise_epoch(step);
        }
    }

    /// Has the assignor run if it is due, and does not run already.
    pub(super) fn assign_if_due(&mut self, step: &mut Step<'_>) {
        if !self.is_assignor_due(step) || self.own.pace.assigning.is_running(step.now) {
            return;
        }
        let spec = self.spec(step);
        if step.limits.own.offloads_assignor && self.size(step) > INLINE_SIZE {
            let began = self.own.pace.assigning.begin(step.now);
            step.effects.work.push(Work::Assign { began, epoch: self.epoch(), spec });
        } else {
            self.set_target(self.epoch(), spec.assign(), step);
        }
    }

    /// Takes a target that was made beside the coordinator. One for an older epoch still brings members
    /// forward, so a group that never rests gets targets, too.
    pub(super) fn on_assigned(
        &mut self,
        epoch: i32,
        targets: BTreeMap<Str, Partitions>,
        step: &mut Step<'_>,
    ) {
        // A static member may have got another id, which raises no epoch. Its part would be nobody's.
        let is_whole = epoch < self.epoch() || targets.keys().all(|id| self.members.contains_key(id));
        if is_whole && (self.target_epoch() + 1..=self.epoch()).contains(&epoch) {
            self.set_target(epoch, targets, step);
        }
    }

    fn spec(&self, step: &Step<'_>) -> Spec {
        let candidate = |(id, member): (&Str, &Arc<Member>)| Candidate {
            id: id.clone(),
            member: Arc::clone(member),
            matched: self.own.expressions.get(&member.expression).cloned(),
            previous: self.target(id),
        };
        let members = self.members.iter().map(candidate).collect();
        Spec { assignor: self.assignor(&step.limits.own), members, topics: Arc::clone(&step.image.topics) }
    }

    /// A measure of the assignor's work.
    fn size(&self, step: &Step<'_>) -> usize {
        let topics = Consumer::topics(&self.own);
        let found = topics.iter().filter_map(|name| step.image.topics.by_name(name));
        found.map(|topic| topic.partitions.len() + self.members.len()).sum()
    }
}
