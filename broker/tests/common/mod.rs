//! An in-process node and a minimal client for tests.

pub mod pair;
pub mod process;

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use ottla_broker::config::Config;
use ottla_broker::node::{self, Node};
use ottla_quorum::features;
use ottla_wire::batch::{BatchBuilder, Record};
use ottla_wire::messages::create_topics_request::{
    CreatableReplicaAssignment, CreatableTopic, CreatableTopicConfig,
};
use ottla_wire::messages::fetch_request::{FetchPartition, FetchTopic};
use ottla_wire::messages::fetch_response::PartitionData;
use ottla_wire::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use ottla_wire::messages::produce_request::{PartitionProduceData, TopicProduceData};
use ottla_wire::messages::produce_response::PartitionProduceResponse;
use ottla_wire::messages::{
    BrokerRegistrationRequest, CreateTopicsRequest, FetchRequest, ListOffsetsRequest, ProduceRequest,
    ProduceResponse, broker_registration_request,
};
use ottla_wire::{Decoder, Message, Records, Request, Str, Uuid};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

/// Longer than any operation should take, so that a test fails instead of hanging.
pub const TEST_TIMEOUT: Duration = Duration::from_secs(20);

/// A running node with a temporary data directory.
pub struct TestNode {
    pub node: Node,
    pub dir: TempDir,
    pub address: SocketAddr,
}

impl TestNode {
    pub async fn start() -> Self {
        Self::start_with(&[]).await
    }

    pub async fn start_with(overrides: &[(&str, &str)]) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let node = start_node_in(dir.path(), overrides).await;
        Self::new(node, dir)
    }

    /// Restarts the node with the same data directory.
    pub async fn restart(self, overrides: &[(&str, &str)]) -> Self {
        Self::start_in(self.stop().await, overrides).await
    }

    /// Starts a node with the data directory of a stopped node.
    pub async fn start_in(dir: TempDir, overrides: &[(&str, &str)]) -> Self {
        let node = start_node_in(dir.path(), overrides).await;
        Self::new(node, dir)
    }

    pub async fn stop(self) -> TempDir {
        self.node.stop().await;
        self.dir
    }

    pub async fn client(&self) -> Client {
        Client::connect(self.address).await
    }

    fn new(node: Node, dir: TempDir) -> Self {
        let address = node.address("PLAINTEXT").unwrap();
        Self { node, dir, address }
    }
}

/// Starts a node on the given `Disk` implementation. The overrides must include `log.dirs`.
pub async fn start_node_on(
    disk: Arc<dyn ottla_log::disk::Disk>,
    overrides: &[(&str, &str)],
) -> Result<Node, String> {
    let mut settings = vec![
        ("listeners", "PLAINTEXT://127.0.0.1:0,CONTROLLER://127.0.0.1:0"),
        ("advertised.listeners", "PLAINTEXT://127.0.0.1:0"),
        ("controller.listener.names", "CONTROLLER"),
        ("ottla.http.listener", ""),
        ("offsets.topic.num.partitions", "3"),
    ];
    settings.extend_from_slice(overrides);

    let config = Config::from_overrides(&settings).unwrap();
    node::start_with_disk(config, disk).await.map_err(|error| error.to_string())
}

async fn start_node_in(dir: &Path, overrides: &[(&str, &str)]) -> Node {
    let dir = dir.join("data");
    let mut settings = vec![
        ("log.dirs", dir.to_str().unwrap()),
        ("listeners", "PLAINTEXT://127.0.0.1:0,CONTROLLER://127.0.0.1:0"),
        ("advertised.listeners", "PLAINTEXT://127.0.0.1:0"),
        ("controller.listener.names", "CONTROLLER"),
        ("ottla.http.listener", "127.0.0.1:0"),
        ("offsets.topic.num.partitions", "3"),
    ];
    settings.extend_from_slice(overrides);

    node::start(Config::from_overrides(&settings).unwrap()).await.unwrap()
}

/// One connection; requests may be pipelined.
pub struct Client {
    pub socket: TcpStream,
    correlation_id: i32,
}

impl Client {
    pub async fn connect(address: SocketAddr) -> Self {
        Self { socket: TcpStream::connect(address).await.unwrap(), correlation_id: 0 }
    }

    /// Sends a request without waiting; returns its correlation id.
    pub async fn send<R: Request>(&mut self, request: &R, version: i16) -> i32 {
        self.correlation_id += 1;
        let client_id = Some(Str::from_static("test"));
        let parts = ottla_wire::encode_request(request, version, self.correlation_id, client_id).unwrap();
        self.send_frame(&parts.into_bytes().unwrap()).await;
        self.correlation_id
    }

    pub async fn send_frame(&mut self, frame: &[u8]) {
        let mut bytes = BytesMut::with_capacity(4 + frame.len());
        bytes.extend_from_slice(&i32::try_from(frame.len()).unwrap().to_be_bytes());
        bytes.extend_from_slice(frame);
        self.socket.write_all(&bytes).await.unwrap();
    }

    /// The next response: correlation id and body.
    pub async fn receive<R: Request>(&mut self, version: i16) -> (i32, R::Response) {
        let mut decoder = Decoder::new(self.receive_frame().await);
        let header_version = R::KEY.response_header_version(version);
        let header = ottla_wire::messages::ResponseHeader::decode(&mut decoder, header_version).unwrap();
        let response = R::Response::decode(&mut decoder, version).unwrap();
        assert_eq!(decoder.remaining(), 0, "the response has trailing bytes");
        (header.correlation_id, response)
    }

    pub async fn receive_frame(&mut self) -> Bytes {
        let read = async {
            let length = self.socket.read_i32().await?;
            let mut frame = vec![0; usize::try_from(length).unwrap()];
            self.socket.read_exact(&mut frame).await?;
            Ok::<_, std::io::Error>(Bytes::from(frame))
        };
        tokio::time::timeout(TEST_TIMEOUT, read).await.expect("a response in time").unwrap()
    }

    /// Like [`Client::send`], but returns `None` if the connection is broken.
    pub async fn try_send<R: Request>(&mut self, request: &R, version: i16) -> Option<i32> {
        self.correlation_id += 1;
        let parts = ottla_wire::encode_request(request, version, self.correlation_id, None).unwrap();
        let frame = parts.into_bytes().unwrap();
        let length = i32::try_from(frame.len()).unwrap().to_be_bytes();

        self.socket.write_all(&[&length[..], &frame].concat()).await.ok()?;
        Some(self.correlation_id)
    }

    /// Like [`Client::receive`], but returns `None` if the connection is broken.
    pub async fn try_receive<R: Request>(&mut self, version: i16) -> Option<(i32, R::Response)> {
        let length = self.socket.read_i32().await.ok()?;
        let mut frame = vec![0; usize::try_from(length).unwrap()];
        self.socket.read_exact(&mut frame).await.ok()?;

        let mut decoder = Decoder::new(Bytes::from(frame));
        let header_version = R::KEY.response_header_version(version);
        let header = ottla_wire::messages::ResponseHeader::decode(&mut decoder, header_version).unwrap();
        Some((header.correlation_id, R::Response::decode(&mut decoder, version).unwrap()))
    }

    /// Whether the broker closes the connection without another byte.
    pub async fn is_closed(&mut self) -> bool {
        let mut byte = [0];
        let read = tokio::time::timeout(TEST_TIMEOUT, self.socket.read(&mut byte)).await;
        !matches!(read.expect("closed in time"), Ok(1..))
    }

    pub async fn call<R: Request>(&mut self, request: &R, version: i16) -> R::Response {
        let sent = self.send(request, version).await;
        let (id, response) = self.receive::<R>(version).await;
        assert_eq!(id, sent);
        response
    }

    pub async fn create_topic(&mut self, name: &str, partitions: i32, configs: &[(&str, &str)]) {
        let config = |(name, value): &(&str, &str)| CreatableTopicConfig {
            name: Str::from(*name),
            value: Some(Str::from(*value)),
            ..Default::default()
        };
        let topic = CreatableTopic {
            name: Str::from(name),
            num_partitions: partitions,
            replication_factor: 1,
            configs: configs.iter().map(config).collect(),
            ..Default::default()
        };

        let request = CreateTopicsRequest { topics: vec![topic], timeout_ms: 5000, ..Default::default() };
        let response = self.call(&request, 7).await;
        assert_eq!(response.topics[0].error_code, 0, "{:?}", response.topics[0].error_message);
    }

    /// Creates a topic with one partition on the given brokers. The first broker is the leader.
    pub async fn create_topic_on(&mut self, name: &str, broker_ids: &[i32]) {
        let assignment = CreatableReplicaAssignment { broker_ids: broker_ids.to_vec(), ..Default::default() };
        let topic = CreatableTopic {
            name: Str::from(name),
            num_partitions: -1,
            replication_factor: -1,
            assignments: vec![assignment],
            ..Default::default()
        };

        let request = CreateTopicsRequest { topics: vec![topic], timeout_ms: 10_000, ..Default::default() };
        let response = self.call(&request, 7).await;
        assert_eq!(response.topics[0].error_code, 0, "{:?}", response.topics[0].error_message);
    }

    /// Creates topics, given as names and partition counts, in a single request.
    pub async fn create_topics(&mut self, topics: &[(String, i32)]) {
        let topic = |(name, partitions): &(String, i32)| CreatableTopic {
            name: Str::from(name.clone()),
            num_partitions: *partitions,
            replication_factor: 1,
            ..Default::default()
        };
        let topics = topics.iter().map(topic).collect();

        let response =
            self.call(&CreateTopicsRequest { topics, timeout_ms: 5000, ..Default::default() }, 7).await;
        for topic in &response.topics {
            assert_eq!(topic.error_code, 0, "{}: {:?}", topic.name, topic.error_message);
        }
    }

    /// Produces one batch with acks=all, and returns the partition's response.
    pub async fn produce(&mut self, topic: &str, partition: i32, batch: Bytes) -> PartitionProduceResponse {
        let response = self.call(&produce_request(topic, partition, batch, -1), 9).await;
        only_partition(response)
    }

    /// Fetches once without a session, waiting for at most a second.
    pub async fn fetch(&mut self, topic: &str, partition: i32, offset: i64) -> PartitionData {
        let mut response = self.call(&fetch_request(topic, partition, offset), 12).await;
        assert_eq!(response.error_code, 0);
        response.responses.remove(0).partitions.remove(0)
    }

    /// Reads all values from the log start offset to the high watermark, with their offsets.
    pub async fn read_all(&mut self, topic: &str, partition: i32) -> Vec<(i64, String)> {
        let mut offset = self.list_offset(topic, partition, -2).await;
        let mut all = Vec::new();
        loop {
            let data = self.fetch(topic, partition, offset).await;
            assert_eq!(data.error_code, 0);

            let fetched_values = values(&data);
            all.extend(fetched_values.into_iter().filter(|(at, _)| *at >= offset));
            offset = all.last().map_or(offset, |(last, _)| last + 1);
            if offset >= data.high_watermark {
                return all;
            }
        }
    }

    pub async fn list_offset(&mut self, topic: &str, partition_index: i32, timestamp: i64) -> i64 {
        let partition = ListOffsetsPartition { partition_index, timestamp, ..Default::default() };
        let topic =
            ListOffsetsTopic { name: Str::from(topic), partitions: vec![partition], ..Default::default() };
        let request = ListOffsetsRequest { replica_id: -1, topics: vec![topic], ..Default::default() };

        let response = self.call(&request, 7).await;
        let result = &response.topics[0].partitions[0];
        assert_eq!(result.error_code, 0);
        result.offset
    }
}

pub fn produce_request(topic: &str, index: i32, batch: Bytes, acks: i16) -> ProduceRequest {
    let data = PartitionProduceData { index, records: Some(Records::Bytes(batch)), ..Default::default() };
    let topic = TopicProduceData { name: Str::from(topic), partition_data: vec![data], ..Default::default() };
    ProduceRequest { acks, timeout_ms: 5000, topic_data: vec![topic], ..Default::default() }
}

pub fn only_partition(mut response: ProduceResponse) -> PartitionProduceResponse {
    response.responses.remove(0).partition_responses.remove(0)
}

pub fn fetch_request(topic: &str, partition: i32, fetch_offset: i64) -> FetchRequest {
    let fetch_partition =
        FetchPartition { partition, fetch_offset, partition_max_bytes: 1 << 20, ..Default::default() };
    let topic =
        FetchTopic { topic: Str::from(topic), partitions: vec![fetch_partition], ..Default::default() };
    FetchRequest {
        replica_id: -1,
        max_wait_ms: 1000,
        min_bytes: 1,
        max_bytes: 50 << 20,
        session_epoch: -1,
        topics: vec![topic],
        ..Default::default()
    }
}

/// A batch of values without keys. For an idempotent producer, `producer` is `(id, epoch, first sequence)`.
pub fn batch(values: &[&str], producer: Option<(i64, i16, i32)>) -> Bytes {
    let mut builder = BatchBuilder::new(0);
    if let Some((id, epoch, sequence)) = producer {
        builder = builder.producer(id, epoch, sequence);
    }

    for value in values {
        builder.push(Record {
            timestamp: now_ms(),
            value: Some(Bytes::copy_from_slice(value.as_bytes())),
            ..Default::default()
        });
    }
    builder.build()
}

pub fn now_ms() -> i64 {
    let since = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap();
    i64::try_from(since.as_millis()).unwrap()
}

/// The values in fetched records, with their offsets.
pub fn values(data: &PartitionData) -> Vec<(i64, String)> {
    let Some(Records::Bytes(bytes)) = &data.records else { return Vec::new() };

    let mut entries = Vec::new();
    for batch in ottla_wire::batch::batches(bytes) {
        let batch = batch.unwrap();
        batch.verify_crc().unwrap();
        let base = batch.header.base_offset;
        for record in batch.records().unwrap() {
            let record = record.unwrap();
            let value = record.value.unwrap_or_default();
            let text = String::from_utf8(value.to_vec()).unwrap();
            entries.push((base + i64::from(record.offset_delta), text));
        }
    }
    entries
}

/// A registration request for a fake broker.
pub fn registration(broker_id: i32, cluster_id: Str) -> BrokerRegistrationRequest {
    let feature = |feature: features::SupportedFeature| broker_registration_request::Feature {
        name: feature.name.into(),
        min_supported_version: feature.min,
        max_supported_version: feature.max,
        ..Default::default()
    };
    let listener = broker_registration_request::Listener {
        name: "PLAINTEXT".into(),
        host: "localhost".into(),
        port: 9,
        ..Default::default()
    };

    BrokerRegistrationRequest {
        broker_id,
        cluster_id,
        incarnation_id: Uuid::from_bytes([9; 16]),
        listeners: vec![listener],
        features: features::SUPPORTED.iter().copied().map(feature).collect(),
        log_dirs: vec![Uuid::from_bytes([8; 16])],
        previous_broker_epoch: -1,
        ..Default::default()
    }
}
