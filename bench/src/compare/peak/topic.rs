//! The temporary topic of a measurement. Requests bypass librdkafka, whose retries would delay errors.

use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use anyhow::{Context as _, ensure};
use ottla_wire::ErrorCode;
use ottla_wire::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use ottla_wire::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use ottla_wire::messages::{CreateTopicsRequest, DeleteTopicsRequest, ListOffsetsRequest, MetadataRequest};

use crate::client::Target;
use crate::connection::Connection;

const PROBE_TIMEOUT: Duration = Duration::from_secs(3);
const TIMEOUT_MS: u16 = 30_000;
const TIMEOUT: Duration = Duration::from_millis(TIMEOUT_MS as u64);

/// The topic is deleted on drop.
pub(super) struct Topic<'a> {
    pub name: String,
    target: &'a Target,
    partitions: i32,
}

/// The load goes to one address, so that broker must lead all partitions.
pub(super) fn check_single_broker(target: &Target) -> anyhow::Result<()> {
    let request = MetadataRequest { topics: Some(Vec::new()), ..Default::default() };
    let brokers = Connection::to(target, PROBE_TIMEOUT)?.call(&request, 9)?.brokers.len();
    ensure!(brokers == 1, "the cluster has {brokers} brokers");
    Ok(())
}

impl<'a> Topic<'a> {
    /// Creates a topic with a unique name, and waits until the broker serves all of its partitions.
    pub fn create(target: &'a Target, partitions: i32, configs: &[(&str, &str)]) -> anyhow::Result<Self> {
        let now = SystemTime::now().duration_since(UNIX_EPOCH)?.as_micros();
        let name = format!("ottla-bench-{}-{now}", std::process::id());
        let configs = configs.iter().map(|&(key, value)| CreatableTopicConfig {
            name: key.into(),
            value: Some(value.into()),
            ..Default::default()
        });
        let topics = vec![CreatableTopic {
            name: name.as_str().into(),
            num_partitions: partitions,
            replication_factor: 1,
            configs: configs.collect(),
            ..Default::default()
        }];
        let request = CreateTopicsRequest { topics, timeout_ms: TIMEOUT_MS.into(), ..Default::default() };

        for result in Connection::to(target, TIMEOUT)?.call(&request, 5)?.topics {
            let message = result.error_message.unwrap_or_default();
            check(result.error_code).with_context(|| format!("cannot create {name}: {message}"))?;
        }

        let topic = Self { name, target, partitions };
        let deadline = Instant::now() + TIMEOUT;
        while let Err(error) = topic.records() {
            ensure!(Instant::now() < deadline, "{} is not ready after {TIMEOUT:?}: {error:#}", topic.name);
            std::thread::sleep(Duration::from_millis(20));
        }
        Ok(topic)
    }

    /// The sum of the partitions' end offsets.
    pub fn records(&self) -> anyhow::Result<u64> {
        let latest =
            |index| ListOffsetsPartition { partition_index: index, timestamp: -1, ..Default::default() };
        let partitions = (0..self.partitions).map(latest).collect();
        let topics =
            vec![ListOffsetsTopic { name: self.name.as_str().into(), partitions, ..Default::default() }];
        let request = ListOffsetsRequest { replica_id: -1, topics, ..Default::default() };

        let response = Connection::to(self.target, TIMEOUT)?.call(&request, 5)?;
        response.topics.iter().flat_map(|topic| &topic.partitions).try_fold(0_u64, |sum, partition| {
            check(partition.error_code)?;
            Ok(sum.saturating_add(partition.offset.try_into()?))
        })
    }

    fn delete(&self) -> anyhow::Result<()> {
        let topic_names = vec![self.name.as_str().into()];
        let request =
            DeleteTopicsRequest { topic_names, timeout_ms: TIMEOUT_MS.into(), ..Default::default() };
        let response = Connection::to(self.target, TIMEOUT)?.call(&request, 4)?;
        response.responses.iter().try_for_each(|result| check(result.error_code))
    }
}

impl Drop for Topic<'_> {
    fn drop(&mut self) {
        if let Err(error) = self.delete() {
            eprintln!("  cannot delete {} on {}: {error:#}", self.name, self.target.bootstrap);
        }
    }
}

fn check(code: i16) -> anyhow::Result<()> {
    ensure!(code == 0, "{}", ErrorCode::try_from(code)?.name());
    Ok(())
}
