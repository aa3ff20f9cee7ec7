//! The input of decisions about partitions: a metadata image and the configuration of its topics.

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_config::{BrokerLayers, Config, topic_value};
use ottla_quorum::image::{BrokerImage, PartitionImage, TopicImage, directory_id};
use ottla_quorum::{MetadataImage, MetadataVersion};
use ottla_wire::{ErrorCode, Str, Uuid};

use super::leader_preference::ServingTimes;
use crate::ControllerError;

/// An image, and the configs from which topics take their defaults.
pub(crate) struct View<'a> {
    /// The image on which decisions are based.
    pub(crate) image: &'a MetadataImage,
    config: &'a Config,
    broker: Arc<BTreeMap<Str, Str>>,
    cluster: Arc<BTreeMap<Str, Str>>,
    /// How long the brokers have served, so whether clients have found them.
    pub(crate) service: ServingTimes,
}

/// The configs of a topic that concern its leaders.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Rules {
    /// `min.insync.replicas`. For a partition with fewer replicas, see `effective_min_isr`.
    pub(crate) min_isr: usize,
    /// `unclean.leader.election.enable`.
    pub(crate) unclean: bool,
}

impl<'a> View<'a> {
    /// The defaults are those of the node with this `config`, as in Kafka.
    pub(crate) fn new(image: &'a MetadataImage, config: &'a Config) -> Self {
        let broker = image.configs.broker(config.node_id);
        let cluster = image.configs.default_broker();
        Self { image, config, broker, cluster, service: ServingTimes::default() }
    }

    /// The same view, with how long the brokers have served. Otherwise all of them count as found by clients.
    pub(crate) fn served(self, service: ServingTimes) -> Self {
        Self { service, ..self }
    }

    /// The same configs over a later image.
    pub(crate) fn over<'b>(&self, image: &'b MetadataImage) -> View<'b>
    where
        'a: 'b,
    {
        View::new(image, self.config).served(self.service.clone())
    }

    /// Finalised level of `metadata.version`.
    pub(crate) fn level(&self) -> MetadataVersion {
        self.image.metadata_version().unwrap_or(MetadataVersion::LATEST)
    }

    /// Whether eligible leader replicas are kept (KIP-966).
    pub(crate) fn keeps_elr(&self) -> bool {
        self.image.features.keeps_eligible_leader_replicas()
    }

    /// The configs that hold for the topic's partitions.
    pub(crate) fn rules(&self, topic: &TopicImage) -> Rules {
        let own = self.image.configs.topic(&topic.name);
        let layers =
            BrokerLayers { broker: &*self.broker, cluster: &*self.cluster, fixed: &self.config.settings };
        let value = |key| topic_value(key, &layers, &*own);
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

/// The log directory of a new replica: the broker's only one. A broker with several chooses by itself.
pub(crate) fn default_directory(image: &MetadataImage, broker: i32) -> Uuid {
    match image.broker(broker).map(|broker| broker.log_dirs.as_slice()) {
        Some([only]) => *only,
        Some([]) => directory_id::MIGRATING,
        _ => directory_id::UNASSIGNED,
    }
}
