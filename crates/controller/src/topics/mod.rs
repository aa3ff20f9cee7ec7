//! Creates topics, deletes them, and adds partitions. Pure decisions over an image.

mod create;
mod delete;
mod grow;
pub(crate) mod name;
mod placement;
mod replicas;

#[cfg(test)]
mod tests;

pub(crate) use create::create_topics;
pub use create::refuse_all as refuse_create;
pub(crate) use delete::delete_topics;
pub use delete::refuse_all as refuse_delete;
pub(crate) use grow::create_partitions;
pub use grow::refuse_all as refuse_grow;
pub(crate) use replicas::check_assignment;

use ottla_config::{BrokerLayers, Config};
use ottla_quorum::MetadataImage;
use ottla_wire::Uuid;

use crate::TopicError;

/// The most partitions that one request may create, as in Kafka.
const MAX_PARTITIONS: usize = 10_000;
/// The most records that one request may lead to. Kafka allows 10,000, and so refuses the 10,000 partitions
/// that it allows: their topic is a record, too.
const MAX_RECORDS: usize = ottla_quorum::MAX_RECORDS_PER_BATCH;

/// What decisions about topics need besides the image and the request.
pub(crate) struct Context<'a> {
    /// The node's configuration, with the defaults for topics.
    pub(crate) config: &'a Config,
    /// Makes a new unique id. Fails only if the system gives no random numbers.
    pub(crate) fresh_id: &'a mut dyn FnMut() -> Result<Uuid, TopicError>,
    /// Charges the client's quota.
    pub(crate) charge: Charge<'a>,
}

/// Charges the client's quota for partitions that are created or deleted. Fails if the quota is exceeded.
pub(crate) type Charge<'a> = &'a mut dyn FnMut(usize) -> Result<(), TopicError>;

/// Calls `read` with the configs from which topics take their defaults.
pub(crate) fn with_layers<R>(
    config: &Config,
    image: &MetadataImage,
    read: impl FnOnce(&BrokerLayers<'_>) -> R,
) -> R {
    let broker = image.configs.broker(config.node_id);
    let cluster = image.configs.default_broker();
    read(&BrokerLayers { broker: &*broker, cluster: &*cluster, fixed: &config.settings })
}
