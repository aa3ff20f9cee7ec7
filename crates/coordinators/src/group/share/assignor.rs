//! The deterministic assignor for share groups.
//!
//! Every partition is assigned to the same number of members: the smallest number that gives every member a
//! partition. Members keep their previous partitions as far as balance allows.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::group::Str;
use crate::group::modern::{Partitions, TopicPartition};

/// A member's subscribed topics and previous target assignment.
type MemberSpec<'a> = (&'a BTreeSet<Str>, Arc<Partitions>);

/// Computes each member's target assignment. `partitions_of` returns the partitions of the given topics.
pub(super) fn assign(
    members: &[MemberSpec<'_>],
    partitions_of: impl Fn(&[&Str]) -> Partitions,
) -> Vec<Partitions> {
    let mut subscribers = BTreeMap::<&Str, Vec<usize>>::new();
    for (index, (topics, _)) in members.iter().enumerate() {
        topics.iter().for_each(|name| subscribers.entry(name).or_default().push(index));
    }

    // Topics with the same subscribers are assigned as one pool.
    let mut pools = BTreeMap::<Vec<usize>, Vec<&Str>>::new();
    for (name, indexes) in subscribers {
        pools.entry(indexes).or_default().push(name);
    }

    let mut targets = vec![Partitions::new(); members.len()];
    for (indexes, names) in pools {
        let previous: Vec<_> = indexes.iter().filter_map(|index| Some(&*members.get(*index)?.1)).collect();
        for (index, assignment) in indexes.iter().zip(assign_pool(&partitions_of(&names), &previous)) {
            if let Some(target) = targets.get_mut(*index) {
                target.extend(assignment);
            }
        }
    }
    targets
}

fn assign_pool(partitions: &Partitions, previous: &[&Partitions]) -> Vec<Partitions> {
    let members = previous.len().max(1);
    let members_per_partition = members.div_ceil(partitions.len().max(1));
    let mut free_slots: BTreeMap<TopicPartition, usize> =
        partitions.iter().map(|partition| (*partition, members_per_partition)).collect();
    let quota = free_slots.len() * members_per_partition / members;
    let mut extra_slots = free_slots.len() * members_per_partition % members;

    let mut assignments = vec![Partitions::new(); previous.len()];
    for (assignment, previous_target) in assignments.iter_mut().zip(previous) {
        for partition in *previous_target {
            let is_below_quota = assignment.len() < quota || (assignment.len() == quota && extra_slots > 0);
            if let Some(free) = free_slots.get_mut(partition).filter(|free| is_below_quota && **free > 0) {
                extra_slots -= usize::from(assignment.len() == quota);
                *free -= 1;
                assignment.insert(*partition);
            }
        }
    }

    let mut loads: BTreeSet<_> = assignments.iter().map(Partitions::len).zip(0_usize..).collect();
    for partition in free_slots.into_iter().flat_map(|(partition, free)| std::iter::repeat_n(partition, free))
    {
        let lacks = |member_index: usize| {
            assignments.get(member_index).is_some_and(|assignment| !assignment.contains(&partition))
        };
        let Some((load, member_index)) = loads.iter().copied().find(|(_, index)| lacks(*index)) else {
            continue;
        };
        loads.remove(&(load, member_index));
        loads.insert((load + 1, member_index));
        if let Some(assignment) = assignments.get_mut(member_index) {
            assignment.insert(partition);
        }
    }
    assignments
}

#[cfg(test)]
mod tests {
    use ottla_wire::Uuid;
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn the_assignment_is_complete_balanced_and_stable(size in 1..20_i32, before in 1..30_usize, after in 1..30_usize) {
            let partitions: Partitions = (0..size).map(|index| (Uuid::ZERO, index)).collect();
            let mut assignments = assign_pool(&partitions, &vec![&Partitions::new(); before]);
            assignments.resize(after, Partitions::new());
            let assignments = assign_pool(&partitions, &Vec::from_iter(&assignments));

            let loads: Vec<_> = assignments.iter().map(Partitions::len).collect();
            let (min_load, max_load) = (loads.iter().min().unwrap(), loads.iter().max().unwrap());
            prop_assert!(*min_load > 0 && max_load - min_load <= 2, "{loads:?}");
            for partition in &partitions {
                let member_count = assignments.iter().filter(|assignment| assignment.contains(partition)).count();
                prop_assert_eq!(member_count, after.div_ceil(partitions.len()));
            }
            if max_load - min_load <= 1 {
                prop_assert_eq!(&assign_pool(&partitions, &Vec::from_iter(&assignments)), &assignments);
            }
        }
    }
}
