//! The `uniform` assignor: sticky, and as balanced as the subscriptions allow.
//!
//! If all members subscribe to the same topics, their partition counts differ by at most one and no partition
//! moves unnecessarily. Otherwise, no partition stays with a member that has two more partitions than another
//! subscriber of its topic.

use std::cmp::Reverse;
use std::collections::{BTreeSet, BinaryHeap, HashMap};

use super::{Candidate, Topic};
use crate::group::modern::Partitions;

/// The maximum number of balancing passes. With different subscriptions, one move can enable another.
const ROUNDS: usize = 64;

/// A topic, and the index of the member that owns each of its partitions.
struct Shared<'a> {
    topic: &'a Topic,
    holders: Vec<Option<usize>>,
}

/// The number of partitions assigned to each member.
struct Loads(Vec<usize>);

pub(super) fn assign(members: &[Candidate], topics: &[Topic]) -> Vec<Partitions> {
    let (mut shared, mut loads) = kept(members, topics);
    if let [first, rest @ ..] = topics
        && rest.iter().all(|topic| topic.subscribers == first.subscribers)
    {
        release_surplus(&mut shared, &first.subscribers, &mut loads);
    }

    // Assign the most constrained topics first.
    shared.sort_by_key(|it| it.topic.subscribers.len());
    shared.iter_mut().for_each(|it| it.place_free(&mut loads));
    for _ in 0..ROUNDS {
        if shared.iter_mut().map(|it| it.even_out(&mut loads)).sum::<usize>() == 0 {
            break;
        }
    }

    let mut targets = vec![Partitions::new(); members.len()];
    for Shared { topic, holders } in shared {
        for (partition, holder) in (0..).zip(holders) {
            if let Some(target) = holder.and_then(|place| targets.get_mut(place)) {
                target.insert((topic.id, partition));
            }
        }
    }
    targets
}

/// Starts from the parts of the previous assignment that are still valid.
fn kept<'a>(members: &[Candidate], topics: &'a [Topic]) -> (Vec<Shared<'a>>, Loads) {
    let empty = |topic: &'a Topic| Shared { topic, holders: (0..topic.partitions).map(|_| None).collect() };
    let mut shared: Vec<_> = topics.iter().map(empty).collect();
    let mut by_id: HashMap<_, _> = shared.iter_mut().map(|it| (it.topic.id, it)).collect();
    let mut loads = Loads(vec![0; members.len()]);

    for (place, candidate) in members.iter().enumerate() {
        for (id, partition) in candidate.previous.iter() {
            let topic = by_id.get_mut(id).filter(|it| it.topic.subscribers.binary_search(&place).is_ok());
            let holder = topic.and_then(|it| it.holders.get_mut(usize::try_from(*partition).ok()?));
            if let Some(holder @ None) = holder {
                loads.hand(holder, Some(place));
            }
        }
    }
    (shared, loads)
}

/// Unassigns partitions above each member's quota. If the total does not divide evenly, the most loaded
/// members keep the extra partitions.
fn release_surplus(shared: &mut [Shared<'_>], subscribers: &[usize], loads: &mut Loads) {
    let mut rest: usize = shared.iter().map(|it| it.holders.len()).sum();
    let mut order = subscribers.to_vec();
    order.sort_by_key(|place| Reverse(loads.of(*place)));

    let mut shares = HashMap::new();
    for (served, place) in order.iter().enumerate() {
        let share = rest.div_ceil(order.len() - served);
        shares.insert(*place, share);
        rest -= share;
    }

    // Interleave the topics by partition number, so that no member keeps all of one topic and loses all of
    // another.
    let slots = shared.iter_mut().flat_map(|it| it.holders.iter_mut().enumerate());
    let mut slots: Vec<_> = slots.collect();
    slots.sort_by_key(|(partition, _)| Reverse(*partition));
    for (_, holder) in slots {
        if holder.is_some_and(|place| Some(&loads.of(place)) > shares.get(&place)) {
            loads.hand(holder, None);
        }
    }
}

impl Shared<'_> {
    /// Assigns each unassigned partition to the least loaded subscriber.
    fn place_free(&mut self, loads: &mut Loads) {
        let lightest = self.topic.subscribers.iter().map(|place| Reverse((loads.of(*place), *place)));
        let mut lightest: BinaryHeap<_> = lightest.collect();
        for holder in self.holders.iter_mut().filter(|holder| holder.is_none()) {
            let Some(Reverse((load, place))) = lightest.pop() else { return };
            loads.hand(holder, Some(place));
            lightest.push(Reverse((load + 1, place)));
        }
    }

    /// Moves partitions from the most loaded owner to the least loaded subscriber while that improves the
    /// balance. Returns the number of moves.
    fn even_out(&mut self, loads: &mut Loads) -> usize {
        let mut lightest: BTreeSet<_> =
            self.topic.subscribers.iter().map(|it| (loads.of(*it), *it)).collect();
        let mut held = HashMap::<usize, Vec<&mut Option<usize>>>::new();
        for holder in &mut self.holders {
            if let Some(place) = *holder {
                held.entry(place).or_default().push(holder);
            }
        }
        let mut heaviest: BinaryHeap<_> = held.keys().map(|place| (loads.of(*place), *place)).collect();

        let mut moves = 0;
        while let Some(((most, from), (least, to))) = heaviest.pop().zip(lightest.first().copied())
            && most >= least + 2
        {
            let Some(holder) = held.get_mut(&from).and_then(Vec::pop) else { continue };
            loads.hand(holder, Some(to));
            lightest.remove(&(most, from));
            lightest.remove(&(least, to));
            lightest.extend([(most - 1, from), (least + 1, to)]);
            heaviest.push((most - 1, from));
            moves += 1;
        }
        moves
    }
}

impl Loads {
    fn of(&self, place: usize) -> usize {
        self.0.get(place).copied().unwrap_or(0)
    }

    /// Reassigns or unassigns a partition, and updates the counts.
    fn hand(&mut self, holder: &mut Option<usize>, to: Option<usize>) {
        if let Some(load) = std::mem::replace(holder, to).and_then(|from| self.0.get_mut(from)) {
            *load -= 1;
        }
        if let Some(load) = to.and_then(|to| self.0.get_mut(to)) {
            *load += 1;
        }
    }
}
