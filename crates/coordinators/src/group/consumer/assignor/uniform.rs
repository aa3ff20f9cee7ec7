//! The `uniform` assignor: sticky, and as balanced as the subscriptions allow.
//!
//! If all members subscribe to the same topics, their partition counts differ by at most one and no partition
//! moves unnecessarily. Otherwise, no partition stays with a member that has two more partitions than another
//! subscriber of its topic.

use std::cmp::Reverse;
use std::collections::{BTreeSet, BinaryHeap, HashMap};

use super::{MemberSpec, Topic};
use crate::group::modern::Partitions;

/// The maximum number of balancing passes. With different subscriptions, one move can enable another.
const MAX_BALANCE_PASSES: usize = 64;

/// A topic, and the index of the member that owns each of its partitions.
struct TopicAssignment<'a> {
    topic: &'a Topic,
    owners: Vec<Option<usize>>,
}

/// The number of partitions assigned to each member.
struct Loads(Vec<usize>);

pub(super) fn assign(members: &[MemberSpec], topics: &[Topic]) -> Vec<Partitions> {
    let (mut assignments, mut loads) = retain_previous(members, topics);
    if let [first, rest @ ..] = topics
        && rest.iter().all(|topic| topic.subscribers == first.subscribers)
    {
        release_surplus(&mut assignments, &first.subscribers, &mut loads);
    }

    // Assign the most constrained topics first.
    assignments.sort_by_key(|assignment| assignment.topic.subscribers.len());
    for assignment in assignments.iter_mut() {
        assignment.assign_unassigned(&mut loads);
    }
    for _ in 0..MAX_BALANCE_PASSES {
        if assignments.iter_mut().map(|assignment| assignment.balance(&mut loads)).sum::<usize>() == 0 {
            break;
        }
    }

    let mut targets = vec![Partitions::new(); members.len()];
    for TopicAssignment { topic, owners } in assignments {
        for (partition, owner) in (0..).zip(owners) {
            if let Some(target) = owner.and_then(|index| targets.get_mut(index)) {
                target.insert((topic.id, partition));
            }
        }
    }
    targets
}

/// Starts from the parts of the previous assignment that are still valid.
fn retain_previous<'a>(members: &[MemberSpec], topics: &'a [Topic]) -> (Vec<TopicAssignment<'a>>, Loads) {
    let empty =
        |topic: &'a Topic| TopicAssignment { topic, owners: (0..topic.partitions).map(|_| None).collect() };
    let mut assignments: Vec<_> = topics.iter().map(empty).collect();
    let mut by_id: HashMap<_, _> =
        assignments.iter_mut().map(|assignment| (assignment.topic.id, assignment)).collect();
    let mut loads = Loads(vec![0; members.len()]);

    for (index, member) in members.iter().enumerate() {
        for (id, partition) in member.previous.iter() {
            let topic = by_id
                .get_mut(id)
                .filter(|assignment| assignment.topic.subscribers.binary_search(&index).is_ok());
            let owner =
                topic.and_then(|assignment| assignment.owners.get_mut(usize::try_from(*partition).ok()?));
            if let Some(owner @ None) = owner {
                loads.reassign(owner, Some(index));
            }
        }
    }
    (assignments, loads)
}

/// Unassigns partitions above each member's quota. If the total does not divide evenly, the most loaded
/// members keep the extra partitions.
fn release_surplus(assignments: &mut [TopicAssignment<'_>], subscribers: &[usize], loads: &mut Loads) {
    let mut remaining: usize = assignments.iter().map(|assignment| assignment.owners.len()).sum();
    let mut order = subscribers.to_vec();
    order.sort_by_key(|index| Reverse(loads.of(*index)));

    let mut quotas = HashMap::new();
    for (position, index) in order.iter().enumerate() {
        let quota = remaining.div_ceil(order.len() - position);
        quotas.insert(*index, quota);
        remaining -= quota;
    }

    // Interleave the topics by partition number, so that no member keeps all of one topic and loses all of
    // another.
    let slots = assignments.iter_mut().flat_map(|assignment| assignment.owners.iter_mut().enumerate());
    let mut slots: Vec<_> = slots.collect();
    slots.sort_by_key(|(partition, _)| Reverse(*partition));
    for (_, owner) in slots {
        if owner.is_some_and(|index| Some(&loads.of(index)) > quotas.get(&index)) {
            loads.reassign(owner, None);
        }
    }
}

impl TopicAssignment<'_> {
    /// Assigns each unassigned partition to the least loaded subscriber.
    fn assign_unassigned(&mut self, loads: &mut Loads) {
        let lightest = self.topic.subscribers.iter().map(|index| Reverse((loads.of(*index), *index)));
        let mut lightest: BinaryHeap<_> = lightest.collect();
        for holder in self.owners.iter_mut().filter(|owner| owner.is_none()) {
            let Some(Reverse((load, index))) = lightest.pop() else { return };
            loads.reassign(holder, Some(index));
            lightest.push(Reverse((load + 1, index)));
        }
    }

    /// Moves partitions from the most loaded owner to the least loaded subscriber while that improves the
    /// balance. Returns the number of moves.
    fn balance(&mut self, loads: &mut Loads) -> usize {
        let mut lightest: BTreeSet<_> =
            self.topic.subscribers.iter().map(|index| (loads.of(*index), *index)).collect();
        let mut owned = HashMap::<usize, Vec<&mut Option<usize>>>::new();
        for owner in &mut self.owners {
            if let Some(member) = *owner {
                owned.entry(member).or_default().push(owner);
            }
        }
        let mut heaviest: BinaryHeap<_> = owned.keys().map(|member| (loads.of(*member), *member)).collect();

        let mut moves = 0;
        while let Some(((max_load, from), (min_load, to))) = heaviest.pop().zip(lightest.first().copied())
            && max_load >= min_load + 2
        {
            let Some(owner) = owned.get_mut(&from).and_then(Vec::pop) else { continue };
            loads.reassign(owner, Some(to));
            lightest.remove(&(max_load, from));
            lightest.remove(&(min_load, to));
            lightest.extend([(max_load - 1, from), (min_load + 1, to)]);
            heaviest.push((max_load - 1, from));
            moves += 1;
        }
        moves
    }
}

impl Loads {
    fn of(&self, index: usize) -> usize {
        self.0.get(index).copied().unwrap_or(0)
    }

    /// Reassigns or unassigns a partition, and updates the counts.
    fn reassign(&mut self, owner: &mut Option<usize>, to: Option<usize>) {
        if let Some(load) = std::mem::replace(owner, to).and_then(|from| self.0.get_mut(from)) {
            *load -= 1;
        }
        if let Some(load) = to.and_then(|to| self.0.get_mut(to)) {
            *load += 1;
        }
    }
}
