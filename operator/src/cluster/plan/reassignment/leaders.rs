//! Balances preferred leaders by reordering replicas, so that each broker leads its share. No data moves.

use super::layout::{PartitionLayout, ReplicaLayout};
use std::{
    cmp::{Ordering, Reverse},
    collections::{BTreeMap, VecDeque},
};

/// A chain of (partition, new leader) changes that shifts one leadership from the most loaded broker to
/// another. The two need not share a partition, because the chain can pass through other brokers.
pub type LeaderPath = Vec<(usize, i32)>;

/// Moves `leader` to the front.
pub fn set_preferred_leader(replicas: &mut [i32], leader: i32) {
    if let Some(position) = replicas.iter().position(|id| *id == leader)
        && let Some(front) = replicas.get_mut(..=position)
    {
        front.rotate_right(1);
    }
}

/// Finds a path to one of `brokers` that leads less than an even share of a topic. `parts` are the topic's
/// partitions whose leader may change.
pub fn find_path_in_topic<'a, P: Iterator<Item = (usize, &'a PartitionLayout)>>(
    layout: &ReplicaLayout,
    brokers: &[i32],
    parts: impl Fn() -> P,
) -> Option<LeaderPath> {
    let (_, first_partition) = parts().next()?;
    let leader_count = |id: i32| layout.topic_leader_count(first_partition, id);
    let is_underloaded = |id: &i32| layout.compare_to_leader_share(first_partition, *id) == Ordering::Less;
    let mut underloaded: Vec<i32> = brokers.iter().copied().filter(is_underloaded).collect();
    underloaded.sort_by_key(|id| leader_count(*id));
    underloaded.into_iter().find_map(|to| find_path(parts(), to, leader_count, |_, _, _| true))
}

/// Finds a path to `to` from the reachable broker with the most leaderships, if that evens them out.
pub fn find_path<'a>(
    parts: impl Iterator<Item = (usize, &'a PartitionLayout)>,
    to: i32,
    leader_count: impl Fn(i32) -> usize,
    may_transfer: impl Fn(&PartitionLayout, i32, i32) -> bool,
) -> Option<LeaderPath> {
    let reached = reachable_sources(parts, to, may_transfer);
    let others = reached.keys().copied().filter(|id| *id != to);
    let busiest = others.max_by_key(|id| (leader_count(*id), Reverse(*id)))?;
    if leader_count(busiest) < leader_count(to) + 2 {
        return None;
    }

    let mut path = Vec::new();
    let mut from = busiest;
    while let Some(Some((part, leader))) = reached.get(&from) {
        path.push((*part, *leader));
        from = *leader;
    }
    Some(path)
}

/// Finds every broker that could give up a leadership so that `to` gains one, by breadth-first search. Maps
/// each to the partition that it gives up and that partition's new leader.
fn reachable_sources<'a>(
    parts: impl Iterator<Item = (usize, &'a PartitionLayout)>,
    to: i32,
    may_transfer: impl Fn(&PartitionLayout, i32, i32) -> bool,
) -> BTreeMap<i32, Option<(usize, i32)>> {
    let mut led_by_others: BTreeMap<i32, Vec<(usize, i32)>> = BTreeMap::new();
    for (index, part) in parts {
        let Some(first) = part.preferred_leader() else { continue };
        for follower in part.replicas.iter().skip(1).filter(|id| may_transfer(part, first, **id)) {
            led_by_others.entry(*follower).or_default().push((index, first));
        }
    }

    let mut reached = BTreeMap::from([(to, None)]);
    let mut queue = VecDeque::from([to]);
    while let Some(leader) = queue.pop_front() {
        for (part, first) in led_by_others.get(&leader).into_iter().flatten() {
            if !reached.contains_key(first) {
                reached.insert(*first, Some((*part, leader)));
                queue.push_back(*first);
            }
        }
    }
    reached
}
