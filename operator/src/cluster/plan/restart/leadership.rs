//! Moves leadership back to a restarted broker before the next one restarts. Otherwise the last broker to
//! restart would lead nothing, because Kafka itself rebalances leaders only every five minutes.

use super::view::NodeView;
use crate::{cluster::spec::ValidatedCluster, metadata};
use jiff::{SignedDuration, Timestamp};
use ottla_quorum::MetadataImage;
use ottla_wire::Str;

/// How long after a broker becomes ready the operator moves leadership back to it. Partitions that catch up
/// later are left to Kafka's own leader rebalancing.
const PREFERRED_LEADER_TIMEOUT: SignedDuration = SignedDuration::from_mins(5);

/// The partitions that need a preferred leader election now. Empty if `auto.leader.rebalance.enable` is
/// false.
pub fn due_elections(
    cluster: &ValidatedCluster,
    views: &[NodeView<'_>],
    image: Option<&MetadataImage>,
    now: Timestamp,
) -> Vec<(Str, i32)> {
    let is_disabled =
        cluster.config.get("auto.leader.rebalance.enable").is_some_and(|value| value == "false");
    let has_restarted = |id: i32| {
        let view = views.iter().find(|v| v.node.id.0 == id);
        view.is_some_and(|v| v.became_ready_within(PREFERRED_LEADER_TIMEOUT, now) && !v.is_newly_ready(now))
    };
    let Some(image) = image.filter(|_| !is_disabled && views.iter().any(|v| has_restarted(v.node.id.0)))
    else {
        return Vec::new();
    };

    let all = image
        .topics
        .iter()
        .flat_map(|topic| topic.partitions.iter().map(move |(i, partition)| (topic, *i, partition)));
    let is_due =
        |partition| metadata::electable_preferred_leader(image, partition).is_some_and(has_restarted);
    all.filter(|(_, _, partition)| is_due(partition))
        .map(|(topic, index, _)| (topic.name.clone(), index))
        .collect()
}
