//! Gives new brokers their share of replicas, and then of leaderships, from the brokers that have the most.
//! Each topic is balanced separately first, because one busy topic may be most of the load, and then all
//! topics together. No replica moves between two existing brokers.
//!
//! The algorithm terminates: each step either reduces the sum of squares of the brokers' per-topic counts, or
//! keeps it and reduces the sum of squares of their total counts.

use super::{
    layout::{Move, PartitionLayout, ReplicaLayout},
    leaders::{LeaderPath, find_path, find_path_in_topic, set_preferred_leader},
    slots::MoveSlots,
};
use std::{
    cmp::{Ordering, Reverse},
    collections::BTreeSet,
    ops::Range,
};

/// Plans as many moves as there are free reassignment slots. Returns none once the new brokers have their
/// share.
pub fn moves(layout: &mut ReplicaLayout, new_brokers: &BTreeSet<i32>, slots: &mut MoveSlots) -> Vec<Move> {
    let new_brokers: Vec<i32> = layout.eligible_brokers().filter(|id| new_brokers.contains(id)).collect();
    let mut moves = Vec::new();
    for topic in layout.topics() {
        while slots.has_free()
            && let Some(step) = find_replica_in_topic(layout, &new_brokers, &topic, slots)
        {
            moves.extend(move_replica(layout, step, slots));
        }
    }

    while slots.has_free()
        && let Some(step) = find_replica(layout, &new_brokers, slots)
    {
        moves.extend(move_replica(layout, step, slots));
    }

    // Leaders are balanced only after all replicas are in place.
    if moves.is_empty() && !layout.partitions.iter().any(|partition| partition.is_moving) {
        moves = balance_leaders(layout, &new_brokers, slots);
    }
    moves
}

/// A move of one replica between two brokers.
struct ReplicaMove {
    partition_index: usize,
    from: i32,
    to: i32,
}

fn move_replica(
    layout: &mut ReplicaLayout,
    ReplicaMove { partition_index, from, to }: ReplicaMove,
    slots: &mut MoveSlots,
) -> Option<Move> {
    let partition = layout.partitions.get(partition_index)?;
    let replicas = partition.replicas.iter().map(|id| if *id == from { to } else { *id }).collect();
    let planned = layout.reassign(partition_index, replicas)?;
    slots.reserve(&planned);
    Some(planned)
}

/// Finds a replica for a new broker that has less than an even share of this topic.
fn find_replica_in_topic(
    layout: &ReplicaLayout,
    new_brokers: &[i32],
    topic: &Range<usize>,
    slots: &MoveSlots,
) -> Option<ReplicaMove> {
    let first_partition = layout.partitions.get(topic.start)?;
    let count = |id: i32| layout.topic_replica_count(first_partition, id);
    let share =
        layout.eligible_brokers().map(count).sum::<usize>() / layout.eligible_brokers().count().max(1);
    let to = new_brokers.iter().copied().filter(|id| slots.has_free_on(*id)).min_by_key(|id| count(*id))?;

    let mut sources: Vec<i32> = layout.eligible_brokers().filter(|id| count(*id) >= count(to) + 2).collect();
    sources.sort_by_key(|id| Reverse(count(*id)));
    let mut candidates =
        sources.into_iter().filter(|from| count(to) < share || layout.share_a_rack(*from, to));
    candidates.find_map(|from| {
        Some(ReplicaMove { partition_index: pick_partition(layout, topic.clone(), from, to)?, from, to })
    })
}

/// Finds a replica of any topic for a new broker that has less than an even share overall.
fn find_replica(layout: &ReplicaLayout, new_brokers: &[i32], slots: &MoveSlots) -> Option<ReplicaMove> {
    let share = layout.replica_share();
    let mut targets: Vec<i32> = new_brokers.iter().copied().filter(|id| slots.has_free_on(*id)).collect();
    targets.sort_by_key(|id| layout.replica_count(*id));
    let mut sources: Vec<i32> = layout.eligible_brokers().collect();
    sources.sort_by_key(|id| Reverse(layout.replica_count(*id)));

    let pairs = targets.iter().flat_map(|to| sources.iter().map(|from| (*from, *to)));
    // If rack awareness limits where a broker's replicas can move, more than an even share may be right.
    let is_imbalanced = |(from, to): &(i32, i32)| {
        layout.replica_count(*from) >= layout.replica_count(*to) + 2
            && (layout.replica_count(*to) < share || layout.share_a_rack(*from, *to))
    };
    let mut candidates = pairs.filter(is_imbalanced);
    candidates.find_map(|(from, to)| {
        Some(ReplicaMove {
            partition_index: pick_partition(layout, 0..layout.partitions.len(), from, to)?,
            from,
            to,
        })
    })
}

/// Picks the partition to move from `from` to `to`. Prefers the topic of which `from` has the largest
/// surplus, and a partition that `from` leads if it leads more than its share of that topic.
fn pick_partition(layout: &ReplicaLayout, among: Range<usize>, from: i32, to: i32) -> Option<usize> {
    let surplus = |partition: &PartitionLayout| {
        layout.topic_replica_count(partition, from).saturating_sub(layout.topic_replica_count(partition, to))
    };
    let is_movable = |partition: &PartitionLayout| {
        let has = |id| partition.replicas.contains(&id);
        let after = partition.replicas.iter().map(|id| if *id == from { to } else { *id });
        let keeps_racks =
            || layout.rack_count(after) >= layout.rack_count(partition.replicas.iter().copied());
        !partition.is_moving && has(from) && !has(to) && surplus(partition) > 0 && keeps_racks()
    };

    let candidates = among.filter_map(|index| Some((index, layout.partitions.get(index)?)));
    let best = candidates.filter(|(_, partition)| is_movable(partition)).min_by_key(|(_, partition)| {
        let leads_more = layout.topic_leader_count(partition, from)
            >= layout.topic_leader_count(partition, to) + 2
            && layout.compare_to_leader_share(partition, from) == Ordering::Greater;
        (Reverse(surplus(partition)), (partition.preferred_leader() == Some(from)) != leads_more)
    });
    best.map(|(index, _)| index)
}

/// Changes only the order of replicas, so no data moves.
fn balance_leaders(layout: &mut ReplicaLayout, new_brokers: &[i32], slots: &mut MoveSlots) -> Vec<Move> {
    let mut moves = Vec::new();
    for topic in layout.topics() {
        while slots.has_free()
            && let Some(path) = find_leader_path_in_topic(layout, new_brokers, &topic)
        {
            moves.extend(transfer_leaders(layout, path, slots));
        }
    }

    while slots.has_free()
        && let Some(path) = find_leader_path(layout, new_brokers)
    {
        moves.extend(transfer_leaders(layout, path, slots));
    }
    moves
}

/// Applies a `LeaderPath`: a chain of preferred leader changes that shifts one leadership to a new broker.
fn transfer_leaders(layout: &mut ReplicaLayout, path: LeaderPath, slots: &mut MoveSlots) -> Vec<Move> {
    let mut moves = Vec::new();
    for (index, leader) in path {
        let Some(partition) = layout.partitions.get(index) else { continue };
        let mut replicas = partition.replicas.clone();
        set_preferred_leader(&mut replicas, leader);
        if let Some(planned) = layout.reassign(index, replicas) {
            slots.reserve(&planned);
            moves.push(planned);
        }
    }
    moves
}

/// Finds a leadership for a new broker that leads less than an even share of this topic.
fn find_leader_path_in_topic(
    layout: &ReplicaLayout,
    new_brokers: &[i32],
    topic: &Range<usize>,
) -> Option<LeaderPath> {
    let idle_partition = |index: usize| layout.partitions.get(index).filter(|partition| !partition.is_moving);
    find_path_in_topic(layout, new_brokers, || {
        topic.clone().filter_map(|index| Some((index, idle_partition(index)?)))
    })
}

fn idle_partitions(layout: &ReplicaLayout) -> impl Iterator<Item = (usize, &PartitionLayout)> {
    layout.partitions.iter().enumerate().filter(|(_, partition)| !partition.is_moving)
}

/// Finds a leadership of any topic for a new broker that leads less than an even share overall. A leadership
/// passes only to a broker that leads fewer partitions of that topic.
fn find_leader_path(layout: &ReplicaLayout, new_brokers: &[i32]) -> Option<LeaderPath> {
    let candidates = || idle_partitions(layout);
    let leader_count = |id: i32| layout.leader_count(id);
    let share = layout.leader_share();
    let mut underloaded: Vec<i32> =
        new_brokers.iter().copied().filter(|id| leader_count(*id) < share).collect();
    underloaded.sort_by_key(|id| leader_count(*id));

    let evens_out_topic = |partition: &PartitionLayout, from: i32, to: i32| {
        layout.topic_leader_count(partition, from) > layout.topic_leader_count(partition, to)
    };
    underloaded.into_iter().find_map(|to| find_path(candidates(), to, leader_count, evens_out_topic))
}
