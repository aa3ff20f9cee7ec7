//! The progress of an adoption, as `spec.adoption` records it.

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::{Obstacle, Procedure};
use crate::error::{AdoptionError, Result, refuse};
use crate::json::{Fields, merged};
use crate::kinds::CLUSTERS;
use crate::plan::PlannedNode;

pub(super) const CONCURRENT_RUN: &str = "another run of this command has changed the cluster: let it finish";

/// The operator's `AdoptedNodeState` documents the values.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum NodeState {
    Source,
    Preparing,
    Adopting,
    Adopted,
    Returning,
}

/// The KafkaCluster.
pub(super) struct Progress(pub Value);

impl Progress {
    pub fn phase(&self) -> &str {
        self.0.text("/spec/adoption/phase")
    }

    pub fn state(&self, node: &PlannedNode) -> NodeState {
        let entry = self.0.items("/spec/adoption/nodes").iter().find(|it| it.at("/id") == node.id);
        entry.and_then(|it| NodeState::deserialize(it.at("/state")).ok()).unwrap_or(NodeState::Source)
    }

    /// The patch of the spec that gives a node another state.
    pub fn with_state(&self, node: &PlannedNode, state: NodeState) -> Value {
        let entry = |it: &Value| {
            if it.at("/id") == node.id { merged(it, &json!({"state": state})) } else { it.clone() }
        };
        json!({"adoption": {"nodes": Vec::from_iter(self.0.items("/spec/adoption/nodes").iter().map(entry))}})
    }

    pub fn is_on_ottla(&self, node: &PlannedNode) -> bool {
        matches!(self.state(node), NodeState::Adopting | NodeState::Adopted)
    }

    pub fn require_migrating(&self) -> Result<()> {
        match self.phase() {
            "migrating" => Ok(()),
            _ => refuse("the commit has begun, so it cannot be rolled back: finish it with --commit"),
        }
    }

    /// Whether the operator has yet to accept the current spec.
    pub fn operator_obstacle(&self) -> Option<String> {
        if !self.0.is_observed() {
            return Some(
                "the operator has not reconciled it; check that it runs and watches this namespace"
                    .to_owned(),
            );
        }
        self.0.is("Degraded").then(|| self.0.condition("Degraded").text("/message").to_owned())
    }
}

impl Procedure<'_> {
    pub(super) fn progress_if_created(&self) -> Result<Option<Progress>> {
        let cluster = self.platform.get(CLUSTERS, self.plan.name())?;
        if cluster.as_ref().is_some_and(|it| it.at("/spec/adoption").is_null()) {
            return refuse(format!(
                "KafkaCluster {} is not part of this adoption: rename it",
                self.plan.name()
            ));
        }
        Ok(cluster.map(Progress))
    }

    pub(super) fn progress(&self) -> Result<Progress> {
        let missing = || format!("KafkaCluster {} does not exist: run adopt or --rollback", self.plan.name());
        self.progress_if_created()?.ok_or_else(|| AdoptionError::Refused(missing()))
    }

    /// Changes the spec by compare-and-swap, so that two runs cannot both stop a node.
    pub(super) fn update(&self, change: impl Fn(&Progress) -> Result<Value>) -> Result<()> {
        self.until("the KafkaCluster is updated", || -> Obstacle {
            let progress = self.progress()?;
            let version = progress.0.at("/metadata/resourceVersion");
            let patch = json!({"metadata": {"resourceVersion": version}, "spec": change(&progress)?});
            self.platform.patch(CLUSTERS, self.plan.name(), &patch).map(|()| None)
        })
    }

    /// Moves a node to its next state. All nodes before it are adopted, and none after it is.
    pub(super) fn advance(&self, node: &PlannedNode, from: NodeState, to: NodeState) -> Result<()> {
        self.update(|progress| {
            progress.require_migrating()?;
            let mut nodes = self.plan.nodes.iter();
            let is_next = nodes
                .by_ref()
                .take_while(|it| it.id != node.id)
                .all(|it| progress.state(it) == NodeState::Adopted)
                && nodes.all(|it| progress.state(it) == NodeState::Source);
            if !is_next || ![from, to].contains(&progress.state(node)) {
                return refuse(CONCURRENT_RUN);
            }
            Ok(progress.with_state(node, to))
        })
    }
}
