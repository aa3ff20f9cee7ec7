//! The racks that the brokers have. Without a topology label on the pod, only the broker knows whether it got
//! its rack in time.

use crate::{context::Context, triggers::ClusterKey};
use ottla_api::KafkaCluster;
use std::collections::BTreeMap;

/// The rack of each broker, from the metadata. While that is unavailable, the status has the known racks.
pub fn registered(cluster: &KafkaCluster, context: &Context) -> BTreeMap<i32, Option<String>> {
    let Some(image) = context.metadata.image(&ClusterKey::of(cluster)) else {
        let nodes = cluster.status.iter().flat_map(|status| &status.nodes);
        return nodes.filter(|node| node.rack.is_some()).map(|node| (node.id, node.rack.clone())).collect();
    };

    let brokers = image.cluster.brokers.iter();
    brokers.map(|(id, broker)| (*id, broker.rack.as_ref().map(ToString::to_string))).collect()
}
