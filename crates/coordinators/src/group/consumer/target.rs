//! Decides when to bump the group epoch and when to compute a new target assignment.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::assignor::{AssignmentSpec, Assignor, MemberSpec};
use super::{BackgroundWork, Consumer, ConsumerGroup, ConsumerMember, ConsumerSettings, Entry, GroupContext};
use crate::group::Str;
use crate::group::modern::{ModernGroupType as _, Partitions};

/// Up to this many partitions and subscriptions, the assignor runs inline. That takes about a millisecond,
/// and saves the member a heartbeat.
const INLINE_SIZE: usize = 5_000;

impl ConsumerGroup {
    /// The assignor that most members prefer. Ties are broken by the order in the broker config.
    pub fn assignor(&self, settings: &ConsumerSettings) -> Assignor {
        let votes =
            |assignor: &Assignor| self.type_specific.assignor_votes.get(&Str::from_static(assignor.name()));
        settings.assignors().rev().max_by_key(votes).unwrap_or(Assignor::Uniform)
    }

    /// Stores an updated member, and bumps the group epoch if a new assignment is needed. Returns whether the
    /// member's subscription changed.
    pub(super) fn subscribe(
        &mut self,
        id: &Str,
        updated: Option<ConsumerMember>,
        context: &mut GroupContext<'_>,
    ) -> bool {
        let Some(new) = updated.map(Arc::new) else {
            self.refresh_topic_metadata(context);
            return false;
        };

        let old = self.members.get(id).cloned().unwrap_or_default();
        let assignor = self.assignor(&context.settings.type_specific);
        self.write(Entry::Member(id.clone(), Some(Arc::clone(&new))), context);
        self.drop_unused_regexes(context);

        let topics_changed = old.topics != new.topics;
        let regex_changed = old.regex != new.regex;
        // A new regex bumps the epoch only once it is resolved.
        let is_resolved =
            new.regex.is_empty() || self.type_specific.resolved_regexes.contains_key(&new.regex);
        if topics_changed
            || (regex_changed && is_resolved)
            || assignor != self.assignor(&context.settings.type_specific)
        {
            self.bump_epoch(context);
        } else {
            self.refresh_topic_metadata(context);
        }
        topics_changed || regex_changed
    }

    /// Bumps the group epoch if the metadata of the subscribed topics has changed.
    pub(super) fn refresh_topic_metadata(&mut self, context: &mut GroupContext<'_>) {
        if self.topic_metadata_changed(context.image) {
            self.bump_epoch(context);
        }
    }

    /// Runs or schedules the assignor, if it is due and not already running.
    pub(super) fn assign_if_due(&mut self, context: &mut GroupContext<'_>) {
        if !self.is_assignor_due(context) || self.type_specific.background.assigning.is_running(context.now) {
            return;
        }

        let spec = self.spec(context);
        if context.settings.type_specific.offloads_assignor && self.size(context) > INLINE_SIZE {
            let started_at = self.type_specific.background.assigning.begin(context.now);
            context.effects.work.push(BackgroundWork::Assign { started_at, epoch: self.epoch(), spec });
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
        context: &mut GroupContext<'_>,
    ) {
        // A static member may have rejoined with a new ID, which does not bump the epoch. Its partitions
        // would then be left without an owner.
        let is_usable = epoch < self.epoch() || targets.keys().all(|id| self.members.contains_key(id));
        if is_usable && (self.target_epoch() + 1..=self.epoch()).contains(&epoch) {
            self.set_target(epoch, targets, context);
        }
    }

    fn spec(&self, context: &GroupContext<'_>) -> AssignmentSpec {
        let member_spec = |(id, member): (&Str, &Arc<ConsumerMember>)| MemberSpec {
            id: id.clone(),
            member: Arc::clone(member),
            regex_matches: self.type_specific.resolved_regexes.get(&member.regex).cloned(),
            previous: self.target_assignment(id),
        };
        let members = self.members.iter().map(member_spec).collect();
        AssignmentSpec {
            assignor: self.assignor(&context.settings.type_specific),
            members,
            topics: Arc::clone(&context.image.topics),
        }
    }

    /// Estimates the cost of running the assignor.
    fn size(&self, context: &GroupContext<'_>) -> usize {
        let topics = Consumer::topics(&self.type_specific);
        let existing_topics = topics.iter().filter_map(|name| context.image.topics.by_name(name));
        existing_topics.map(|topic| topic.partitions.len() + self.members.len()).sum()
    }
}
