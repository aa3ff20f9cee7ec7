//! Queries ready nodes for the security settings and certificates that they have loaded.

use crate::cluster::{
    observe::{Observed, pod},
    plan::security_enforcement::SecurityReports,
    spec::{Node, ValidatedCluster},
};
use futures::future::join_all;
use kube::ResourceExt;
use ottla_api::{ids::NodeId, names};
use ottla_client::admin::{AccessReport, AdminClient, AdminError, Identity};
use std::{collections::BTreeMap, time::Duration};

/// A request that times out is retried in the next reconciliation.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

pub(super) type NodeResponses = BTreeMap<NodeId, Result<AccessReport, AdminError>>;

/// Queries all ready nodes concurrently.
pub(super) async fn query_nodes(
    cluster: &ValidatedCluster,
    observed: &Observed,
    identity: Option<Identity>,
) -> NodeResponses {
    let Some(identity) = &identity else { return NodeResponses::new() };

    let is_ready = |node: &Node| {
        observed.pods.iter().any(|pod| pod.name_any() == names::pod(&node.name) && pod::is_ready(pod))
    };
    let ready: Vec<_> = cluster.nodes.iter().filter(|node| is_ready(node)).collect();
    let responses = join_all(ready.iter().map(|node| query_node(cluster, node, identity))).await;
    ready.iter().map(|node| node.id).zip(responses).collect()
}

async fn query_node(
    cluster: &ValidatedCluster,
    node: &Node,
    identity: &Identity,
) -> Result<AccessReport, AdminError> {
    let address = names::admin_address(&node.name, &cluster.namespace);
    AdminClient::new(
        identity,
        address,
        &names::service_host(&node.name, &cluster.namespace),
        REQUEST_TIMEOUT,
    )?
    .access_report()
    .await
}

/// Classifies the responses by whether each node reports its expected fingerprint.
pub(super) fn summarize(
    cluster: &ValidatedCluster,
    responses: &NodeResponses,
    expected_fingerprints: &BTreeMap<String, String>,
) -> SecurityReports {
    let mut reports = SecurityReports::default();
    for (node, response) in cluster.nodes.iter().filter_map(|node| Some((node, responses.get(&node.id)?))) {
        reports.all.extend(response.as_ref().ok().cloned());
        match response {
            Ok(report) if !report.problems.is_empty() => {
                reports.rejections.push(format!("node {}: {}", node.id, report.problems.join(", ")));
            }
            Ok(report) if report.applied_config_hash.as_ref() == expected_fingerprints.get(&node.name) => {}
            Ok(_) | Err(_) => reports.pending.push(node.id.0),
        }
    }
    reports
}
