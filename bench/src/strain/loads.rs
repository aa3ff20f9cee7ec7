//! Resource-hungry clients that stress a broker while it serves the measured load.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use bytes::Bytes;
use ottla_wire::batch::{BatchBuilder, BatchHeader, HEADER_LEN, Record};
use ottla_wire::messages::produce_request::{PartitionProduceData, TopicProduceData};
use ottla_wire::messages::{ApiVersionsRequest, ProduceRequest};
use ottla_wire::{Records, Str};

use crate::connection::Connection;
use crate::page_cache::evict_partition;
use crate::requests::{FETCH_VERSION, fetch};

/// A version that identifies topics by name. Later versions use topic IDs.
const PRODUCE_VERSION: i16 = 8;
/// A large request has one batch for each of this many partitions. It stays just below the default
/// `socket.request.max.bytes`, and each batch stays just below the default `max.message.bytes`.
pub(super) const LARGE_PARTITIONS: i32 = 100;
const LARGE_BATCH_BYTES: usize = 1_000_000;
/// The number of fetches that a slow consumer sends without reading a response.
const UNREAD_FETCHES: usize = 10;

/// Clients that run alongside the measured load until they are stopped.
pub(super) struct StressClients {
    stop: Arc<AtomicBool>,
    bytes: Arc<AtomicU64>,
    threads: Vec<JoinHandle<anyhow::Result<()>>>,
    /// Connections that only have to stay open.
    open_connections: Vec<Connection>,
}

impl StressClients {
    pub(super) fn none() -> Self {
        Self {
            stop: Arc::default(),
            bytes: Arc::default(),
            threads: Vec::new(),
            open_connections: Vec::new(),
        }
    }

    /// Adds a client that repeatedly reads a single-partition topic from the start, at up to `rate` MB/s. It
    /// evicts the partition's files from the page cache before each pass.
    pub(super) fn cold_reader(
        mut self,
        address: SocketAddr,
        topic: &str,
        partition_dir: PathBuf,
        rate: f64,
    ) -> Self {
        let stop = Arc::clone(&self.stop);
        let bytes = Arc::clone(&self.bytes);
        let topic = topic.to_owned();

        self.threads.push(std::thread::spawn(move || {
            let mut connection = Connection::open(address, "cold-reader")?;
            let start = Instant::now();
            let throttle = |read: u64| {
                let due = Duration::try_from_secs_f64(read as f64 / rate / 1e6).unwrap_or_default();
                std::thread::sleep(due.saturating_sub(start.elapsed()));
            };

            while !stop.load(Ordering::Relaxed) {
                evict_partition(&partition_dir)?;
                read_to_end(&mut connection, &topic, &stop, &bytes, &throttle)?;
            }
            Ok(())
        }));
        self
    }

    /// Adds consumers that each send ten 50 MB fetches and never read the responses.
    pub(super) fn slow_consumers(
        mut self,
        address: SocketAddr,
        topic: &str,
        count: usize,
    ) -> anyhow::Result<Self> {
        for _ in 0..count {
            let mut connection = Connection::open(address, "slow-consumer")?;
            let frame = connection.frame(&fetch(topic, 0, 50_000_000), FETCH_VERSION)?;
            for _ in 0..UNREAD_FETCHES {
                connection.send(&frame)?;
            }
            self.open_connections.push(connection);
        }
        Ok(self)
    }

    /// Adds producers of 100 MB requests. They all send their first request at once, and then continue at a
    /// combined `rate` MB/s.
    pub(super) fn large_request_producers(
        mut self,
        address: SocketAddr,
        topic: &str,
        count: u32,
        rate: f64,
    ) -> anyhow::Result<Self> {
        let frame: Arc<[u8]> = large_frame(&Connection::open(address, "large-frames")?, topic)?.into();
        let interval = Duration::try_from_secs_f64(f64::from(count) * frame.len() as f64 / rate / 1e6)?;

        for _ in 0..count {
            let stop = Arc::clone(&self.stop);
            let bytes = Arc::clone(&self.bytes);
            let frame = Arc::clone(&frame);
            self.threads.push(std::thread::spawn(move || {
                let mut connection = Connection::open(address, "large-frames")?;
                while !stop.load(Ordering::Relaxed) {
                    let start = Instant::now();
                    connection.send(&frame)?;
                    let response = connection.receive::<ProduceRequest>(PRODUCE_VERSION)?;

                    let codes = response.responses.iter().flat_map(|topic| &topic.partition_responses);
                    let error_code = codes.map(|partition| partition.error_code).find(|code| *code != 0);
                    anyhow::ensure!(error_code.is_none(), "a large frame: error code {error_code:?}");

                    bytes.fetch_add(frame.len() as u64, Ordering::Relaxed);
                    while start.elapsed() < interval && !stop.load(Ordering::Relaxed) {
                        std::thread::sleep(Duration::from_millis(20));
                    }
                }
                Ok(())
            }));
        }

        Ok(self)
    }

    /// Adds connections that each make one request and then stay idle.
    pub(super) fn idle_connections(mut self, address: SocketAddr, count: usize) -> anyhow::Result<Self> {
        for _ in 0..count {
            let mut connection = Connection::open(address, "idle")?;
            connection.call(&ApiVersionsRequest::default(), 0)?;
            self.open_connections.push(connection);
        }
        Ok(self)
    }

    /// Stops the clients. Returns how many bytes they read and wrote.
    pub(super) fn finish(self) -> anyhow::Result<u64> {
        self.stop.store(true, Ordering::Relaxed);
        for thread in self.threads {
            thread.join().map_err(|_| anyhow::anyhow!("a client's thread panicked"))??;
        }
        Ok(self.bytes.load(Ordering::Relaxed))
    }
}

fn read_to_end(
    connection: &mut Connection,
    topic: &str,
    stop: &AtomicBool,
    bytes: &AtomicU64,
    throttle: &dyn Fn(u64),
) -> anyhow::Result<()> {
    let mut offset = 0;
    while !stop.load(Ordering::Relaxed) {
        let response = connection.call(&fetch(topic, offset, 4_000_000), FETCH_VERSION)?;
        let partition = response.responses.into_iter().flat_map(|topic| topic.partitions).next();
        let partition = partition.context("an answer without a partition")?;
        anyhow::ensure!(partition.error_code == 0, "a cold read: error code {}", partition.error_code);

        let Some(Records::Bytes(records)) = partition.records else { return Ok(()) };
        let read = records.len() as u64;
        throttle(bytes.fetch_add(read, Ordering::Relaxed) + read);
        match next_offset(&records)? {
            Some(next) => offset = next,
            None => return Ok(()),
        }
    }
    Ok(())
}

/// The offset after the last batch, or `None` if there are no batches.
fn next_offset(records: &Bytes) -> anyhow::Result<Option<i64>> {
    let mut rest = records.as_ref();
    let mut next = None;
    while rest.len() >= HEADER_LEN {
        let header = BatchHeader::parse(rest)?;
        next = Some(header.next_offset());
        rest = rest.get(header.size_in_bytes()..).unwrap_or_default();
    }
    Ok(next)
}

fn large_frame(connection: &Connection, topic: &str) -> anyhow::Result<Vec<u8>> {
    let mut batch = BatchBuilder::new(0);
    for _ in 0..LARGE_BATCH_BYTES / 10_000 {
        let value = Some(Bytes::from(vec![b'x'; 9_900]));
        batch.push(Record { timestamp: 0, value, ..Record::default() });
    }
    let batch = batch.build();

    let partition = |index| PartitionProduceData {
        index,
        records: Some(Records::Bytes(batch.clone())),
        ..PartitionProduceData::default()
    };
    let topic = TopicProduceData {
        name: Str::from(topic),
        partition_data: (0..LARGE_PARTITIONS).map(partition).collect(),
        ..TopicProduceData::default()
    };
    let request =
        ProduceRequest { acks: -1, timeout_ms: 60_000, topic_data: vec![topic], ..ProduceRequest::default() };
    connection.frame(&request, PRODUCE_VERSION)
}
