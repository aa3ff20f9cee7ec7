//! Tests of listing, describing and deleting groups and offsets.

use super::*;

impl ShardHarness {
    fn delete(&mut self) -> PendingResponse<()> {
        self.execute(|shard, context| shard.delete(&"g".into(), context))
    }

    fn delete_offsets(&mut self, partitions: &[(&str, i32)]) -> PendingResponse<Vec<ErrorCode>> {
        let partitions: Vec<_> =
            partitions.iter().map(|(topic, partition)| (Str::from(*topic), *partition)).collect();
        self.execute(|shard, context| shard.delete_offsets(&"g".into(), &partitions, context))
    }

    fn list(&mut self, states: &[&str], without_classic: bool) -> Vec<ListedGroup> {
        let states = states.iter().map(|state| (*state).to_owned()).collect();
        let types = without_classic.then(|| "consumer".to_owned()).into_iter().collect();
        self.run_now(|shard, context| shard.list(&ListFilter { states, types }, context))
    }

    fn describe(&mut self) -> Option<DescribedGroup> {
        self.run_now(|shard, context| shard.describe(&"g".into(), context))
    }
}

#[test]
fn deletes_only_an_empty_group_along_with_its_offsets() {
    let mut harness = new_harness();
    assert_eq!(harness.delete().response(), Some(Err(ErrorCode::GroupIdNotFound)));

    let (member, generation) = harness.create_stable_group();
    harness.send_commit(commit(&member, generation, 0, 10));
    harness.replicate_all();
    assert_eq!(harness.delete().response(), Some(Err(ErrorCode::NonEmptyGroup)));

    harness.leave(&member);
    let mut deleted = harness.delete();
    assert_eq!(deleted.response(), None, "the response waits until the tombstones are replicated");
    assert_eq!(
        (harness.offset(0), harness.list(&[], false).len(), harness.describe().is_some()),
        (Some(10), 1, true)
    );

    harness.replicate_all();
    assert_eq!((deleted.response(), harness.offset(0), harness.describe()), (Some(Ok(())), None, None));
    assert_eq!(harness.failover().states(), []);
}

#[test]
fn a_failed_deletion_changes_nothing() {
    let mut harness = new_harness();
    harness.commit(0, 1);
    harness.replicate_all();

    harness.fail_appends(Some(ErrorCode::NotCoordinator));
    assert_eq!(harness.delete().response(), Some(Err(ErrorCode::NotCoordinator)));
    assert_eq!(harness.delete_offsets(&[("t", 0)]).response(), Some(Err(ErrorCode::NotCoordinator)));
    assert_eq!((harness.offset(0), harness.list(&[], false).len()), (Some(1), 1));
}

#[test]
fn deletion_removes_earlier_commits_and_keeps_later_ones() {
    let mut harness = new_harness();
    harness.commit(0, 1);
    harness.replicate_all();

    let mut before = harness.commit(1, 2);
    let mut deleted = harness.delete();
    let mut after = harness.commit(2, 3);
    harness.replicate_all();

    assert_eq!([error_code(&mut before), error_code(&mut after)], [Some(ErrorCode::None); 2]);
    assert_eq!(deleted.response(), Some(Ok(())));
    for mut harness in [harness.failover(), harness] {
        assert_eq!([0, 1, 2].map(|partition| harness.offset(partition)), [None, None, Some(3)]);
    }
}

#[test]
fn a_member_that_joins_during_deletion_recreates_the_group() {
    let mut harness = new_harness();
    let (member, _) = harness.create_stable_group();
    harness.leave(&member);

    let mut deleted = harness.delete();
    let mut joining = harness.send_join(join("m2", None));
    harness.replicate_all();

    assert_eq!(deleted.response(), Some(Ok(())));
    let joined = joining.response().unwrap().unwrap().unwrap();
    assert_eq!(harness.list(&["completingrebalance"], false).len(), 1);
    assert_eq!(harness.failover().states(), [], "nothing of the new generation is written yet");

    harness.send_sync(&joined.member_id, joined.generation);
    harness.replicate_all();
    assert_eq!(harness.failover().states(), [ClassicGroupState::Stable]);
}

#[test]
fn deletes_a_group_whose_tombstones_span_several_batches() {
    let mut harness = new_harness();
    for partition in 0..5_000 {
        let mut commit = commit("", -1, partition, 1);
        commit.partitions[0].topic = "t".repeat(240).into();
        harness.send_commit(commit);
    }

    let mut deleted = harness.delete();
    harness.replicate_all();
    assert_eq!(
        (deleted.response(), harness.states(), harness.failover().states()),
        (Some(Ok(())), vec![], vec![])
    );
}

#[test]
fn offset_delete_keeps_offsets_of_subscribed_topics() {
    let mut harness = new_harness();
    assert_eq!(harness.delete_offsets(&[("t", 0)]).response(), Some(Err(ErrorCode::GroupIdNotFound)));

    let (member, generation) = harness.create_stable_group();
    harness.send_commit(commit(&member, generation, 0, 10));
    harness.replicate_all();
    let mixed = harness.delete_offsets(&[("t", 0), ("other", 0)]).response();
    assert_eq!(mixed, Some(Ok(vec![ErrorCode::GroupSubscribedToTopic, ErrorCode::None])));
    assert_eq!(harness.offset(0), Some(10));

    harness.leave(&member);
    let mut twice = harness.delete_offsets(&[("t", 0), ("t", 0), ("t", 1)]);
    harness.replicate_all();
    assert_eq!(twice.response(), Some(Ok(vec![ErrorCode::None; 3])));
    assert_eq!((harness.offset(0), harness.failover().offset(0)), (None, None));
}

#[test]
fn offset_delete_rejects_an_active_non_consumer_group() {
    let mut harness = new_harness();
    harness.send_join(JoinRequest { protocol_type: "connect".into(), ..join("m1", None) });
    assert_eq!(harness.delete_offsets(&[("t", 0)]).response(), Some(Err(ErrorCode::NonEmptyGroup)));
}

#[test]
fn groups_are_listed_by_state_and_type_once_they_are_replicated() {
    let mut harness = new_harness();
    harness.commit(0, 1);
    assert_eq!(harness.list(&[], false), []);

    harness.replicate_all();
    let simple = ListedGroup { id: "g".into(), protocol_type: None, kind: "classic", state: "Empty" };
    assert_eq!(harness.list(&[], false), std::slice::from_ref(&simple));

    harness.create_stable_group();
    let stable = ListedGroup { protocol_type: Some("consumer".into()), state: "Stable", ..simple };
    assert_eq!(harness.list(&["stable", "dead"], false), [stable]);
    assert_eq!((harness.list(&["empty"], false), harness.list(&[], true)), (vec![], vec![]));
}

#[test]
fn a_description_has_the_protocol_and_assignments_only_while_the_group_is_stable() {
    let mut harness = new_harness();
    assert_eq!(harness.describe(), None);

    let (member, _) = harness.create_stable_group();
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

    harness.send_join(join("m2", None));
    let rebalancing = harness.describe().unwrap();
    assert_eq!((rebalancing.state, rebalancing.protocol_name), (ClassicGroupState::PreparingRebalance, None));
    let is_blank = |member: &DescribedMember| member.metadata.is_empty() && member.assignment.is_empty();
    assert!(rebalancing.members.len() == 2 && rebalancing.members.iter().all(is_blank));

    harness.send_join(JoinRequest { member_id: "m1".into(), ..join("m1", Some("first")) });
    let completing = harness.describe().unwrap();
    assert_eq!(completing.state, ClassicGroupState::CompletingRebalance);
    assert!(completing.members.len() == 2 && completing.members.iter().all(is_blank));
}

#[test]
fn rejected_requests_do_not_create_a_group() {
    let mut harness = new_harness();
    let response = harness.send_join(JoinRequest { session_timeout_ms: 1, ..join("m1", None) }).response();
    assert_eq!(response.unwrap().unwrap().unwrap_err().error, ErrorCode::InvalidSessionTimeout);

    harness.fail_appends(Some(ErrorCode::NotCoordinator));
    harness.commit(0, 1);
    assert_eq!(harness.states(), []);
}
