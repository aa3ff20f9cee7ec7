//! Reconciles one member with its target assignment. The member first revokes tasks. Then its epoch advances,
//! and it gets the tasks that other members have released. A task that only changes its role on a member
//! keeps its local state.

use ottla_common::fault_injection::{Invariant, is_enforced};

use super::{CurrentAssignment, GroupContext, StreamsGroup, Task, TaskRole, Tasks};
use crate::group::Str;
use crate::group::modern::{AssignmentEpochs, MemberState};

impl StreamsGroup {
    /// Advances a member toward its target assignment. If `owned` is `None`, assumes that the member has not
    /// revoked anything.
    pub(super) fn reconcile(&mut self, id: &Str, owned: Option<&Tasks>, context: &mut GroupContext<'_>) {
        let current = self.current_assignment(id);
        if !current.cannot_advance(self.target_epoch(), owned) {
            self.update_assignment(id, self.next_assignment(id, &current, owned), context);
        }
    }

    fn next_assignment(
        &self,
        id: &Str,
        current: &CurrentAssignment,
        owned: Option<&Tasks>,
    ) -> CurrentAssignment {
        let target = self.target_assignment(id);
        let epoch = self.target_epoch();
        let is_assigned = |task: &Task| {
            TaskRole::ALL.iter().any(|role| current.assigned.contains_key(&task.in_role(*role)))
        };
        let available_tasks: Tasks = target
            .iter()
            .filter(|task| current.assigned.contains_key(task) || self.is_task_available(id, task))
            .cloned()
            .collect();

        // A standby or warm-up task is not revoked for a role change. It stays until the new role is
        // available.
        let replacement_for = |task: &Task| {
            let other = TaskRole::ALL
                .iter()
                .map(|role| task.in_role(*role))
                .find(|candidate| target.contains(candidate));
            other.filter(|new| {
                task.role != TaskRole::Active
                    && (new.role == TaskRole::Active || available_tasks.contains(new))
            })
        };

        let mut retained_tasks = AssignmentEpochs::new();
        let mut revoking = AssignmentEpochs::new();
        let mut promotions = Vec::new();
        for (task, assignment_epoch) in &current.assigned {
            match replacement_for(task) {
                _ if target.contains(task) => drop(retained_tasks.insert(task.clone(), *assignment_epoch)),
                Some(next) if next.role == TaskRole::Active => promotions.push((task.clone(), next)),
                Some(_) => {}
                None => drop(revoking.insert(task.clone(), *assignment_epoch)),
            }
        }
        retained_tasks.extend(
            available_tasks
                .iter()
                .filter(|task| task.role != TaskRole::Active && is_assigned(task))
                .map(|task| (task.clone(), 0)),
        );

        let mut next = current.with_revocation(retained_tasks, revoking);
        if next.must_revoke(owned) {
            next.assigned.extend(promotions.into_iter().map(|(standby, _)| (standby, 0)));
            // The member has completed a revocation, but the target has changed again in the meantime.
            if current.state == MemberState::Unrevoked && current.epoch < epoch {
                (next.epoch, next.previous_epoch) = (current.epoch + 1, current.epoch);
            }
            return next;
        }

        next.assigned.extend(
            promotions
                .into_iter()
                .filter(|(_, active)| !available_tasks.contains(active))
                .map(|(standby, _)| (standby, 0)),
        );
        for task in &available_tasks {
            // Only active tasks commit offsets, so only their assignment epochs are stored.
            next.assigned.entry(task.clone()).or_insert(if task.role == TaskRole::Active {
                epoch
            } else {
                0
            });
        }

        let state =
            if available_tasks.len() == target.len() { MemberState::Stable } else { MemberState::Unreleased };
        current.at_epoch(epoch, state, next.assigned)
    }

    /// Whether the task can be assigned to this member. It cannot if that would make it active on two
    /// members, or if another member of the same process owns it in any role.
    fn is_task_available(&self, id: &Str, task: &Task) -> bool {
        let process = |member: &Str| self.members.get(member).map(|metadata| &metadata.process_id);
        let owners = self.type_specific.owners.range((task.in_role(TaskRole::Active), Str::default())..);
        let mut others = owners.take_while(|(owned, _)| owned.id == task.id).filter(|(_, owner)| owner != id);
        let conflicts = |(owned, owner): &(Task, Str)| {
            (owned.role == TaskRole::Active && task.role == TaskRole::Active) || process(owner) == process(id)
        };

        !others.any(conflicts) || !is_enforced(Invariant::AwaitTask)
    }
}
