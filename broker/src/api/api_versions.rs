//! ApiVersions (18): lists this broker's APIs and the cluster's features (KIP-35, KIP-511, KIP-584). A client
//! that expects a different node is told to rebootstrap (KIP-1242).

use std::sync::Arc;

use ottla_client::Versions;
use ottla_quorum::features;
use ottla_quorum::image::MetadataImage;
use ottla_wire::messages::api_versions_response::{ApiVersion, FinalizedFeatureKey, SupportedFeatureKey};
use ottla_wire::messages::{ApiVersionsRequest, ApiVersionsResponse};
use ottla_wire::{ApiKey, ErrorCode, Str};

use super::RequestContext;
use super::controller_apis::CONTROLLER_APIS;
use crate::broker::Broker;

/// Up to this version a feature whose lowest level is 0 breaks the Java client (KAFKA-17011).
const FEATURES_FROM_ZERO_AFTER: i16 = 3;
/// The node ID that a client sends if it expects no particular node.
const NO_NODE: i32 = -1;

/// Responds with the supported APIs and the cluster's features. Forwarded APIs are limited to the versions
/// that the active controller also supports, because it may run another release, or Apache Kafka.
pub async fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext,
    request: ApiVersionsRequest,
    supported_apis: &[ApiKey],
) -> ApiVersionsResponse {
    if is_valid(&request) && is_misrouted(&request, &broker.node.cluster_id, broker.node.node_id) {
        return error_response(ErrorCode::RebootstrapRequired);
    }

    context.connection_state.record_software(&request.client_software_name, &request.client_software_version);
    let controller = broker.channel.api_versions();
    let api_versions =
        supported_apis.iter().filter_map(|api| advertised_versions(*api, controller.as_deref()));
    build_response(api_versions, &broker.image(), context, &request)
}

/// The versions of an API that clients may use. `controller` has the versions that the active controller
/// serves, if that is another node.
fn advertised_versions(api: ApiKey, controller: Option<&Versions>) -> Option<ApiVersion> {
    let local_versions = range(api);
    let Some(controller_versions) = controller.filter(|_| CONTROLLER_APIS.contains(&api)) else {
        return Some(local_versions);
    };

    let (lowest, highest) = *controller_versions.get(&api.code())?;
    let common = ApiVersion {
        min_version: local_versions.min_version.max(lowest),
        max_version: local_versions.max_version.min(highest),
        ..local_versions
    };
    (common.min_version <= common.max_version).then_some(common)
}

/// Builds the response of a listener that serves these APIs.
pub(crate) fn build_response(
    api_versions: impl Iterator<Item = ApiVersion>,
    image: &MetadataImage,
    context: &RequestContext,
    request: &ApiVersionsRequest,
) -> ApiVersionsResponse {
    if context.api_version >= 3 && !is_valid(request) {
        return error_response(ErrorCode::InvalidRequest);
    }

    ApiVersionsResponse {
        api_keys: api_versions.collect(),
        supported_features: supported_features(context.api_version),
        finalized_features_epoch: image.offset(),
        finalized_features: finalized_features(image),
        ..Default::default()
    }
}

/// The versions of ApiVersions itself, for clients that sent an unsupported version.
pub(super) fn api_versions_range() -> Vec<ApiVersion> {
    vec![range(ApiKey::ApiVersions)]
}

/// All versions of an API that this release supports.
pub(crate) fn range(api: ApiKey) -> ApiVersion {
    ApiVersion {
        api_key: api.code(),
        min_version: api.advertised_min(),
        max_version: api.max_version(),
        ..Default::default()
    }
}

fn supported_features(version: i16) -> Vec<SupportedFeatureKey> {
    features::SUPPORTED
        .iter()
        .copied()
        .filter(|feature| version > FEATURES_FROM_ZERO_AFTER || feature.min > 0)
        .map(|feature| SupportedFeatureKey {
            name: Str::from_static(feature.name),
            min_version: feature.min,
            max_version: feature.max,
            ..Default::default()
        })
        .collect()
}

fn finalized_features(image: &MetadataImage) -> Vec<FinalizedFeatureKey> {
    let kraft = (Str::from_static("kraft.version"), image.features.level("kraft.version"));
    let levels = image.features.levels.iter().map(|(name, level)| (name.clone(), *level));
    levels
        .chain((kraft.1 > 0).then_some(kraft))
        .map(|(name, level)| FinalizedFeatureKey {
            name,
            max_version_level: level,
            min_version_level: level,
            ..Default::default()
        })
        .collect()
}

fn error_response(error: ErrorCode) -> ApiVersionsResponse {
    ApiVersionsResponse { error_code: error.code(), ..Default::default() }
}

/// Whether the client expects a different node or cluster, which means that the address has been reassigned.
fn is_misrouted(request: &ApiVersionsRequest, cluster: &Str, node: i32) -> bool {
    request.cluster_id.as_ref().is_some_and(|expected| expected != cluster || request.node_id != node)
}

/// KIP-511: name and version of the client software consist of letters, digits, `-` and `.`, with a letter or
/// digit at both ends. KIP-1242: the request names both cluster and node, or neither.
fn is_valid(request: &ApiVersionsRequest) -> bool {
    let identifier = |text: &str| {
        let ends = [text.chars().next(), text.chars().next_back()];
        ends.iter().all(|end| end.is_some_and(|c| c.is_ascii_alphanumeric()))
            && text.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '-' | '.'))
    };
    let has_both_ids_or_neither = request.cluster_id.is_some() == (request.node_id != NO_NODE);
    has_both_ids_or_neither
        && identifier(&request.client_software_name)
        && identifier(&request.client_software_version)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn detects_a_request_for_another_node_or_cluster() {
        let request_for = |cluster: Option<&str>, node_id| ApiVersionsRequest {
            client_software_name: "a".into(),
            client_software_version: "1".into(),
            cluster_id: cluster.map(Into::into),
            node_id,
            ..Default::default()
        };
        let check = |cluster, node| {
            let request = request_for(cluster, node);
            (is_valid(&request), is_misrouted(&request, &"here".into(), 1))
        };

        assert_eq!(check(Some("here"), 1), (true, false));
        assert_eq!(check(None, -1), (true, false), "the client expects no particular node");
        assert_eq!(check(Some("here"), 2), (true, true));
        assert_eq!(check(Some("there"), 1), (true, true));
        assert!(!check(None, 1).0 && !check(Some("here"), -1).0, "only one of the two IDs");
    }

    #[test]
    fn forwarded_apis_are_limited_to_the_controllers_versions() {
        let create = range(ApiKey::CreateTopics);
        let produce = range(ApiKey::Produce);
        assert_eq!(
            advertised_versions(ApiKey::CreateTopics, None),
            Some(create.clone()),
            "the controller is local or unknown"
        );

        let with = |versions: &[(ApiKey, i16, i16)]| -> Versions {
            versions.iter().map(|(api, lowest, highest)| (api.code(), (*lowest, *highest))).collect()
        };
        let older = with(&[(ApiKey::CreateTopics, 0, create.max_version - 1)]);
        let expected = ApiVersion { max_version: create.max_version - 1, ..create.clone() };
        assert_eq!(advertised_versions(ApiKey::CreateTopics, Some(&older)), Some(expected));

        let newer = with(&[(ApiKey::CreateTopics, create.max_version, create.max_version + 3)]);
        let expected = ApiVersion { min_version: create.max_version, ..create.clone() };
        assert_eq!(advertised_versions(ApiKey::CreateTopics, Some(&newer)), Some(expected));

        let disjoint = with(&[(ApiKey::CreateTopics, create.max_version + 1, create.max_version + 1)]);
        assert_eq!(advertised_versions(ApiKey::CreateTopics, Some(&disjoint)), None);
        assert_eq!(
            advertised_versions(ApiKey::DeleteTopics, Some(&older)),
            None,
            "the controller has no such API"
        );
        assert_eq!(advertised_versions(ApiKey::Produce, Some(&older)), Some(produce), "it is not forwarded");
    }
}
