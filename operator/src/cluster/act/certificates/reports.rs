//! Queries ready nodes for the security settings and certificates that they have loaded.

use crate::cluster::{
    observe::{Observed, pod},
    plan::security_enforcement::Reports,
    spec::{Node, ValidatedCluster},
};
use futures::future::join_all;
use kube::ResourceExt;
use ottla_api::{ids::NodeId, names};
use ottla_client::admin::{AccessReport, AdminClient, AdminError, Identity};
use std::{collections::BTreeMap, time::Duration};

/// A request that times out is retried in the next reconciliation.
const DEADLINE: Duration = Duration::from_secs(2);
const EARLIER: &str = "was started by an older release and cannot apply security changes until it is \
                       upgraded (see docs/operations/upgrades.md)";

pub(super) type Answers = BTreeMap<NodeId, Result<AccessReport, AdminError>>;

/// Queries all ready nodes concurrently.
pub(super) async fn ask(
    cluster: &ValidatedCluster,
    observed: &Observed,
    identity: Option<Identity>,
) -> Answers {
    let Some(identity) = &identity else { return Answers::new() };

    let is_ready = |node: &Node| {
        observed.pods.iter().any(|pod| pod.name_any() == names::pod(&node.name) && pod::is_ready(pod))
    };
    let ready: Vec<_> = cluster.nodes.iter().filter(|node| is_ready(node)).collect();
    let responses = join_all(ready.iter().map(|node| ask_one(cluster, node, identity))).await;
    ready.iter().map(|node| node.id).zip(responses).collect()
}

async fn ask_one(
    cluster: &ValidatedCluster,
    node: &Node,
    identity: &Identity,
) -> Result<AccessReport, AdminError> {
    let address = names::admin_address(&node.name, &cluster.namespace);
    AdminClient::new(identity, address, &names::service_host(&node.name, &cluster.namespace), DEADLINE)?
        .access()
        .await
}

/// Classifies the responses by whether each node reports its `wanted` fingerprint.
pub(super) fn of(
    cluster: &ValidatedCluster,
    responses: &Answers,
    wanted: &BTreeMap<String, String>,
) -> Reports {
    let mut reports = Reports::default();
    for (node, response) in cluster.nodes.iter().filter_map(|node| Some((node, responses.get(&node.id)?))) {
        reports.all.extend(response.as_ref().ok().cloned());
        match response {
            Ok(report) if !report.problems.is_empty() => {
                reports.refusals.push(format!("node {}: {}", node.id, report.problems.join(", ")));
            }
            Ok(report) if report.in_force.as_ref() == wanted.get(&node.name) => {}
            Ok(AccessReport { in_force: None, .. }) | Err(AdminError::Refused { code: 404, .. }) => {
                reports.refusals.push(format!("node {} {EARLIER}", node.id));
            }
            Ok(_) | Err(_) => reports.pending.push(node.id.0),
        }
    }
    reports
}
