//! Fetches the quorum state and the replica placement before nodes are changed.

use crate::{
    cluster::{
        observe::{KafkaState, Observed, pod},
        plan::{pause, scale_down::LeavingNode},
        spec::ValidatedCluster,
    },
    context::Context,
    kafka::{Placement, Quorum},
};
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;
use ottla_api::{cluster::Mode, names};
use std::time::Duration;

/// For the DescribeQuorum request, which the next reconciliation repeats.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// Describes the quorum of a multi-node cluster. A single node needs no availability check.
///
/// Everything else comes from the metadata log, which this starts to follow. There can be many partitions, so
/// their placement is computed only if a node is about to change.
pub async fn fetch_kafka_state(
    cluster: &ValidatedCluster,
    observed: &Observed,
    leaving: &[LeavingNode],
    is_due: bool,
    context: &Context,
) -> KafkaState {
    let key = cluster.key();
    let security = context.kafka.identities.security(&key);
    let controllers = controller_addresses(&cluster.namespace, observed);
    context.metadata.follow(&key, &cluster.cluster_id.to_string(), controllers, security);
    let image = context.metadata.image(&key);

    let is_multi_node = cluster.nodes.len() + leaving.len() > 1;
    let is_broker = |pod: &&Pod| pod.labels().contains_key(names::BROKER);
    let has_ready_broker = observed.pods.iter().filter(is_broker).any(pod::is_ready);
    if !is_multi_node || !has_ready_broker || (cluster.mode == Mode::Hibernated && pause::has_begun(observed))
    {
        return KafkaState { image, ..KafkaState::default() };
    }

    let quorum = describe_quorum(cluster, context).await;
    let needs_placement = is_due || !leaving.is_empty();
    let placement = image.as_deref().filter(|_| needs_placement).map(Placement::from);
    KafkaState { quorum, placement, image }
}

/// The addresses of all controllers that have a pod, including those that are being removed.
pub(super) fn controller_addresses(namespace: &str, observed: &Observed) -> Vec<String> {
    let pods = observed.pods.iter().filter(|pod| pod.labels().contains_key(names::CONTROLLER));
    let nodes = pods.filter_map(|pod| Some(pod.metadata.name.as_deref()?.strip_suffix("-0")?.to_owned()));
    nodes.map(|node| names::voter_address(&node, namespace)).collect()
}

async fn describe_quorum(cluster: &ValidatedCluster, context: &Context) -> Option<Quorum> {
    let error = match tokio::time::timeout(REQUEST_TIMEOUT, context.kafka.any_broker(&cluster.key()).quorum())
        .await
    {
        Ok(Ok(quorum)) => return Some(quorum),
        Ok(Err(error)) => error.to_string(),
        Err(_) => format!("timed out after {} s", REQUEST_TIMEOUT.as_secs()),
    };

    tracing::warn!(
        cluster = cluster.name,
        error,
        "failed to get the controller quorum's status from a broker; retrying at the next reconciliation. If \
         this persists, check that there is an active controller and that the operator can reach port 9091"
    );
    None
}
