//! The deterministic sticky task assignor.
//!
//! Each task is active on one member, and the members' active task counts differ by at most one. Within that
//! constraint, a task stays on its member, or else moves to a member that has its state. Standbys are placed
//! in other processes, with different rack tags if possible.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::{ChangelogProgress, Task, TaskId, TaskRole, Tasks};
use crate::group::Str;

/// The assignor's input for one member.
#[derive(Debug, Clone)]
pub(super) struct MemberSpec {
    pub(super) process: Str,
    /// The member's values of the rack-aware assignment tags.
    pub(super) rack: Vec<Option<Str>>,
    /// The previous target assignment, which may contain tasks that no longer exist.
    pub(super) previous: Arc<Tasks>,
    pub(super) progress: Arc<ChangelogProgress>,
}

/// Computes each member's target assignment. `tasks` has the number of standbys for each task.
pub(super) fn assign(members: &[MemberSpec], tasks: &[(TaskId, usize)]) -> Vec<Tasks> {
    let mut placement = Placement::new(members);
    let affinities = compute_affinities(members);

    // Sort by partition first, so that a member that loses tasks keeps some of each subtopology.
    let mut tasks: Vec<_> = tasks.iter().collect();
    tasks.sort_by_key(|((subtopology, partition), _)| (*partition, subtopology));
    placement.place_active(tasks.iter().map(|(id, _)| id).collect(), &affinities);

    let standbys = tasks.iter().map(|(_, count)| (*count).min(placement.processes.len().saturating_sub(1)));
    let max_load = (tasks.len() + standbys.sum::<usize>()).div_ceil(members.len().max(1));
    for (id, count) in &tasks {
        placement.keep_standbys(id, *count, affinities.get(id).map_or(&[], Vec::as_slice), max_load);
    }
    for (id, count) in &tasks {
        placement.add_standbys(id, *count);
    }
    placement.targets
}

/// A member's affinity for a task: its previous role, its local state's offset, and the member's index. The
/// best candidate sorts first.
type Affinity = (TaskRole, Reverse<i64>, usize);

fn compute_affinities(members: &[MemberSpec]) -> BTreeMap<&TaskId, Vec<Affinity>> {
    let mut affinities = BTreeMap::<_, Vec<Affinity>>::new();
    for (index, member) in members.iter().enumerate() {
        let offsets = &member.progress.offsets;
        let previous = member.previous.iter().map(|task| (&task.id, task.role));
        for (id, role) in previous.chain(offsets.keys().map(|id| (id, TaskRole::Warmup))) {
            affinities.entry(id).or_default().push((
                role,
                Reverse(offsets.get(id).copied().unwrap_or(0)),
                index,
            ));
        }
    }

    for list in affinities.values_mut() {
        list.sort_unstable();
    }
    affinities
}

/// A member's task count, its process's average task count per member in thousandths, and the member's index.
type Load = (usize, usize, usize);

struct Placement<'a> {
    members: &'a [MemberSpec],
    targets: Vec<Tasks>,
    /// The members of each process.
    processes: BTreeMap<&'a Str, Vec<usize>>,
    /// The least loaded member of each process.
    candidates: BTreeSet<Load>,
    owners: BTreeMap<&'a TaskId, Vec<&'a MemberSpec>>,
}

impl<'a> Placement<'a> {
    fn new(members: &'a [MemberSpec]) -> Self {
        let mut processes = BTreeMap::<_, Vec<usize>>::new();
        for (index, member) in members.iter().enumerate() {
            processes.entry(&member.process).or_default().push(index);
        }

        let candidates = processes.values().filter_map(|indexes| Some((0, 0, *indexes.first()?))).collect();
        Self {
            members,
            targets: vec![Tasks::new(); members.len()],
            processes,
            candidates,
            owners: BTreeMap::new(),
        }
    }

    fn place_active(&mut self, mut tasks: Vec<&'a TaskId>, affinities: &BTreeMap<&TaskId, Vec<Affinity>>) {
        let members = self.members.len().max(1);
        let quota = tasks.len() / members;
        let mut extra_slots = tasks.len() % members;

        for role in [TaskRole::Active, TaskRole::Warmup] {
            tasks.retain(|id| {
                let is_below_quota =
                    |index| self.load(index) < quota || (self.load(index) == quota && extra_slots > 0);
                let affinities = affinities
                    .get(id)
                    .into_iter()
                    .flatten()
                    .filter(|(previous_role, ..)| *previous_role <= role);
                let Some(index) =
                    affinities.map(|(.., index)| *index).find(|candidate| is_below_quota(*candidate))
                else {
                    return true;
                };
                extra_slots -= usize::from(self.load(index) == quota);
                self.assign_task(index, id, TaskRole::Active);
                false
            });
        }

        // Sort the remaining tasks by subtopology, so that each subtopology is spread over the members.
        tasks.sort_unstable();
        for id in tasks {
            if let Some((.., index)) = self.candidates.first().copied() {
                self.assign_task(index, id, TaskRole::Active);
            }
        }
    }

    fn keep_standbys(&mut self, id: &'a TaskId, standbys: usize, affinities: &[Affinity], max_load: usize) {
        for (.., index) in affinities {
            if self.needs_standby(id, standbys)
                && self.load(*index) < max_load
                && self.is_isolated(*index, id, true)
            {
                self.assign_task(*index, id, TaskRole::Standby);
            }
        }
    }

    fn add_standbys(&mut self, id: &'a TaskId, standbys: usize) {
        while self.needs_standby(id, standbys) {
            let find =
                |by_rack| self.candidates.iter().find(|(.., index)| self.is_isolated(*index, id, by_rack));
            let Some((.., index)) = find(true).or_else(|| find(false)).copied() else { return };
            self.assign_task(index, id, TaskRole::Standby);
        }
    }

    fn needs_standby(&self, id: &TaskId, standbys: usize) -> bool {
        self.owners.get(id).map_or(0, Vec::len) <= standbys
    }

    /// Whether a member is in a different process than all of the task's owners. With `by_rack`, it must not
    /// share a tag value with them either.
    fn is_isolated(&self, index: usize, id: &TaskId, by_rack: bool) -> bool {
        let Some(member) = self.members.get(index) else { return false };
        let shares_rack =
            |other: &MemberSpec| member.rack.iter().zip(&other.rack).any(|(a, b)| a.is_some() && a == b);
        let mut owners = self.owners.get(id).into_iter().flatten();
        owners.all(|other| other.process != member.process && !(by_rack && shares_rack(other)))
    }

    fn load(&self, index: usize) -> usize {
        self.targets.get(index).map_or(0, Tasks::len)
    }

    fn least_loaded(&self, process: &Str) -> Option<Load> {
        let indexes = self.processes.get(process)?;
        let average = indexes.iter().map(|index| self.load(*index)).sum::<usize>() * 1_000 / indexes.len();
        indexes.iter().map(|index| (self.load(*index), average, *index)).min()
    }

    fn assign_task(&mut self, index: usize, id: &'a TaskId, role: TaskRole) {
        let Some(member) = self.members.get(index) else { return };
        if let Some(before) = self.least_loaded(&member.process) {
            self.candidates.remove(&before);
        }

        if let Some(target) = self.targets.get_mut(index) {
            target.insert(Task { id: id.clone(), role });
        }
        self.owners.entry(id).or_default().push(member);
        self.candidates.extend(self.least_loaded(&member.process));
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn member(process: usize, previous: Tasks) -> MemberSpec {
        let process = process.to_string().into();
        let previous = Arc::new(previous);
        MemberSpec { process, rack: Vec::new(), previous, progress: Arc::default() }
    }

    fn tasks(sizes: &[i32], standbys: usize) -> Vec<(TaskId, usize)> {
        let subtopology_tasks = |(id, size): (usize, &i32)| {
            (0..*size).map(move |partition| ((id.to_string().into(), partition), standbys))
        };
        sizes.iter().enumerate().flat_map(subtopology_tasks).collect()
    }

    fn active(target: &Tasks) -> BTreeSet<&TaskId> {
        target.iter().filter(|task| task.role == TaskRole::Active).map(|task| &task.id).collect()
    }

    proptest! {
        #[test]
        fn tasks_are_balanced_and_move_only_to_a_new_member(
            processes in prop::collection::vec(0..5_usize, 1..9),
            sizes in prop::collection::vec(1..9_i32, 1..4),
            standbys in 0..3_usize,
        ) {
            let tasks = tasks(&sizes, standbys);
            let mut members: Vec<_> = processes.iter().map(|process| member(*process, Tasks::new())).collect();
            let first = assign(&members, &tasks);
            members = processes.iter().zip(&first).map(|(process, target)| member(*process, target.clone())).collect();
            members.push(member(9, Tasks::new()));
            let second = assign(&members, &tasks);

            let loads: Vec<_> = second.iter().map(|target| active(target).len()).collect();
            prop_assert!(loads.iter().max().unwrap() - loads.iter().min().unwrap() <= 1);
            for (before, after) in first.iter().zip(&second) {
                prop_assert!(active(after).is_subset(&active(before)));
            }

            let all_processes: BTreeSet<_> = members.iter().map(|member| &member.process).collect();
            for (id, _) in &tasks {
                let owners = || members.iter().zip(&second).flat_map(|(member, target)| {
                    target.iter().filter(|task| task.id == *id).map(move |task| (&member.process, task.role))
                });
                let owner_processes: BTreeSet<_> = owners().map(|(process, _)| process).collect();
                prop_assert_eq!(owners().filter(|(_, role)| *role == TaskRole::Active).count(), 1);
                prop_assert_eq!([owners().count(), owner_processes.len()], [all_processes.len().min(standbys + 1); 2]);
            }
        }
    }

    #[test]
    fn an_unowned_task_is_assigned_to_the_member_with_its_state() {
        let id: TaskId = ("0".into(), 0);
        let progress_at = |offset| {
            Arc::new(ChangelogProgress {
                offsets: [(id.clone(), offset)].into(),
                ..ChangelogProgress::default()
            })
        };
        let mut members: Vec<_> = (0..3).map(|process| member(process, Tasks::new())).collect();
        (members[1].progress, members[2].progress) = (progress_at(5), progress_at(9));
        assert_eq!(active(&assign(&members, &tasks(&[1], 0))[2]).len(), 1);

        members[1].previous = Arc::new([Task { id, role: TaskRole::Standby }].into());
        assert_eq!(active(&assign(&members, &tasks(&[1], 0))[1]).len(), 1);
    }

    #[test]
    fn a_standby_is_placed_in_another_rack() {
        let in_zone = |process, zone: &str| MemberSpec {
            rack: vec![Some(zone.into())],
            ..member(process, Tasks::new())
        };
        let targets = assign(&[in_zone(0, "a"), in_zone(1, "a"), in_zone(2, "b")], &tasks(&[1], 1));
        assert_eq!(Vec::from_iter(targets.iter().map(Tasks::len)), [1, 0, 1]);
    }
}
