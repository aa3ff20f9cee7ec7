//! A parity case: the workload, cluster and fault under which Ottla is compared with Apache Kafka. Case files
//! contain these types as JSON.

use anyhow::ensure;
use serde::{Deserialize, Serialize};

pub(crate) const KIB: u32 = 1 << 10;
pub(crate) const MIB: u32 = 1 << 20;
pub(crate) const MAX_RECORD_BYTES: u32 = 5_000_000;
/// The Java producer's default `buffer.memory`. It is divided among all producers, to keep the flush after
/// the peak load short.
pub(crate) const PRODUCER_BUFFER: u32 = 32 * MIB;

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ParityCase {
    pub library: ClientLibrary,
    pub producers: ProducerSetup,
    pub consumers: ConsumerSetup,
    pub cluster: ClusterSetup,
    pub machine: MachineSetup,
    pub event: ClusterEvent,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum ClientLibrary {
    Java,
    Librdkafka,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ProducerSetup {
    pub count: u32,
    pub guarantee: DeliveryGuarantee,
    pub codec: String,
    pub record_bytes: u32,
    pub batch_bytes: u32,
    pub linger_ms: u32,
    /// Whether to use sticky partitioning, which fills a batch before moving to the next partition.
    pub sticky: bool,
    pub metadata_max_age_ms: Option<u32>,
}

/// From weakest to strongest.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum DeliveryGuarantee {
    Acks0,
    Acks1,
    AcksAll,
    Idempotent,
    Transactional,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ConsumerSetup {
    /// Each group has one member, which reads everything.
    pub groups: u32,
    pub group_protocol: String,
    pub fetch_min_bytes: u32,
    pub fetch_max_wait_ms: u32,
    pub partition_fetch_bytes: u32,
    pub read_committed: bool,
    /// Adds a group that falls further and further behind.
    pub slow_group: bool,
    pub cold_backlog: bool,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ClusterSetup {
    pub nodes: u16,
    pub replicas: u16,
    pub partitions: u32,
    pub compacted: bool,
    pub segment_bytes: u32,
    pub tls: bool,
    /// The produce quota. The fetch quota is four times as high.
    pub quota_mb_per_s: Option<u32>,
    /// The number of extra connections to the first node.
    pub connections: u32,
    pub disks: u16,
}

/// Limits of each node and each disk.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct MachineSetup {
    pub disk_speed: Option<DiskSpeed>,
    pub fsync_delay_ms: u32,
    pub cpu_millicores: Option<u32>,
    /// Applies only to Ottla.
    pub memory_limit: bool,
    /// The one-way delay.
    pub network_delay_ms: u32,
    /// The number of Tokio worker threads. Applies only to Ottla.
    pub workers: u32,
}

#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct DiskSpeed {
    pub iops: u32,
    pub mb_per_s: u32,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub(crate) enum ClusterEvent {
    None,
    Restart,
    Kill,
    DiskPause {
        seconds: u8,
    },
    Reassignment,
    /// Pauses a leader with SIGSTOP three times. Such cases skip the peak throughput step to save time.
    BrokerPauses {
        seconds: u8,
    },
}

impl ParityCase {
    /// Whether the settings allow the loss of a record that the client reported as delivered.
    pub fn allows_loss(&self) -> bool {
        match (self.producers.guarantee, self.event) {
            // Apache Kafka keeps its leaders when a disk stalls, so Ottla's leadership transfer must not lose
            // records.
            (_, ClusterEvent::None) | (DeliveryGuarantee::Acks1, ClusterEvent::DiskPause { .. }) => false,
            (DeliveryGuarantee::Acks0, ClusterEvent::DiskPause { .. }) => self.cluster.nodes > 1,
            (DeliveryGuarantee::Acks0, _) => true,
            (DeliveryGuarantee::Acks1, _) => self.cluster.nodes > 1,
            _ => false,
        }
    }

    /// The limit that `docs/operations/sizing.md` recommends, rounded up to 64 MiB.
    pub fn recommended_memory(&self) -> u64 {
        let cluster = &self.cluster;
        let mib = u64::from(MIB);
        let base = 30_000_000 + 9_000 * u64::from(cluster.partitions + cluster.connections);
        let requests_and_responses = (128 + 16 + 16 + 64 + if cluster.tls { 8 } else { 0 }) * mib;
        let fetchers = u64::from((cluster.nodes - 1) * cluster.disks) * 10 * mib;

        (base + requests_and_responses + fetchers).next_multiple_of(64 * mib)
    }

    /// Checks a case that was read from a file.
    pub fn validate(&self) -> anyhow::Result<()> {
        let Self { producers, consumers, cluster, machine, .. } = self;
        let ranges = [
            ("producers.count", producers.count, 1..=64),
            ("producers.record_bytes", producers.record_bytes, 100..=MAX_RECORD_BYTES),
            ("consumers.groups", consumers.groups, 1..=16),
            ("cluster.nodes", cluster.nodes.into(), 1..=3),
            ("cluster.replicas", cluster.replicas.into(), 1..=3),
            ("cluster.segment_bytes", cluster.segment_bytes, MIB..=1024 * MIB),
            ("cluster.quota_mb_per_s", cluster.quota_mb_per_s.unwrap_or(1), 1..=10_000),
            ("cluster.partitions", cluster.partitions, 1..=5000),
            ("cluster.connections", cluster.connections, 0..=10_000),
            ("cluster.disks", cluster.disks.into(), 1..=2),
            ("machine.workers", machine.workers, 1..=256),
            ("machine.cpu_millicores", machine.cpu_millicores.unwrap_or(10), 10..=256_000),
            ("machine.disk_speed.iops", machine.disk_speed.map_or(1, |speed| speed.iops), 1..=1_000_000),
            ("machine.disk_speed.mb_per_s", machine.disk_speed.map_or(1, |speed| speed.mb_per_s), 1..=10_000),
        ];
        for (name, value, range) in ranges {
            let min = range.start();
            let max = range.end();
            ensure!(range.contains(&value), "{name} is {value}; set it to {min} to {max}");
        }

        ensure!(cluster.replicas <= cluster.nodes, "cluster.replicas exceeds cluster.nodes; lower it");
        ensure!(
            matches!(consumers.group_protocol.as_str(), "classic" | "consumer"),
            "consumers.group_protocol is {:?}; set it to classic or consumer",
            consumers.group_protocol
        );
        ensure!(
            self.library.codecs().contains(&producers.codec.as_str()),
            "producers.codec is {:?}; with this library, set it to one of {:?}",
            producers.codec,
            self.library.codecs()
        );
        ensure!(
            self.event != ClusterEvent::Reassignment || cluster.replicas < cluster.nodes,
            "a reassignment needs a spare node; set cluster.replicas below cluster.nodes"
        );
        Ok(())
    }

    /// The settings that most often explain a result.
    pub fn summary(&self) -> String {
        let Self { library, producers, cluster, event, .. } = self;
        format!(
            "{library:?}, {:?}, {} B, {} partitions on {} nodes, {event:?}",
            producers.guarantee, producers.record_bytes, cluster.partitions, cluster.nodes
        )
    }
}

impl ClientLibrary {
    pub fn codecs(self) -> &'static [&'static str] {
        match self {
            Self::Java => &["none", "gzip", "snappy", "lz4", "zstd"],
            // The `zstd` feature of the rdkafka crate would also change the broker's build of zstd.
            Self::Librdkafka => &["none", "gzip", "snappy", "lz4"],
        }
    }
}
