//! The `flood` subcommand: produces prebuilt batches, because a broker can ingest faster than a client
//! library can generate. The batches are sent zero-copy from a memfd, so the generator uses little CPU. Each
//! connection is an idempotent producer with its own sequence numbers.

use std::fs::File;
use std::io::Write as _;
use std::net::{SocketAddr, ToSocketAddrs as _};
use std::os::unix::fs::FileExt as _;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use bytes::Bytes;
use ottla_wire::batch::{BatchBuilder, BatchHeader, HEADER_LEN, Record, crc32c};
use ottla_wire::messages::produce_request::{PartitionProduceData, TopicProduceData};
use ottla_wire::messages::{InitProducerIdRequest, ProduceRequest, ProduceResponse};
use ottla_wire::{ErrorCode, Records, Str};
use rustix::fs::MemfdFlags;

use super::{LoadOutcome, MB, Options};
use crate::client::Topic;
use crate::connection::Connection;
use crate::record::{self, RecordId};
use crate::usage;

/// A version in which the records are the last bytes of the request.
const PRODUCE_VERSION: i16 = 8;
const INIT_PRODUCER_ID_VERSION: i16 = 1;
/// The delay between `InitProducerId` attempts.
const RETRY_BACKOFF: Duration = Duration::from_millis(50);
/// The limit per connection. Kafka deduplicates only a producer's last five batches.
const MAX_IN_FLIGHT: usize = 5;

/// A flood.
#[derive(Debug, Clone, clap::Args)]
pub struct FloodOptions {
    /// The load; it knows no rate
    #[command(flatten)]
    pub load: Options,
    /// Approximate batch size in bytes
    #[arg(long, default_value_t = 131_072)]
    pub batch: usize,
    /// Connections, each a producer with partitions of its own
    #[arg(long, default_value_t = 4)]
    pub connections: usize,
    /// Stop early after this many MB of values
    #[arg(long)]
    pub megabytes: Option<u64>,
    // "The floor" is the `floor` subcommand, a minimal server that is used as a baseline.
    /// Assume that the topic exists with --partitions partitions. The floor needs this
    #[arg(long)]
    pub topic_exists: bool,
}

/// Produces for the configured duration to a single node that leads all partitions.
///
/// # Errors
///
/// Fails if the node is unreachable or rejects a batch.
pub fn flood(options: &FloodOptions) -> anyhow::Result<LoadOutcome> {
    let load = &options.load;
    let topic = Topic {
        name: load.topic.clone(),
        partitions: load.partitions,
        replication: load.replication,
        configs: load.topic_configs.clone(),
    };
    let partitions = if options.topic_exists { load.partitions } else { load.target.ensure_topic(&topic)? };
    let address = load.target.bootstrap.to_socket_addrs()?.next().context("no address")?;

    let seconds = |count: f64| Duration::try_from_secs_f64(count).unwrap_or_default();
    let start = Instant::now();
    let run = Run {
        options,
        address,
        window_start: start + seconds(load.ramp),
        window_end: start + seconds(load.seconds),
        acked: AtomicU64::new(0),
        acked_in_window: AtomicU64::new(0),
    };

    let count = options.connections.clamp(1, usize::try_from(partitions)?);
    std::thread::scope(|scope| {
        let partitions_for = |first: usize| (0..partitions).skip(first).step_by(count).collect::<Vec<_>>();
        let threads: Vec<_> = (0..count)
            .map(|first| (partitions_for(first), &run))
            .map(|(partitions, run)| scope.spawn(move || run.produce(&partitions)))
            .collect();
        threads.into_iter().try_for_each(|thread| match thread.join() {
            Ok(result) => result,
            Err(_) => anyhow::bail!("a producer's thread panicked"),
        })
    })?;

    run.outcome()
}

/// State shared by all connections.
struct Run<'a> {
    options: &'a FloodOptions,
    address: SocketAddr,
    window_start: Instant,
    window_end: Instant,
    /// Records acknowledged.
    acked: AtomicU64,
    /// Records acknowledged within the measurement window.
    acked_in_window: AtomicU64,
}

impl Run<'_> {
    fn produce(&self, partitions: &[i32]) -> anyhow::Result<()> {
        let tls = self.options.load.target.tls()?;
        let mut connection = Connection::open(self.address, "flood")?.with_tls(tls.as_ref())?;
        let producer = self.init_producer_id(&mut connection)?;
        let batches =
            partitions.iter().map(|index| PrebuiltRequest::new(self.options, &connection, *index, producer));
        let mut batches = batches.collect::<anyhow::Result<Vec<_>>>()?;

        let mut in_flight = 0;
        for iteration in 0.. {
            let finished = self.is_finished();
            if finished && in_flight == 0 {
                break;
            }

            if finished || in_flight == MAX_IN_FLIGHT {
                self.handle_response(&connection.receive::<ProduceRequest>(PRODUCE_VERSION)?)?;
                in_flight -= 1;
            }

            let next = iteration % batches.len();
            if let Some(batch) = batches.get_mut(next).filter(|_| !finished) {
                batch.send(&mut connection)?;
                in_flight += 1;
            }
        }
        Ok(())
    }

    /// Returns a producer ID and epoch. Retries, because a broker that has just started has no IDs to
    /// allocate yet.
    fn init_producer_id(&self, connection: &mut Connection) -> anyhow::Result<(i64, i16)> {
        let init = InitProducerIdRequest { transactional_id: None, ..InitProducerIdRequest::default() };
        loop {
            let producer = connection.call(&init, INIT_PRODUCER_ID_VERSION)?;
            match ErrorCode::try_from(producer.error_code) {
                Ok(ErrorCode::None) => return Ok((producer.producer_id, producer.producer_epoch)),
                Ok(error) if error.is_retriable() && !self.is_finished() => thread::sleep(RETRY_BACKOFF),
                _ => anyhow::bail!("InitProducerId: error code {}", producer.error_code),
            }
        }
    }

    fn is_finished(&self) -> bool {
        let bytes = || self.acked.load(Ordering::Relaxed) * u64::from(self.options.load.size);
        Instant::now() >= self.window_end
            || self.options.megabytes.is_some_and(|limit| bytes() >= limit * 1_000_000)
    }

    fn handle_response(&self, response: &ProduceResponse) -> anyhow::Result<()> {
        let partition = response.responses.first().and_then(|topic| topic.partition_responses.first());
        let code = partition.context("an answer without a partition")?.error_code;
        match ErrorCode::try_from(code)? {
            ErrorCode::None => {}
            ErrorCode::MessageTooLarge => anyhow::bail!("the batch exceeds the broker's message.max.bytes"),
            error => anyhow::bail!("the broker rejected a batch: {error}"),
        }

        let records = records_per_batch(self.options);
        self.acked.fetch_add(records, Ordering::Relaxed);
        if (self.window_start..self.window_end).contains(&Instant::now()) {
            self.acked_in_window.fetch_add(records, Ordering::Relaxed);
        }
        Ok(())
    }

    fn outcome(&self) -> anyhow::Result<LoadOutcome> {
        let records = self.acked.load(Ordering::Relaxed);
        let size = u64::from(self.options.load.size);
        let seconds =
            Instant::now().min(self.window_end).saturating_duration_since(self.window_start).as_secs_f64();
        let window_bytes = (self.acked_in_window.load(Ordering::Relaxed) * size) as f64;

        Ok(LoadOutcome {
            records,
            bytes: records * size,
            rate: window_bytes / seconds.max(0.001) / MB,
            cpu: usage::cpu_seconds(std::process::id())?,
            ..LoadOutcome::default()
        })
    }
}

fn records_per_batch(options: &FloodOptions) -> u64 {
    u64::try_from(options.batch).unwrap_or(0).div_ceil(u64::from(options.load.size).max(1)).max(1)
}

/// A produce request with one batch for one partition. Only the batch header changes between requests. The
/// file contains `MAX_IN_FLIGHT + 1` copies, so no copy is modified while the kernel is still sending it.
struct PrebuiltRequest {
    file: File,
    frame_len: usize,
    next_copy: usize,
    header: BatchHeader,
    body_crc: u32,
    body_len: usize,
}

impl PrebuiltRequest {
    fn new(
        options: &FloodOptions,
        connection: &Connection,
        index: i32,
        (id, epoch): (i64, i16),
    ) -> anyhow::Result<Self> {
        let records = build_batch(options, index, (id, epoch))?;
        let (header, body) = records.split_at_checked(HEADER_LEN).context("a batch")?;
        let header = BatchHeader::parse(header)?;
        let body_crc = crc32c(body);
        let body_len = body.len();

        let data = PartitionProduceData {
            index,
            records: Some(Records::Bytes(records)),
            ..PartitionProduceData::default()
        };
        let topic = TopicProduceData {
            name: Str::from(options.load.topic.as_str()),
            partition_data: vec![data],
            ..TopicProduceData::default()
        };
        let request = ProduceRequest {
            acks: -1,
            timeout_ms: 30_000,
            topic_data: vec![topic],
            ..ProduceRequest::default()
        };
        let frame = connection.frame(&request, PRODUCE_VERSION)?;

        let mut file = File::from(rustix::fs::memfd_create("flood", MemfdFlags::CLOEXEC)?);
        for _ in 0..=MAX_IN_FLIGHT {
            file.write_all(&frame)?;
        }
        Ok(Self { file, frame_len: frame.len(), next_copy: 0, header, body_crc, body_len })
    }

    /// Sends the next request.
    fn send(&mut self, connection: &mut Connection) -> anyhow::Result<()> {
        self.header.seal_with_body_crc(self.body_crc, self.body_len);
        let end = (self.next_copy + 1) * self.frame_len;
        let header = u64::try_from(end - self.body_len - HEADER_LEN)?;
        self.file.write_all_at(&self.header.to_bytes(), header)?;

        let next = i64::from(self.header.base_sequence) + i64::from(self.header.record_count);
        self.header.base_sequence = i32::try_from(next % (i64::from(i32::MAX) + 1)).unwrap_or(0);
        self.next_copy = (self.next_copy + 1) % (MAX_IN_FLIGHT + 1);
        connection.send_file(&self.file, u64::try_from(end - self.frame_len)?, self.frame_len)
    }
}

fn build_batch(options: &FloodOptions, index: i32, (id, epoch): (i64, i16)) -> anyhow::Result<Bytes> {
    let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH)?.as_millis();
    let timestamp = i64::try_from(now)?;
    let size = usize::try_from(options.load.size)?;

    let mut batch = BatchBuilder::new(0).producer(id, epoch, 0);
    let mut value = Vec::new();
    for number in 0..records_per_batch(options) {
        record::write(RecordId { run: 0, producer: index.unsigned_abs(), number }, size, &mut value);
        batch.push(Record { timestamp, value: Some(Bytes::from(value.clone())), ..Record::default() });
    }
    Ok(batch.build())
}
