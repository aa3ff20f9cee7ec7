//! Reconciles one member with its target assignment. The member first revokes partitions. Then its epoch
//! advances, and it gets the partitions that no other member owns.

use ottla_common::fault_injection::{Invariant, is_enforced};
use ottla_wire::Uuid;

use super::{AssignmentEpochs, ConsumerGroup, CurrentAssignment, GroupContext};
use crate::group::Str;
use crate::group::modern::{MemberState, Partitions, TopicPartition};

impl ConsumerGroup {
    /// Advances a member toward its target assignment. If `owned` is `None`, assumes that the member has not
    /// revoked anything.
    pub(super) fn reconcile(
        &mut self,
        id: &Str,
        owned: Option<&Partitions>,
        has_resubscribed: bool,
        context: &mut GroupContext<'_>,
    ) {
        let current = self.current_assignment(id);
        let cannot_advance = current.cannot_advance(self.target_epoch(), owned);
        let next = match (cannot_advance, has_resubscribed) {
            (true, false) => return,
            (true, true) => revoke_unsubscribed(&current, |topic| self.subscribes(id, topic, context), owned),
            (false, _) => self.next_assignment(id, &current, owned, context),
        };
        self.update_assignment(id, next, context);
    }

    /// Whether other members still own partitions in this member's target.
    pub(super) fn has_unreleased_partitions(&self, id: &Str) -> bool {
        let current = self.current_assignment(id);
        self.target_assignment(id).iter().any(|partition| !self.is_free_for(&current, partition))
    }

    fn next_assignment(
        &self,
        id: &Str,
        current: &CurrentAssignment,
        owned: Option<&Partitions>,
        context: &GroupContext<'_>,
    ) -> CurrentAssignment {
        let target = self.target_assignment(id);
        let desired: Partitions =
            target.iter().filter(|partition| self.subscribes(id, partition.0, context)).copied().collect();
        let (assigned, revoking): (AssignmentEpochs, AssignmentEpochs) =
            current.assigned.iter().partition(|(partition, _)| desired.contains(partition));
        let pending = current.with_revocation(assigned, revoking);
        if pending.must_revoke(owned) {
            return pending;
        }

        let mut assigned = pending.assigned;
        let epoch = self.target_epoch();
        for partition in desired.iter().filter(|partition| self.is_free_for(current, partition)) {
            assigned.entry(*partition).or_insert(epoch);
        }

        let state =
            if assigned.len() == desired.len() { MemberState::Stable } else { MemberState::Unreleased };
        current.at_epoch(epoch, state, assigned)
    }

    fn is_free_for(&self, current: &CurrentAssignment, partition: &TopicPartition) -> bool {
        let is_current_owner =
            current.assigned.contains_key(partition) || current.revoking.contains_key(partition);
        is_current_owner
            || !self.type_specific.owner_counts.contains(partition)
            || !is_enforced(Invariant::AwaitRelease)
    }

    fn subscribes(&self, id: &Str, topic: Uuid, context: &GroupContext<'_>) -> bool {
        let Some((member, topic)) = self.members.get(id).zip(context.image.topics.by_id(&topic)) else {
            return false;
        };
        member.topics.contains(&topic.name)
            || self
                .type_specific
                .resolved_regexes
                .get(&member.regex)
                .is_some_and(|regex| regex.topics.contains(&topic.name))
    }
}

/// Revokes the partitions of topics that the member has unsubscribed from. The assignor may not have run yet.
fn revoke_unsubscribed(
    current: &CurrentAssignment,
    subscribes: impl Fn(Uuid) -> bool,
    owned: Option<&Partitions>,
) -> CurrentAssignment {
    let (assigned, mut revoking): (AssignmentEpochs, AssignmentEpochs) =
        current.assigned.iter().partition(|(partition, _)| subscribes(partition.0));
    revoking.extend(&current.revoking);

    let pending = current.with_revocation(assigned, revoking);
    if pending.must_revoke(owned) {
        pending
    } else {
        current.at_epoch(current.epoch, current.state, pending.assigned)
    }
}
