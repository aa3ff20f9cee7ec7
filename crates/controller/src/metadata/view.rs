//! The input of decisions about partitions: a metadata image and the configuration of its topics.

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_config::{BrokerLayers, Config, topic_value};
use ottla_quorum::image::{BrokerImage, PartitionImage, TopicImage, directory_id};
use ottla_quorum::{MetadataImage, MetadataVersion};
use ottla_wire::{ErrorCode, Str, Uuid};

use super::leader_preference::ServingTimes;
use crate::ControllerError;

/// A metadata image, together with the broker configs that provide the topic defaults.
pub(crate) struct View<'a> {
    pub(crate) image: &'a MetadataImage,
    config: &'a Config,
    broker: Arc<BTreeMap<Str, Str>>,
    cluster: Arc<BTreeMap<Str, Str>>,
    /// Used to prefer leaders that clients have already reconnected to.
    pub(crate) service: ServingTimes,
}

/// The topic configs that affect leader elections.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Rules {
    /// `min.insync.replicas`. For a partition with fewer replicas, see `effective_min_isr`.
    pub(crate) min_isr: usize,
    /// `unclean.leader.election.enable`.
    pub(crate) unclean: bool,
}

impl<'a> View<'a> {
    /// As in Kafka, topic defaults come from the controller node's own `config`.
    pub(crate) fn new(image: &'a MetadataImage, config: &'a Config) -> Self {
        let broker = image.configs.broker(config.node_id);
        let cluster = image.configs.default_broker();
        Self { image, config, broker, cluster, service: ServingTimes::default() }
    }

    /// Sets the broker uptimes. Without them, clients are assumed to be connected to every broker.
    pub(crate) fn served(self, uptimes: ServingTimes) -> Self {
        Self { service: uptimes, ..self }
    }

    /// A view of a newer image, with the same static config and uptimes.
    pub(crate) fn over<'b>(&self, image: &'b MetadataImage) -> View<'b>
    where
        'a: 'b,
    {
        View::new(image, self.config).served(self.service.clone())
    }

    /// The finalized `metadata.version`.
    pub(crate) fn level(&self) -> MetadataVersion {
        self.image.metadata_version().unwrap_or(MetadataVersion::LATEST)
    }

    /// Whether eligible leader replicas are enabled (KIP-966).
    pub(crate) fn keeps_elr(&self) -> bool {
        self.image.features.keeps_eligible_leader_replicas()
    }

    /// The topic's effective election configs.
    pub(crate) fn rules(&self, topic: &TopicImage) -> Rules {
        let overrides = self.image.configs.topic(&topic.name);
        let layers =
            BrokerLayers { broker: &*self.broker, cluster: &*self.cluster, fixed: &self.config.settings };
        let value = |key| topic_value(key, &layers, &*overrides);

        let min_isr = value("min.insync.replicas").and_then(|text| text.trim().parse().ok()).unwrap_or(1);
        let unclean = value("unclean.leader.election.enable")
            .is_some_and(|text| text.trim().eq_ignore_ascii_case("true"));
        Rules { min_isr, unclean }
    }

    /// The broker's registration, if it has this epoch.
    ///
    /// # Errors
    /// `STALE_BROKER_EPOCH`, also if the broker is not registered.
    pub(crate) fn broker_at(&self, id: i32, epoch: i64) -> Result<&'a BrokerImage, ControllerError> {
        let broker = self.image.broker(id).filter(|broker| broker.epoch == epoch);
        broker.map(|broker| &**broker).ok_or(ControllerError::Refused(ErrorCode::StaleBrokerEpoch))
    }

    /// Whether the log directory with the broker's replica of the partition is online.
    pub(crate) fn has_log(&self, broker: i32, partition: &PartitionImage) -> bool {
        let registered = self.image.broker(broker);
        registered
            .zip(partition.directory_of(broker))
            .is_some_and(|(broker, directory)| broker.has_online(directory))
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
