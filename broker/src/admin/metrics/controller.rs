//! Cluster metrics, reported by active and standby controllers (`ControllerMetadataMetrics`).

use std::fmt::Error;
use std::sync::Arc;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;

use super::broker::{GaugeSample, gauge_value};
use crate::broker::NodeContext;

/// Collects metrics from a controller's latest committed metadata.
#[derive(Debug)]
pub struct ControllerCollector(pub Arc<NodeContext>);

impl Collector for ControllerCollector {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), Error> {
        for (name, help, value) in metadata(&self.0) {
            let family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
            ConstGauge::new(value).encode(family)?;
        }

        let name = "kafka_controller_controllerstats_uncleanleaderelections";
        let help = "Unclean leader elections, which can lose records; every running controller counts each";
        let family = encoder.encode_descriptor(name, help, None, MetricType::Counter)?;
        ConstCounter::new(self.0.controller.metrics().quorum.unclean_elections).encode(family)
    }
}

fn metadata(node: &NodeContext) -> Vec<GaugeSample> {
    let image = node.controller.image();
    let brokers = |fenced: bool| {
        gauge_value(image.cluster.brokers.values().filter(|broker| broker.fenced == fenced).count())
    };
    let partitions = || image.topics.iter().flat_map(|topic| topic.partitions.values());
    let has_other_leader = |leader: i32, replicas: &[i32]| replicas.first() != Some(&leader);

    vec![
        (
            "kafka_controller_kafkacontroller_activecontrollercount",
            "1 on the active controller, 0 on the others",
            i64::from(node.controller.is_active()),
        ),
        ("kafka_controller_kafkacontroller_activebrokercount", "Brokers that are not fenced", brokers(false)),
        ("kafka_controller_kafkacontroller_fencedbrokercount", "Fenced brokers", brokers(true)),
        ("kafka_controller_kafkacontroller_globaltopiccount", "Topics", gauge_value(image.topics.len())),
        (
            "kafka_controller_kafkacontroller_globalpartitioncount",
            "Partitions",
            gauge_value(partitions().count()),
        ),
        (
            "kafka_controller_kafkacontroller_offlinepartitionscount",
            "Partitions without a leader",
            gauge_value(partitions().filter(|partition| partition.leader < 0).count()),
        ),
        (
            "kafka_controller_kafkacontroller_preferredreplicaimbalancecount",
            "Partitions that are not led by their preferred replica",
            gauge_value(
                partitions()
                    .filter(|partition| has_other_leader(partition.leader, &partition.replicas))
                    .count(),
            ),
        ),
        (
            "kafka_controller_kafkacontroller_lastappliedrecordoffset",
            "Offset of the last metadata record that this controller applied",
            image.offset(),
        ),
    ]
}
