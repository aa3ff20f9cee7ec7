//! Broker metrics that are computed at scrape time: partitions, logs, memory and disks.

use std::fmt::Error;
use std::sync::Weak;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeLabelSet, EncodeMetric, LabelSetEncoder};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;

use crate::broker::Broker;
use crate::cleaner::Uncleanable;
use crate::partition::LogDirectory;
use crate::partition::MoveMetrics;
use crate::storage::FileSystem;

/// The value of Kafka's `BrokerState.RUNNING`.
const RUNNING: i64 = 3;

/// Collects a broker's metrics, or nothing once the broker is dropped.
#[derive(Debug)]
pub struct BrokerCollector(pub Weak<Broker>);

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
pub(super) struct PartitionLabel {
    pub(super) topic: String,
    pub(super) partition: i32,
}

impl Collector for BrokerCollector {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), Error> {
        let Some(broker) = self.0.upgrade() else { return Ok(()) };

        for (name, help, value) in broker_gauges(&broker) {
            let family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
            ConstGauge::new(value).encode(family)?;
        }

        encode_isr_changes(&broker, &mut encoder)?;
        encode_log_dir_moves(&broker.partitions.move_metrics(), &mut encoder)?;
        encode_uncleanable(&broker, &mut encoder)?;
        encode_directory_flags(&broker, &mut encoder)?;
        encode_disks(&broker, &mut encoder)?;
        encode_failed_reads(&broker, &mut encoder)?;
        encode_logs(&broker, &mut encoder)
    }
}

/// A gauge: its name, its help text, and its value.
pub(super) type GaugeSample = (&'static str, &'static str, i64);

fn broker_gauges(broker: &Broker) -> Vec<GaugeSample> {
    let mut gauges = replica_gauges(broker);
    gauges.push(super::late_transactions::late_partitions_gauge(broker));
    gauges.extend(broker.cleaner.metrics());
    gauges.extend(memory_gauges(broker));

    let offline = broker.partitions.directories().iter().filter(|directory| directory.is_offline()).count();
    gauges.push((
        "kafka_log_logmanager_offlinelogdirectorycount",
        "Offline log directories",
        gauge_value(offline),
    ));
    gauges.push((
        "kafka_log_logmanager_cordonedlogdirectorycount",
        "Cordoned log directories, which receive no new partitions",
        gauge_value(
            broker.partitions.directories().iter().filter(|directory| directory.is_cordoned()).count(),
        ),
    ));
    gauges.push((
        "kafka_server_fetchsessioncache_numincrementalfetchsessions",
        "Open fetch sessions",
        gauge_value(broker.fetch_sessions.len()),
    ));

    let state = if broker.is_ready() { RUNNING } else { 1 };
    gauges.push((
        "kafka_server_kafkaserver_brokerstate",
        "Broker state: 3 when running, 1 when not ready",
        state,
    ));
    gauges
}

fn memory_gauges(broker: &Broker) -> Vec<GaugeSample> {
    let used = broker.resources.memory.used();
    let size = broker.resources.memory.size();
    vec![
        ("kafka_network_socketserver_memorypoolused", "Bytes of memory used by requests", gauge_value(used)),
        (
            "kafka_network_socketserver_memorypoolavailable",
            "Bytes of queued.max.request.bytes that are free",
            gauge_value(size.saturating_sub(used)),
        ),
        (
            "ottla_network_unsentresponsebytes",
            "Bytes of memory used by responses that clients have not read yet",
            gauge_value(broker.resources.memory.unsent_bytes()),
        ),
    ]
}

fn replica_gauges(broker: &Broker) -> Vec<GaugeSample> {
    let all = broker.partitions.all();
    let count = |predicate: &dyn Fn(&crate::partition::Leadership) -> bool| {
        gauge_value(all.iter().filter(|partition| predicate(&partition.leadership())).count())
    };
    let offline = all.iter().filter(|partition| partition.directory().is_offline()).count();

    vec![
        (
            "kafka_server_replicamanager_partitioncount",
            "Partition replicas on this broker",
            gauge_value(all.len()),
        ),
        (
            "kafka_server_replicamanager_leadercount",
            "Partitions that this broker leads",
            count(&|l| l.is_leader),
        ),
        (
            "kafka_server_replicamanager_underreplicatedpartitions",
            "Under-replicated partitions that this broker leads",
            count(&|l| l.is_leader && l.isr.len() < l.replicas.len()),
        ),
        (
            "kafka_server_replicamanager_underminisrpartitioncount",
            "Partitions led by this broker whose ISR is smaller than min.insync.replicas",
            count(&|l| l.is_leader && l.isr.len() < l.effective_min_isr()),
        ),
        (
            "kafka_server_replicamanager_atminisrpartitioncount",
            "Partitions led by this broker whose ISR size equals min.insync.replicas",
            count(&|l| l.is_leader && l.isr.len() == l.effective_min_isr()),
        ),
        (
            "kafka_server_replicamanager_offlinereplicacount",
            "Replicas in offline log directories",
            gauge_value(offline),
        ),
    ]
}

fn encode_isr_changes(broker: &Broker, encoder: &mut DescriptorEncoder<'_>) -> Result<(), Error> {
    let changes = broker.partitions.context().isr_changes.counts();
    for (name, help, count) in [
        (
            "kafka_server_replicamanager_isrshrinks",
            "ISR shrinks of partitions that this broker leads",
            changes.shrinks,
        ),
        (
            "kafka_server_replicamanager_isrexpands",
            "ISR expansions of partitions that this broker leads",
            changes.expands,
        ),
        (
            "kafka_server_replicamanager_failedisrupdates",
            "ISR updates that the controller rejected",
            changes.failed,
        ),
    ] {
        let family = encoder.encode_descriptor(name, help, None, MetricType::Counter)?;
        ConstCounter::new(count).encode(family)?;
    }
    Ok(())
}

/// Kafka labels these metrics with the client ID of its `ReplicaAlterLogDirsThread`.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct MovesLabel;

impl EncodeLabelSet for MovesLabel {
    fn encode(&self, encoder: &mut LabelSetEncoder<'_>) -> Result<(), Error> {
        [("clientId", "ReplicaAlterLogDirs")].encode(encoder)
    }
}

fn encode_log_dir_moves(metrics: &MoveMetrics, encoder: &mut DescriptorEncoder<'_>) -> Result<(), Error> {
    let stalled = gauge_value(metrics.stalled);
    for (name, help, value) in [
        (
            "maxlag",
            "Maximum lag of a replica being moved to another log directory, in records",
            metrics.max_lag,
        ),
        ("failedpartitionscount", "Log directory moves that have stalled", stalled),
    ] {
        let name = format!("kafka_server_replicaalterlogdirsmanager_{name}");
        let mut family = encoder.encode_descriptor(&name, help, None, MetricType::Gauge)?;
        ConstGauge::new(value).encode(family.encode_family(&MovesLabel)?)?;
    }

    let remaining = i64::try_from(metrics.remaining_bytes).unwrap_or(i64::MAX);
    for (name, help, value) in [
        (
            "ottla_moves_partitions",
            "Partitions being moved between log directories",
            gauge_value(metrics.partitions),
        ),
        (
            "ottla_moves_waiting",
            "Log directory moves waiting because the target disk is full",
            gauge_value(metrics.waiting),
        ),
        ("ottla_moves_left_bytes", "Bytes remaining to copy between log directories", remaining),
    ] {
        let family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
        ConstGauge::new(value).encode(family)?;
    }

    for (name, help, count) in [
        ("ottla_moves_copied_bytes", "Bytes copied between log directories", metrics.copied_bytes),
        ("ottla_moves_completed", "Completed log directory moves", metrics.completed),
        ("ottla_moves_failed", "Failed log directory moves", metrics.failed),
    ] {
        let family = encoder.encode_descriptor(name, help, None, MetricType::Counter)?;
        ConstCounter::new(count).encode(family)?;
    }
    Ok(())
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct DirectoryLabel(String);

impl EncodeLabelSet for DirectoryLabel {
    fn encode(&self, encoder: &mut LabelSetEncoder<'_>) -> Result<(), Error> {
        [("logDirectory", self.0.as_str())].encode(encoder)
    }
}

/// A metric of partitions that cannot be cleaned: its name, its help text, and how to read it.
type UncleanableMetric = (&'static str, &'static str, fn(&Uncleanable) -> i64);

const UNCLEANABLE: [UncleanableMetric; 2] = [
    (
        "kafka_log_logcleanermanager_uncleanable_partitions_count",
        "Partitions that the log cleaner marked uncleanable after an error",
        |uncleanable| uncleanable.partitions,
    ),
    (
        "kafka_log_logcleanermanager_uncleanable_bytes",
        "Bytes in partitions that the log cleaner marked uncleanable",
        |uncleanable| uncleanable.bytes,
    ),
];

fn encode_uncleanable(broker: &Broker, encoder: &mut DescriptorEncoder<'_>) -> Result<(), Error> {
    let all = broker.cleaner.uncleanable();
    for (name, help, read) in UNCLEANABLE {
        let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
        for uncleanable in &all {
            let label = DirectoryLabel(uncleanable.directory.clone());
            ConstGauge::new(read(uncleanable)).encode(family.encode_family(&label)?)?;
        }
    }
    Ok(())
}

/// A metric of a log directory's file system: its name, its help text, and how to read it.
type DiskMetric = (&'static str, &'static str, fn(&FileSystem) -> i64);

/// A state of a log directory: its metric's name and help text, and how to read it.
type DirectoryFlag = (&'static str, &'static str, fn(&LogDirectory) -> bool);

const DIRECTORY_FLAGS: [DirectoryFlag; 2] = [
    (
        "kafka_log_logmanager_logdirectorycordoned",
        "1 if the log directory is cordoned and receives no new partitions",
        LogDirectory::is_cordoned,
    ),
    ("ottla_disk_stalled", "1 while the log directory's disk completes no writes", LogDirectory::is_paused),
];

fn encode_directory_flags(broker: &Broker, encoder: &mut DescriptorEncoder<'_>) -> Result<(), Error> {
    for (name, help, read) in DIRECTORY_FLAGS {
        let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
        for directory in broker.partitions.directories() {
            let label = DirectoryLabel(directory.path().display().to_string());
            ConstGauge::new(i64::from(read(directory))).encode(family.encode_family(&label)?)?;
        }
    }
    Ok(())
}

const DISKS: [DiskMetric; 3] = [
    ("ottla_disk_available_bytes", "Bytes available on the file system", FileSystem::available),
    (
        "ottla_disk_reserve_bytes",
        "Bytes reserved on the file system that producers cannot use",
        FileSystem::reserve,
    ),
    ("ottla_disk_full", "1 while produce requests are rejected because the disk is full", |disk| {
        i64::from(disk.is_low())
    }),
];

fn encode_disks(broker: &Broker, encoder: &mut DescriptorEncoder<'_>) -> Result<(), Error> {
    for (name, help, read) in DISKS {
        let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
        for directory in broker.partitions.directories().iter().filter(|directory| !directory.is_offline()) {
            let label = DirectoryLabel(directory.path().display().to_string());
            ConstGauge::new(read(directory.file_system())).encode(family.encode_family(&label)?)?;
        }
    }
    Ok(())
}

/// A metric of a log: its name, its help text, and how to read it.
type LogMetric = (&'static str, &'static str, fn(&crate::partition::Partition) -> i64);

const LOG_METRICS: [LogMetric; 5] = [
    ("kafka_log_log_size", "Size of the partition's log in bytes", |partition| {
        i64::try_from(partition.size()).unwrap_or(i64::MAX)
    }),
    ("kafka_log_log_numlogsegments", "Number of segments in the partition's log", |partition| {
        gauge_value(partition.segment_count())
    }),
    ("kafka_log_log_logstartoffset", "Log start offset of the partition", |partition| {
        partition.log_start_offset().0
    }),
    ("kafka_log_log_logendoffset", "Log end offset of the partition", |partition| {
        partition.log_end_offset().0
    }),
    (
        "kafka_cluster_partition_laststableoffsetlag",
        "Records between the last stable offset and the high watermark",
        |partition| {
            // Read the high watermark first. If the last stable offset passes it in the meantime, the lag is
            // 0.
            let high_watermark = partition.high_watermark();
            partition.reader().map_or(0, |log| (high_watermark.0 - log.last_stable_offset().0).max(0))
        },
    ),
];

/// Metrics that only the leader reports, named as in kafka_exporter.
const LEADER_METRICS: [LogMetric; 2] = [
    (
        "kafka_topic_partition_current_offset",
        "High watermark: the offset up to which consumers can read",
        |partition| partition.high_watermark().0,
    ),
    ("kafka_topic_partition_oldest_offset", "First offset that consumers can read", |partition| {
        partition.log_start_offset().0
    }),
];

fn encode_logs(broker: &Broker, encoder: &mut DescriptorEncoder<'_>) -> Result<(), Error> {
    let all = broker.partitions.all();
    let leader_partitions: Vec<_> =
        all.iter().filter(|partition| partition.leadership().is_leader).cloned().collect();

    let metrics = LOG_METRICS.iter().map(|metric| (metric, &all));
    for ((name, help, read), partitions) in
        metrics.chain(LEADER_METRICS.iter().map(|metric| (metric, &leader_partitions)))
    {
        let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
        for partition in partitions {
            let id = partition.name();
            let label = PartitionLabel { topic: id.topic.to_string(), partition: id.partition };
            ConstGauge::new(read(partition)).encode(family.encode_family(&label)?)?;
        }
    }
    Ok(())
}

/// Omits partitions without failed reads.
fn encode_failed_reads(broker: &Broker, encoder: &mut DescriptorEncoder<'_>) -> Result<(), Error> {
    let name = "ottla_log_failed_reads";
    let help = "Log reads that failed because of corrupt or missing records or an I/O error";
    let mut family = encoder.encode_descriptor(name, help, None, MetricType::Counter)?;
    for partition in broker.partitions.all().iter().filter(|partition| partition.failed_reads() > 0) {
        let id = partition.name();
        let label = PartitionLabel { topic: id.topic.to_string(), partition: id.partition };
        ConstCounter::new(partition.failed_reads()).encode(family.encode_family(&label)?)?;
    }
    Ok(())
}

pub(super) fn gauge_value(count: usize) -> i64 {
    i64::try_from(count).unwrap_or(i64::MAX)
}
