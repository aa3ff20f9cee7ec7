//! Metrics of the metadata quorum (KIP-595). As in Kafka, brokers report them too, as observers.

use std::fmt::Error;

use ottla_controller::{ControllerHandle, Leadership, RaftMetrics};
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;

use super::broker::GaugeSample;

/// Collects the metrics of a node's metadata log and its connections to the quorum.
#[derive(Debug)]
pub struct QuorumCollector(pub ControllerHandle);

impl Collector for QuorumCollector {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), Error> {
        let metrics = self.0.metrics();
        let leader = self.0.watch_leadership().borrow().clone();

        for (name, help, value) in gauges(&metrics, &leader) {
            ConstGauge::new(value).encode(encoder.encode_descriptor(
                name,
                help,
                None,
                MetricType::Gauge,
            )?)?;
        }
        for (name, help, value) in averages(&metrics) {
            ConstGauge::new(value).encode(encoder.encode_descriptor(
                name,
                help,
                None,
                MetricType::Gauge,
            )?)?;
        }
        for (name, help, count) in counters(&metrics) {
            let family = encoder.encode_descriptor(name, help, None, MetricType::Counter)?;
            ConstCounter::new(count).encode(family)?;
        }

        let name = "kafka_server_raftmetrics_current_state";
        let help = "1 for this node's state in the quorum, such as leader, follower or observer";
        let label = [("current_state", metrics.quorum.state)];
        let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
        ConstGauge::new(1_i64).encode(family.encode_family(&label)?)
    }
}

fn gauges(metrics: &RaftMetrics, leader: &Leadership) -> [GaugeSample; 5] {
    [
        (
            "kafka_server_raftmetrics_current_leader",
            "Node ID of the quorum leader, or -1 if unknown",
            i64::from(leader.id.unwrap_or(-1)),
        ),
        (
            "kafka_server_raftmetrics_current_epoch",
            "Current leader epoch of the metadata quorum",
            i64::from(leader.epoch),
        ),
        (
            "kafka_server_raftmetrics_current_vote",
            "Node ID that this node voted for in the current epoch, or -1",
            i64::from(metrics.quorum.voted_for.unwrap_or(-1)),
        ),
        (
            "kafka_server_raftmetrics_high_watermark",
            "High watermark of the metadata log, or -1 if unknown",
            metrics.quorum.high_watermark,
        ),
        (
            "kafka_server_raftmetrics_log_end_offset",
            "End offset of this node's metadata log",
            metrics.quorum.log_end_offset,
        ),
    ]
}

fn averages(metrics: &RaftMetrics) -> [(&'static str, &'static str, f64); 3] {
    [
        (
            "kafka_server_raftmetrics_append_records_rate",
            "Metadata records appended per second as the leader, over the last minute",
            metrics.append_rate,
        ),
        (
            "kafka_server_raftmetrics_fetch_records_rate",
            "Metadata records fetched per second from the leader, over the last minute",
            metrics.fetch_rate,
        ),
        (
            "kafka_server_raftmetrics_commit_latency_avg",
            "Mean milliseconds to commit a metadata write in the last minute, or NaN without one",
            metrics.commit_latency_ms,
        ),
    ]
}

fn counters(metrics: &RaftMetrics) -> [(&'static str, &'static str, u64); 4] {
    let traffic = metrics.traffic;
    [
        ("kafka_server_raftchannelmetrics_request", "Requests sent to quorum nodes", traffic.requests),
        ("kafka_server_raftchannelmetrics_response", "Responses from quorum nodes", traffic.responses),
        (
            "kafka_server_raftchannelmetrics_outgoing_byte",
            "Bytes of requests sent to quorum nodes",
            traffic.sent_bytes,
        ),
        (
            "kafka_server_raftchannelmetrics_incoming_byte",
            "Bytes of responses from quorum nodes",
            traffic.received_bytes,
        ),
    ]
}
