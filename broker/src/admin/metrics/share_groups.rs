//! The lag of share groups, as `kafka-share-groups --describe` computes it. The share coordinator reports the
//! lag, so groups without members are included.

use std::collections::{BTreeSet, HashMap};
use std::fmt::Error;
use std::sync::Weak;

use futures::future::join_all;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeLabelSet, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::gauge::ConstGauge;
use tokio::runtime::Handle;
use tokio::time::timeout;

use super::groups::{MAX_OFFSETS, SCRAPE_TIMEOUT};
use crate::broker::Broker;

/// Collects the lag of the share partitions that a broker coordinates. Must run on a blocking thread.
#[derive(Debug)]
pub struct ShareGroupLag(pub Weak<Broker>);

#[derive(EncodeLabelSet)]
struct SharePartitionLabel {
    sharegroup: String,
    topic: String,
    partition: i32,
}

impl Collector for ShareGroupLag {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), Error> {
        let (Some(broker), Ok(runtime)) = (self.0.upgrade(), Handle::try_current()) else { return Ok(()) };
        let name = "kafka_sharegroup_lag";
        let help = "Share group lag: records that the group has not finished processing";
        let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
        for (label, lag) in runtime.block_on(lags(&broker)) {
            ConstGauge::new(lag).encode(family.encode_family(&label)?)?;
        }
        Ok(())
    }
}

/// Omits partitions whose coordinator or leader does not respond in time.
async fn lags(broker: &Broker) -> Vec<(SharePartitionLabel, i64)> {
    let results = broker.share_states().read_all(|states, _| states.progress(MAX_OFFSETS));
    let results = join_all(results.into_iter().map(|result| timeout(SCRAPE_TIMEOUT, result))).await;

    let image = broker.image();
    let progress = results.into_iter().flatten().flatten().flatten();
    let rows: Vec<_> = progress
        .take(MAX_OFFSETS)
        .filter_map(|(key, processed)| {
            Some((key.group, (&image.topics.by_id(&key.topic_id)?.name, key.partition), processed))
        })
        .collect();

    let partitions: BTreeSet<_> = rows.iter().map(|(_, partition, _)| *partition).collect();
    let end_offsets = partitions.into_iter().map(async |(topic, index)| {
        Some((
            (topic, index),
            timeout(SCRAPE_TIMEOUT, broker.share_partitions.end_offset(topic, index)).await.ok()?.ok()?,
        ))
    });
    let end_offsets: HashMap<_, _> = join_all(end_offsets).await.into_iter().flatten().collect();

    let lags = rows.into_iter().filter_map(|(group, (topic, partition), processed)| {
        let label =
            SharePartitionLabel { sharegroup: group.to_string(), topic: topic.to_string(), partition };
        Some((label, end_offsets.get(&(topic, partition))?.saturating_sub(processed).max(0)))
    });
    lags.collect()
}
