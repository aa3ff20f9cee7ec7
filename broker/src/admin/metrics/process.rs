//! The process's start time, disk I/O and file descriptors. A value that `/proc` lacks is omitted.

use std::fmt::Error;
use std::fs;

use ottla_common::clock;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::gauge::ConstGauge;

use super::broker::gauge_value;

/// Collects the metrics of this process.
#[derive(Debug)]
pub struct ProcessCollector {
    start_seconds: i64,
}

impl ProcessCollector {
    /// Creates the collector of a node that has just finished starting.
    pub fn started_now() -> Self {
        Self { start_seconds: clock::now().0 / 1000 }
    }
}

impl Collector for ProcessCollector {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), Error> {
        let io = fs::read_to_string("/proc/self/io").unwrap_or_default();

        // Kafka exports the disk totals as gauges, so their names have no suffix.
        for (name, help, value) in [
            (
                "ottla_node_start_timestamp_seconds",
                "Time at which the node finished starting",
                Some(self.start_seconds),
            ),
            (
                "kafka_server_kafkaserver_linux_disk_read_bytes",
                "Total bytes that the process has read from disks, excluding page cache hits",
                io_field(&io, "read_bytes:"),
            ),
            (
                "kafka_server_kafkaserver_linux_disk_write_bytes",
                "Total bytes that the process has caused to be written to disks",
                io_field(&io, "write_bytes:"),
            ),
            ("process_open_fds", "Open file descriptors", open_descriptors()),
        ] {
            let Some(value) = value else { continue };
            ConstGauge::new(value).encode(encoder.encode_descriptor(
                name,
                help,
                None,
                MetricType::Gauge,
            )?)?;
        }
        Ok(())
    }
}

fn io_field(io: &str, prefix: &str) -> Option<i64> {
    io.lines().find_map(|line| line.strip_prefix(prefix))?.trim().parse().ok()
}

fn open_descriptors() -> Option<i64> {
    // The listing includes its own descriptor.
    Some(gauge_value(fs::read_dir("/proc/self/fd").ok()?.count()) - 1)
}
