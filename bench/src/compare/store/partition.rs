//! Helpers to fill, tier and reassign a single-partition topic led by node 1.

use std::collections::BTreeMap;
use std::fs::File;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use ottla_wire::messages::alter_partition_reassignments_request::{ReassignablePartition, ReassignableTopic};
use ottla_wire::messages::create_topics_request::{
    CreatableReplicaAssignment, CreatableTopic, CreatableTopicConfig,
};
use ottla_wire::messages::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use ottla_wire::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use ottla_wire::messages::metadata_request::MetadataRequestTopic;
use ottla_wire::messages::{
    AlterPartitionReassignmentsRequest, CreateTopicsRequest, IncrementalAlterConfigsRequest,
    ListOffsetsRequest, MetadataRequest,
};
use ottla_wire::{ErrorCode, Str};

use super::{STEP_TIMEOUT, wait_for};
use crate::client::Target;
use crate::compare::{Cluster, Node};
use crate::connection::Connection;
use crate::load::flood::{FloodOptions, flood};
use crate::load::{self, Priority};

pub(crate) const SEGMENT_BYTES: u64 = 128 << 20;
/// Sentinel timestamps in ListOffsets requests.
const LATEST: i64 = -1;
const LATEST_TIERED: i64 = -5;
const TOPIC_RESOURCE: i8 = 2;
/// Poll infrequently during an upload, because each poll counts toward the broker's CPU time.
const UPLOAD_POLL: Duration = Duration::from_millis(100);

pub(crate) struct Partition {
    pub topic: Str,
    pub leader: SocketAddr,
    /// The leader's partition directory.
    pub directory: PathBuf,
}

impl Partition {
    /// Creates an untiered topic, fills it with batches that all have the same records, and syncs it.
    pub fn write(
        cluster: &mut Cluster,
        topic: &str,
        megabytes: u32,
        segment_bytes: u64,
    ) -> anyhow::Result<Self> {
        let node = cluster.nodes().next().context("the cluster has no nodes")?;
        let partition =
            Self { topic: topic.into(), leader: node.address(), directory: directory(node, topic) };
        partition.create(segment_bytes)?;

        let load = load::Options {
            target: partition.target(),
            topic: topic.to_owned(),
            partitions: 1,
            replication: 1,
            topic_configs: Vec::new(),
            rate: 0.0,
            size: 1024,
            seconds: STEP_TIMEOUT.as_secs_f64(),
            ramp: 0.0,
            linger: 0.0,
            priority: Priority::Normal,
        };
        let megabytes = Some(megabytes.into());
        let written =
            flood(&FloodOptions { load, batch: 65_536, connections: 1, megabytes, topic_exists: true })?;
        ensure!(Some(written.bytes / 1_000_000) >= megabytes, "wrote only {} bytes in time", written.bytes);

        for base in segments(&partition.directory)?.keys() {
            File::open(partition.directory.join(format!("{base:020}.log")))?.sync_data()?;
        }
        Ok(partition)
    }

    pub fn target(&self) -> Target {
        Target { bootstrap: self.leader.to_string(), settings: Vec::new() }
    }

    pub fn connect(&self) -> anyhow::Result<Connection> {
        Connection::open(self.leader, "tiering")
    }

    pub fn end_offset(&self) -> anyhow::Result<i64> {
        self.offset(&mut self.connect()?, LATEST)?.context("failed to list the end offset")
    }

    /// Enables tiering and waits until all closed segments are uploaded. Returns their size in bytes.
    pub fn upload(&self) -> anyhow::Result<u64> {
        let mut closed_segments = segments(&self.directory)?;
        let mut connection = self.connect()?;
        let (active_base_offset, _) = closed_segments.pop_last().context("the log has no segments")?;

        self.configure("remote.storage.enable", "true")?;
        wait_for("the uploads", || {
            std::thread::sleep(UPLOAD_POLL);
            Ok(self.offset(&mut connection, LATEST_TIERED)? == Some(active_base_offset - 1))
        })?;
        Ok(closed_segments.values().sum())
    }

    /// Sets the local retention and waits until it is applied. Returns the first offset on the disk.
    pub fn retain_locally(&self, bytes: u64) -> anyhow::Result<i64> {
        self.configure("local.retention.bytes", &bytes.to_string())?;
        wait_for("the local retention", || {
            Ok(segments(&self.directory)?.values().skip(1).sum::<u64>() < bytes)
        })?;
        segments(&self.directory)?.into_keys().next().context("the log has no segments")
    }

    /// Reassigns the partition and waits until the ISR has that many replicas.
    pub fn reassign(&self, replicas: &[i32]) -> anyhow::Result<()> {
        let partitions =
            vec![ReassignablePartition { replicas: Some(replicas.to_vec()), ..Default::default() }];
        let topics = vec![ReassignableTopic { name: self.topic.clone(), partitions, ..Default::default() }];

        let mut connection = self.connect()?;
        let response =
            connection.call(&AlterPartitionReassignmentsRequest { topics, ..Default::default() }, 0)?;
        let codes = response
            .responses
            .iter()
            .flat_map(|topic_result| &topic_result.partitions)
            .map(|result| result.error_code);
        codes.chain([response.error_code]).try_for_each(|code| self.check("reassign", code))?;

        let topic = MetadataRequestTopic { name: Some(self.topic.clone()), ..Default::default() };
        let request = MetadataRequest { topics: Some(vec![topic]), ..Default::default() };
        wait_for("the new ISR", || {
            let topics = connection.call(&request, 9)?.topics;
            Ok(topics
                .iter()
                .flat_map(|described| &described.partitions)
                .any(|partition| partition.isr_nodes.len() == replicas.len()))
        })
    }

    fn create(&self, segment_bytes: u64) -> anyhow::Result<()> {
        let value = Some(segment_bytes.to_string().as_str().into());
        let topics = vec![CreatableTopic {
            name: self.topic.clone(),
            num_partitions: -1,
            replication_factor: -1,
            assignments: vec![CreatableReplicaAssignment { broker_ids: vec![1], ..Default::default() }],
            configs: vec![CreatableTopicConfig { name: "segment.bytes".into(), value, ..Default::default() }],
            ..Default::default()
        }];

        let mut connection = self.connect()?;
        let response = connection.call(&CreateTopicsRequest { topics, ..Default::default() }, 5)?;
        response.topics.iter().try_for_each(|result| self.check("create", result.error_code))?;

        wait_for("the new topic", || Ok(self.offset(&mut connection, LATEST)?.is_some()))
    }

    fn configure(&self, key: &str, value: &str) -> anyhow::Result<()> {
        let resources = vec![AlterConfigsResource {
            resource_type: TOPIC_RESOURCE,
            resource_name: self.topic.clone(),
            configs: vec![AlterableConfig {
                name: key.into(),
                value: Some(value.into()),
                ..Default::default()
            }],
            ..Default::default()
        }];
        let request = IncrementalAlterConfigsRequest { resources, ..Default::default() };
        let response = self.connect()?.call(&request, 1)?;
        response.responses.iter().try_for_each(|result| self.check("configure", result.error_code))
    }

    /// `None` if the broker responds with an error.
    fn offset(&self, connection: &mut Connection, timestamp: i64) -> anyhow::Result<Option<i64>> {
        let partitions = vec![ListOffsetsPartition { timestamp, ..Default::default() }];
        let topics = vec![ListOffsetsTopic { name: self.topic.clone(), partitions, ..Default::default() }];
        let request = ListOffsetsRequest { replica_id: -1, topics, ..Default::default() };
        let topics = connection.call(&request, 9)?.topics;
        Ok(topics
            .iter()
            .flat_map(|result| &result.partitions)
            .find(|row| row.error_code == 0)
            .map(|row| row.offset))
    }

    fn check(&self, verb: &str, code: i16) -> anyhow::Result<()> {
        ensure!(code == 0, "failed to {verb} topic {}: {}", self.topic, ErrorCode::try_from(code)?.name());
        Ok(())
    }
}

/// The directory of a node's replica of partition 0.
pub(crate) fn directory(node: &Node, topic: &str) -> PathBuf {
    node.home().join(format!("data/{topic}-0"))
}

/// The sizes of a replica's local segments, by base offset.
pub(crate) fn segments(directory: &Path) -> anyhow::Result<BTreeMap<i64, u64>> {
    let entries = std::fs::read_dir(directory).with_context(|| directory.display().to_string())?;
    let segment = |entry: std::fs::DirEntry| {
        Some((entry.file_name().to_str()?.strip_suffix(".log")?.parse().ok()?, entry.metadata().ok()?.len()))
    };
    Ok(entries.flatten().filter_map(segment).collect())
}
