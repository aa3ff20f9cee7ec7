//! Checks that a shard's state matches a replay of its log after any sequence of events.

use ottla_wire::{ErrorCode, Uuid};
use proptest::prelude::*;

use super::{PendingJoin, ShardHarness, commit, join, sync};
use crate::group::classic::{
    ClassicGroupLimits, ClassicGroupState, JoinRequest, LeavingMember, SyncRequest, SyncResponse,
};
use crate::group::shard::*;
use crate::testing::{PendingResponse, SETTINGS};

fn short_timeout_config() -> ShardConfig {
    ShardConfig {
        limits: ClassicGroupLimits {
            min_session_timeout_ms: 10,
            max_session_timeout_ms: 1_800_000,
            initial_rebalance_delay_ms: 5,
            max_size: 100,
        },
        offset_metadata_max_bytes: 8,
        offsets_retention_ms: 200,
        retention_check_interval_ms: 40,
        runtime: SETTINGS,
        ..super::config()
    }
}

const GROUPS: [&str; 3] = ["a", "b", "c"];

#[derive(Debug, Clone)]
enum Event {
    Join { group: usize, member: usize, instance: bool },
    Sync { group: usize, member: usize },
    Leave { group: usize, member: usize },
    Commit { group: usize, member: Option<usize>, partition: i32, offset: i64 },
    Delete { group: usize },
    DeleteOffset { group: usize, partition: i32 },
    AdvanceClock { ms: i64 },
    Replicate { batches: usize },
    Disk { works: bool },
}

fn event() -> impl Strategy<Value = Event> {
    let group = 0..GROUPS.len();
    prop_oneof![
        4 => (group.clone(), 0..4_usize, prop::bool::weighted(0.4))
            .prop_map(|(group, member, instance)| Event::Join { group, member, instance }),
        4 => (group.clone(), 0..4_usize).prop_map(|(group, member)| Event::Sync { group, member }),
        1 => (group.clone(), 0..4_usize).prop_map(|(group, member)| Event::Leave { group, member }),
        1 => group.clone().prop_map(|group| Event::Delete { group }),
        1 => (group.clone(), 0..3_i32).prop_map(|(group, partition)| Event::DeleteOffset { group, partition }),
        4 => (group, prop::option::of(0..4_usize), 0..3_i32, 0..1_000_i64)
            .prop_map(|(group, member, partition, offset)| Event::Commit { group, member, partition, offset }),
        3 => (1..60_i64).prop_map(|ms| Event::AdvanceClock { ms }),
        4 => (0..6_usize).prop_map(|batches| Event::Replicate { batches }),
        1 => prop::bool::weighted(0.7).prop_map(|works| Event::Disk { works }),
    ]
}

/// Requests are queued until the clock or the high watermark advances, so that one failed append affects
/// several requests.
struct Model {
    harness: ShardHarness,
    joins: Vec<(usize, PendingJoin)>,
    syncs: Vec<PendingResponse<SyncResponse>>,
}

impl Model {
    fn group(&self, group: usize) -> Option<&ClassicGroup> {
        self.harness.machine().groups().find(|candidate| &**candidate.id() == GROUPS[group])
    }

    /// A recently issued member ID, with its instance ID.
    fn member(&mut self, group: usize, nth: usize) -> (Str, Option<Str>) {
        let joins = self.joins.iter_mut().rev().filter(|(index, _)| *index == group);
        let id = joins
            .filter_map(|(_, pending)| Some(pending.response()?.ok()?.ok()?.member_id))
            .nth(nth)
            .unwrap_or_default();
        let instance_id = self.group(group).and_then(|group| group.members().get(&id)?.instance_id.clone());
        (id, instance_id)
    }

    fn join(&mut self, group: usize, member: usize, instance: bool) {
        let (member_id, known_instance_id) = self.member(group, member);
        let new_instance_id =
            (instance && (member_id.is_empty() || member == 3)).then(|| Str::from(format!("i{member}")));
        let join = JoinRequest {
            member_id: if new_instance_id.is_some() { Str::default() } else { member_id },
            instance_id: new_instance_id.or(known_instance_id),
            session_timeout_ms: 100,
            rebalance_timeout_ms: 50,
            ..join(&format!("m{}", self.joins.len()), None)
        };

        let pending = self
            .harness
            .queue(|shard, context, reply| shard.join(&GROUPS[group].into(), join, reply, context));
        self.joins.push((group, pending));
    }

    fn sync(&mut self, group: usize, member: usize) {
        let (member_id, instance_id) = self.member(group, member);
        let sync = SyncRequest {
            instance_id,
            ..sync(&member_id, self.group(group).map_or(0, ClassicGroup::generation))
        };
        self.syncs.push(
            self.harness
                .queue(|shard, context, reply| shard.sync(&GROUPS[group].into(), sync, reply, context)),
        );
    }

    fn queue<T>(
        &mut self,
        group: usize,
        operation: impl FnOnce(&mut Shard, &Str, &mut WriteContext<Shard>) -> T,
    ) {
        self.harness.queue::<()>(|shard, context, _| drop(operation(shard, &GROUPS[group].into(), context)));
    }

    fn step(&mut self, event: &Event) {
        match *event {
            Event::Join { group, member, instance } => self.join(group, member, instance),
            Event::Sync { group, member } => self.sync(group, member),
            Event::Leave { group, member } => {
                let (member_id, instance_id) = self.member(group, member);
                self.queue(group, |shard, id, context| {
                    shard.leave(id, &[LeavingMember { member_id, instance_id }], context)
                });
            }
            Event::Commit { group, member, partition, offset } => {
                let (id, instance_id) = member.map(|member| self.member(group, member)).unwrap_or_default();
                let generation = member.and(self.group(group)).map_or(-1, ClassicGroup::generation);
                let commit = CommitOffsets {
                    group: GROUPS[group].into(),
                    instance_id,
                    ..commit(&id, generation, partition, offset)
                };
                self.queue(group, |shard, _, context| shard.commit(commit, context));
            }
            Event::Delete { group } => self.queue(group, Shard::delete),
            Event::DeleteOffset { group, partition } => {
                self.queue(group, |shard, id, context| {
                    shard.delete_offsets(id, &[("t".into(), partition)], context)
                });
            }
            Event::AdvanceClock { ms } => self.harness.advance(ms),
            Event::Replicate { batches } => self.harness.replicate(batches),
            Event::Disk { works } => {
                self.harness.fail_appends((!works).then_some(ErrorCode::CoordinatorNotAvailable));
            }
        }
    }
}

/// The offsets that are visible to clients.
fn offsets(harness: &mut ShardHarness) -> Vec<Vec<Option<(i64, i64)>>> {
    let of_group = |group: &str| {
        let topic = FetchOffsetsTopic { name: "t".into(), topic_id: Uuid::ZERO, partitions: vec![0, 1, 2] };
        let fetch = FetchOffsets {
            group: group.into(),
            member_id: None,
            member_epoch: -1,
            topics: Some(vec![topic]),
            require_stable: false,
        };
        let topics = harness.queue(|shard, context, reply| shard.fetch(&fetch, reply, context)).response();

        let committed = |(_, offset): &(i32, FetchedOffset)| match offset {
            FetchedOffset::Committed(offset) => Some((offset.offset, offset.commit_timestamp_ms)),
            FetchedOffset::Absent | FetchedOffset::Unstable => None,
        };
        topics.unwrap().unwrap()[0].partitions.iter().map(committed).collect()
    };
    GROUPS.map(of_group).into()
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 150, ..ProptestConfig::default() })]

    #[test]
    fn visible_state_matches_a_replay_of_the_log(events in prop::collection::vec(event(), 1..150)) {
        let mut model = Model { harness: ShardHarness::new(short_timeout_config(), SETTINGS), joins: Vec::new(), syncs: Vec::new() };
        for event in &events {
            model.step(event);
            prop_assert_eq!(offsets(&mut model.harness.failover()), offsets(&mut model.harness));
        }

        // Once everything is replicated, a new coordinator loads each stable group unchanged.
        model.harness.tick();
        model.harness.replicate_all();
        let next = model.harness.failover();
        for group in model.harness.machine().groups().filter(|group| group.state() == ClassicGroupState::Stable) {
            let loaded = next.machine().groups().find(|loaded| loaded.id() == group.id());
            prop_assert_eq!(Some(group.snapshot()), loaded.map(ClassicGroup::snapshot));
        }

        // The clients stop sending. Every request gets a response, and unused groups are removed from memory
        // and from the log.
        model.harness.fail_appends(None);
        for _ in 0..60 {
            model.harness.advance(50);
            model.harness.replicate_all();
        }

        prop_assert!(model.joins.iter_mut().all(|(_, pending)| pending.response().is_some()));
        prop_assert!(model.syncs.iter_mut().all(|pending| pending.response().is_some()));
        prop_assert_eq!(model.harness.machine().groups().count(), 0);
        prop_assert_eq!(model.harness.failover().machine().groups().count(), 0);
    }
}
