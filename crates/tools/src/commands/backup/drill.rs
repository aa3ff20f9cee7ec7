//! A restore drill (test restore): a temporary broker restores the backup, and a client reads from it.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::ops::Range;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use ottla_backup::protocol::{BackupCall as _, StatusRequest};
use ottla_backup::restore::RestoredTopic;
use ottla_log::TimestampMs;
use ottla_wire::batch::batches;
use ottla_wire::messages::FetchRequest;
use ottla_wire::messages::fetch_request::{FetchPartition, FetchTopic};
use ottla_wire::{ErrorCode, Str};
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

use super::drill_broker::{DrillBroker, DrillSource};
use crate::client::{Client, EARLIEST, LATEST, Topic, check};
use crate::consumer::records_of;
use crate::output::plural;
use crate::partition::TopicPartition;
use crate::properties::Properties;

/// The timeout for each restore step: loading the backup index, the logs, and the groups.
const RESTORE_TIMEOUT: Duration = Duration::from_secs(3600);
const FETCH_TIMEOUT: Duration = Duration::from_secs(300);
/// Limited, because each fetch can make the broker download a whole backup object.
const MAX_SAMPLED_PARTITIONS: usize = 100;
/// These topics are not compared, because a restore rewrites them and their coordinators append to them.
const COORDINATOR_TOPICS: [&str; 2] = ["__consumer_offsets", "__share_group_state"];

type PartitionOffsets = BTreeMap<TopicPartition, Range<i64>>;

/// The restore point time, offsets and counts that were read from the temporary broker.
pub(super) struct DrillReport {
    pub restore_point_time: TimestampMs,
    offsets: PartitionOffsets,
    groups: usize,
    fetched_partitions: usize,
}

impl DrillReport {
    /// Checks that the broker had each of these partitions, with all its offsets.
    pub(super) fn compare(&self, topics: &[RestoredTopic]) -> anyhow::Result<()> {
        for topic in topics.iter().filter(|topic| !is_coordinator_topic(&topic.name)) {
            let name = Str::from(topic.name.as_str());
            for (index, offsets) in (0..).zip(&topic.partitions) {
                let partition = TopicPartition::new(&name, index);
                let expected = offsets.start.0..offsets.end.0;
                let actual = self.offsets.get(&partition);
                let actual = actual.with_context(|| format!("the restored broker lacks {partition}"))?;

                ensure!(
                    *actual == expected,
                    "the restored {partition} has the offsets {actual:?}, but the backup has {expected:?}"
                );
            }
        }
        Ok(())
    }

    pub(super) fn summary(&self) -> String {
        let counted = |count: usize, noun: &str| format!("{count} {noun}{}", plural(count));
        format!(
            "A temporary broker restored {} and {}, and served records of {}.",
            counted(self.offsets.len(), "partition"),
            counted(self.groups, "group"),
            counted(self.fetched_partitions, "partition")
        )
    }
}

pub(super) async fn run(directory: &Path, source: &DrillSource<'_>) -> anyhow::Result<DrillReport> {
    stderrln!("Starting a temporary broker from the backup");
    let broker = DrillBroker::start(directory, source)?;
    let address = broker.address;
    let login = broker.login.clone();
    broker.run_until_done(read(address, &login)).await
}

async fn read(address: SocketAddr, login: &str) -> anyhow::Result<DrillReport> {
    let client = connect(address, login).await?;
    let response = client.send(&StatusRequest.into_kafka()).await.context("the broker does not serve")?;
    let restore_point_time =
        StatusRequest::result_of(&response)?.restored_point.context("the broker restored nothing")?;

    let offsets = list_offsets(&client).await.context("failed to list the restored offsets")?;
    let groups = client.groups().await.context("failed to list the restored groups")?.len();
    let fetched_partitions = fetch_sample(&client, &offsets).await?;
    Ok(DrillReport { restore_point_time, offsets, groups, fetched_partitions })
}

async fn connect(address: SocketAddr, login: &str) -> anyhow::Result<Client> {
    let mut properties = Properties::default();
    properties.set("bootstrap.servers", address);
    properties.set("security.protocol", "SASL_PLAINTEXT");
    properties.set("sasl.mechanism", "PLAIN");
    properties.set("sasl.jaas.config", login);
    properties.set("request.timeout.ms", RESTORE_TIMEOUT.as_millis());
    properties.set("default.api.timeout.ms", RESTORE_TIMEOUT.as_millis());
    let client = Client::new(&properties)?;

    // The client would warn about each refused connection.
    let listening = async {
        while TcpStream::connect(address).await.is_err() {
            sleep(client.backoff).await;
        }
    };
    timeout(RESTORE_TIMEOUT, listening).await.context("the broker does not listen")?;
    Ok(client)
}

fn is_coordinator_topic(name: &str) -> bool {
    COORDINATOR_TOPICS.contains(&name)
}

async fn list_offsets(client: &Client) -> anyhow::Result<PartitionOffsets> {
    let topics = client.all_topics().await?;
    let partitions: Vec<_> = topics
        .iter()
        .filter(|topic| !is_coordinator_topic(&topic.name))
        .flat_map(Topic::topic_partitions)
        .collect();

    let starts = client.all_offsets_at(&partitions, EARLIEST).await?;
    let ends = client.all_offsets_at(&partitions, LATEST).await?;
    Ok(starts.into_iter().zip(ends.into_values()).map(|((name, start), end)| (name, start..end)).collect())
}

/// Fetches the oldest and the newest batch from an evenly spaced sample of partitions. Returns the sample
/// size.
async fn fetch_sample(client: &Client, offsets: &PartitionOffsets) -> anyhow::Result<usize> {
    let non_empty: Vec<_> = offsets.iter().filter(|(_, range)| range.start < range.end).collect();
    let stride = non_empty.len().div_ceil(MAX_SAMPLED_PARTITIONS).max(1);

    for (partition, range) in non_empty.iter().step_by(stride) {
        for offset in [range.start, range.end - 1] {
            let error_context = || format!("failed to fetch offset {offset} of {partition}");
            let fetched = timeout(FETCH_TIMEOUT, fetch_batch(client, partition, offset)).await;
            fetched.with_context(error_context)?.with_context(error_context)?;
        }
    }
    Ok(non_empty.len().div_ceil(stride))
}

/// Waits for the first batch from this offset on, and decodes it.
async fn fetch_batch(client: &Client, partition: &TopicPartition, offset: i64) -> anyhow::Result<()> {
    let request = fetch_request(partition, offset);
    loop {
        let response = client.send(&request).await?;
        let data = response.responses.into_iter().flat_map(|topic| topic.partitions).next();
        let data = data.context("the response lacks the partition")?;
        if let Err(error) = check(data.error_code, None)
            && (error.code == ErrorCode::CorruptMessage || !error.code.is_retriable())
        {
            return Err(error.into());
        }

        let bytes = data.records.unwrap_or_default().read()?;
        if let Some(batch) = batches(&bytes).next().transpose()? {
            batch.verify_crc()?;
            ensure!(batch.header.next_offset() > offset, "the broker sent an earlier batch");
            for record in records_of(&batch)? {
                record?;
            }
            return Ok(());
        }
        sleep(client.backoff).await;
    }
}

fn fetch_request(name: &TopicPartition, fetch_offset: i64) -> FetchRequest {
    const MAX_BYTES: i32 = 1 << 20;
    let partition = FetchPartition {
        partition: name.partition,
        fetch_offset,
        partition_max_bytes: MAX_BYTES,
        ..Default::default()
    };
    let topic = FetchTopic { topic: name.topic.clone(), partitions: vec![partition], ..Default::default() };

    FetchRequest {
        replica_id: -1,
        max_wait_ms: 1000,
        min_bytes: 1,
        max_bytes: MAX_BYTES,
        isolation_level: 1,
        session_epoch: -1,
        topics: vec![topic],
        ..Default::default()
    }
}

#[cfg(test)]
mod tests {
    use ottla_log::{LeaderEpoch, Offset};

    use super::*;

    fn compare_with_backup(name: &str, ends: &[i64]) -> Result<(), String> {
        let offsets = PartitionOffsets::from([(TopicPartition::new(&"t".into(), 0), 0..5)]);
        let report =
            DrillReport { restore_point_time: TimestampMs(0), offsets, groups: 0, fetched_partitions: 1 };
        let topic = RestoredTopic {
            name: name.to_owned(),
            id: [1; 16],
            replicas: 1,
            configs: BTreeMap::new(),
            partitions: ends.iter().map(|end| Offset(0)..Offset(*end)).collect(),
            leader_epoch: LeaderEpoch(1),
            hold_until: TimestampMs(0),
        };
        report.compare(&[topic]).map_err(|error| error.to_string())
    }

    #[test]
    fn a_broker_that_lacks_a_partition_or_offsets_fails_the_drill() {
        assert_eq!(compare_with_backup("t", &[5]), Ok(()));
        assert_eq!(compare_with_backup("__consumer_offsets", &[9]), Ok(()));
        assert!(compare_with_backup("t", &[6]).unwrap_err().contains("the backup has 0..6"));
        assert!(compare_with_backup("t", &[5, 0]).unwrap_err().contains("lacks t-1"));
    }
}
