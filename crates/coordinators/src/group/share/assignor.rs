//! The deterministic assignor for share groups.
//!
//! Every partition is assigned to the same number of members: the smallest number that gives every member a
//! partition. Members keep their previous partitions as far as balance allows.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::group::Str;
use crate::group::modern::{Partitions, TopicPartition};

/// A member's subscribed topics and previous target assignment.
type Candidate<'a> = (&'a BTreeSet<Str>, Arc<Partitions>);

/// Computes each member's target assignment. `partitions_of` returns the partitions of the given topics.
pub(super) fn assign(
    members: &[Candidate<'_>],
    partitions_of: impl Fn(&[&Str]) -> Partitions,
) -> Vec<Partitions> {
    let mut subscribers = BTreeMap::<&Str, Vec<usize>>::new();
    for (place, (topics, _)) in members.iter().enumerate() {
        topics.iter().for_each(|name| subscribers.entry(name).or_default().push(place));
    }

    // Topics with the same subscribers are assigned as one pool.
    let mut pools = BTreeMap::<Vec<usize>, Vec<&Str>>::new();
    subscribers.into_iter().for_each(|(name, places)| pools.entry(places).or_default().push(name));

    let mut targets = vec![Partitions::new(); members.len()];
    for (places, names) in pools {
        let previous: Vec<_> = places.iter().filter_map(|place| Some(&*members.get(*place)?.1)).collect();
        for (place, part) in places.iter().zip(share_out(&partitions_of(&names), &previous)) {
            if let Some(target) = targets.get_mut(*place) {
                target.extend(part);
            }
        }
    }
    targets
}

fn share_out(partitions: &Partitions, previous: &[&Partitions]) -> Vec<Partitions> {
    let members = previous.len().max(1);
    let sharing = members.div_ceil(partitions.len().max(1));
    let mut seats: BTreeMap<TopicPartition, usize> = partitions.iter().map(|it| (*it, sharing)).collect();
    let least = seats.len() * sharing / members;
    let mut spare = seats.len() * sharing % members;

    let mut parts = vec![Partitions::new(); previous.len()];
    for (part, had) in parts.iter_mut().zip(previous) {
        for partition in *had {
            let has_room = part.len() < least || (part.len() == least && spare > 0);
            if let Some(free) = seats.get_mut(partition).filter(|free| has_room && **free > 0) {
                spare -= usize::from(part.len() == least);
                *free -= 1;
                part.insert(*partition);
            }
        }
    }

    let mut loads: BTreeSet<_> = parts.iter().map(Partitions::len).zip(0_usize..).collect();
    for partition in seats.into_iter().flat_map(|(partition, free)| std::iter::repeat_n(partition, free)) {
        let lacks = |place: usize| parts.get(place).is_some_and(|part| !part.contains(&partition));
        let Some((load, place)) = loads.iter().copied().find(|(_, place)| lacks(*place)) else { continue };
        loads.remove(&(load, place));
        loads.insert((load + 1, place));
        if let Some(part) = parts.get_mut(place) {
            part.insert(partition);
        }
    }
    parts
}

#[cfg(test)]
mod tests {
    use ottla_wire::Uuid;
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn all_members_and_partitions_are_busy_and_stay_so(size in 1..20_i32, before in 1..30_usize, after in 1..30_usize) {
            let partitions: Partitions = (0..size).map(|it| (Uuid::ZERO, it)).collect();
            let mut parts = share_out(&partitions, &vec![&Partitions::new(); before]);
            parts.resize(after, Partitions::new());
            let parts = share_out(&partitions, &Vec::from_iter(&parts));

            let loads: Vec<_> = parts.iter().map(Partitions::len).collect();
            let (least, most) = (loads.iter().min().unwrap(), loads.iter().max().unwrap());
            prop_assert!(*least > 0 && most - least <= 2, "{loads:?}");
            for partition in &partitions {
                let sharing = parts.iter().filter(|part| part.contains(partition)).count();
                prop_assert_eq!(sharing, after.div_ceil(partitions.len()));
            }
            if most - least <= 1 {
                prop_assert_eq!(&share_out(&partitions, &Vec::from_iter(&parts)), &parts);
            }
        }
    }
}
