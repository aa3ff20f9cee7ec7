//! Gives new brokers their share of replicas, and then of leaderships, from the brokers that have the most.
//! Each topic is balanced separately first, because one busy topic may be most of the load, and then all
//! topics together. No replica moves between two existing brokers.
//!
//! The algorithm terminates: each step either reduces the sum of squares of the brokers' per-topic counts, or
//! keeps it and reduces the sum of squares of their total counts.

use super::{
    layout::{Layout, Move, Part},
    leaders::{Path, lead, of_topic, path},
    slots::Room,
};
use std::{
    cmp::{Ordering, Reverse},
    collections::BTreeSet,
    ops::Range,
};

/// Plans as many moves as there are free slots. Returns none once the new brokers are as full as possible.
pub fn moves(layout: &mut Layout, new: &BTreeSet<i32>, slots: &mut Room) -> Vec<Move> {
    let new: Vec<i32> = layout.takers().filter(|id| new.contains(id)).collect();
    let mut moves = Vec::new();
    for topic in layout.topics() {
        while slots.is_left()
            && let Some(step) = replica_of_topic(layout, &new, &topic, slots)
        {
            moves.extend(give(layout, step, slots));
        }
    }

    while slots.is_left()
        && let Some(step) = replica(layout, &new, slots)
    {
        moves.extend(give(layout, step, slots));
    }

    // Leaders are balanced only after all replicas are in place.
    if moves.is_empty() && !layout.parts.iter().any(|part| part.is_moving) {
        moves = leaders(layout, &new, slots);
    }
    moves
}

/// A move of one replica between two brokers.
struct Step {
    part: usize,
    from: i32,
    to: i32,
}

fn give(layout: &mut Layout, Step { part, from, to }: Step, slots: &mut Room) -> Option<Move> {
    let found = layout.parts.get(part)?;
    let replicas = found.replicas.iter().map(|id| if *id == from { to } else { *id }).collect();
    let planned = layout.settle(part, replicas)?;
    slots.take(&planned);
    Some(planned)
}

/// Finds a replica for a new broker that has less than an even share of this topic.
fn replica_of_topic(layout: &Layout, new: &[i32], topic: &Range<usize>, slots: &Room) -> Option<Step> {
    let any = layout.parts.get(topic.start)?;
    let count = |id: i32| layout.held_of(any, id);
    let share = layout.takers().map(count).sum::<usize>() / layout.takers().count().max(1);
    let to = new.iter().copied().filter(|id| slots.is_left_on(*id)).min_by_key(|id| count(*id))?;

    let mut sources: Vec<i32> = layout.takers().filter(|id| count(*id) >= count(to) + 2).collect();
    sources.sort_by_key(|id| Reverse(count(*id)));
    let mut candidates =
        sources.into_iter().filter(|from| count(to) < share || layout.share_a_rack(*from, to));
    candidates.find_map(|from| Some(Step { part: given(layout, topic.clone(), from, to)?, from, to }))
}

/// Finds a replica of any topic for a new broker that has less than an even share overall.
fn replica(layout: &Layout, new: &[i32], slots: &Room) -> Option<Step> {
    let share = layout.share();
    let mut targets: Vec<i32> = new.iter().copied().filter(|id| slots.is_left_on(*id)).collect();
    targets.sort_by_key(|id| layout.held(*id));
    let mut sources: Vec<i32> = layout.takers().collect();
    sources.sort_by_key(|id| Reverse(layout.held(*id)));

    let pairs = targets.iter().flat_map(|to| sources.iter().map(|from| (*from, *to)));
    // If rack awareness limits where a broker's replicas can move, more than an even share may be right.
    let is_due = |(from, to): &(i32, i32)| {
        layout.held(*from) >= layout.held(*to) + 2
            && (layout.held(*to) < share || layout.share_a_rack(*from, *to))
    };
    let mut candidates = pairs.filter(is_due);
    candidates
        .find_map(|(from, to)| Some(Step { part: given(layout, 0..layout.parts.len(), from, to)?, from, to }))
}

/// Picks the partition to move from `from` to `to`. Prefers the topic of which `from` has the largest
/// surplus, and a partition that `from` leads if it leads more than its share of that topic.
fn given(layout: &Layout, among: Range<usize>, from: i32, to: i32) -> Option<usize> {
    let surplus = |part: &Part| layout.held_of(part, from).saturating_sub(layout.held_of(part, to));
    let is_movable = |part: &Part| {
        let has = |id| part.replicas.contains(&id);
        let after = part.replicas.iter().map(|id| if *id == from { to } else { *id });
        let keeps_racks = || layout.spread(after) >= layout.spread(part.replicas.iter().copied());
        !part.is_moving && has(from) && !has(to) && surplus(part) > 0 && keeps_racks()
    };

    let parts = among.filter_map(|index| Some((index, layout.parts.get(index)?)));
    let best = parts.filter(|(_, part)| is_movable(part)).min_by_key(|(_, part)| {
        let leads_more = layout.led_of(part, from) >= layout.led_of(part, to) + 2
            && layout.beside_share(part, from) == Ordering::Greater;
        (Reverse(surplus(part)), (part.first() == Some(from)) != leads_more)
    });
    best.map(|(part, _)| part)
}

/// Changes only the order of replicas, so no data moves.
fn leaders(layout: &mut Layout, new: &[i32], slots: &mut Room) -> Vec<Move> {
    let mut moves = Vec::new();
    for topic in layout.topics() {
        while slots.is_left()
            && let Some(path) = leader_of_topic(layout, new, &topic)
        {
            moves.extend(hand_on(layout, path, slots));
        }
    }

    while slots.is_left()
        && let Some(path) = leader(layout, new)
    {
        moves.extend(hand_on(layout, path, slots));
    }
    moves
}

fn hand_on(layout: &mut Layout, path: Path, slots: &mut Room) -> Vec<Move> {
    let mut moves = Vec::new();
    for (part, leader) in path {
        let Some(found) = layout.parts.get(part) else { continue };
        let mut replicas = found.replicas.clone();
        lead(&mut replicas, leader);
        if let Some(planned) = layout.settle(part, replicas) {
            slots.take(&planned);
            moves.push(planned);
        }
    }
    moves
}

/// Finds a leadership for a new broker that leads less than an even share of this topic.
fn leader_of_topic(layout: &Layout, new: &[i32], topic: &Range<usize>) -> Option<Path> {
    let free = |index: usize| layout.parts.get(index).filter(|part| !part.is_moving);
    of_topic(layout, new, || topic.clone().filter_map(|index| Some((index, free(index)?))))
}

fn free(layout: &Layout) -> impl Iterator<Item = (usize, &Part)> {
    layout.parts.iter().enumerate().filter(|(_, part)| !part.is_moving)
}

/// Finds a leadership of any topic for a new broker that leads less than an even share overall. A leadership
/// passes only to a broker that leads fewer partitions of that topic.
fn leader(layout: &Layout, new: &[i32]) -> Option<Path> {
    let free = || free(layout);
    let led = |id: i32| layout.led(id);
    let share = layout.share_of_leaders();
    let mut underloaded: Vec<i32> = new.iter().copied().filter(|id| led(*id) < share).collect();
    underloaded.sort_by_key(|id| led(*id));

    let evens_out_topic =
        |part: &Part, from: i32, to: i32| layout.led_of(part, from) > layout.led_of(part, to);
    underloaded.into_iter().find_map(|to| path(free(), to, led, evens_out_topic))
}
