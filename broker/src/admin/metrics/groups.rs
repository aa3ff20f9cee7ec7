//! Committed offsets of consumer groups, named as in kafka_exporter. Computing lag requires scraping all
//! brokers: the group coordinator reports the committed offset, and the partition leader reports the high
//! watermark ([`super::broker`]).

use std::fmt::Error;
use std::sync::Weak;
use std::time::Duration;

use futures::future::join_all;
use ottla_coordinators::group::shard::GroupProgress;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeLabelSet, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::gauge::ConstGauge;
use tokio::runtime::Handle;
use tokio::time::timeout;

use super::broker::gauge_value;
use crate::broker::Broker;

/// How long a scrape waits for the groups of one partition of `__consumer_offsets`.
pub(super) const SCRAPE_TIMEOUT: Duration = Duration::from_secs(1);
/// The maximum number of offsets per scrape, since clients can create any number of groups. A group that
/// would exceed the limit is omitted entirely.
pub(super) const MAX_OFFSETS: usize = 20_000;

/// Collects metrics for the groups that a broker coordinates. Encoding must run on a blocking thread.
#[derive(Debug)]
pub struct GroupCollector(pub Weak<Broker>);

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct GroupLabel {
    consumergroup: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct OffsetLabel {
    consumergroup: String,
    topic: String,
    partition: i32,
}

impl Collector for GroupCollector {
    fn encode(&self, encoder: DescriptorEncoder<'_>) -> Result<(), Error> {
        let Some(broker) = self.0.upgrade() else { return Ok(()) };
        encode_groups(group_progress(&broker).0, encoder)
    }
}

/// Returns the groups that this broker coordinates, and whether the list is complete. Shards that are loading
/// or time out are omitted. Blocks the calling thread.
pub fn group_progress(broker: &Broker) -> (Vec<GroupProgress>, bool) {
    let Ok(runtime) = Handle::try_current() else { return (Vec::new(), false) };

    let results = broker.groups.read_all(|shard, _| shard.progress()).into_iter();
    let results =
        runtime.block_on(join_all(results.map(async |result| timeout(SCRAPE_TIMEOUT, result).await)));
    let is_complete = results.iter().all(|result| matches!(result, Ok(Ok(_))));
    (results.into_iter().flatten().flatten().flatten().collect(), is_complete)
}

fn encode_groups(mut groups: Vec<GroupProgress>, mut encoder: DescriptorEncoder<'_>) -> Result<(), Error> {
    let total = groups.len();
    let mut remaining = MAX_OFFSETS;
    groups.retain(|group| {
        let rest = remaining.checked_sub(group.offsets.len().max(1));
        remaining = rest.unwrap_or(remaining);
        rest.is_some()
    });

    let name = "kafka_consumergroup_members";
    let help = "Members of a consumer group";
    let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
    for group in &groups {
        let label = GroupLabel { consumergroup: group.id.to_string() };
        ConstGauge::new(gauge_value(group.members)).encode(family.encode_family(&label)?)?;
    }

    let name = "kafka_consumergroup_current_offset";
    let help = "Offset that a consumer group has committed";
    let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
    for group in &groups {
        for ((topic, partition), offset) in &group.offsets {
            let consumergroup = group.id.to_string();
            let topic = topic.to_string();
            let label = OffsetLabel { consumergroup, topic, partition: *partition };
            ConstGauge::new(*offset).encode(family.encode_family(&label)?)?;
        }
    }

    let name = "ottla_consumergroups_left_out";
    let help = "Consumer groups omitted from the metrics because of the series limit";
    let family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
    ConstGauge::new(gauge_value(total - groups.len())).encode(family)
}
