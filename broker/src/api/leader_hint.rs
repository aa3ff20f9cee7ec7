//! Adds a partition's current leader to a response, which saves the client a Metadata request (KIP-951).

use std::collections::BTreeMap;

use ottla_quorum::image::MetadataImage;
use ottla_wire::Str;

use crate::config::ListenerName;

/// A broker that a hint points to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HintedNode {
    /// Advertised host.
    pub host: Str,
    /// Advertised port.
    pub port: i32,
    /// Its rack.
    pub rack: Option<Str>,
}

/// Collects the hints for one response.
#[derive(Debug)]
pub struct LeaderHints<'a> {
    image: &'a MetadataImage,
    listener: &'a ListenerName,
    nodes: BTreeMap<i32, HintedNode>,
}

impl<'a> LeaderHints<'a> {
    /// Hints from `image` for clients of `listener`.
    pub fn new(image: &'a MetadataImage, listener: &'a ListenerName) -> Self {
        Self { image, listener, nodes: BTreeMap::new() }
    }

    /// The partition's leader and leader epoch; (-1, -1) if they are unknown. Adds the leader to the nodes of
    /// the response.
    pub fn leader(&mut self, topic: &str, partition: i32) -> (i32, i32) {
        let Some(state) = self.image.partition(topic, partition) else { return (-1, -1) };
        if let Some(broker) = self.image.broker(state.leader)
            && let Some(endpoint) = broker.endpoint(self.listener.as_str())
        {
            let host = endpoint.host.clone();
            let port = i32::from(endpoint.port);
            self.nodes.insert(broker.id, HintedNode { host, port, rack: broker.rack.clone() });
        }

        (state.leader, state.leader_epoch)
    }

    /// The brokers that the hints point to.
    pub fn into_nodes(self) -> impl Iterator<Item = (i32, HintedNode)> {
        self.nodes.into_iter()
    }
}
