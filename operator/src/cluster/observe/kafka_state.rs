//! The state of a cluster as its Kafka nodes report it.

use crate::kafka::{Placement, Quorum};
use ottla_quorum::MetadataImage;
use std::sync::Arc;

/// The quorum, partitions and metadata of a cluster. A field is `None` if it was not requested or no node
/// responded.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct KafkaState {
    /// The metadata quorum.
    pub quorum: Option<Quorum>,
    /// All partitions.
    pub placement: Option<Placement>,
    /// The cluster's metadata, as the operator follows it.
    pub image: Option<Arc<MetadataImage>>,
}
