//! Scenario tests of a shard: visibility before and after replication, expiry and replay.

mod admin;
mod configs;
pub(crate) mod consumers;
mod proptests;
mod shares;
mod streams;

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
        self.decide(|shard, context| shard.commit(commit, context))
    }

    fn fetch(&mut self, partition: Option<i32>, require_stable: bool) -> Asked<Vec<FetchedTopic>> {
        let topic =
            |index| vec![WantedTopic { name: "t".into(), topic_id: Uuid::ZERO, partitions: vec![index] }];
        let fetch = Fetch {
            group: "g".into(),
            member_id: None,
            member_epoch: -1,
            topics: partition.map(topic),
            require_stable,
        };
        self.ask(|shard, context, reply| shard.fetch(&fetch, reply, context))
    }

    fn offset(&mut self, partition: i32) -> Option<i64> {
        fetched(&mut self.fetch(Some(partition), false))[0]
    }

    fn joins(&mut self, join: Join) -> Joining {
        self.ask(|shard, context, reply| shard.join(&"g".into(), join, reply, context))
    }

    fn syncs(&mut self, member: &Str, generation: i32) -> Asked<Synced> {
        self.ask(|shard, context, reply| shard.sync(&"g".into(), sync(member, generation), reply, context))
    }

    fn heartbeat(&mut self, member_id: &Str, generation: i32) -> Result<(), ErrorCode> {
        let from = Identity { member_id, instance_id: None };
        self.read(|shard, context| shard.heartbeat(&"g".into(), from, generation, context))
    }

    fn leave(&mut self, member: &Str) -> Vec<ErrorCode> {
        let leaving = [Leaving { member_id: member.clone(), instance_id: None }];
        self.read(|shard, context| shard.leave(&"g".into(), &leaving, context))
    }

    /// Creates a stable group with one member. Returns the member ID and the generation.
    pub(super) fn member(&mut self) -> (Str, i32) {
        let mut join_response = self.joins(join("m1", Some("first")));
        self.pass(1);
        let joined = join_response.answer().unwrap().unwrap().unwrap();

        self.syncs(&joined.member_id, joined.generation);
        self.settle();
        (joined.member_id, joined.generation)
    }

    fn states(&self) -> Vec<ClassicGroupState> {
        self.machine().groups().map(ClassicGroup::state).collect()
    }

    fn delete_topic(&mut self, id: u8) {
        self.read(|shard, context| {
            shard.on_topics_deleted(&[("t".into(), Uuid::from_bytes([id; 16]))], context)
        });
        self.settle();
    }
}

fn fetched(pending: &mut Asked<Vec<FetchedTopic>>) -> Vec<Option<i64>> {
    let partitions = pending.answer().unwrap().unwrap().into_iter().flat_map(|topic| topic.partitions);
    let offset = |(_, offset)| match offset {
        FetchedOffset::Committed(offset) => Some(offset.offset),
        FetchedOffset::Absent => None,
        FetchedOffset::Unstable => panic!("unstable"),
    };
    partitions.map(offset).collect()
}

/// The error code of a single-partition request, or `None` while it is pending.
fn fate(pending: &mut Asked<Vec<ErrorCode>>) -> Option<ErrorCode> {
    Some(pending.answer()?.map_or_else(|error| error, |codes| codes[0]))
}

fn subscription(topic: &str) -> Bytes {
    let mut bytes = vec![0, 0, 0, 0, 0, 1, 0, u8::try_from(topic.len()).unwrap()];
    bytes.extend(topic.as_bytes());
    bytes.extend([255; 4]);
    bytes.into()
}

#[test]
fn a_commit_is_visible_once_the_high_watermark_passes_it() {
    let mut harness = world();
    harness.commit(1, 7);
    harness.settle();

    let mut commit = harness.commit(0, 42);
    harness.commit(1, 8);
    harness.commit(1, 9);
    assert_eq!((fate(&mut commit), harness.offset(0), harness.offset(1)), (None, None, Some(7)));
    assert_eq!(fetched(&mut harness.fetch(None, false)), [Some(7)]);

    let mut stable_fetch = harness.fetch(None, true);
    assert_eq!(stable_fetch.answer(), None, "a stable read waits for the commits before it");

    harness.settle();
    assert_eq!((fate(&mut commit), harness.offset(0)), (Some(ErrorCode::None), Some(42)));
    assert_eq!(fetched(&mut stable_fetch), [Some(42), Some(9)]);
}

#[test]
fn a_failed_commit_is_rolled_back() {
    let mut harness = world();
    harness.commit(0, 1);
    harness.settle();

    harness.refuse(Some(ErrorCode::NotCoordinator));
    assert_eq!(
        (fate(&mut harness.commit(0, 2)), harness.offset(0)),
        (Some(ErrorCode::NotCoordinator), Some(1))
    );
}

#[test]
fn a_commit_times_out_after_the_configured_time() {
    for (settings, waits) in [(&[][..], true), (&[("offsets.commit.timeout.ms", "4000")], false)] {
        let mut harness = configured(settings);
        let mut commit = harness.commit(0, 7);
        harness.pass(4_500);
        assert_eq!(fate(&mut commit).is_none(), waits, "{settings:?}");

        harness.pass(500);
        assert_eq!((fate(&mut commit), harness.offset(0)), (Some(ErrorCode::CoordinatorNotAvailable), None));

        harness.settle();
        assert_eq!(harness.offset(0), Some(7));
    }
}

#[test]
fn loading_uses_the_configured_buffer_size() {
    for (settings, expected) in [(&[][..], 5 << 20), (&[("offsets.load.buffer.size", "12345")], 12_345)] {
        let mut harness = configured(settings);
        harness.commit(0, 1);
        harness.settle();
        assert_eq!(harness.successor().log.lock().reads, [expected]);
    }
}

#[test]
fn offset_expiry_follows_the_retention_and_check_interval() {
    const MINUTE: i64 = 60_000;
    let frequent_checks =
        [("offsets.retention.minutes", "1"), ("offsets.retention.check.interval.ms", "2000")];
    for (settings, retained_at, expired_at) in [
        (&[][..], (7 * 24 * 60 - 1) * MINUTE, (7 * 24 * 60 + 10) * MINUTE),
        (&frequent_checks[..1], 9 * MINUTE, 10 * MINUTE),
        (&frequent_checks, 59_000, 62_000),
    ] {
        let mut harness = configured(settings);
        harness.commit(0, 1);
        for (pause, expected) in [(retained_at, Some(1)), (expired_at - retained_at, None)] {
            harness.pass(pause);
            harness.settle();
            assert_eq!(harness.offset(0), expected, "{settings:?}");
        }
    }
}

#[test]
fn commits_of_members_are_checked_and_metadata_is_bounded() {
    let mut harness = world();
    assert_eq!(fate(&mut harness.commits(commit("m", 1, 0, 1))), Some(ErrorCode::GroupIdNotFound));

    let (member, generation) = harness.member();
    let stale = commit(&member, generation - 1, 0, 1);
    assert_eq!(fate(&mut harness.commits(stale)), Some(ErrorCode::IllegalGeneration));

    for (metadata, expected) in
        [("123456789", ErrorCode::OffsetMetadataTooLarge), ("12345678", ErrorCode::None)]
    {
        let mut commit = commit(&member, generation, 0, 1);
        commit.partitions[0].metadata = metadata.into();
        let mut pending = harness.commits(commit);
        harness.settle();
        assert_eq!(fate(&mut pending), Some(expected));
    }

    assert_eq!(fate(&mut harness.commit(0, 5)), Some(ErrorCode::UnknownMemberId));
}

#[test]
fn a_new_coordinator_loads_members_and_offsets() {
    let mut harness = world();
    let (member, generation) = harness.member();
    harness.commits(commit(&member, generation, 0, 10));
    harness.commits(commit(&member, generation, 1, 11));
    harness.settle();

    let mut harness = harness.successor();
    assert_eq!((harness.offset(0), harness.offset(1)), (Some(10), Some(11)));

    let mut more = harness.commits(commit(&member, generation, 0, 12));
    harness.settle();
    assert_eq!((fate(&mut more), harness.offset(0)), (Some(ErrorCode::None), Some(12)));
}

#[test]
fn an_assignment_is_sent_once_it_is_replicated() {
    let mut harness = world();
    harness.joins(join("m1", None));
    harness.pass(1);

    let mut syncs = [harness.syncs(&"m1".into(), 1), harness.syncs(&"m1".into(), 1)];
    assert_eq!(syncs.each_mut().map(Asked::answer), [None, None]);

    harness.settle();
    assert_eq!(syncs.each_mut().map(|pending| pending.answer().unwrap().unwrap().assignment), ["a", "a"]);
}

#[test]
fn a_failed_assignment_write_triggers_a_rebalance() {
    let mut harness = world();
    harness.joins(join("m1", None));
    harness.pass(1);

    harness.refuse(Some(ErrorCode::CoordinatorNotAvailable));
    assert_eq!(harness.syncs(&"m1".into(), 1).answer(), Some(Err(ErrorCode::CoordinatorNotAvailable)));
    assert_eq!(harness.syncs(&"m1".into(), 1).answer(), Some(Err(ErrorCode::RebalanceInProgress)));
}

#[test]
fn a_static_member_gets_its_new_id_after_replication_and_keeps_the_old_id_on_failure() {
    let mut harness = world();
    let (member, generation) = harness.member();

    harness.refuse(Some(ErrorCode::CoordinatorNotAvailable));
    let response = harness.joins(join("m2", Some("first"))).answer();
    assert_eq!(response, Some(Err(ErrorCode::CoordinatorNotAvailable)));
    assert_eq!(
        (harness.heartbeat(&member, generation), harness.states()),
        (Ok(()), vec![ClassicGroupState::Stable])
    );

    harness.refuse(None);
    let mut returning = harness.joins(join("m3", Some("first")));
    assert_eq!(returning.answer(), None);

    harness.settle();
    assert_eq!(returning.answer().unwrap().unwrap().unwrap().generation, generation);
    assert_eq!(harness.successor().heartbeat(&"m3".into(), generation), Ok(()));
}

#[test]
fn offsets_expire_when_their_group_has_been_empty_for_the_retention() {
    let mut harness = world();
    let (member, generation) = harness.member();
    harness.commits(commit(&member, generation, 0, 10));
    harness.pass(59_000);
    harness.leave(&member);

    harness.pass(99_000);
    harness.settle();
    assert_eq!(harness.offset(0), Some(10), "99 s after the group became empty");

    harness.pass(11_000);
    harness.settle();
    assert_eq!((harness.offset(0), harness.states(), harness.successor().states()), (None, vec![], vec![]));
}

#[test]
fn standalone_offsets_expire_by_commit_time_or_requested_retention() {
    let mut harness = world();
    harness.commit(0, 1);
    harness.commits(Commit { retention_ms: Some(30_000), ..commit("", -1, 1, 2) });

    harness.pass(60_000);
    harness.settle();
    assert_eq!((harness.offset(0), harness.offset(1)), (Some(1), None));

    harness.commit(0, 3);
    harness.pass(60_000);
    harness.settle();
    assert_eq!(harness.offset(0), Some(3), "committed again");
}

#[test]
fn a_failed_expiry_is_retried() {
    let mut harness = world();
    harness.commit(0, 1);
    harness.settle();

    harness.refuse(Some(ErrorCode::CoordinatorNotAvailable));
    harness.pass(120_000);
    assert_eq!((harness.offset(0), harness.states().len()), (Some(1), 1));

    harness.refuse(None);
    harness.pass(10_000);
    harness.settle();
    assert_eq!(harness.offset(0), None);
}

#[test]
fn deleting_a_topic_removes_its_offsets_including_unreplicated_ones() {
    let mut harness = world();
    harness.commit(0, 1);
    harness.delete_topic(2);
    assert_eq!(harness.offset(0), Some(1), "the deleted topic had the same name but another ID");

    harness.commit(1, 2);
    harness.delete_topic(1);
    assert_eq!((harness.offset(0), harness.offset(1)), (None, None));
}

#[test]
fn pending_requests_fail_when_the_shard_is_unloaded() {
    let mut harness = world();
    let (member, generation) = harness.member();
    let mut commit = harness.commits(commit(&member, generation, 0, 1));
    let mut late = harness.joins(join("late", None));

    drop(harness);
    assert_eq!(fate(&mut commit), Some(ErrorCode::NotCoordinator));
    assert_eq!(late.answer(), Some(Err(ErrorCode::NotCoordinator)));
}

#[test]
fn rejects_requests_for_unknown_groups() {
    let mut harness = world();
    let member = Str::from("m");
    assert_eq!(harness.heartbeat(&member, 1), Err(ErrorCode::UnknownMemberId));
    assert_eq!(harness.leave(&member), [ErrorCode::UnknownMemberId]);
    assert_eq!(harness.syncs(&member, 1).answer(), Some(Err(ErrorCode::UnknownMemberId)));
    assert_eq!((harness.offset(0), harness.states()), (None, vec![]));
}
