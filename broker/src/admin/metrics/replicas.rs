//! The replicas and ISR of each partition, named as in Kafka and in kafka_exporter. One broker reports each
//! series, so that sums over the cluster are correct and followers add no series.

use std::fmt::Error;
use std::sync::{Arc, Weak};

use ottla_quorum::image::{MetadataImage, NO_LEADER, PartitionImage};
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::gauge::ConstGauge;

use super::broker::{PartitionLabel, gauge_value};
use crate::broker::Broker;
use crate::partition::Leadership;

/// Without a limit, an outage would make one surviving broker hold the whole cluster's series in memory.
const MAX_OFFLINE_PARTITIONS: usize = 10_000;

/// Collects a broker's share of the cluster's topics and partitions, or nothing once the broker is dropped.
#[derive(Debug)]
pub struct ReplicaCollector(pub Weak<Broker>);

/// A gauge of a partition: its name, its help text, and how to read it.
type PartitionGauge<T> = (&'static str, &'static str, fn(&T) -> i64);

const LEADER_GAUGES: [PartitionGauge<Leadership>; 3] = [
    ("kafka_cluster_partition_replicascount", "Replicas of a partition that this broker leads", |state| {
        gauge_value(state.replication_factor())
    }),
    ("kafka_cluster_partition_atminisr", "1 if the ISR size equals min.insync.replicas", |state| {
        i64::from(state.isr.len() == state.effective_min_isr())
    }),
    ("kafka_cluster_partition_underminisr", "1 if the ISR is smaller than min.insync.replicas", |state| {
        i64::from(state.isr.len() < state.effective_min_isr())
    }),
];

const METADATA_GAUGES: [PartitionGauge<PartitionImage>; 4] = [
    ("kafka_topic_partition_replicas", "Replicas of the partition", |state| {
        gauge_value(state.replicas.len())
    }),
    ("kafka_topic_partition_in_sync_replica", "In-sync replicas of the partition", |state| {
        gauge_value(state.isr.len())
    }),
    ("kafka_topic_partition_under_replicated_partition", "1 if a replica is out of sync", |state| {
        i64::from(state.isr.len() < state.replicas.len())
    }),
    ("kafka_topic_partition_leader_is_preferred", "1 if the preferred replica is the leader", |state| {
        i64::from(state.preferred_leader() == Some(state.leader))
    }),
];

impl Collector for ReplicaCollector {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), Error> {
        let Some(broker) = self.0.upgrade() else { return Ok(()) };
        let image = broker.image();

        // Offline partitions must stay in the totals, so the first unfenced broker reports them.
        let id = broker.config.node_id;
        let first = image.cluster.brokers.values().find(|broker| !broker.fenced).map(|broker| broker.id);
        let is_reported =
            |state: &PartitionImage| state.leader == id || (state.leader == NO_LEADER && first == Some(id));

        encode_leaders(&broker, &mut encoder)?;
        encode_gauges(&METADATA_GAUGES, &reported_partitions(&image, is_reported), &mut encoder)?;
        encode_topics(&image, is_reported, &mut encoder)?;
        encode_broker_info(&broker, &image, &mut encoder)
    }
}

fn encode_leaders(broker: &Broker, encoder: &mut DescriptorEncoder<'_>) -> Result<(), Error> {
    let mut leaders = Vec::new();
    for partition in broker.partitions.all() {
        let state = partition.leadership();
        if state.is_leader {
            let id = partition.name();
            leaders.push((PartitionLabel { topic: id.topic.to_string(), partition: id.partition }, state));
        }
    }

    encode_gauges(&LEADER_GAUGES, &leaders, encoder)
}

fn reported_partitions(
    image: &MetadataImage,
    is_reported: impl Fn(&PartitionImage) -> bool,
) -> Vec<(PartitionLabel, &Arc<PartitionImage>)> {
    let mut partitions = Vec::new();
    let mut offline = 0;
    for topic in image.topics.iter() {
        for (&partition, state) in topic.partitions.iter().filter(|(_, state)| is_reported(state)) {
            let is_offline = state.leader == NO_LEADER;
            offline += usize::from(is_offline);
            if !is_offline || offline <= MAX_OFFLINE_PARTITIONS {
                partitions.push((PartitionLabel { topic: topic.name.to_string(), partition }, state));
            }
        }
    }
    partitions
}

fn encode_gauges<T>(
    gauges: &[PartitionGauge<T>],
    partitions: &[(PartitionLabel, impl AsRef<T>)],
    encoder: &mut DescriptorEncoder<'_>,
) -> Result<(), Error> {
    for (name, help, read) in gauges {
        let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
        for (label, state) in partitions {
            ConstGauge::new(read(state.as_ref())).encode(family.encode_family(label)?)?;
        }
    }
    Ok(())
}

/// A topic is reported along with its first partition.
fn encode_topics(
    image: &MetadataImage,
    is_reported: impl Fn(&PartitionImage) -> bool,
    encoder: &mut DescriptorEncoder<'_>,
) -> Result<(), Error> {
    let name = "kafka_topic_partitions";
    let help = "Partitions of the topic";
    let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
    for topic in image.topics.iter() {
        if topic.partitions.first_key_value().is_some_and(|(_, state)| is_reported(state)) {
            let label = [("topic", topic.name.to_string())];
            ConstGauge::new(gauge_value(topic.partitions.len())).encode(family.encode_family(&label)?)?;
        }
    }
    Ok(())
}

fn encode_broker_info(
    broker: &Broker,
    image: &MetadataImage,
    encoder: &mut DescriptorEncoder<'_>,
) -> Result<(), Error> {
    let id = broker.config.node_id;
    let listener = broker.config.inter_broker_listener_name.as_str();
    let registration = image.cluster.brokers.get(&id).filter(|broker| !broker.fenced);
    let Some(endpoint) = registration.and_then(|broker| broker.endpoint(listener)) else { return Ok(()) };

    let name = "kafka_broker_info";
    let help = "1 for an unfenced broker, with the address of its inter-broker listener";
    let labels = [("id", id.to_string()), ("address", ottla_client::address(&endpoint.host, endpoint.port))];
    let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
    ConstGauge::new(1_i64).encode(family.encode_family(&labels)?)
}

#[cfg(test)]
mod tests {
    use ottla_quorum::MetadataRecord;
    use ottla_wire::records::metadata::{PartitionRecord, TopicRecord};

    use super::*;

    #[test]
    fn only_offline_partitions_are_limited() {
        let mut image = MetadataImage::default();
        let topic = TopicRecord { name: "t".into(), ..Default::default() };
        image.apply(&MetadataRecord::Topic(topic)).unwrap();
        for partition_id in 0..24_000 {
            let leader = if partition_id < 12_000 { NO_LEADER } else { 1 };
            let record = PartitionRecord { partition_id, leader, replicas: vec![1], ..Default::default() };
            image.apply(&MetadataRecord::Partition(record)).unwrap();
        }

        let reported = reported_partitions(&image, |_| true);
        let count = |leader: i32| reported.iter().filter(|(_, state)| state.leader == leader).count();
        assert_eq!((count(NO_LEADER), count(1)), (MAX_OFFLINE_PARTITIONS, 12_000));
    }
}
