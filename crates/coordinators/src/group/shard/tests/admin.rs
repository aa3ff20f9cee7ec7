//! Tests of listing, describing and deleting groups and offsets.

use super::*;

impl World {
    fn delete(&mut self) -> Asked<()> {
        self.decide(|shard, turn| shard.delete(&"g".into(), turn))
    }

    fn forget(&mut self, partitions: &[(&str, i32)]) -> Asked<Vec<ErrorCode>> {
        let partitions: Vec<_> = partitions.iter().map(|(topic, at)| (Str::from(*topic), *at)).collect();
        self.decide(|shard, turn| shard.delete_offsets(&"g".into(), &partitions, turn))
    }

    fn list(&mut self, states: &[&str], without_classic: bool) -> Vec<ListedGroup> {
        let states = states.iter().map(|state| (*state).to_owned()).collect();
        let types = without_classic.then(|| "consumer".to_owned()).into_iter().collect();
        self.read(|shard, turn| shard.list(&ListFilter { states, types }, turn))
    }

    fn describe(&mut self) -> Option<DescribedGroup> {
        self.read(|shard, turn| shard.describe(&"g".into(), turn))
    }
}

#[test]
fn only_an_empty_group_is_deleted_and_its_offsets_go_with_it() {
    let mut world = world();
    assert_eq!(world.delete().answer(), Some(Err(ErrorCode::GroupIdNotFound)));

    let (member, generation) = world.member();
    world.commits(commit(&member, generation, 0, 10));
    world.settle();
    assert_eq!(world.delete().answer(), Some(Err(ErrorCode::NonEmptyGroup)));

    world.leave(&member);
    let mut deleted = world.delete();
    assert_eq!(deleted.answer(), None, "not before the tombstones are safe");
    assert_eq!(
        (world.offset(0), world.list(&[], false).len(), world.describe().is_some()),
        (Some(10), 1, true)
    );

    world.settle();
    assert_eq!((deleted.answer(), world.offset(0), world.describe()), (Some(Ok(())), None, None));
    assert_eq!(world.successor().states(), []);
}

#[test]
fn a_deletion_that_is_not_written_changes_nothing() {
    let mut world = world();
    world.commit(0, 1);
    world.settle();

    world.refuse(Some(ErrorCode::NotCoordinator));
    assert_eq!(world.delete().answer(), Some(Err(ErrorCode::NotCoordinator)));
    assert_eq!(world.forget(&[("t", 0)]).answer(), Some(Err(ErrorCode::NotCoordinator)));
    assert_eq!((world.offset(0), world.list(&[], false).len()), (Some(1), 1));
}

#[test]
fn commits_before_a_deletion_go_with_it_and_later_ones_stay() {
    let mut world = world();
    world.commit(0, 1);
    world.settle();

    let mut before = world.commit(1, 2);
    let mut deleted = world.delete();
    let mut after = world.commit(2, 3);
    world.settle();

    assert_eq!([fate(&mut before), fate(&mut after)], [Some(ErrorCode::None); 2]);
    assert_eq!(deleted.answer(), Some(Ok(())));
    for mut world in [world.successor(), world] {
        assert_eq!([0, 1, 2].map(|partition| world.offset(partition)), [None, None, Some(3)]);
    }
}

#[test]
fn who_joins_while_a_group_is_deleted_stays() {
    let mut world = world();
    let (member, _) = world.member();
    world.leave(&member);

    let mut deleted = world.delete();
    let mut joining = world.joins(join("m2", None));
    world.settle();

    assert_eq!(deleted.answer(), Some(Ok(())));
    let joined = joining.answer().unwrap().unwrap().unwrap();
    assert_eq!(world.list(&["completingrebalance"], false).len(), 1);
    assert_eq!(world.successor().states(), [], "nothing of the new generation is written yet");

    world.syncs(&joined.member_id, joined.generation);
    world.settle();
    assert_eq!(world.successor().states(), [ClassicGroupState::Stable]);
}

#[test]
fn a_group_with_more_offsets_than_a_batch_holds_is_deleted() {
    let mut world = world();
    for partition in 0..5_000 {
        let mut commit = commit("", -1, partition, 1);
        commit.partitions[0].topic = "t".repeat(240).into();
        world.commits(commit);
    }

    let mut deleted = world.delete();
    world.settle();
    assert_eq!(
        (deleted.answer(), world.states(), world.successor().states()),
        (Some(Ok(())), vec![], vec![])
    );
}

#[test]
fn offsets_of_topics_that_are_consumed_are_kept() {
    let mut world = world();
    assert_eq!(world.forget(&[("t", 0)]).answer(), Some(Err(ErrorCode::GroupIdNotFound)));

    let (member, generation) = world.member();
    world.commits(commit(&member, generation, 0, 10));
    world.settle();
    let mixed = world.forget(&[("t", 0), ("other", 0)]).answer();
    assert_eq!(mixed, Some(Ok(vec![ErrorCode::GroupSubscribedToTopic, ErrorCode::None])));
    assert_eq!(world.offset(0), Some(10));

    world.leave(&member);
    let mut twice = world.forget(&[("t", 0), ("t", 0), ("t", 1)]);
    world.settle();
    assert_eq!(twice.answer(), Some(Ok(vec![ErrorCode::None; 3])));
    assert_eq!((world.offset(0), world.successor().offset(0)), (None, None));
}

#[test]
fn what_others_than_consumers_use_is_not_known_so_nothing_goes() {
    let mut world = world();
    world.joins(Join { protocol_type: "connect".into(), ..join("m1", None) });
    assert_eq!(world.forget(&[("t", 0)]).answer(), Some(Err(ErrorCode::NonEmptyGroup)));
}

#[test]
fn groups_are_listed_by_state_and_type_once_they_are_replicated() {
    let mut world = world();
    world.commit(0, 1);
    assert_eq!(world.list(&[], false), []);

    world.settle();
    let simple = ListedGroup { id: "g".into(), protocol_type: None, kind: "classic", state: "Empty" };
    assert_eq!(world.list(&[], false), std::slice::from_ref(&simple));

    world.member();
    let stable = ListedGroup { protocol_type: Some("consumer".into()), state: "Stable", ..simple };
    assert_eq!(world.list(&["stable", "dead"], false), [stable]);
    assert_eq!((world.list(&["empty"], false), world.list(&[], true)), (vec![], vec![]));
}

#[test]
fn a_description_has_the_protocol_while_the_group_is_stable() {
    let mut world = world();
    assert_eq!(world.describe(), None);

    let (member, _) = world.member();
    let stable = world.describe().unwrap();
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

    world.joins(join("m2", None));
    let moving = world.describe().unwrap();
    assert_eq!((moving.state, moving.protocol_name), (ClassicGroupState::PreparingRebalance, None));
    assert!(moving.members.len() == 2 && moving.members.iter().all(|member| member.metadata.is_empty()));
}

#[test]
fn what_is_refused_leaves_no_group_behind() {
    let mut world = world();
    let refused = world.joins(Join { session_timeout_ms: 1, ..join("m1", None) }).answer();
    assert_eq!(refused.unwrap().unwrap().unwrap_err().error, ErrorCode::InvalidSessionTimeout);

    world.refuse(Some(ErrorCode::NotCoordinator));
    world.commit(0, 1);
    assert_eq!(world.states(), []);
}
