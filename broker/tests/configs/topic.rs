//! A test fixture with one node and one topic, and helpers to configure and inspect it.

use std::path::PathBuf;
use std::time::Duration;

use bytes::Bytes;
use ottla_wire::batch::{BatchBuilder, Record};
use ottla_wire::messages::IncrementalAlterConfigsRequest;
use ottla_wire::messages::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use ottla_wire::{ErrorCode, Str};

use crate::common::{Client, TEST_TIMEOUT, TestNode};

pub type ConfigPairs<'a> = Vec<(&'a str, &'a str)>;

pub const HOUR: i64 = 3_600_000;

pub const DAY: i64 = 24 * HOUR;

/// Marks a broker property that is set as a dynamic cluster-wide default after startup.
const DYNAMIC_PREFIX: &str = "running ";

/// Four test cases for a property: unset, static broker config, topic config and dynamic broker config. Each
/// case consists of the broker config, the topic config, and whether the property is set.
pub fn config_cases<'a>(
    broker: &'a str,
    topic: &'a str,
    value: &'a str,
) -> [(ConfigPairs<'a>, ConfigPairs<'a>, bool); 4] {
    let dynamic_key = format!("{DYNAMIC_PREFIX}{broker}").leak();
    [
        (vec![], vec![], false),
        (vec![(broker, value)], vec![], true),
        (vec![], vec![(topic, value)], true),
        (vec![(dynamic_key, value)], vec![], true),
    ]
}

pub struct TestTopic {
    pub node: TestNode,
    pub client: Client,
}

impl TestTopic {
    /// Starts a node and creates the topic `t` with one partition.
    pub async fn new(broker: &[(&str, &str)], topic: &[(&str, &str)]) -> TestTopic {
        let is_dynamic = |pair: &&(&str, &str)| pair.0.starts_with(DYNAMIC_PREFIX);
        let static_config: Vec<_> = broker.iter().filter(|pair| !is_dynamic(pair)).copied().collect();
        let node = TestNode::start_with(&static_config).await;
        let mut client = node.client().await;
        client.create_topic("t", 1, topic).await;

        for (key, value) in broker.iter().filter(is_dynamic) {
            alter_broker(&mut client, "", key.trim_start_matches(DYNAMIC_PREFIX), Some(value)).await.unwrap();
        }
        TestTopic { node, client }
    }

    pub async fn produce(&mut self, batch: Bytes) -> ErrorCode {
        ErrorCode::try_from(self.client.produce("t", 0, batch).await.error_code).unwrap()
    }

    pub async fn produce_all(&mut self, batches: impl IntoIterator<Item = Bytes>) {
        for batch in batches {
            assert_eq!(self.produce(batch).await, ErrorCode::None);
        }
    }

    pub fn data_dir(&self) -> PathBuf {
        self.node.dir.path().join("data")
    }

    /// The partition's files whose names end with `suffix`.
    pub fn files(&self, suffix: &str) -> Vec<PathBuf> {
        files_in(&self.data_dir().join("t-0"), suffix)
    }

    /// Whether a checkpoint file has this offset for the partition.
    pub fn has_checkpoint(&self, file: &str, offset: i64) -> bool {
        let text = std::fs::read_to_string(self.data_dir().join(file)).unwrap_or_default();
        text.lines().any(|line| line == format!("t 0 {offset}"))
    }

    pub async fn log_start_offset(&mut self) -> i64 {
        self.client.list_offset("t", 0, -2).await
    }

    /// Waits until the log start offset is `offset`.
    pub async fn wait_for_log_start(&mut self, offset: i64) {
        let began = std::time::Instant::now();
        while self.log_start_offset().await != offset {
            assert!(began.elapsed() < TEST_TIMEOUT, "the log does not start at {offset}");
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }
}

pub fn files_in(dir: &std::path::Path, suffix: &str) -> Vec<PathBuf> {
    let all = std::fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
    all.filter(|path| path.to_string_lossy().ends_with(suffix)).collect()
}

pub async fn until(description: &str, condition: impl Fn() -> bool) {
    let began = std::time::Instant::now();
    while !condition() {
        assert!(began.elapsed() < TEST_TIMEOUT, "{description}");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

/// A batch of one record without key.
pub fn record(timestamp: i64, size: usize) -> Bytes {
    let mut builder = BatchBuilder::new(0);
    builder.push(Record { timestamp, value: Some(Bytes::from(vec![b'x'; size])), ..Default::default() });
    builder.build()
}

pub const FAST_RETENTION_CHECKS: [(&str, &str); 2] =
    [("log.retention.check.interval.ms", "30"), ("log.initial.task.delay.ms", "0")];

/// Waits for the first run of the periodic log tasks, assuming `log.initial.task.delay.ms=0`.
pub async fn wait_for_initial_tasks() {
    tokio::time::sleep(Duration::from_millis(500)).await;
}

/// Sets or deletes a dynamic broker property. An empty `broker` means the cluster-wide default.
pub async fn alter_broker(
    client: &mut Client,
    broker: &str,
    key: &str,
    value: Option<&str>,
) -> Result<(), String> {
    const BROKER: i8 = 4;
    alter_resource(client, (BROKER, broker), key, value).await
}

/// Sets or deletes a topic property.
pub async fn alter_topic(
    client: &mut Client,
    topic: &str,
    key: &str,
    value: Option<&str>,
) -> Result<(), String> {
    const TOPIC: i8 = 2;
    alter_resource(client, (TOPIC, topic), key, value).await
}

async fn alter_resource(
    client: &mut Client,
    (resource_type, name): (i8, &str),
    key: &str,
    value: Option<&str>,
) -> Result<(), String> {
    let config = AlterableConfig {
        name: key.into(),
        config_operation: i8::from(value.is_none()),
        value: value.map(Str::from),
        ..Default::default()
    };
    let resource = AlterConfigsResource {
        resource_type,
        resource_name: name.into(),
        configs: vec![config],
        ..Default::default()
    };
    let request = IncrementalAlterConfigsRequest { resources: vec![resource], ..Default::default() };

    let response = client.call(&request, 1).await.responses.remove(0);
    match response.error_code {
        0 => Ok(()),
        _ => Err(response.error_message.unwrap_or_default().to_string()),
    }
}
