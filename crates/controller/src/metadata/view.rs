//! The input of decisions about partitions: a metadata image and the configuration of its topics.

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_config::{BrokerLayers, Config, topic_value};
use ottla_quorum::image::{BrokerImage, PartitionImage, TopicImage, directory_id};
use ottla_quorum::{MetadataImage, MetadataVersion};
use ottla_wire::{ErrorCode, Str, Uuid};

use super::leader_preference::BrokerUptimes;
use crate::ControllerError;

/// A metadata image, together with the broker configs that provide the topic defaults.
pub(crate) struct MetadataView<'a> {
    pub(crate) image: &'a MetadataImage,
    pub(crate) config: &'a Config,
    broker: Arc<BTreeMap<Str, Str>>,
    cluster: Arc<BTreeMap<Str, Str>>,
    /// Used to prefer leaders that clients have already reconnected to.
    pub(crate) uptimes: BrokerUptimes,
}

/// The topic configs that affect leader elections.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ElectionConfig {
    /// `min.insync.replicas`. For a partition with fewer replicas, see `effective_min_isr`.
    pub(crate) min_isr: usize,
    /// `unclean.leader.election.enable`.
    pub(crate) unclean: bool,
}

impl<'a> MetadataView<'a> {
    /// As in Kafka, topic defaults come from the controller node's own `config`.
    pub(crate) fn new(image: &'a MetadataImage, config: &'a Config) -> Self {
        let broker = image.configs.broker(config.node_id);
        let cluster = image.configs.default_broker();
        Self { image, config, broker, cluster, uptimes: BrokerUptimes::default() }
    }

    /// Sets the broker uptimes. Without them, clients are assumed to be connected to every broker.
    pub(crate) fn with_uptimes(self, uptimes: BrokerUptimes) -> Self {
        Self { uptimes, ..self }
    }

    /// A view of a newer image, with the same static config and uptimes.
    pub(crate) fn with_image<'b>(&self, image: &'b MetadataImage) -> MetadataView<'b>
    where
        'a: 'b,
    {
        MetadataView::new(image, self.config).with_uptimes(self.uptimes.clone())
    }

    /// The finalized `metadata.version`.
    pub(crate) fn metadata_version(&self) -> MetadataVersion {
        self.image.metadata_version().unwrap_or(MetadataVersion::LATEST)
    }

    /// Whether eligible leader replicas are enabled (KIP-966).
    pub(crate) fn is_elr_enabled(&self) -> bool {
        self.image.features.is_elr_enabled()
    }

    /// The topic's effective election configs.
    pub(crate) fn election_config(&self, topic: &TopicImage) -> ElectionConfig {
        let overrides = self.image.configs.topic(&topic.name);
        let layers = BrokerLayers {
            broker: &*self.broker,
            cluster: &*self.cluster,
            static_settings: &self.config.settings,
        };
        let value = |key| topic_value(key, &layers, &*overrides);

        let min_isr = value("min.insync.replicas").and_then(|text| text.trim().parse().ok()).unwrap_or(1);
        let unclean = value("unclean.leader.election.enable")
            .is_some_and(|text| text.trim().eq_ignore_ascii_case("true"));
        ElectionConfig { min_isr, unclean }
    }

    /// The broker's registration, if it has this epoch.
    ///
    /// # Errors
    /// `STALE_BROKER_EPOCH`, also if the broker is not registered.
    pub(crate) fn broker_with_epoch(&self, id: i32, epoch: i64) -> Result<&'a BrokerImage, ControllerError> {
        let broker = self.image.broker(id).filter(|broker| broker.epoch == epoch);
        broker.map(|broker| &**broker).ok_or(ControllerError::Rejected(ErrorCode::StaleBrokerEpoch))
    }

    /// Whether the log directory with the broker's replica of the partition is online.
    pub(crate) fn is_replica_online(&self, broker: i32, partition: &PartitionImage) -> bool {
        let registered = self.image.broker(broker);
        registered
            .zip(partition.directory_of(broker))
            .is_some_and(|(broker, directory)| broker.has_online_dir(directory))
    }

    /// See [`default_directory`].
    pub(crate) fn default_directory(&self, broker: i32) -> Uuid {
        default_directory(self.image, broker)
    }
}

/// The log directory for a new replica, if the broker has only one. A broker with several assigns the
/// directory itself.
pub(crate) fn default_directory(image: &MetadataImage, broker: i32) -> Uuid {
    match image.broker(broker).map(|broker| broker.log_dirs.as_slice()) {
        Some([only]) => *only,
        Some([]) => directory_id::MIGRATING,
        _ => directory_id::UNASSIGNED,
    }
}
