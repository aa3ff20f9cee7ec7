//! Topic creation and deletion, and partition creation, as pure functions of the metadata image.

mod create;
mod create_partitions;
mod delete;
mod limits;
pub(crate) mod name;
mod placement;
mod replicas;

#[cfg(test)]
mod tests;

pub(crate) use create::create_topics;
pub use create::error_response as create_topics_error;
pub(crate) use create_partitions::create_partitions;
pub use create_partitions::error_response as create_partitions_error;
pub(crate) use delete::delete_topics;
pub use delete::error_response as delete_topics_error;
pub(crate) use replicas::check_assignment;

use ottla_config::{BrokerLayers, Config};
use ottla_quorum::{MetadataImage, MetadataRecord};
use ottla_wire::messages::create_topics_request::{CreatableTopic, CreateTopicsRequest};
use ottla_wire::{Str, Uuid};

use self::limits::PartitionLimits;
use crate::ApiError;

/// The maximum number of partitions that one request may create, as in Kafka.
const MAX_PARTITIONS: usize = 10_000;
/// The maximum number of records per request. Kafka's limit is 10,000, so it rejects a topic with exactly
/// 10,000 partitions, because the topic itself needs a record too.
const MAX_RECORDS: usize = ottla_quorum::MAX_RECORDS_PER_BATCH;

/// The inputs to topic creation, besides the image and the request.
pub(crate) struct CreateTopicsContext<'a> {
    /// The node's configuration, with the defaults for topics.
    pub(crate) config: &'a Config,
    /// Generates a unique ID. Fails only if the system's random number generator does.
    pub(crate) generate_id: &'a mut dyn FnMut() -> Result<Uuid, ApiError>,
    /// Charges the client's quota.
    pub(crate) record_mutations: MutationQuotaRecorder<'a>,
}

/// Charges the client's quota for partitions that are created or deleted. Fails if the quota is exceeded.
pub(crate) type MutationQuotaRecorder<'a> = &'a mut dyn FnMut(usize) -> Result<(), ApiError>;

/// Calls `read` with the broker config layers that provide the topic defaults.
pub(crate) fn with_config_layers<R>(
    config: &Config,
    image: &MetadataImage,
    read: impl FnOnce(&BrokerLayers<'_>) -> R,
) -> R {
    let broker = image.configs.broker(config.node_id);
    let cluster = image.configs.default_broker();
    read(&BrokerLayers { broker: &*broker, cluster: &*cluster, static_settings: &config.settings })
}

pub(crate) fn topic_records(
    image: &MetadataImage,
    config: &Config,
    mut topic: CreatableTopic,
    id: Uuid,
    partitions: usize,
    applies_limits: bool,
) -> Result<Vec<MetadataRecord>, Str> {
    let mut limits =
        if applies_limits { PartitionLimits::new(image, config) } else { PartitionLimits::none(image) };
    limits.check(&topic.name, partitions).map_err(|error| error.message)?;

    topic.num_partitions = i32::try_from(partitions.min(MAX_PARTITIONS)).unwrap_or(i32::MAX);
    let request = CreateTopicsRequest { topics: vec![topic], ..Default::default() };
    let mut context =
        CreateTopicsContext { config, generate_id: &mut || Ok(id), record_mutations: &mut |_| Ok(()) };

    let decision = create::create_topics_within(limits, image, &request, &mut context);
    decision
        .response
        .topics
        .into_iter()
        .find_map(|result| result.error_message)
        .map_or(Ok(decision.records), Err)
}
