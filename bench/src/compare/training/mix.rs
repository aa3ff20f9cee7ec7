//! The loads of the training.
//!
//! The compiler treats the code with the highest counts as hot. A loop over bytes, as in a codec, counts far
//! more often than a request handler, so the compressed loads are small.

/// One producer and one consumer group on a topic of their own.
#[derive(Debug, Clone, Copy)]
pub(super) struct TrainingLoad {
    pub topic: &'static str,
    pub library: Library,
    pub partitions: i32,
    pub records: u32,
    /// `None` is unthrottled.
    pub records_per_second: Option<u32>,
    /// The mean size of a value.
    pub record_bytes: u32,
    /// The number of distinct keys. `None` sends records without keys.
    pub keys: Option<u32>,
    pub is_transactional: bool,
    pub producer_properties: &'static [(&'static str, &'static str)],
    pub group_protocol: &'static str,
}

#[derive(Debug, Clone, Copy)]
pub(super) enum Library {
    /// Ottla's command line tools, which batch and fetch like the Java client.
    JavaStyle,
    Librdkafka,
}

pub(super) const STEADY: TrainingLoad = TrainingLoad {
    topic: "steady",
    library: Library::JavaStyle,
    partitions: 24,
    records: 40_000,
    records_per_second: Some(5000),
    record_bytes: 600,
    keys: None,
    is_transactional: false,
    producer_properties: &[],
    group_protocol: "classic",
};

pub(super) const BULK: TrainingLoad = TrainingLoad {
    topic: "bulk",
    partitions: 12,
    records: 80_000,
    records_per_second: None,
    record_bytes: 2000,
    group_protocol: "consumer",
    ..STEADY
};

pub(super) const MIX: [TrainingLoad; 13] = [
    STEADY,
    BULK,
    TrainingLoad {
        topic: "keyed",
        partitions: 200,
        records: 4000,
        records_per_second: Some(1000),
        record_bytes: 200,
        keys: Some(10_000),
        group_protocol: "consumer",
        ..STEADY
    },
    TrainingLoad {
        topic: "large-batches",
        partitions: 6,
        records: 300_000,
        record_bytes: 150,
        producer_properties: &[("batch.size", "524288"), ("linger.ms", "50")],
        ..BULK
    },
    TrainingLoad {
        topic: "single-records",
        partitions: 3,
        records: 3000,
        records_per_second: Some(1000),
        producer_properties: &[("linger.ms", "0"), ("acks", "1"), ("enable.idempotence", "false")],
        ..STEADY
    },
    TrainingLoad { topic: "gzip", producer_properties: &[("compression.type", "gzip")], ..COMPRESSED },
    TrainingLoad { topic: "snappy", producer_properties: &[("compression.type", "snappy")], ..COMPRESSED },
    TrainingLoad { topic: "lz4", producer_properties: &[("compression.type", "lz4")], ..COMPRESSED },
    TrainingLoad { topic: "zstd", producer_properties: &[("compression.type", "zstd")], ..COMPRESSED },
    TrainingLoad { topic: "transactions", ..TRANSACTIONAL },
    TrainingLoad { topic: "librdkafka-transactions", library: Library::Librdkafka, ..TRANSACTIONAL },
    TrainingLoad {
        topic: "librdkafka-keyed",
        library: Library::Librdkafka,
        records: 8000,
        records_per_second: Some(2000),
        keys: Some(10_000),
        ..STEADY
    },
    TrainingLoad {
        topic: "librdkafka-bulk",
        library: Library::Librdkafka,
        records: 20_000,
        record_bytes: 800,
        producer_properties: &[("enable.idempotence", "true"), ("compression.type", "lz4")],
        ..BULK
    },
];

pub(super) const COMPACTED: TrainingLoad = TrainingLoad {
    topic: "compacted",
    partitions: 1,
    records: 60_000,
    record_bytes: 150,
    keys: Some(2000),
    ..BULK
};

pub(super) const TIERED: TrainingLoad =
    TrainingLoad { topic: "tiered", partitions: 1, records: 8000, ..BULK };
pub(super) const RESTART: TrainingLoad = TrainingLoad { topic: "restart", records: 25_000, ..STEADY };
pub(super) const CRASH: TrainingLoad = TrainingLoad { topic: "crash", records: 20_000, ..BULK };

const COMPRESSED: TrainingLoad = TrainingLoad { partitions: 6, records: 6000, record_bytes: 400, ..STEADY };
const TRANSACTIONAL: TrainingLoad = TrainingLoad {
    partitions: 6,
    records: 4500,
    records_per_second: Some(1500),
    keys: Some(100),
    is_transactional: true,
    ..STEADY
};

impl TrainingLoad {
    pub fn consumer_properties(&self) -> [(&'static str, &'static str); 2] {
        let isolation_level = if self.is_transactional { "read_committed" } else { "read_uncommitted" };
        [("group.protocol", self.group_protocol), ("isolation.level", isolation_level)]
    }
}
