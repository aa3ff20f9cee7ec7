//! The object store as brokers see it. It has no objects, only a location that has been uploaded to.

use super::{Kafka, Node};
use crate::{cluster::spec::tiering::INTERNAL_TOPICS, metadata};
use ottla_client::admin::{StoreState, TieringReport};
use ottla_quorum::image::ConfigResource;
use ottla_store::StoreConfig;
use ottla_testkit::Rng;

#[derive(Default)]
pub struct ObjectStore {
    pub is_down: bool,
    /// The secret access key that it accepts.
    pub key: String,
    /// Set if another cluster owns the bucket prefix: the number of its ownership record.
    pub foreign_owner: Option<u64>,
    /// Where the segments of the tiered topics are.
    pub uploaded_to: Option<String>,
}

impl Node {
    /// Reads the store's properties with the broker's own parser.
    pub fn store_location(&self) -> Option<String> {
        let config = &self.config.remote_storage;
        config.is_enabled.then(|| StoreConfig::parse(&config.store).unwrap().location())
    }
}

impl Kafka {
    pub fn store_report(&self, node: &Node) -> TieringReport {
        let store = &self.object_store;
        let state = match store.foreign_owner {
            _ if !node.config.remote_storage.is_enabled => StoreState::Off,
            _ if self.image.topics.by_name(INTERNAL_TOPICS[0]).is_none() => StoreState::Checking,
            _ if store.is_down || node.store_key.as_ref() != Some(&store.key) => StoreState::Unreachable,
            Some(_) => StoreState::Fenced,
            None => StoreState::Ready,
        };

        let message = format!("{state:?}");
        let remote_bytes = store.uploaded_to.is_some().into();
        TieringReport { state, message, remote_bytes, takeover: store.foreign_owner, ..Default::default() }
    }

    /// Whether the active controller accepts `remote.storage.enable=true`.
    pub(super) fn allows_tiering(&self) -> bool {
        self.leader
            .and_then(|id| self.nodes.get(&id))
            .is_some_and(|node| node.config.remote_storage.is_enabled)
    }

    pub(super) fn run_tiering(&mut self, rng: &mut Rng) {
        let enabled = self
            .serving_brokers()
            .map(|id| &self.nodes[&id])
            .find(|node| node.config.remote_storage.is_enabled);
        let Some(node) = enabled else { return };
        let config = &node.config.remote_storage;
        let replicas = config.metadata_replication_factor.try_into().ok();
        let min_isr = config.metadata_min_isr;

        // During the rolling restart that enables tiering, a node may still start without it.
        let is_rolled_out = self.nodes.len() == self.image.cluster.brokers.len()
            && self.nodes.values().all(|node| self.store_report(node).state == StoreState::Ready);
        if metadata::tiered_topics(&self.image).next().is_none() {
            self.object_store.uploaded_to = None;
        } else if is_rolled_out && self.object_store.uploaded_to.is_none() {
            self.object_store.uploaded_to = node.store_location();
        }

        let takeover = self
            .image
            .configs
            .default_broker()
            .get("ottla.remote.takeover")
            .map(|value| value.parse().unwrap());
        self.object_store.foreign_owner.take_if(|number| Some(*number) == takeover);

        for name in INTERNAL_TOPICS {
            if self.create_topic(name, 1, replicas, rng).is_ok() {
                self.configure(
                    &ConfigResource::topic(name.into()),
                    "min.insync.replicas",
                    Some(min_isr.to_string().into()),
                );
            }
        }
    }
}
