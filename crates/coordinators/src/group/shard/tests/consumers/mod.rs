//! Tests of consumer groups in a shard. `tests/differential` compares their error codes with Apache Kafka's.

mod configs;
mod members;
mod migration;
mod records;
mod static_members;
mod upgrade_ownership;

use std::sync::Arc;

use ottla_quorum::{MetadataImage, MetadataRecord};
use ottla_wire::records::metadata::{ConfigRecord, PartitionRecord, TopicRecord};

use super::*;
use crate::group::consumer::{ConsumerGroup, ConsumerHeartbeat};
use crate::group::modern::{GroupState, HeartbeatResult, Partitions};

pub(crate) fn topic_id(name: &str) -> Uuid {
    Uuid::from_bytes([name.as_bytes()[0]; 16])
}

/// Builds metadata with these topics and partition counts. The names must start with different letters.
pub(crate) fn image(topics: &[(&str, i32)]) -> MetadataImage {
    let mut image = MetadataImage::default();
    for (name, size) in topics {
        let topic_id = topic_id(name);
        image
            .apply(&MetadataRecord::Topic(TopicRecord {
                name: (*name).into(),
                topic_id,
                ..Default::default()
            }))
            .unwrap();
        for partition_id in 0..*size {
            let replicas = vec![1];
            let isr = vec![1];
            let record =
                PartitionRecord { topic_id, partition_id, replicas, isr, leader: 1, ..Default::default() };
            image.apply(&MetadataRecord::Partition(record)).unwrap();
        }
    }
    image
}

/// Adds a group config to the metadata, or a cluster-wide broker config if `group` is empty.
pub(crate) fn with_config(mut image: MetadataImage, group: &str, key: &str, value: &str) -> MetadataImage {
    let resource_type = if group.is_empty() { 4 } else { 32 };
    let value = Some(value.into());
    let record = ConfigRecord {
        resource_type,
        resource_name: group.into(),
        name: key.into(),
        value,
        ..Default::default()
    };
    image.apply(&MetadataRecord::Config(record)).unwrap();
    image
}

/// Creates a shard with these broker settings, no assignment interval, and a topic `t` with four partitions.
fn shard(settings: &[(&str, &str)]) -> ShardHarness {
    let defaults =
        [("group.consumer.assignment.interval.ms", "0"), ("group.initial.rebalance.delay.ms", "0")];
    let harness = harness_with(&[&defaults, settings].concat());
    harness.set_topics(&[("t", 4)]);
    harness
}

fn partitions_of_t(partitions: &[i32]) -> Partitions {
    partitions.iter().map(|partition| (topic_id("t"), *partition)).collect()
}

/// A heartbeat that changes nothing.
fn heartbeat(member: &str, epoch: i32) -> ConsumerHeartbeat {
    ConsumerHeartbeat { member_id: member.into(), epoch, ..ConsumerHeartbeat::default() }
}

/// A heartbeat that reports the partitions of `t` that the member owns.
fn heartbeat_owning(member: &str, epoch: i32, partitions: &[i32]) -> ConsumerHeartbeat {
    ConsumerHeartbeat { owned: Some(partitions_of_t(partitions)), ..heartbeat(member, epoch) }
}

/// The first heartbeat of a member that subscribes to `t` and prefers the range assignor.
fn join_heartbeat(member: &str) -> ConsumerHeartbeat {
    let topics = Some(["t".into()].into());
    let assignor = Some("range".into());
    ConsumerHeartbeat {
        rebalance_timeout_ms: Some(20_000),
        topics,
        assignor,
        ..heartbeat_owning(member, 0, &[])
    }
}

/// The heartbeat with the instance ID `i`.
fn as_static(request: ConsumerHeartbeat) -> ConsumerHeartbeat {
    ConsumerHeartbeat { instance_id: Some("i".into()), ..request }
}

/// Extracts the epoch and the assigned partitions from a response.
fn assignment_of(response: Result<HeartbeatResult<(Uuid, i32)>, ErrorCode>) -> (i32, Option<Vec<i32>>) {
    let HeartbeatResult { epoch, assignment, .. } = response.unwrap();
    (epoch, assignment.map(|all| all.into_iter().map(|(_, partition)| partition).collect()))
}

impl ShardHarness {
    pub(super) fn set_topics(&self, topics: &[(&str, i32)]) {
        self.image.store(Arc::new(image(topics)));
    }

    pub(super) fn set_config(&self, group: &str, key: &str, value: &str) {
        self.image.store(Arc::new(with_config((**self.image.load()).clone(), group, key, value)));
    }

    fn send_unreplicated(
        &mut self,
        request: ConsumerHeartbeat,
    ) -> PendingResponse<HeartbeatResult<(Uuid, i32)>> {
        self.execute(|shard, context| {
            shard.consumer_heartbeat(&"g".into(), request, context).map_err(|error| error.0)
        })
    }

    fn send(&mut self, request: ConsumerHeartbeat) -> Result<HeartbeatResult<(Uuid, i32)>, ErrorCode> {
        let mut pending = self.send_unreplicated(request);
        self.replicate_all();
        pending.response().unwrap()
    }

    /// Runs the queued background work. Returns the number of jobs.
    fn run_background_work(&mut self) -> usize {
        let outcomes: Vec<_> = self.commands.drain(..).map(|(id, work)| (id, work.run())).collect();
        let count = outcomes.len();
        for (id, outcome) in outcomes {
            self.run_now(|shard, context| shard.on_work_finished(&id, outcome, context));
        }

        self.replicate_all();
        count
    }

    /// Adds member `a` with partitions 0 and 1, and `b` with the others, both at epoch 3.
    fn add_two_members(&mut self) {
        self.send(join_heartbeat("a")).unwrap();
        self.send(join_heartbeat("b")).unwrap();
        self.send(heartbeat("a", 2)).unwrap();
        self.send(heartbeat_owning("a", 2, &[0, 1])).unwrap();
        assert_eq!(assignment_of(self.send(heartbeat("b", 3))), (3, Some(vec![2, 3])));
    }

    fn group(&self) -> &ConsumerGroup {
        self.machine().groups_of::<Consumer>().next().unwrap()
    }

    fn member_ids(&self) -> Vec<String> {
        self.group().members().keys().map(ToString::to_string).collect()
    }

    fn commit_as(&mut self, member: &str, epoch: i32, partition: i32) -> Result<(), ErrorCode> {
        let mut commit = commit(member, epoch, partition, 1);
        commit.partitions[0].topic_id = topic_id("t");

        let mut pending = self.send_commit(commit);
        self.replicate_all();
        pending.response().unwrap().map(drop)
    }
}
