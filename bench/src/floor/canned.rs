//! Fixed responses that get a producer as far as its first Produce request.

use ottla_wire::ApiKey;
use ottla_wire::messages::api_versions_response::ApiVersion;
use ottla_wire::messages::metadata_response::{
    MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
};
use ottla_wire::messages::{ApiVersionsResponse, InitProducerIdResponse, MetadataRequest, MetadataResponse};

use super::Node;

/// Later versions identify a topic by its ID.
const MAX_PRODUCE_VERSION: i16 = 12;

pub(super) fn api_versions() -> ApiVersionsResponse {
    let keys = [ApiKey::Produce, ApiKey::Metadata, ApiKey::ApiVersions, ApiKey::InitProducerId];
    let versions = keys.map(|key| ApiVersion {
        api_key: key.code(),
        min_version: key.min_version(),
        max_version: if key == ApiKey::Produce { MAX_PRODUCE_VERSION } else { key.max_version() },
        ..Default::default()
    });
    ApiVersionsResponse { api_keys: versions.into(), ..Default::default() }
}

pub(super) fn producer_id() -> InitProducerIdResponse {
    InitProducerIdResponse { producer_id: 1, producer_epoch: 0, ..Default::default() }
}

/// Lists all partitions under the first requested topic name.
pub(super) fn metadata(node: &Node, request: MetadataRequest) -> MetadataResponse {
    let ids: Vec<_> = node.ports.iter().copied().map(i32::from).collect();
    let broker = |&id| MetadataResponseBroker {
        node_id: id,
        host: "127.0.0.1".into(),
        port: id,
        ..Default::default()
    };
    let partition = |index| MetadataResponsePartition {
        partition_index: index,
        leader_id: node.leader(index).map_or(-1, i32::from),
        replica_nodes: ids.clone(),
        isr_nodes: ids.clone(),
        ..Default::default()
    };
    let topics = request.topics.into_iter().flatten().take(1).map(|topic| MetadataResponseTopic {
        name: topic.name,
        partitions: (0..node.options.partitions).map(partition).collect(),
        ..Default::default()
    });

    MetadataResponse {
        brokers: ids.iter().map(broker).collect(),
        topics: topics.collect(),
        ..Default::default()
    }
}
