//! Property tests of the assignors, with random members, subscriptions and previous targets.

use std::collections::BTreeSet;

use proptest::prelude::*;

use super::*;
use crate::group::consumer::TopicPartition;
use crate::group::shard::tests::consumers::{image, topic_id};

const TOPICS: [&str; 4] = ["a", "b", "c", "d"];

/// A member's subscribed topics as a bitmask, and its previous target. The last topic does not exist.
type GeneratedMember = (u8, Vec<(usize, i32)>);
type Members = Vec<GeneratedMember>;

fn spec(assignor: Assignor, sizes: [i32; 3], members: &Members) -> AssignmentSpec {
    let candidate = |(index, (bits, previous)): (usize, &GeneratedMember)| {
        let topics = (0..4).filter(|bit| bits & (1 << bit) != 0).map(|bit| TOPICS[bit].into()).collect();
        MemberSpec {
            id: format!("m{index:02}").into(),
            member: Arc::new(ConsumerMember { topics, ..ConsumerMember::default() }),
            regex_matches: None,
            previous: Arc::new(
                previous.iter().map(|(topic, index)| (topic_id(TOPICS[*topic]), *index)).collect(),
            ),
        }
    };

    let topics = image(&TOPICS.into_iter().zip(sizes).collect::<Vec<_>>()).topics;
    AssignmentSpec { assignor, members: members.iter().enumerate().map(candidate).collect(), topics }
}

fn members(bits: impl Strategy<Value = u8>) -> impl Strategy<Value = Members> {
    prop::collection::vec((bits, prop::collection::vec((0..4usize, -1..20), 0..12)), 1..9)
}

fn sizes() -> impl Strategy<Value = [i32; 3]> {
    [1..18, 1..18, 1..18]
}

fn subscribes(candidate: &MemberSpec, (topic, _): &TopicPartition) -> bool {
    candidate.member.topics.iter().any(|name| topic_id(name) == *topic)
}

/// Runs the assignor, and stores the result as each member's previous target.
fn apply_assignment(mut spec: AssignmentSpec) -> AssignmentSpec {
    for (candidate, target) in
        spec.assign().into_values().zip(&mut spec.members).map(|(target, member)| (member, target))
    {
        candidate.previous = Arc::new(target);
    }
    spec
}

proptest! {
    #[test]
    fn each_subscribed_partition_goes_to_one_subscriber(sizes in sizes(), members in members(0..16u8), is_range: bool) {
        let spec = spec(if is_range { Assignor::Range } else { Assignor::Uniform }, sizes, &members);
        let mut assigned = Vec::new();
        for (candidate, target) in spec.members.iter().zip(spec.assign().into_values()) {
            prop_assert!(target.iter().all(|partition| subscribes(candidate, partition)));
            assigned.extend(target);
        }
        assigned.sort_unstable();

        let all = TOPICS.into_iter().zip(sizes).flat_map(|(name, size)| (0..size).map(move |index| (topic_id(name), index)));
        let expected: BTreeSet<_> = all.filter(|partition| spec.members.iter().any(|member| subscribes(member, partition))).collect();
        prop_assert_eq!(assigned, Vec::from_iter(expected));
    }

    #[test]
    fn uniform_is_balanced_and_stable(sizes in sizes(), members in members(0..16u8)) {
        let spec = apply_assignment(spec(Assignor::Uniform, sizes, &members));
        for (from, to) in spec.members.iter().flat_map(|one| spec.members.iter().map(move |other| (one, other))) {
            let can_move = from.previous.iter().any(|partition| subscribes(to, partition));
            prop_assert!(!can_move || from.previous.len() <= to.previous.len() + 1);
        }
        prop_assert!(spec.assign().into_values().eq(spec.members.iter().map(|member| (*member.previous).clone())));
    }

    #[test]
    fn uniform_moves_the_minimum_when_a_member_joins_or_leaves(sizes in sizes(), members in members(Just(7u8))) {
        let mut spec = apply_assignment(spec(Assignor::Uniform, sizes, &members));
        let moved = |spec: &AssignmentSpec| {
            let targets = spec.members.iter().zip(spec.assign().into_values());
            targets.map(|(member, target)| member.previous.difference(&target).count()).sum::<usize>()
        };

        spec.members.push(MemberSpec { id: "new".into(), previous: Arc::default(), ..spec.members[0].clone() });
        prop_assert_eq!(moved(&spec), usize::try_from(sizes.iter().sum::<i32>()).unwrap() / spec.members.len());

        let mut spec = apply_assignment(spec);
        spec.members.remove(0);
        prop_assert_eq!(moved(&spec), 0);
    }
}

#[test]
fn range_copartitions_equal_topics_and_orders_static_members_first() {
    let mut spec = spec(Assignor::Range, [5, 5, 1], &vec![(3, Vec::new()); 3]);
    Arc::make_mut(&mut spec.members[2].member).instance_id = Some("i".into());

    let ranges = |range: &[i32]| {
        ["a", "b"]
            .iter()
            .flat_map(|topic| range.iter().map(|partition| (topic_id(topic), *partition)))
            .collect()
    };
    let expected: [Partitions; 3] = [ranges(&[2, 3]), ranges(&[4]), ranges(&[0, 1])];
    assert_eq!(Vec::from_iter(spec.assign().into_values()), expected);
}
