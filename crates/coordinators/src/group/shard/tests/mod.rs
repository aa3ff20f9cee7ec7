//! Scenario tests of a shard: visibility before and after replication, expiry and replay.

mod admin;
pub(crate) mod consumers;
mod proptests;
mod shares;
mod streams;
mod times;

use ottla_config::Config;
use ottla_wire::{ErrorCode, Uuid};

use super::*;
use crate::group::classic::{
    ClassicGroupState, Identity, Join, JoinRefused, Joined, Leaving, Limits, Protocol, Sync, Synced,
};
use crate::testing::{Asked, Rig, SETTINGS};

pub(crate) fn config() -> ShardConfig {
    ShardConfig {
        limits: Limits {
            min_session_timeout_ms: 6_000,
            max_session_timeout_ms: 1_800_000,
            initial_rebalance_delay_ms: 0,
            max_size: 100,
        },
        offset_metadata_max_bytes: 8,
        offsets_retention_ms: 100_000,
        retention_check_interval_ms: 10_000,
        runtime: SETTINGS,
        ..ShardConfig::of(&Config::default_single_node())
    }
}

pub(super) type World = Rig<Shard>;
pub(super) type Joining = Asked<Result<Joined, JoinRefused>>;

pub(super) fn world() -> World {
    Rig::new(config(), SETTINGS)
}

/// Creates a shard with these broker settings.
fn configured(settings: &[(&str, &str)]) -> World {
    let config = ShardConfig::of(&Config::from_overrides(settings).unwrap());
    Rig::new(config.clone(), config.runtime)
}

pub(super) fn commit(member: &str, generation: i32, partition: i32, offset: i64) -> Commit {
    let topic_id = Uuid::from_bytes([1; 16]);
    let entry = CommitPartition {
        topic: "t".into(),
        topic_id,
        partition,
        offset,
        leader_epoch: 3,
        metadata: "m".into(),
    };
    Commit {
        group: "g".into(),
        member_id: member.into(),
        instance_id: None,
        generation,
        retention_ms: None,
        knows_consumer_groups: true,
        partitions: vec![entry],
    }
}

pub(super) fn join(fresh_member_id: &str, instance_id: Option<&str>) -> Join {
    Join {
        member_id: Str::default(),
        fresh_member_id: fresh_member_id.into(),
        instance_id: instance_id.map(Str::from),
        client_id: "c".into(),
        client_host: "/h".into(),
        protocol_type: "consumer".into(),
        protocols: vec![Protocol { name: "range".into(), metadata: subscription("t") }],
        session_timeout_ms: 60_000,
        rebalance_timeout_ms: 60_000,
        requires_known_member_id: false,
        supports_skip_assignment: false,
        reason: None,
    }
}

pub(super) fn sync(member_id: &Str, generation: i32) -> Sync {
    Sync {
        member_id: member_id.clone(),
        instance_id: None,
        generation,
        protocol_type: None,
        protocol_name: None,
        assignments: BTreeMap::from([(member_id.clone(), Bytes::from_static(b"a"))]),
    }
}

impl World {
    fn commit(&mut self, partition: i32, offset: i64) -> Asked<Vec<ErrorCode>> {
        self.commits(commit("", -1, partition, offset))
    }

    pub(super) fn commits(&mut self, commit: Commit) -> Asked<Vec<ErrorCode>> {
        self.decide(|shard, turn| shard.commit(commit, turn))
    }

    fn fetch(&mut self, partition: Option<i32>, require_stable: bool) -> Asked<Vec<FetchedTopic>> {
        let topic = |at| vec![WantedTopic { name: "t".into(), topic_id: Uuid::ZERO, partitions: vec![at] }];
        let fetch = Fetch {
            group: "g".into(),
            member_id: None,
            member_epoch: -1,
            topics: partition.map(topic),
            require_stable,
        };
        self.ask(|shard, turn, reply| shard.fetch(&fetch, reply, turn))
    }

    fn offset(&mut self, partition: i32) -> Option<i64> {
        fetched(&mut self.fetch(Some(partition), false))[0]
    }

    fn joins(&mut self, join: Join) -> Joining {
        self.ask(|shard, turn, reply| shard.join(&"g".into(), join, reply, turn))
    }

    fn syncs(&mut self, member: &Str, generation: i32) -> Asked<Synced> {
        self.ask(|shard, turn, reply| shard.sync(&"g".into(), sync(member, generation), reply, turn))
    }

    fn heartbeat(&mut self, member_id: &Str, generation: i32) -> Result<(), ErrorCode> {
        let from = Identity { member_id, instance_id: None };
        self.read(|shard, turn| shard.heartbeat(&"g".into(), from, generation, turn))
    }

    fn leave(&mut self, member: &Str) -> Vec<ErrorCode> {
        let leaving = [Leaving { member_id: member.clone(), instance_id: None }];
        self.read(|shard, turn| shard.leave(&"g".into(), &leaving, turn))
    }

    /// Creates a stable group with one member. Returns the member ID and the generation.
    pub(super) fn member(&mut self) -> (Str, i32) {
        let mut joining = self.joins(join("m1", Some("first")));
        self.pass(1);
        let joined = joining.answer().unwrap().unwrap().unwrap();

        self.syncs(&joined.member_id, joined.generation);
        self.settle();
        (joined.member_id, joined.generation)
    }

    fn states(&self) -> Vec<ClassicGroupState> {
        self.machine().groups().map(ClassicGroup::state).collect()
    }

    fn delete_topic(&mut self, id: u8) {
        self.read(|shard, turn| shard.on_topics_deleted(&[("t".into(), Uuid::from_bytes([id; 16]))], turn));
        self.settle();
    }
}

fn fetched(asked: &mut Asked<Vec<FetchedTopic>>) -> Vec<Option<i64>> {
    let partitions = asked.answer().unwrap().unwrap().into_iter().flat_map(|topic| topic.partitions);
    let offset = |(_, offset)| match offset {
        FetchedOffset::Committed(offset) => Some(offset.offset),
        FetchedOffset::Absent => None,
        FetchedOffset::Unstable => panic!("unstable"),
    };
    partitions.map(offset).collect()
}

/// The error code of a single-partition request, or `None` while it is pending.
fn fate(asked: &mut Asked<Vec<ErrorCode>>) -> Option<ErrorCode> {
    Some(asked.answer()?.map_or_else(|error| error, |fates| fates[0]))
}

fn subscription(topic: &str) -> Bytes {
    let mut bytes = vec![0, 0, 0, 0, 0, 1, 0, u8::try_from(topic.len()).unwrap()];
    bytes.extend(topic.as_bytes());
    bytes.extend([255; 4]);
    bytes.into()
}

#[test]
fn a_commit_is_seen_when_the_high_watermark_has_passed_it() {
    let mut world = world();
    world.commit(1, 7);
    world.settle();

    let mut commit = world.commit(0, 42);
    world.commit(1, 8);
    world.commit(1, 9);
    assert_eq!((fate(&mut commit), world.offset(0), world.offset(1)), (None, None, Some(7)));
    assert_eq!(fetched(&mut world.fetch(None, false)), [Some(7)]);

    let mut patient = world.fetch(None, true);
    assert_eq!(patient.answer(), None, "a stable read waits for the commits before it");

    world.settle();
    assert_eq!((fate(&mut commit), world.offset(0)), (Some(ErrorCode::None), Some(42)));
    assert_eq!(fetched(&mut patient), [Some(42), Some(9)]);
}

#[test]
fn a_commit_that_is_not_written_leaves_no_trace() {
    let mut world = world();
    world.commit(0, 1);
    world.settle();

    world.refuse(Some(ErrorCode::NotCoordinator));
    assert_eq!((fate(&mut world.commit(0, 2)), world.offset(0)), (Some(ErrorCode::NotCoordinator), Some(1)));
}

#[test]
fn a_commit_waits_for_replicas_as_long_as_configured() {
    for (settings, waits) in [(&[][..], true), (&[("offsets.commit.timeout.ms", "4000")], false)] {
        let mut world = configured(settings);
        let mut commit = world.commit(0, 7);
        world.pass(4_500);
        assert_eq!(fate(&mut commit).is_none(), waits, "{settings:?}");

        world.pass(500);
        assert_eq!((fate(&mut commit), world.offset(0)), (Some(ErrorCode::CoordinatorNotAvailable), None));

        world.settle();
        assert_eq!(world.offset(0), Some(7));
    }
}

#[test]
fn a_log_is_loaded_in_pieces_of_the_configured_size() {
    for (settings, expected) in [(&[][..], 5 << 20), (&[("offsets.load.buffer.size", "12345")], 12_345)] {
        let mut world = configured(settings);
        world.commit(0, 1);
        world.settle();
        assert_eq!(world.successor().log.lock().reads, [expected]);
    }
}

#[test]
fn offsets_expire_when_and_as_often_as_configured() {
    const MINUTE: i64 = 60_000;
    let often = [("offsets.retention.minutes", "1"), ("offsets.retention.check.interval.ms", "2000")];
    for (settings, kept, gone) in [
        (&[][..], (7 * 24 * 60 - 1) * MINUTE, (7 * 24 * 60 + 10) * MINUTE),
        (&often[..1], 9 * MINUTE, 10 * MINUTE),
        (&often, 59_000, 62_000),
    ] {
        let mut world = configured(settings);
        world.commit(0, 1);
        for (pause, expected) in [(kept, Some(1)), (gone - kept, None)] {
            world.pass(pause);
            world.settle();
            assert_eq!(world.offset(0), expected, "{settings:?}");
        }
    }
}

#[test]
fn commits_of_members_are_checked_and_metadata_is_bounded() {
    let mut world = world();
    assert_eq!(fate(&mut world.commits(commit("m", 1, 0, 1))), Some(ErrorCode::GroupIdNotFound));

    let (member, generation) = world.member();
    let stale = commit(&member, generation - 1, 0, 1);
    assert_eq!(fate(&mut world.commits(stale)), Some(ErrorCode::IllegalGeneration));

    for (metadata, expected) in
        [("123456789", ErrorCode::OffsetMetadataTooLarge), ("12345678", ErrorCode::None)]
    {
        let mut commit = commit(&member, generation, 0, 1);
        commit.partitions[0].metadata = metadata.into();
        let mut asked = world.commits(commit);
        world.settle();
        assert_eq!(fate(&mut asked), Some(expected));
    }

    assert_eq!(fate(&mut world.commit(0, 5)), Some(ErrorCode::UnknownMemberId));
}

#[test]
fn what_is_in_the_log_comes_back() {
    let mut world = world();
    let (member, generation) = world.member();
    world.commits(commit(&member, generation, 0, 10));
    world.commits(commit(&member, generation, 1, 11));
    world.settle();

    let mut world = world.successor();
    assert_eq!((world.offset(0), world.offset(1)), (Some(10), Some(11)));

    let mut more = world.commits(commit(&member, generation, 0, 12));
    world.settle();
    assert_eq!((fate(&mut more), world.offset(0)), (Some(ErrorCode::None), Some(12)));
}

#[test]
fn an_assignment_is_given_out_when_it_is_replicated() {
    let mut world = world();
    world.joins(join("m1", None));
    world.pass(1);

    let mut syncs = [world.syncs(&"m1".into(), 1), world.syncs(&"m1".into(), 1)];
    assert_eq!(syncs.each_mut().map(Asked::answer), [None, None]);

    world.settle();
    assert_eq!(syncs.each_mut().map(|it| it.answer().unwrap().unwrap().assignment), ["a", "a"]);
}

#[test]
fn an_assignment_that_is_not_written_leads_to_another_round() {
    let mut world = world();
    world.joins(join("m1", None));
    world.pass(1);

    world.refuse(Some(ErrorCode::CoordinatorNotAvailable));
    assert_eq!(world.syncs(&"m1".into(), 1).answer(), Some(Err(ErrorCode::CoordinatorNotAvailable)));
    assert_eq!(world.syncs(&"m1".into(), 1).answer(), Some(Err(ErrorCode::RebalanceInProgress)));
}

#[test]
fn a_static_member_gets_its_new_id_when_that_is_replicated_and_keeps_the_old_if_it_is_refused() {
    let mut world = world();
    let (member, generation) = world.member();

    world.refuse(Some(ErrorCode::CoordinatorNotAvailable));
    let refused = world.joins(join("m2", Some("first"))).answer();
    assert_eq!(refused, Some(Err(ErrorCode::CoordinatorNotAvailable)));
    assert_eq!(
        (world.heartbeat(&member, generation), world.states()),
        (Ok(()), vec![ClassicGroupState::Stable])
    );

    world.refuse(None);
    let mut returning = world.joins(join("m3", Some("first")));
    assert_eq!(returning.answer(), None);

    world.settle();
    assert_eq!(returning.answer().unwrap().unwrap().unwrap().generation, generation);
    assert_eq!(world.successor().heartbeat(&"m3".into(), generation), Ok(()));
}

#[test]
fn offsets_expire_when_their_group_has_been_empty_for_the_retention() {
    let mut world = world();
    let (member, generation) = world.member();
    world.commits(commit(&member, generation, 0, 10));
    world.pass(59_000);
    world.leave(&member);

    world.pass(99_000);
    world.settle();
    assert_eq!(world.offset(0), Some(10), "99 s after the group became empty");

    world.pass(11_000);
    world.settle();
    assert_eq!((world.offset(0), world.states(), world.successor().states()), (None, vec![], vec![]));
}

#[test]
fn offsets_of_a_group_without_members_expire_by_their_own_age_or_wish() {
    let mut world = world();
    world.commit(0, 1);
    world.commits(Commit { retention_ms: Some(30_000), ..commit("", -1, 1, 2) });

    world.pass(60_000);
    world.settle();
    assert_eq!((world.offset(0), world.offset(1)), (Some(1), None));

    world.commit(0, 3);
    world.pass(60_000);
    world.settle();
    assert_eq!(world.offset(0), Some(3), "committed again");
}

#[test]
fn a_failed_expiry_is_tried_again() {
    let mut world = world();
    world.commit(0, 1);
    world.settle();

    world.refuse(Some(ErrorCode::CoordinatorNotAvailable));
    world.pass(120_000);
    assert_eq!((world.offset(0), world.states().len()), (Some(1), 1));

    world.refuse(None);
    world.pass(10_000);
    world.settle();
    assert_eq!(world.offset(0), None);
}

#[test]
fn the_offsets_of_a_deleted_topic_go_with_it_also_those_on_their_way() {
    let mut world = world();
    world.commit(0, 1);
    world.delete_topic(2);
    assert_eq!(world.offset(0), Some(1), "another topic of that name");

    world.commit(1, 2);
    world.delete_topic(1);
    assert_eq!((world.offset(0), world.offset(1)), (None, None));
}

#[test]
fn everybody_who_waits_is_answered_when_the_partition_goes() {
    let mut world = world();
    let (member, generation) = world.member();
    let mut commit = world.commits(commit(&member, generation, 0, 1));
    let mut late = world.joins(join("late", None));

    drop(world);
    assert_eq!(fate(&mut commit), Some(ErrorCode::NotCoordinator));
    assert_eq!(late.answer(), Some(Err(ErrorCode::NotCoordinator)));
}

#[test]
fn requests_about_unknown_groups_are_refused() {
    let mut world = world();
    let member = Str::from("m");
    assert_eq!(world.heartbeat(&member, 1), Err(ErrorCode::UnknownMemberId));
    assert_eq!(world.leave(&member), [ErrorCode::UnknownMemberId]);
    assert_eq!(world.syncs(&member, 1).answer(), Some(Err(ErrorCode::UnknownMemberId)));
    assert_eq!((world.offset(0), world.states()), (None, vec![]));
}
