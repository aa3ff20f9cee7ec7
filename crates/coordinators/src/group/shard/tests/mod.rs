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
    ClassicGroupLimits, ClassicGroupState, JoinRejection, JoinRequest, JoinResponse, LeavingMember,
    MemberRef, Protocol, SyncRequest, SyncResponse,
};
use crate::testing::{Harness, PendingResponse, SETTINGS};

pub(crate) fn config() -> ShardConfig {
    ShardConfig {
        limits: ClassicGroupLimits {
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

pub(super) type ShardHarness = Harness<Shard>;
pub(super) type PendingJoin = PendingResponse<Result<JoinResponse, JoinRejection>>;

pub(super) fn new_harness() -> ShardHarness {
    Harness::new(config(), SETTINGS)
}

/// Creates a shard with these broker settings.
fn harness_with(settings: &[(&str, &str)]) -> ShardHarness {
    let config = ShardConfig::of(&Config::from_overrides(settings).unwrap());
    Harness::new(config.clone(), config.runtime)
}

pub(super) fn commit(member: &str, generation: i32, partition: i32, offset: i64) -> CommitOffsets {
    let topic_id = Uuid::from_bytes([1; 16]);
    let entry = CommitPartition {
        topic: "t".into(),
        topic_id,
        partition,
        offset,
        leader_epoch: 3,
        metadata: "m".into(),
    };
    CommitOffsets {
        group: "g".into(),
        member_id: member.into(),
        instance_id: None,
        generation,
        retention_ms: None,
        supports_member_epochs: true,
        partitions: vec![entry],
    }
}

pub(super) fn join(fresh_member_id: &str, instance_id: Option<&str>) -> JoinRequest {
    JoinRequest {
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

pub(super) fn sync(member_id: &Str, generation: i32) -> SyncRequest {
    SyncRequest {
        member_id: member_id.clone(),
        instance_id: None,
        generation,
        protocol_type: None,
        protocol_name: None,
        assignments: BTreeMap::from([(member_id.clone(), Bytes::from_static(b"a"))]),
    }
}

impl ShardHarness {
    fn commit(&mut self, partition: i32, offset: i64) -> PendingResponse<Vec<ErrorCode>> {
        self.send_commit(commit("", -1, partition, offset))
    }

    pub(super) fn send_commit(&mut self, commit: CommitOffsets) -> PendingResponse<Vec<ErrorCode>> {
        self.execute(|shard, context| shard.commit(commit, context))
    }

    fn fetch(&mut self, partition: Option<i32>, require_stable: bool) -> PendingResponse<Vec<FetchedTopic>> {
        let topic = |index| {
            vec![FetchOffsetsTopic { name: "t".into(), topic_id: Uuid::ZERO, partitions: vec![index] }]
        };
        let fetch = FetchOffsets {
            group: "g".into(),
            member_id: None,
            member_epoch: -1,
            topics: partition.map(topic),
            require_stable,
        };
        self.submit(|shard, context, reply| shard.fetch(&fetch, reply, context))
    }

    fn offset(&mut self, partition: i32) -> Option<i64> {
        fetched_offsets(&mut self.fetch(Some(partition), false))[0]
    }

    fn send_join(&mut self, join: JoinRequest) -> PendingJoin {
        self.submit(|shard, context, reply| shard.join(&"g".into(), join, reply, context))
    }

    fn send_sync(&mut self, member: &Str, generation: i32) -> PendingResponse<SyncResponse> {
        self.submit(|shard, context, reply| shard.sync(&"g".into(), sync(member, generation), reply, context))
    }

    fn heartbeat(&mut self, member_id: &Str, generation: i32) -> Result<(), ErrorCode> {
        let from = MemberRef { member_id, instance_id: None };
        self.run_now(|shard, context| shard.heartbeat(&"g".into(), from, generation, context))
    }

    fn leave(&mut self, member: &Str) -> Vec<ErrorCode> {
        let leaving = [LeavingMember { member_id: member.clone(), instance_id: None }];
        self.run_now(|shard, context| shard.leave(&"g".into(), &leaving, context))
    }

    /// Creates a stable group with one member. Returns the member ID and the generation.
    pub(super) fn create_stable_group(&mut self) -> (Str, i32) {
        let mut join_response = self.send_join(join("m1", Some("first")));
        self.advance(1);
        let joined = join_response.response().unwrap().unwrap().unwrap();

        self.send_sync(&joined.member_id, joined.generation);
        self.replicate_all();
        (joined.member_id, joined.generation)
    }

    fn states(&self) -> Vec<ClassicGroupState> {
        self.machine().groups().map(ClassicGroup::state).collect()
    }

    fn delete_topic(&mut self, id: u8) {
        self.run_now(|shard, context| {
            shard.on_topics_deleted(&[("t".into(), Uuid::from_bytes([id; 16]))], context);
        });
        self.replicate_all();
    }
}

fn fetched_offsets(pending: &mut PendingResponse<Vec<FetchedTopic>>) -> Vec<Option<i64>> {
    let partitions = pending.response().unwrap().unwrap().into_iter().flat_map(|topic| topic.partitions);
    let offset = |(_, offset)| match offset {
        FetchedOffset::Committed(offset) => Some(offset.offset),
        FetchedOffset::Absent => None,
        FetchedOffset::Unstable => panic!("unstable"),
    };
    partitions.map(offset).collect()
}

/// The error code of a single-partition request, or `None` while it is pending.
fn error_code(pending: &mut PendingResponse<Vec<ErrorCode>>) -> Option<ErrorCode> {
    Some(pending.response()?.map_or_else(|error| error, |codes| codes[0]))
}

fn subscription(topic: &str) -> Bytes {
    let mut bytes = vec![0, 0, 0, 0, 0, 1, 0, u8::try_from(topic.len()).unwrap()];
    bytes.extend(topic.as_bytes());
    bytes.extend([255; 4]);
    bytes.into()
}

#[test]
fn a_commit_is_visible_once_the_high_watermark_passes_it() {
    let mut harness = new_harness();
    harness.commit(1, 7);
    harness.replicate_all();

    let mut commit = harness.commit(0, 42);
    harness.commit(1, 8);
    harness.commit(1, 9);
    assert_eq!((error_code(&mut commit), harness.offset(0), harness.offset(1)), (None, None, Some(7)));
    assert_eq!(fetched_offsets(&mut harness.fetch(None, false)), [Some(7)]);

    let mut stable_fetch = harness.fetch(None, true);
    assert_eq!(stable_fetch.response(), None, "a stable read waits for the commits before it");

    harness.replicate_all();
    assert_eq!((error_code(&mut commit), harness.offset(0)), (Some(ErrorCode::None), Some(42)));
    assert_eq!(fetched_offsets(&mut stable_fetch), [Some(42), Some(9)]);
}

#[test]
fn a_failed_commit_is_rolled_back() {
    let mut harness = new_harness();
    harness.commit(0, 1);
    harness.replicate_all();

    harness.fail_appends(Some(ErrorCode::NotCoordinator));
    assert_eq!(
        (error_code(&mut harness.commit(0, 2)), harness.offset(0)),
        (Some(ErrorCode::NotCoordinator), Some(1))
    );
}

#[test]
fn only_a_commit_that_is_too_large_for_the_log_gets_the_error_for_its_size() {
    let mut harness = harness_with(&[]);
    let mut large = commit("", -1, 0, 1);
    let entry = CommitPartition { metadata: "m".repeat(4_000).into(), ..large.partitions[0].clone() };
    large.partitions = (0..300).map(|partition| CommitPartition { partition, ..entry.clone() }).collect();
    assert_eq!(
        (error_code(&mut harness.send_commit(large)), harness.offset(0)),
        (Some(ErrorCode::InvalidCommitOffsetSize), None)
    );

    harness.fail_appends(Some(ErrorCode::MessageTooLarge));
    assert_eq!(harness.share_heartbeat("a", 0).map(drop), Err(ErrorCode::UnknownServerError));
}

#[test]
fn a_commit_times_out_after_the_configured_time() {
    for (settings, waits) in [(&[][..], true), (&[("offsets.commit.timeout.ms", "4000")], false)] {
        let mut harness = harness_with(settings);
        let mut commit = harness.commit(0, 7);
        harness.advance(4_500);
        assert_eq!(error_code(&mut commit).is_none(), waits, "{settings:?}");

        harness.advance(500);
        assert_eq!(
            (error_code(&mut commit), harness.offset(0)),
            (Some(ErrorCode::CoordinatorNotAvailable), None)
        );

        harness.replicate_all();
        assert_eq!(harness.offset(0), Some(7));
    }
}

#[test]
fn loading_uses_the_configured_buffer_size() {
    for (settings, expected) in [(&[][..], 5 << 20), (&[("offsets.load.buffer.size", "12345")], 12_345)] {
        let mut harness = harness_with(settings);
        harness.commit(0, 1);
        harness.replicate_all();
        assert_eq!(harness.failover().log.lock().reads, [expected]);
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
        let mut harness = harness_with(settings);
        harness.commit(0, 1);
        for (pause, expected) in [(retained_at, Some(1)), (expired_at - retained_at, None)] {
            harness.advance(pause);
            harness.replicate_all();
            assert_eq!(harness.offset(0), expected, "{settings:?}");
        }
    }
}

#[test]
fn commits_of_members_are_checked_and_metadata_is_bounded() {
    let mut harness = new_harness();
    assert_eq!(error_code(&mut harness.send_commit(commit("m", 1, 0, 1))), Some(ErrorCode::GroupIdNotFound));

    let (member, generation) = harness.create_stable_group();
    let stale = commit(&member, generation - 1, 0, 1);
    assert_eq!(error_code(&mut harness.send_commit(stale)), Some(ErrorCode::IllegalGeneration));

    for (metadata, expected) in
        [("123456789", ErrorCode::OffsetMetadataTooLarge), ("12345678", ErrorCode::None)]
    {
        let mut commit = commit(&member, generation, 0, 1);
        commit.partitions[0].metadata = metadata.into();
        let mut pending = harness.send_commit(commit);
        harness.replicate_all();
        assert_eq!(error_code(&mut pending), Some(expected));
    }

    assert_eq!(error_code(&mut harness.commit(0, 5)), Some(ErrorCode::UnknownMemberId));
}

#[test]
fn a_new_coordinator_loads_members_and_offsets() {
    let mut harness = new_harness();
    let (member, generation) = harness.create_stable_group();
    harness.send_commit(commit(&member, generation, 0, 10));
    harness.send_commit(commit(&member, generation, 1, 11));
    harness.replicate_all();

    let mut harness = harness.failover();
    assert_eq!((harness.offset(0), harness.offset(1)), (Some(10), Some(11)));

    let mut next_commit = harness.send_commit(commit(&member, generation, 0, 12));
    harness.replicate_all();
    assert_eq!((error_code(&mut next_commit), harness.offset(0)), (Some(ErrorCode::None), Some(12)));
}

#[test]
fn an_assignment_is_sent_once_it_is_replicated() {
    let mut harness = new_harness();
    harness.send_join(join("m1", None));
    harness.advance(1);

    let mut syncs = [harness.send_sync(&"m1".into(), 1), harness.send_sync(&"m1".into(), 1)];
    assert_eq!(syncs.each_mut().map(PendingResponse::response), [None, None]);

    harness.replicate_all();
    assert_eq!(syncs.each_mut().map(|pending| pending.response().unwrap().unwrap().assignment), ["a", "a"]);
}

#[test]
fn a_failed_assignment_write_triggers_a_rebalance() {
    let mut harness = new_harness();
    harness.send_join(join("m1", None));
    harness.advance(1);

    harness.fail_appends(Some(ErrorCode::CoordinatorNotAvailable));
    assert_eq!(harness.send_sync(&"m1".into(), 1).response(), Some(Err(ErrorCode::CoordinatorNotAvailable)));
    assert_eq!(harness.send_sync(&"m1".into(), 1).response(), Some(Err(ErrorCode::RebalanceInProgress)));
}

#[test]
fn a_static_member_gets_its_new_id_after_replication_and_keeps_the_old_id_on_failure() {
    let mut harness = new_harness();
    let (member, generation) = harness.create_stable_group();

    harness.fail_appends(Some(ErrorCode::CoordinatorNotAvailable));
    let response = harness.send_join(join("m2", Some("first"))).response();
    assert_eq!(response, Some(Err(ErrorCode::CoordinatorNotAvailable)));
    assert_eq!(
        (harness.heartbeat(&member, generation), harness.states()),
        (Ok(()), vec![ClassicGroupState::Stable])
    );

    harness.fail_appends(None);
    let mut rejoin = harness.send_join(join("m3", Some("first")));
    assert_eq!(rejoin.response(), None);

    harness.replicate_all();
    assert_eq!(rejoin.response().unwrap().unwrap().unwrap().generation, generation);
    assert_eq!(harness.failover().heartbeat(&"m3".into(), generation), Ok(()));
}

#[test]
fn offsets_expire_when_their_group_has_been_empty_for_the_retention() {
    let mut harness = new_harness();
    let (member, generation) = harness.create_stable_group();
    harness.send_commit(commit(&member, generation, 0, 10));
    harness.advance(59_000);
    harness.leave(&member);

    harness.advance(99_000);
    harness.replicate_all();
    assert_eq!(harness.offset(0), Some(10), "99 s after the group became empty");

    harness.advance(11_000);
    harness.replicate_all();
    assert_eq!((harness.offset(0), harness.states(), harness.failover().states()), (None, vec![], vec![]));
}

#[test]
fn standalone_offsets_expire_by_commit_time_or_requested_retention() {
    let mut harness = new_harness();
    harness.commit(0, 1);
    harness.send_commit(CommitOffsets { retention_ms: Some(30_000), ..commit("", -1, 1, 2) });

    harness.advance(60_000);
    harness.replicate_all();
    assert_eq!((harness.offset(0), harness.offset(1)), (Some(1), None));

    harness.commit(0, 3);
    harness.advance(60_000);
    harness.replicate_all();
    assert_eq!(harness.offset(0), Some(3), "committed again");
}

#[test]
fn a_failed_expiry_is_retried() {
    let mut harness = new_harness();
    harness.commit(0, 1);
    harness.replicate_all();

    harness.fail_appends(Some(ErrorCode::CoordinatorNotAvailable));
    harness.advance(120_000);
    assert_eq!((harness.offset(0), harness.states().len()), (Some(1), 1));

    harness.fail_appends(None);
    harness.advance(10_000);
    harness.replicate_all();
    assert_eq!(harness.offset(0), None);
}

#[test]
fn deleting_a_topic_removes_its_offsets_including_unreplicated_ones() {
    let mut harness = new_harness();
    harness.commit(0, 1);
    harness.delete_topic(2);
    assert_eq!(harness.offset(0), Some(1), "the deleted topic had the same name but another ID");

    harness.commit(1, 2);
    harness.delete_topic(1);
    assert_eq!((harness.offset(0), harness.offset(1)), (None, None));
}

#[test]
fn pending_requests_fail_when_the_shard_is_unloaded() {
    let mut harness = new_harness();
    let (member, generation) = harness.create_stable_group();
    let mut commit = harness.send_commit(commit(&member, generation, 0, 1));
    let mut pending_join = harness.send_join(join("late", None));

    drop(harness);
    assert_eq!(error_code(&mut commit), Some(ErrorCode::NotCoordinator));
    assert_eq!(pending_join.response(), Some(Err(ErrorCode::NotCoordinator)));
}

#[test]
fn rejects_requests_for_unknown_groups() {
    let mut harness = new_harness();
    let member = Str::from("m");
    assert_eq!(harness.heartbeat(&member, 1), Err(ErrorCode::UnknownMemberId));
    assert_eq!(harness.leave(&member), [ErrorCode::UnknownMemberId]);
    assert_eq!(harness.send_sync(&member, 1).response(), Some(Err(ErrorCode::UnknownMemberId)));
    assert_eq!((harness.offset(0), harness.states()), (None, vec![]));
}

#[test]
fn below_min_isr_a_new_coordinator_returns_acknowledged_offsets_above_its_high_watermark() {
    let mut previous = new_harness();
    previous.commit(0, 7);
    previous.commit(0, 8);
    previous.commit(1, 9);
    previous.replicate_all();

    let offsets = |harness: &mut ShardHarness| {
        let (shard, context) = harness.read().unwrap();
        let fetch = FetchOffsets {
            group: "g".into(),
            member_id: None,
            member_epoch: -1,
            topics: None,
            require_stable: false,
        };
        let partitions = shard.fetch_replicated(&fetch, context).unwrap().remove(0).partitions;
        let offset = |(index, fetched)| match fetched {
            FetchedOffset::Committed(committed) => (index, committed.offset),
            other => panic!("{other:?}"),
        };
        partitions.into_iter().map(offset).collect::<Vec<_>>()
    };

    // After a restart, the high watermark comes from a checkpoint that may be old or missing.
    for high_watermark in [0, 1] {
        previous.log.lock().high_watermark = high_watermark;
        let mut next = previous.failover_under_min_isr();
        assert!(!next.runtime.is_ready());
        assert_eq!(offsets(&mut next), [(0, 8), (1, 9)]);
    }
}
