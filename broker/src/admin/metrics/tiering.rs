//! Tiered storage metrics, reported only if tiered storage is enabled.

use std::collections::BTreeMap;
use std::fmt::Error;
use std::sync::Weak;

use ottla_wire::Str;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;

use crate::tiering::{LeaderStats, TieredStorage, TieringCounter, TopicStats};

const COUNTERS: [(&str, &str, TieringCounter); 10] = [
    ("remotecopybytes", "Bytes uploaded to tiered storage", TieringCounter::CopyBytes),
    ("remotecopyrequests", "Segment uploads that were started", TieringCounter::CopyRequests),
    ("remotecopyerrors", "Segment uploads that failed", TieringCounter::CopyErrors),
    ("remotefetchbytes", "Bytes read from tiered storage for consumers", TieringCounter::FetchBytes),
    ("remotefetchrequests", "Reads from tiered storage", TieringCounter::FetchRequests),
    ("remotefetcherrors", "Reads from tiered storage that failed", TieringCounter::FetchErrors),
    ("remotedeleterequests", "Remote segments whose deletion was attempted", TieringCounter::DeleteRequests),
    ("remotedeleteerrors", "Deletions of remote segments that failed", TieringCounter::DeleteErrors),
    (
        "buildremotelogauxstaterequests",
        "Follower bootstraps from tiered storage",
        TieringCounter::BootstrapRequests,
    ),
    ("buildremotelogauxstateerrors", "Follower bootstraps that failed", TieringCounter::BootstrapErrors),
];

type LeaderGauge = (&'static str, &'static str, fn(&LeaderStats) -> u64);

const GAUGES: [LeaderGauge; 6] = [
    ("remotecopylagsegments", "Closed segments that this leader has not uploaded", |stats| stats.copy_lag.0),
    ("remotecopylagbytes", "Bytes of closed segments that this leader has not uploaded", |stats| {
        stats.copy_lag.1
    }),
    ("remotedeletelagsegments", "Remote segments that this leader has yet to delete", |stats| {
        stats.delete_lag.0
    }),
    ("remotedeletelagbytes", "Remote bytes that this leader has yet to delete", |stats| stats.delete_lag.1),
    ("remotelogmetadatacount", "Remote segments of the partitions that this broker leads", |stats| {
        stats.remote.0
    }),
    ("remotelogsizebytes", "Remote bytes of the partitions that this broker leads", |stats| stats.remote.1),
];

const PARTITION_GAUGES: [LeaderGauge; 2] = [
    (
        "kafka_log_remote_remotelogmanager_retentionsizeinpercent",
        "Total size of a tiered partition in percent of retention.bytes, or 0 without that limit",
        |stats| stats.retention_percent,
    ),
    (
        "kafka_log_remote_remotelogmanager_localretentionsizeinpercent",
        "Local size of a tiered partition in percent of local.retention.bytes, or 0 without that limit",
        |stats| stats.local_retention_percent,
    ),
];

/// Reads a broker's tiered storage.
#[derive(Debug)]
pub struct TieringCollector(pub Weak<TieredStorage>);

impl Collector for TieringCollector {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), Error> {
        let Some(storage) = self.0.upgrade() else { return Ok(()) };
        let topics = storage.topic_stats();

        for (name, help, counter) in COUNTERS {
            let name = topic_metric(name);
            let mut family = encoder.encode_descriptor(&name, help, None, MetricType::Counter)?;
            for (topic, stats) in &topics {
                ConstCounter::new(stats.count(counter))
                    .encode(family.encode_family(&[("topic", &**topic)])?)?;
            }
        }

        for (name, help, value) in GAUGES {
            let name = topic_metric(name);
            let mut family = encoder.encode_descriptor(&name, help, None, MetricType::Gauge)?;
            for (topic, stats) in &topics {
                let sum: u64 = stats.partitions.values().map(value).sum();
                ConstGauge::new(sum).encode(family.encode_family(&[("topic", &**topic)])?)?;
            }
        }

        encode_blocked_bytes(&mut encoder, &topics)?;
        for (name, help, value) in PARTITION_GAUGES {
            let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
            for (topic, stats) in &topics {
                for (index, stats) in &stats.partitions {
                    let labels = [("topic", &**topic), ("partition", &index.to_string())];
                    ConstGauge::new(value(stats)).encode(family.encode_family(&labels)?)?;
                }
            }
        }

        for (name, help, value) in broker_gauges(&storage) {
            ConstGauge::new(value as u64).encode(encoder.encode_descriptor(
                name,
                help,
                None,
                MetricType::Gauge,
            )?)?;
        }
        Ok(())
    }
}

fn encode_blocked_bytes(
    encoder: &mut DescriptorEncoder<'_>,
    topics: &BTreeMap<Str, TopicStats>,
) -> Result<(), Error> {
    let help = "Local bytes that followers must keep because they cannot confirm their upload";
    let mut family =
        encoder.encode_descriptor("ottla_remote_follower_blocked_bytes", help, None, MetricType::Gauge)?;
    for (topic, stats) in topics {
        ConstGauge::new(stats.blocked_bytes).encode(family.encode_family(&[("topic", &**topic)])?)?;
    }
    Ok(())
}

fn topic_metric(name: &str) -> String {
    format!("kafka_server_brokertopicmetrics_{name}")
}

fn broker_gauges(storage: &TieredStorage) -> [(&'static str, &'static str, usize); 5] {
    [
        (
            "ottla_remote_store_reachable",
            "1 if the object store passed the last check, and no upload or deletion is failing",
            storage.is_reachable().into(),
        ),
        (
            "ottla_remote_store_fenced",
            "1 if the object store's prefix is not this cluster's, or the other brokers see another store",
            storage.is_fenced().into(),
        ),
        (
            "ottla_remote_store_proven",
            "1 if the brokers have proven that they see the same object store; otherwise local segments stay",
            storage.check_shared().is_ok().into(),
        ),
        (
            "ottla_remote_cache_bytes",
            "Memory that holds downloads from tiered storage",
            storage.cached_bytes(),
        ),
        (
            "ottla_remote_pending_reads",
            "Reads from tiered storage that are running or queued",
            storage.pending_reads(),
        ),
    ]
}
