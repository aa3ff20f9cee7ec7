//! Requests a shutdown permit, the active controller's approval to stop a node, before stopping a running
//! node.
//!
//! A permit is valid for 30 seconds and for one node. The controller enforces this for all requesters, even
//! across a controller failover.

use crate::cluster::{
    observe::{KafkaState, Observed, pod},
    plan::restart::Restart,
    spec::ValidatedCluster,
};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;
use ottla_api::{ids::NodeId, names};
use ottla_client::admin::{AdminClient, AdminError, CatchUpStatus, Identity, ShutdownPermit, StopImpact};
use std::time::Duration;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a new process may take to start responding.
const STARTUP_GRACE: SignedDuration = SignedDuration::from_secs(10);
/// How long a broker may take to become ready after it has loaded its logs.
const CATCH_UP_MS: u64 = 30_000;
const NO_CERTIFICATE: &str = "the operator has no client certificate for this cluster yet";

/// The check that is required before a node stops.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StopCheck {
    /// No permit is needed. The observed pods, partitions and voters decide.
    NotNeeded,
    /// Request a permit from the active controller, which is the node with this name.
    Controller(String),
    /// Query the unready node itself, which has this name. No other node reports an active controller.
    UnreadyVoter(String),
    /// The node cannot stop now, for this reason.
    Wait(String),
}

/// Selects the check for stopping the running `node`.
///
/// No permit is needed for a single node, or if no node is ready. Without an active controller, a broker may
/// stop, because the plan has already checked its partitions. A ready voter may not. An unready voter may be
/// the reason why there is no quorum.
pub fn select_check(
    cluster: &ValidatedCluster,
    observed: &Observed,
    kafka_state: &KafkaState,
    node: NodeId,
) -> StopCheck {
    let others = observed.stateful_sets.iter().filter(|set| node_id(set.labels()) != Some(node.0));
    if others.count() == 0 || !observed.pods.iter().any(pod::is_ready) {
        return StopCheck::NotNeeded;
    }

    let leader = kafka_state.quorum.as_ref().and_then(|quorum| quorum.leader);
    let Some(leader) = leader else {
        let is_voter = |quorum: &crate::kafka::Quorum| quorum.voters.iter().any(|voter| voter.id == node.0);
        let is_controller = cluster.controllers().any(|controller| controller.id == node);
        let pod = observed.pods.iter().find(|pod| node_id(pod.labels()) == Some(node.0));
        return match pod {
            _ if !is_controller && !kafka_state.quorum.as_ref().is_some_and(is_voter) => StopCheck::NotNeeded,
            Some(pod) if !pod::is_ready(pod) => StopCheck::UnreadyVoter(node_name(pod)),
            _ => StopCheck::Wait(
                "there is no active controller, and no voter is stopped until one is elected".to_owned(),
            ),
        };
    };

    let pod = observed.pods.iter().find(|pod| node_id(pod.labels()) == Some(leader));
    match pod {
        Some(pod) => StopCheck::Controller(node_name(pod)),
        None => StopCheck::Wait(format!("the active controller, node {leader}, has no pod")),
    }
}

fn node_name(pod: &Pod) -> String {
    let name = pod.name_any();
    name.strip_suffix("-0").unwrap_or(&name).to_owned()
}

fn node_id(labels: &std::collections::BTreeMap<String, String>) -> Option<i32> {
    labels.get(names::NODE)?.parse().ok()
}

/// Permission to stop a node.
#[derive(Debug, Default)]
pub struct StopPermit {
    /// The controller that granted the permit, and the node ID. `None` if no permit was needed.
    granted: Option<(AdminClient, i32)>,
    impact: Option<String>,
}

impl StopPermit {
    /// The loss of availability that stopping the node causes, and that waiting would not avoid.
    pub fn impact(&self) -> Option<String> {
        self.impact.clone()
    }

    /// Returns the permit because the node will not stop after all. If that fails, other nodes wait up to 30
    /// s.
    pub async fn release(self) {
        let Some((controller, node)) = self.granted else { return };
        if let Err(error) = controller.release_permit(node).await {
            tracing::warn!(
                node, %error,
                "failed to tell the active controller that a node's restart was canceled; other restarts \
                 wait until this node's shutdown permit expires by itself"
            );
        }
    }
}

/// Requests a permit to stop `node` now.
///
/// # Errors
/// The permit was denied or the request failed. The message is for users, and is stable while the cause is.
pub async fn request(
    cluster: &ValidatedCluster,
    observed: &Observed,
    kafka_state: &KafkaState,
    identity: Option<&Identity>,
    node: NodeId,
) -> Result<StopPermit, String> {
    let controller = match select_check(cluster, observed, kafka_state, node) {
        StopCheck::NotNeeded => return Ok(StopPermit::default()),
        StopCheck::Wait(why) => return Err(why),
        StopCheck::UnreadyVoter(name) => {
            return check_leaderless(cluster, identity, &name).await.map(|()| StopPermit::default());
        }
        StopCheck::Controller(name) => name,
    };

    let request_failed = |error: AdminError| {
        tracing::warn!(
            cluster = cluster.name, controller, %error,
            "failed to ask the active controller whether a node can be stopped safely (shutdown permit); \
             the node keeps running, and the operator will retry"
        );
        match error {
            AdminError::NotActive(_) => "the active controller has just changed".to_owned(),
            error => format!("the request to the active controller failed: {error}"),
        }
    };

    let client = client(cluster, identity.ok_or(NO_CERTIFICATE)?, &controller).map_err(request_failed)?;
    let response = client
        .request_permit(node.0, cluster.rollout.max_concurrent_restarts())
        .await
        .map_err(request_failed)?;
    tracing::info!(
        cluster = cluster.name, node = node.0, controller, response = ?response,
        "requested a shutdown permit from the active controller"
    );

    let impact = evaluate_permit(&response)?;
    Ok(StopPermit { granted: Some((client, node.0)), impact })
}

/// Checks that an unready voter knows of no active controller. An unresponsive voter is assumed not to vote.
async fn check_leaderless(
    cluster: &ValidatedCluster,
    identity: Option<&Identity>,
    node: &str,
) -> Result<(), String> {
    let state = match client(cluster, identity.ok_or(NO_CERTIFICATE)?, node) {
        Ok(client) => client.state().await,
        Err(error) => Err(error),
    };

    match state.map(|state| state.quorum.leader) {
        Ok(Some(leader)) => Err(format!(
            "the active controller, node {leader}, does not respond to the operator; check its pod, and \
             that the operator can reach it"
        )),
        Ok(None) => Ok(()),
        Err(error) => {
            tracing::warn!(
                cluster = cluster.name, node, %error,
                "a controller whose pod is not ready did not respond; assuming that it is not part of a \
                 working quorum"
            );
            Ok(())
        }
    }
}

fn client(cluster: &ValidatedCluster, identity: &Identity, node: &str) -> Result<AdminClient, AdminError> {
    let host = names::service_host(node, &cluster.namespace);
    AdminClient::new(identity, names::admin_address(node, &cluster.namespace), &host, REQUEST_TIMEOUT)
}

/// Checks that a running but unready node has loaded its logs, because interrupted log recovery starts over.
///
/// An unresponsive node counts as stuck, unless it started only seconds ago. A broker that is serving counts
/// as ready, even if its kubelet fails to report that.
///
/// # Errors
/// The node should not be restarted yet. The message is for users.
pub async fn check_logs_loaded(
    cluster: &ValidatedCluster,
    identity: Option<&Identity>,
    restart: &Restart,
    now: Timestamp,
) -> Result<(), String> {
    let Some(node) = cluster.nodes.iter().find(|node| node.id == restart.node) else { return Ok(()) };

    let response = match client(cluster, identity.ok_or(NO_CERTIFICATE)?, &node.name) {
        Ok(client) => client.catch_up_status().await,
        Err(error) => Err(error),
    };
    if let Err(error) = &response {
        tracing::warn!(
            cluster = cluster.name, node = node.name, %error,
            "failed to get the startup progress of a node that is not ready; if it stays unready, check the \
             log of its pod"
        );
    }

    check_startup_finished(restart, response.ok().as_ref(), now)
}

fn check_startup_finished(
    restart: &Restart,
    response: Option<&CatchUpStatus>,
    now: Timestamp,
) -> Result<(), String> {
    let is_new = restart.started.is_none_or(|since| now.duration_since(since).abs() < STARTUP_GRACE);
    let has_found_logs = response.is_some_and(|progress| progress.logs.is_none_or(|logs| logs.found > 0));
    match response {
        _ if is_new && !has_found_logs => {
            Err("the node has only just started, and gets time to become ready first".to_owned())
        }
        Some(CatchUpStatus { caught_up: true, .. }) if restart.is_kubelet_unreachable => {
            Err("the broker is serving, but its kubelet has not reported the pod as ready".to_owned())
        }
        Some(CatchUpStatus { logs: Some(logs), .. }) if logs.opened < logs.found => Err(format!(
            "the node is loading its logs after its previous start: {} of {}",
            logs.opened, logs.found
        )),
        Some(CatchUpStatus { open_for_ms: Some(ms), .. }) if *ms < CATCH_UP_MS => {
            Err("the node is still catching up after its previous start".to_owned())
        }
        _ => Ok(()),
    }
}

/// Returns the availability impact of a granted permit, or the reason for a denial.
fn evaluate_permit(response: &ShutdownPermit) -> Result<Option<String>, String> {
    let (blockers, count) = match response {
        ShutdownPermit::Refused { blockers, count } => (blockers, count),
        ShutdownPermit::NotNeeded => return Ok(None),
        ShutdownPermit::Granted { cost, .. } => return Ok(describe_impact(cost)),
    };

    let first = blockers
        .first()
        .map_or_else(|| "the active controller denied the shutdown".to_owned(), ToString::to_string);
    Err(match count.saturating_sub(1) {
        0 => first,
        more => format!("{first}; {more} more reason(s)"),
    })
}

fn describe_impact(impact: &StopImpact) -> Option<String> {
    let quorum_impact =
        impact.loses_quorum.then(|| "the controller quorum has no majority without this node".to_owned());
    let first = impact.partitions.first();
    quorum_impact.or_else(|| {
        first.map(|partition| {
            format!("partition {partition} would drop below min.insync.replicas without this node")
        })
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        cluster::build::{address::Addresses, workload},
        fixtures::{cluster, validated},
        kafka::{Quorum, quorum::QuorumReplica},
    };
    use ottla_client::admin::{Blocker, LogRecoveryCounts};
    use serde_json::json;

    /// A cluster of ready combined nodes with this quorum leader.
    fn running_cluster(nodes: i32, leader: Option<i32>) -> (ValidatedCluster, Observed, KafkaState) {
        let cluster =
            validated(&cluster(|s| s["nodePools"][0]["replicas"] = json!(nodes)), &Observed::default())
                .unwrap();

        let mut observed = Observed::default();
        for node in workload(&cluster, &observed.clone(), &Addresses::default()).nodes {
            let template = node.stateful_set.spec.as_ref().unwrap().template.clone();
            let ready = json!({"conditions": [{"type": "Ready", "status": "True"}]});
            let status = Some(serde_json::from_value(ready).unwrap());
            let mut pod = Pod { metadata: template.metadata.unwrap(), spec: template.spec, status };
            pod.metadata.name = Some(names::pod(&node.stateful_set.name_any()));
            observed.pods.push(pod);
            observed.stateful_sets.push(node.stateful_set);
        }

        let directory = ottla_api::ids::Uuid::from_bytes([1; 16]);
        let voters =
            (0..nodes).map(|id| QuorumReplica { id, directory, caught_up_ms: 0, fetched_ms: 0 }).collect();
        let quorum = Some(Quorum { leader, voters, observers: Vec::new() });
        (cluster, observed, KafkaState { quorum, ..KafkaState::default() })
    }

    #[test]
    fn every_node_including_the_active_controller_needs_a_permit() {
        let (cluster, observed, kafka_state) = running_cluster(3, Some(1));
        for id in 0..3 {
            let check = select_check(&cluster, &observed, &kafka_state, NodeId(id));
            assert_eq!(check, StopCheck::Controller("demo-main-1".to_owned()));
        }
    }

    #[test]
    fn a_single_node_needs_no_permit() {
        let (cluster, observed, _) = running_cluster(1, Some(0));
        assert_eq!(
            select_check(&cluster, &observed, &KafkaState::default(), NodeId(0)),
            StopCheck::NotNeeded
        );
    }

    #[test]
    fn no_permit_is_needed_if_no_node_is_ready() {
        let (cluster, mut observed, kafka_state) = running_cluster(3, None);
        observed.pods.iter_mut().for_each(|pod| pod.status = None);
        assert_eq!(select_check(&cluster, &observed, &kafka_state, NodeId(0)), StopCheck::NotNeeded);
    }

    #[test]
    fn without_an_active_controller_no_voter_stops() {
        let (cluster, observed, kafka_state) = running_cluster(3, None);
        for kafka_state in [kafka_state, KafkaState::default()] {
            assert!(matches!(select_check(&cluster, &observed, &kafka_state, NodeId(0)), StopCheck::Wait(_)));

            // An unready voter may be the reason why there is no quorum.
            let mut observed = observed.clone();
            observed.pods[0].status = None;
            let unready_voter = StopCheck::UnreadyVoter("demo-main-0".to_owned());
            assert_eq!(select_check(&cluster, &observed, &kafka_state, NodeId(0)), unready_voter);

            // Node 7 is a broker without the controller role.
            assert_eq!(select_check(&cluster, &observed, &kafka_state, NodeId(7)), StopCheck::NotNeeded);
        }
    }

    #[test]
    fn does_not_restart_a_node_that_is_starting_or_loading_its_logs() {
        let now = crate::clock::now();
        let restart = |seconds: Option<i64>| Restart {
            node: NodeId(1),
            is_running: true,
            is_ready: false,
            is_kubelet_unreachable: false,
            started: seconds.map(|seconds| now - SignedDuration::from_secs(seconds)),
            pod: "demo-main-1-0".to_owned(),
            uid: "1".to_owned(),
        };

        let loading = |opened| CatchUpStatus {
            logs: Some(LogRecoveryCounts { opened, found: 3 }),
            ..CatchUpStatus::default()
        };
        let result = check_startup_finished(&restart(Some(300)), Some(&loading(1)), now);
        assert_eq!(result, Err("the node is loading its logs after its previous start: 1 of 3".to_owned()));
        assert_eq!(check_startup_finished(&restart(Some(1)), Some(&loading(3)), now), Ok(()));

        let open_for = |ms| CatchUpStatus { open_for_ms: Some(ms), ..loading(3) };
        assert!(check_startup_finished(&restart(Some(300)), Some(&open_for(1000)), now).is_err());
        assert_eq!(check_startup_finished(&restart(Some(300)), Some(&open_for(60_000)), now), Ok(()));

        let no_logs_found =
            CatchUpStatus { logs: Some(LogRecoveryCounts::default()), ..CatchUpStatus::default() };
        for response in [None, Some(&no_logs_found)] {
            assert!(check_startup_finished(&restart(None), response, now).is_err());
            assert!(check_startup_finished(&restart(Some(1)), response, now).is_err());
            assert_eq!(check_startup_finished(&restart(Some(300)), response, now), Ok(()), "it is stuck");
        }
    }

    #[test]
    fn a_denial_reports_its_first_reason() {
        assert_eq!(evaluate_permit(&ShutdownPermit::NotNeeded), Ok(None));
        assert_eq!(
            evaluate_permit(&ShutdownPermit::Granted { for_ms: 1, cost: StopImpact::default() }),
            Ok(None)
        );

        let cost = StopImpact { partitions: vec!["orders-0".to_owned()], loses_quorum: false };
        let granted = evaluate_permit(&ShutdownPermit::Granted { for_ms: 1, cost }).unwrap();
        assert_eq!(
            granted.as_deref(),
            Some("partition orders-0 would drop below min.insync.replicas without this node")
        );

        let blockers = vec![Blocker::Away { node: 2 }, Blocker::Majority { voters: vec![1] }];
        let denied = evaluate_permit(&ShutdownPermit::Refused { blockers, count: 2 });
        assert_eq!(denied, Err("node 2 is down or already cleared to stop; 1 more reason(s)".to_owned()));
    }

    #[test]
    fn waits_if_the_active_controller_has_no_pod() {
        let (cluster, mut observed, kafka_state) = running_cluster(3, Some(1));
        assert!(matches!(
            select_check(&cluster, &observed, &kafka_state, NodeId(0)),
            StopCheck::Controller(_)
        ));

        observed.pods.remove(1);
        assert!(matches!(select_check(&cluster, &observed, &kafka_state, NodeId(0)), StopCheck::Wait(_)));
    }
}
