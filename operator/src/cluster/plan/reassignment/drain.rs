//! Drains brokers that are being removed. Each of their replicas moves to a broker that maximizes the
//! partition's rack spread and hosts the fewest replicas of its topic. Other replicas do not move.

use super::{
    layout::{Move, PartitionLayout, ReplicaLayout},
    leaders::{find_path_in_topic, set_preferred_leader},
    slots::MoveSlots,
};
use std::collections::BTreeSet;

/// Plans as many moves as there are free slots.
pub fn moves(layout: &mut ReplicaLayout, leaving: &BTreeSet<i32>, slots: &mut MoveSlots) -> Vec<Move> {
    let mut moves =
        slots.fill(layout, |layout, part, free_slots| replace_leaving(layout, part, leaving, free_slots));
    balance_leaders(layout, &mut moves);
    moves.into_iter().map(|(_, planned)| planned).collect()
}

/// Chooses the leaders of the moving partitions so that each remaining broker leads its share of the topic.
fn balance_leaders(layout: &mut ReplicaLayout, moves: &mut [(usize, Move)]) {
    let eligible: Vec<i32> = layout.eligible_brokers().collect();
    for topic in moves.chunk_by_mut(|(_, one), (_, next)| one.topic == next.topic) {
        let indexes: Vec<usize> = topic.iter().map(|(index, _)| *index).collect();
        let next_path = |layout: &ReplicaLayout| {
            let part = |index: &usize| Some((*index, layout.partitions.get(*index)?));
            find_path_in_topic(layout, &eligible, || indexes.iter().filter_map(part))
        };

        while let Some(path) = next_path(layout) {
            for (part, leader) in path {
                let Some((_, planned)) = topic.iter_mut().find(|(index, _)| *index == part) else { continue };
                set_preferred_leader(&mut planned.to, leader);
                layout.reassign(part, planned.to.clone());
            }
        }
    }
}

/// The partition's replicas with the leaving brokers replaced. Returns `None` if it has no replica on them,
/// or if no target broker is available now.
fn replace_leaving(
    layout: &ReplicaLayout,
    part: &PartitionLayout,
    leaving: &BTreeSet<i32>,
    slots: &MoveSlots,
) -> Option<Vec<i32>> {
    let first = part.preferred_leader().filter(|_| !part.is_moving)?;
    let mut replicas = part.replicas.clone();
    let positions: Vec<usize> = (0..replicas.len())
        .filter(|position| replicas.get(*position).is_some_and(|id| leaving.contains(id)))
        .collect();
    if positions.is_empty() {
        return None;
    }

    for position in positions {
        let remaining_replicas: Vec<i32> =
            replicas.iter().copied().filter(|id| !leaving.contains(id)).collect();
        let next = layout.pick_target(part, &remaining_replicas, slots)?;
        *replicas.get_mut(position)? = next;
    }

    if leaving.contains(&first) {
        // On a tie, prefer an existing replica to a new one as the leader.
        let order = |id: &i32| {
            (layout.topic_leader_count(part, *id), layout.leader_count(*id), !part.replicas.contains(id), *id)
        };
        let leader = replicas.iter().copied().min_by_key(order)?;
        set_preferred_leader(&mut replicas, leader);
    }
    Some(replicas)
}
