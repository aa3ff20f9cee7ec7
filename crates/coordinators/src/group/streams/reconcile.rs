//! Reconciles one member with its target assignment. The member first revokes tasks. Then its epoch advances,
//! and it gets the tasks that are free. A task that only changes its role on the member keeps its state
//! there.

use ottla_common::fault_injection::{Invariant, is_enforced};

use super::{Current, Role, Step, StreamsGroup, Task, Tasks};
use crate::group::Str;
use crate::group::modern::{Held, MemberState};

impl StreamsGroup {
    /// Advances a member toward its target assignment. If `owned` is `None`, assumes that the member has not
    /// revoked anything.
    pub(super) fn reconcile(&mut self, id: &Str, owned: Option<&Tasks>, step: &mut Step<'_>) {
        let current = self.current(id);
        if !current.stays(self.target_epoch(), owned) {
            self.hold(id, self.advanced(id, &current, owned), step);
        }
    }

    fn advanced(&self, id: &Str, current: &Current, owned: Option<&Tasks>) -> Current {
        let target = self.target(id);
        let epoch = self.target_epoch();
        let has =
            |task: &Task| Role::ALL.iter().any(|role| current.assigned.contains_key(&task.in_role(*role)));
        let free: Tasks = target
            .iter()
            .filter(|it| current.assigned.contains_key(it) || self.is_free(id, it))
            .cloned()
            .collect();

        // A standby or warm-up task is not revoked for a role change. It stays until the new role is
        // available.
        let is_replaced = |task: &Task| {
            let other = Role::ALL.iter().map(|role| task.in_role(*role)).find(|it| target.contains(it));
            other.filter(|it| task.role != Role::Active && (it.role == Role::Active || free.contains(it)))
        };

        let mut kept = Held::new();
        let mut revoking = Held::new();
        let mut promoted = Vec::new();
        for (task, since) in &current.assigned {
            match is_replaced(task) {
                _ if target.contains(task) => drop(kept.insert(task.clone(), *since)),
                Some(next) if next.role == Role::Active => promoted.push((task.clone(), next)),
                Some(_) => {}
                None => drop(revoking.insert(task.clone(), *since)),
            }
        }
        kept.extend(free.iter().filter(|it| it.role != Role::Active && has(it)).map(|it| (it.clone(), 0)));

        let mut next = current.giving_up(kept, revoking);
        if next.must_revoke(owned) {
            next.assigned.extend(promoted.into_iter().map(|(copy, _)| (copy, 0)));
            // The member has completed a revocation, but the target has changed again in the meantime.
            if current.state == MemberState::Unrevoked && current.epoch < epoch {
                (next.epoch, next.previous_epoch) = (current.epoch + 1, current.epoch);
            }
            return next;
        }

        next.assigned
            .extend(promoted.into_iter().filter(|(_, it)| !free.contains(it)).map(|(copy, _)| (copy, 0)));
        for task in &free {
            // Only active tasks commit offsets, so only their assignment epochs are stored.
            next.assigned.entry(task.clone()).or_insert(if task.role == Role::Active { epoch } else { 0 });
        }

        let state = if free.len() == target.len() { MemberState::Stable } else { MemberState::Unreleased };
        current.at(epoch, state, next.assigned)
    }

    /// Whether no other member conflicts: by being active for an active task, or by owning the task in the
    /// same process.
    fn is_free(&self, id: &Str, task: &Task) -> bool {
        let process = |member: &Str| self.members.get(member).map(|it| &it.process_id);
        let holders = self.own.holders.range((task.in_role(Role::Active), Str::default())..);
        let mut others =
            holders.take_while(|(held, _)| held.id == task.id).filter(|(_, holder)| holder != id);
        let is_in_the_way = |(held, holder): &(Task, Str)| {
            (held.role == Role::Active && task.role == Role::Active) || process(holder) == process(id)
        };

        !others.any(is_in_the_way) || !is_enforced(Invariant::AwaitTask)
    }
}
