//! Reads the health of a cluster whose nodes are partly old and partly Ottla's.

use std::collections::BTreeMap;

use ottla_api::cluster::AdoptedNodeState;
use serde_json::Value;

use super::state::{CONCURRENT_RUN, Progress};
use super::{Procedure, WaitReason};
use crate::error::{AdoptionError, Result, fail_precondition};
use crate::health;
use crate::json;
use crate::kinds::PODS;
use crate::plan::{CONTROLLER_PORT, InterNodeListener, PlannedNode, REPLICATION_PORT};
use crate::platform::NodeEndpoint;

fn pod(progress: &Progress, node: &PlannedNode) -> String {
    if progress.is_on_ottla(node) { node.new_pod() } else { node.old_pod.clone() }
}

fn endpoint(
    progress: &Progress,
    node: &PlannedNode,
    listener: &InterNodeListener,
    new_port: u16,
) -> NodeEndpoint {
    let port = if progress.is_on_ottla(node) { new_port } else { listener.port };
    NodeEndpoint { pod: pod(progress, node), port, credentials: listener.credentials.clone() }
}

/// Why a pod is not running. Includes its last log line, because a rollback deletes the pod and its log.
fn failure(pod: &Value) -> String {
    let container = json::at(pod, "/status/containerStatuses/0");
    let details = [
        json::text(json::condition(pod, "PodScheduled"), "/message"),
        json::text(container, "/state/waiting/reason"),
        json::text(container, "/lastState/terminated/message")
            .trim_end()
            .lines()
            .next_back()
            .unwrap_or_default(),
    ];
    details.into_iter().filter(|detail| !detail.is_empty()).flat_map(|detail| [": ", detail]).collect()
}

impl Procedure<'_> {
    pub(super) fn is_ready(&self, pod: &str) -> Result<bool> {
        Ok(self
            .platform
            .get(PODS, pod)?
            .is_some_and(|pod| json::is_condition_true(&pod, "Ready") && !json::is_terminating(&pod)))
    }

    pub(super) fn unready_pod(&self, progress: &Progress, ignored: Option<i32>) -> WaitReason {
        let pods = self.platform.list(PODS, "")?;
        let problem = |name: String| match pods.iter().find(|pod| json::name(pod) == name) {
            None => Some(format!("pod {name} does not exist")),
            Some(pod) if json::is_condition_true(pod, "Ready") && !json::is_terminating(pod) => None,
            Some(pod) => Some(format!("pod {name} is not ready{}", failure(pod))),
        };
        Ok(self
            .plan
            .nodes
            .iter()
            .filter(|node| Some(node.id) != ignored)
            .find_map(|node| problem(pod(progress, node))))
    }

    pub(super) fn health_problem(&self, ignored: Option<i32>) -> WaitReason {
        self.problem_of(self.progress()?, ignored)
    }

    /// For a node that is being adopted, but whose old pod may still be the active controller.
    pub(super) fn health_problem_with_old_pod(&self, node: &PlannedNode) -> WaitReason {
        let mut progress = self.progress()?;
        if progress.state(node) != AdoptedNodeState::Adopting {
            return fail_precondition(CONCURRENT_RUN);
        }
        progress.set_state(node, AdoptedNodeState::Preparing);
        self.problem_of(progress, Some(node.id))
    }

    /// Queries every broker, because a partitioned broker reports stale metadata.
    fn problem_of(&self, progress: Progress, ignored: Option<i32>) -> WaitReason {
        if let Some(problem) = self.unready_pod(&progress, ignored)? {
            return Ok(Some(problem));
        }

        let (_, voters) = self.active_controller(&progress)?;
        let brokers = self.plan.nodes.iter().filter(|node| node.is_broker);
        let ids: Vec<_> = brokers.clone().map(|node| node.id).collect();

        let mut problem = health::problem(&voters, &Default::default(), &[], ignored);
        for node in brokers.filter(|node| Some(node.id) != ignored) {
            if problem.is_none() {
                let metadata = self.platform.metadata(&self.broker_endpoint(&progress, node))?;
                problem = health::problem(&voters, &metadata, &ids, ignored);
            }
        }
        Ok(problem)
    }

    pub(super) fn broker_endpoint(&self, progress: &Progress, node: &PlannedNode) -> NodeEndpoint {
        endpoint(progress, node, &self.plan.replication_listener, REPLICATION_PORT)
    }

    pub(super) fn any_broker(&self) -> Result<NodeEndpoint> {
        match self.plan.nodes.iter().find(|node| node.is_broker) {
            Some(node) => Ok(self.broker_endpoint(&self.progress()?, node)),
            None => fail_precondition(format!(
                "the plan in Secret {} has no broker: restore it",
                self.plan.secret_name()
            )),
        }
    }

    pub(super) fn active_controller(
        &self,
        progress: &Progress,
    ) -> Result<(NodeEndpoint, BTreeMap<i32, bool>)> {
        let mut errors = Vec::new();
        for node in self.plan.nodes.iter().filter(|node| node.is_controller) {
            let endpoint = endpoint(progress, node, &self.plan.controller_listener, CONTROLLER_PORT);
            match self.platform.voters(&endpoint) {
                Ok(voters) => return Ok((endpoint, voters)),
                Err(error) => errors.push(error.to_string()),
            }
        }
        Err(AdoptionError::Request(format!("no active controller responds ({})", errors.join("; "))))
    }
}
