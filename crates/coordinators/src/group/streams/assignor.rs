//! The sticky assignor. The same input gives the same result.
//!
//! Each task is active on one member, and no member has two active tasks more than another. Within that, a
//! task stays where it is, or else goes where its state is. Standbys go to other processes, with other rack
//! tags where there are any.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::{Progress, Role, Task, TaskId, Tasks};
use crate::group::Str;

/// A member as the assignor sees it.
#[derive(Debug, Clone)]
pub(super) struct Candidate {
    pub(super) process: Str,
    /// Its values of the tags that tell racks apart.
    pub(super) rack: Vec<Option<Str>>,
    /// Its last target. That may name tasks that are gone.
    pub(super) previous: Arc<Tasks>,
    pub(super) progress: Arc<Progress>,
}

/// The target of each candidate. `tasks` has the number of standbys for each task.
pub(super) fn assign(members: &[Candidate], tasks: &[(TaskId, usize)]) -> Vec<Tasks> {
    let mut placement = Placement::new(members);
    let claims = claims(members);
    // By partition first, so that a member that must give tasks up keeps some of each subtopology.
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

/// Why a member would do well with a task: its last role, the state that it has, and who it is. The best
/// comes first.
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

/// A member's load, that of its process for each member in thousandths, and its place.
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
        // By subtopology now, so that each is spread over the members.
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

    /// Whether a member shares no process with the task's holders, and `by_rack` no value of a tag either.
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
#[path = "assignor_tests.rs"]
mod tests;
