//! Tests of listing, describing and deleting groups and offsets.

use super::*;

impl World {
    fn delete(&mut self) -> Asked<()> {
        self.decide(|shard, context| shard.delete(&"g".into(), context))
    }

    fn forget(&mut self, partitions: &[(&str, i32)]) -> Asked<Vec<ErrorCode>> {
        let partitions: Vec<_> =
            partitions.iter().map(|(topic, partition)| (Str::from(*topic), *partition)).collect();
        self.decide(|shard, context| shard.delete_offsets(&"g".into(), &partitions, context))
    }

    fn list(&mut self, states: &[&str], without_classic: bool) -> Vec<ListedGroup> {
        let states = states.iter().map(|state| (*state).to_owned()).collect();
        let types = without_classic.then(|| "consumer".to_owned()).into_iter().collect();
        self.read(|shard, context| shard.list(&ListFilter { states, types }, context))
    }

    fn describe(&mut self) -> Option<DescribedGroup> {
        self.read(|shard, context| shard.describe(&"g".into(), context))
    }
}

#[test]
fn deletes_only_an_empty_group_along_with_its_offsets() {
    let mut harness = world();
    assert_eq!(harness.delete().answer(), Some(Err(ErrorCode::GroupIdNotFound)));

    let (member, generation) = harness.member();
    harness.commits(commit(&member, generation, 0, 10));
    harness.settle();
    assert_eq!(harness.delete().answer(), Some(Err(ErrorCode::NonEmptyGroup)));

    harness.leave(&member);
    let mut deleted = harness.delete();
    assert_eq!(deleted.answer(), None, "the response waits until the tombstones are replicated");
    assert_eq!(
        (harness.offset(0), harness.list(&[], false).len(), harness.describe().is_some()),
        (Some(10), 1, true)
    );

    harness.settle();
    assert_eq!((deleted.answer(), harness.offset(0), harness.describe()), (Some(Ok(())), None, None));
    assert_eq!(harness.successor().states(), []);
}

#[test]
fn a_failed_deletion_changes_nothing() {
    let mut harness = world();
    harness.commit(0, 1);
    harness.settle();

    harness.refuse(Some(ErrorCode::NotCoordinator));
    assert_eq!(harness.delete().answer(), Some(Err(ErrorCode::NotCoordinator)));
    assert_eq!(harness.forget(&[("t", 0)]).answer(), Some(Err(ErrorCode::NotCoordinator)));
    assert_eq!((harness.offset(0), harness.list(&[], false).len()), (Some(1), 1));
}

#[test]
fn deletion_removes_earlier_commits_and_keeps_later_ones() {
    let mut harness = world();
    harness.commit(0, 1);
    harness.settle();

    let mut before = harness.commit(1, 2);
    let mut deleted = harness.delete();
    let mut after = harness.commit(2, 3);
    harness.settle();

    assert_eq!([fate(&mut before), fate(&mut after)], [Some(ErrorCode::None); 2]);
    assert_eq!(deleted.answer(), Some(Ok(())));
    for mut harness in [harness.successor(), harness] {
        assert_eq!([0, 1, 2].map(|partition| harness.offset(partition)), [None, None, Some(3)]);
    }
}

#[test]
fn a_member_that_joins_during_deletion_recreates_the_group() {
    let mut harness = world();
    let (member, _) = harness.member();
    harness.leave(&member);

    let mut deleted = harness.delete();
    let mut joining = harness.joins(join("m2", None));
    harness.settle();

    assert_eq!(deleted.answer(), Some(Ok(())));
    let joined = joining.answer().unwrap().unwrap().unwrap();
    assert_eq!(harness.list(&["completingrebalance"], false).len(), 1);
    assert_eq!(harness.successor().states(), [], "nothing of the new generation is written yet");

    harness.syncs(&joined.member_id, joined.generation);
    harness.settle();
    assert_eq!(harness.successor().states(), [ClassicGroupState::Stable]);
}

#[test]
fn deletes_a_group_whose_tombstones_span_several_batches() {
    let mut harness = world();
    for partition in 0..5_000 {
        let mut commit = commit("", -1, partition, 1);
        commit.partitions[0].topic = "t".repeat(240).into();
        harness.commits(commit);
    }

    let mut deleted = harness.delete();
    harness.settle();
    assert_eq!(
        (deleted.answer(), harness.states(), harness.successor().states()),
        (Some(Ok(())), vec![], vec![])
    );
}

#[test]
fn offset_delete_keeps_offsets_of_subscribed_topics() {
    let mut harness = world();
    assert_eq!(harness.forget(&[("t", 0)]).answer(), Some(Err(ErrorCode::GroupIdNotFound)));

    let (member, generation) = harness.member();
    harness.commits(commit(&member, generation, 0, 10));
    harness.settle();
    let mixed = harness.forget(&[("t", 0), ("other", 0)]).answer();
    assert_eq!(mixed, Some(Ok(vec![ErrorCode::GroupSubscribedToTopic, ErrorCode::None])));
    assert_eq!(harness.offset(0), Some(10));

    harness.leave(&member);
    let mut twice = harness.forget(&[("t", 0), ("t", 0), ("t", 1)]);
    harness.settle();
    assert_eq!(twice.answer(), Some(Ok(vec![ErrorCode::None; 3])));
    assert_eq!((harness.offset(0), harness.successor().offset(0)), (None, None));
}

#[test]
fn offset_delete_rejects_an_active_non_consumer_group() {
    let mut harness = world();
    harness.joins(Join { protocol_type: "connect".into(), ..join("m1", None) });
    assert_eq!(harness.forget(&[("t", 0)]).answer(), Some(Err(ErrorCode::NonEmptyGroup)));
}

#[test]
fn groups_are_listed_by_state_and_type_once_they_are_replicated() {
    let mut harness = world();
    harness.commit(0, 1);
    assert_eq!(harness.list(&[], false), []);

    harness.settle();
    let simple = ListedGroup { id: "g".into(), protocol_type: None, kind: "classic", state: "Empty" };
    assert_eq!(harness.list(&[], false), std::slice::from_ref(&simple));

    harness.member();
    let stable = ListedGroup { protocol_type: Some("consumer".into()), state: "Stable", ..simple };
    assert_eq!(harness.list(&["stable", "dead"], false), [stable]);
    assert_eq!((harness.list(&["empty"], false), harness.list(&[], true)), (vec![], vec![]));
}

#[test]
fn a_description_has_the_protocol_while_the_group_is_stable() {
    let mut harness = world();
    assert_eq!(harness.describe(), None);

    let (member, _) = harness.member();
    let stable = harness.describe().unwrap();
    assert_eq!((stable.state, stable.protocol_name.as_deref()), (ClassicGroupState::Stable, Some("range")));
    let expected = DescribedMember {
        member_id: member,
        instance_id: Some("first".into()),
        client_id: "c".into(),
        client_host: "/h".into(),
        metadata: subscription("t"),
        assignment: Bytes::from_static(b"a"),
    };
    assert_eq!(stable.members, [expected]);

    harness.joins(join("m2", None));
    let rebalancing = harness.describe().unwrap();
    assert_eq!((rebalancing.state, rebalancing.protocol_name), (ClassicGroupState::PreparingRebalance, None));
    assert!(
        rebalancing.members.len() == 2 && rebalancing.members.iter().all(|member| member.metadata.is_empty())
    );
}

#[test]
fn rejected_requests_do_not_create_a_group() {
    let mut harness = world();
    let response = harness.joins(Join { session_timeout_ms: 1, ..join("m1", None) }).answer();
    assert_eq!(response.unwrap().unwrap().unwrap_err().error, ErrorCode::InvalidSessionTimeout);

    harness.refuse(Some(ErrorCode::NotCoordinator));
    harness.commit(0, 1);
    assert_eq!(harness.states(), []);
}
