//! The deterministic sticky task assignor.
//!
//! Each task is active on one member, and the members' active task counts differ by at most one. Within that
//! constraint, a task stays on its member, or else moves to a member that has its state. Standbys are placed
//! in other processes, with different rack tags if possible.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::{Progress, Role, Task, TaskId, Tasks};
use crate::group::Str;

/// The assignor's input for one member.
#[derive(Debug, Clone)]
pub(super) struct Candidate {
    pub(super) process: Str,
    /// The member's values of the rack-aware assignment tags.
    pub(super) rack: Vec<Option<Str>>,
    /// The previous target assignment, which may contain tasks that no longer exist.
    pub(super) previous: Arc<Tasks>,
    pub(super) progress: Arc<Progress>,
}

/// Computes each member's target assignment. `tasks` has the number of standbys for each task.
pub(super) fn assign(members: &[Candidate], tasks: &[(TaskId, usize)]) -> Vec<Tasks> {
    let mut placement = Placement::new(members);
    let claims = claims(members);

    // Sort by partition first, so that a member that loses tasks keeps some of each subtopology.
    let mut tasks: Vec<_> = tasks.iter().collect();
    tasks.sort_by_key(|((subtopology, partition), _)| (*partition, subtopology));
    placement.place_active(tasks.iter().map(|(id, _)| id).collect(), &claims);

    let standbys = tasks.iter().map(|(_, wanted)| (*wanted).min(placement.processes.len().saturating_sub(1)));
    let most = (tasks.len() + standbys.sum::<usize>()).div_ceil(members.len().max(1));
    for (id, wanted) in &tasks {
        placement.keep_standbys(id, *wanted, claims.get(id).map_or(&[], Vec::as_slice), most);
    }
    for (id, wanted) in &tasks {
        placement.add_standbys(id, *wanted);
    }
    placement.targets
}

/// A member's affinity for a task: its previous role, its local state's offset, and the member's index. The
/// best candidate sorts first.
type Claim = (Role, Reverse<i64>, usize);

fn claims(members: &[Candidate]) -> BTreeMap<&TaskId, Vec<Claim>> {
    let mut claims = BTreeMap::<_, Vec<Claim>>::new();
    for (place, member) in members.iter().enumerate() {
        let offsets = &member.progress.offsets;
        let held = member.previous.iter().map(|task| (&task.id, task.role));
        for (id, role) in held.chain(offsets.keys().map(|id| (id, Role::Warmup))) {
            claims.entry(id).or_default().push((role, Reverse(offsets.get(id).copied().unwrap_or(0)), place));
        }
    }

    claims.values_mut().for_each(|it| it.sort_unstable());
    claims
}

/// A member's task count, its process's average task count per member in thousandths, and the member's index.
type Load = (usize, usize, usize);

struct Placement<'a> {
    members: &'a [Candidate],
    targets: Vec<Tasks>,
    /// The members of each process.
    processes: BTreeMap<&'a Str, Vec<usize>>,
    /// The least loaded member of each process.
    next: BTreeSet<Load>,
    holders: BTreeMap<&'a TaskId, Vec<&'a Candidate>>,
}

impl<'a> Placement<'a> {
    fn new(members: &'a [Candidate]) -> Self {
        let mut processes = BTreeMap::<_, Vec<usize>>::new();
        for (place, member) in members.iter().enumerate() {
            processes.entry(&member.process).or_default().push(place);
        }

        let next = processes.values().filter_map(|places| Some((0, 0, *places.first()?))).collect();
        Self {
            members,
            targets: vec![Tasks::new(); members.len()],
            processes,
            next,
            holders: BTreeMap::new(),
        }
    }

    fn place_active(&mut self, mut tasks: Vec<&'a TaskId>, claims: &BTreeMap<&TaskId, Vec<Claim>>) {
        let members = self.members.len().max(1);
        let least = tasks.len() / members;
        let mut spare = tasks.len() % members;

        for role in [Role::Active, Role::Warmup] {
            tasks.retain(|id| {
                let has_room = |place| self.load(place) < least || (self.load(place) == least && spare > 0);
                let claims = claims.get(id).into_iter().flatten().filter(|(held, ..)| *held <= role);
                let Some(place) = claims.map(|(.., place)| *place).find(|it| has_room(*it)) else {
                    return true;
                };
                spare -= usize::from(self.load(place) == least);
                self.give(place, id, Role::Active);
                false
            });
        }

        // Sort the remaining tasks by subtopology, so that each subtopology is spread over the members.
        tasks.sort_unstable();
        for id in tasks {
            if let Some((.., place)) = self.next.first().copied() {
                self.give(place, id, Role::Active);
            }
        }
    }

    fn keep_standbys(&mut self, id: &'a TaskId, wanted: usize, claims: &[Claim], most: usize) {
        for (.., place) in claims {
            if self.lacks(id, wanted) && self.load(*place) < most && self.is_apart(*place, id, true) {
                self.give(*place, id, Role::Standby);
            }
        }
    }

    fn add_standbys(&mut self, id: &'a TaskId, wanted: usize) {
        while self.lacks(id, wanted) {
            let find = |by_rack| self.next.iter().find(|(.., place)| self.is_apart(*place, id, by_rack));
            let Some((.., place)) = find(true).or_else(|| find(false)).copied() else { return };
            self.give(place, id, Role::Standby);
        }
    }

    fn lacks(&self, id: &TaskId, standbys: usize) -> bool {
        self.holders.get(id).map_or(0, Vec::len) <= standbys
    }

    /// Whether a member is in a different process than all of the task's owners. With `by_rack`, it must not
    /// share a tag value with them either.
    fn is_apart(&self, place: usize, id: &TaskId, by_rack: bool) -> bool {
        let Some(member) = self.members.get(place) else { return false };
        let shares_rack =
            |other: &Candidate| member.rack.iter().zip(&other.rack).any(|(a, b)| a.is_some() && a == b);
        let mut holders = self.holders.get(id).into_iter().flatten();
        holders.all(|other| other.process != member.process && !(by_rack && shares_rack(other)))
    }

    fn load(&self, place: usize) -> usize {
        self.targets.get(place).map_or(0, Tasks::len)
    }

    fn least_loaded(&self, process: &Str) -> Option<Load> {
        let places = self.processes.get(process)?;
        let each = places.iter().map(|place| self.load(*place)).sum::<usize>() * 1_000 / places.len();
        places.iter().map(|place| (self.load(*place), each, *place)).min()
    }

    fn give(&mut self, place: usize, id: &'a TaskId, role: Role) {
        let Some(member) = self.members.get(place) else { return };
        if let Some(before) = self.least_loaded(&member.process) {
            self.next.remove(&before);
        }

        if let Some(target) = self.targets.get_mut(place) {
            target.insert(Task { id: id.clone(), role });
        }
        self.holders.entry(id).or_default().push(member);
        self.next.extend(self.least_loaded(&member.process));
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn member(process: usize, previous: Tasks) -> Candidate {
        let process = process.to_string().into();
        let previous = Arc::new(previous);
        Candidate { process, rack: Vec::new(), previous, progress: Arc::default() }
    }

    fn tasks(sizes: &[i32], standbys: usize) -> Vec<(TaskId, usize)> {
        let of =
            |(id, size): (usize, &i32)| (0..*size).map(move |at| ((id.to_string().into(), at), standbys));
        sizes.iter().enumerate().flat_map(of).collect()
    }

    fn active(target: &Tasks) -> BTreeSet<&TaskId> {
        target.iter().filter(|task| task.role == Role::Active).map(|task| &task.id).collect()
    }

    proptest! {
        #[test]
        fn tasks_are_spread_evenly_and_move_only_to_a_newcomer(
            processes in prop::collection::vec(0..5_usize, 1..9),
            sizes in prop::collection::vec(1..9_i32, 1..4),
            standbys in 0..3_usize,
        ) {
            let tasks = tasks(&sizes, standbys);
            let mut members: Vec<_> = processes.iter().map(|it| member(*it, Tasks::new())).collect();
            let first = assign(&members, &tasks);
            members = processes.iter().zip(&first).map(|(it, had)| member(*it, had.clone())).collect();
            members.push(member(9, Tasks::new()));
            let second = assign(&members, &tasks);

            let loads: Vec<_> = second.iter().map(|target| active(target).len()).collect();
            prop_assert!(loads.iter().max().unwrap() - loads.iter().min().unwrap() <= 1);
            for (before, after) in first.iter().zip(&second) {
                prop_assert!(active(after).is_subset(&active(before)));
            }

            let all: BTreeSet<_> = members.iter().map(|it| &it.process).collect();
            for (id, _) in &tasks {
                let held = || members.iter().zip(&second).flat_map(|(it, target)| {
                    target.iter().filter(|task| task.id == *id).map(move |task| (&it.process, task.role))
                });
                let apart: BTreeSet<_> = held().map(|(process, _)| process).collect();
                prop_assert_eq!(held().filter(|(_, role)| *role == Role::Active).count(), 1);
                prop_assert_eq!([held().count(), apart.len()], [all.len().min(standbys + 1); 2]);
            }
        }
    }

    #[test]
    fn a_task_without_a_holder_goes_where_its_state_is() {
        let id: TaskId = ("0".into(), 0);
        let has =
            |offset| Arc::new(Progress { offsets: [(id.clone(), offset)].into(), ..Progress::default() });
        let mut members: Vec<_> = (0..3).map(|process| member(process, Tasks::new())).collect();
        (members[1].progress, members[2].progress) = (has(5), has(9));
        assert_eq!(active(&assign(&members, &tasks(&[1], 0))[2]).len(), 1);

        members[1].previous = Arc::new([Task { id, role: Role::Standby }].into());
        assert_eq!(active(&assign(&members, &tasks(&[1], 0))[1]).len(), 1);
    }

    #[test]
    fn a_standby_goes_to_another_rack() {
        let in_zone = |process, zone: &str| Candidate {
            rack: vec![Some(zone.into())],
            ..member(process, Tasks::new())
        };
        let targets = assign(&[in_zone(0, "a"), in_zone(1, "a"), in_zone(2, "b")], &tasks(&[1], 1));
        assert_eq!(Vec::from_iter(targets.iter().map(Tasks::len)), [1, 0, 1]);
    }
}
