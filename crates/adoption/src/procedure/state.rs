//! The progress of an adoption (in-place migration), as recorded in `spec.adoption`.

use ottla_api::cluster::{AdoptedNodeState, AdoptionPhase};
use ottla_api::conditions::{self, ConditionType};
use ottla_api::{KafkaCluster, KafkaClusterSpec};
use serde_json::json;

use super::{Procedure, WaitReason};
use crate::error::{AdoptionError, Result, fail_precondition};
use crate::json::difference;
use crate::kinds::CLUSTERS;
use crate::plan::PlannedNode;
use crate::resources;

pub(super) const CONCURRENT_RUN: &str = "another run of this command has changed the cluster: let it finish";

/// A KafkaCluster whose `spec.adoption` has every node of the plan.
pub(super) struct Progress(KafkaCluster);

impl Progress {
    pub fn spec(&self) -> &KafkaClusterSpec {
        &self.0.spec
    }

    pub fn spec_mut(&mut self) -> &mut KafkaClusterSpec {
        &mut self.0.spec
    }

    pub fn is_in_phase(&self, phase: AdoptionPhase) -> bool {
        self.0.spec.adoption.as_ref().is_some_and(|adoption| adoption.phase == phase)
    }

    pub fn set_phase(&mut self, phase: AdoptionPhase) {
        if let Some(adoption) = &mut self.0.spec.adoption {
            adoption.phase = phase;
        }
    }

    pub fn state(&self, node: &PlannedNode) -> AdoptedNodeState {
        self.recorded_state(node).unwrap_or(AdoptedNodeState::Source)
    }

    fn recorded_state(&self, node: &PlannedNode) -> Option<AdoptedNodeState> {
        Some(self.0.spec.adoption.as_ref()?.nodes.iter().find(|entry| entry.id == node.id)?.state)
    }

    pub fn set_state(&mut self, node: &PlannedNode, state: AdoptedNodeState) {
        let entries = self.0.spec.adoption.iter_mut().flat_map(|adoption| &mut adoption.nodes);
        entries.filter(|entry| entry.id == node.id).for_each(|entry| entry.state = state);
    }

    pub fn is_on_ottla(&self, node: &PlannedNode) -> bool {
        matches!(self.state(node), AdoptedNodeState::Adopting | AdoptedNodeState::Adopted)
    }

    pub fn require_migrating(&self) -> Result<()> {
        if self.is_in_phase(AdoptionPhase::Migrating) {
            return Ok(());
        }
        fail_precondition("the commit has begun, so it cannot be rolled back: finish it with --commit")
    }

    pub fn is_generation_observed(&self) -> bool {
        self.0.status.as_ref().is_some_and(|status| status.observed_generation == self.0.metadata.generation)
    }

    /// The message of a condition, unless it has the `expected` status.
    pub fn unmet_condition(&self, type_: ConditionType, expected: bool) -> Option<String> {
        let all = self.0.status.as_ref().map(|status| status.conditions.as_slice()).unwrap_or_default();
        let message = conditions::find(type_, all).map_or("", |condition| condition.message.as_str());
        (conditions::is_true(type_, all) != expected).then(|| message.to_owned())
    }

    /// The reason why the operator has not accepted the current spec, if any.
    pub fn spec_acceptance_blocker(&self) -> Option<String> {
        if !self.is_generation_observed() {
            return Some(
                "the operator has not reconciled it; check that it runs and watches this namespace"
                    .to_owned(),
            );
        }
        self.unmet_condition(ConditionType::Degraded, false)
    }
}

impl Procedure<'_> {
    pub(super) fn progress_if_created(&self) -> Result<Option<Progress>> {
        let name = self.plan.name();
        let Some(cluster) = resources::get(self.platform, CLUSTERS, name)? else { return Ok(None) };

        let progress = Progress(cluster);
        if self.plan.nodes.iter().any(|node| progress.recorded_state(node).is_none()) {
            return fail_precondition(format!("KafkaCluster {name} is not part of this adoption: rename it"));
        }
        Ok(Some(progress))
    }

    pub(super) fn progress(&self) -> Result<Progress> {
        let missing = || format!("KafkaCluster {} does not exist: run adopt or --rollback", self.plan.name());
        self.progress_if_created()?.ok_or_else(|| AdoptionError::Precondition(missing()))
    }

    /// Changes the spec by compare-and-swap, so that two runs cannot both stop a node.
    pub(super) fn update(&self, change: impl Fn(&mut Progress) -> Result<()>) -> Result<()> {
        self.wait_until("the KafkaCluster is updated", || -> WaitReason {
            let mut progress = self.progress()?;
            let before = json!(progress.spec());
            change(&mut progress)?;

            let version = &progress.0.metadata.resource_version;
            let spec = difference(&before, &json!(progress.spec()));
            let patch = json!({"metadata": {"resourceVersion": version}, "spec": spec});
            self.platform.patch(CLUSTERS, self.plan.name(), &patch).map(|()| None)
        })
    }

    /// Moves a node to its next state. All nodes before it are adopted, and none after it is.
    pub(super) fn advance(
        &self,
        node: &PlannedNode,
        from: AdoptedNodeState,
        to: AdoptedNodeState,
    ) -> Result<()> {
        self.update(|progress| {
            progress.require_migrating()?;

            let mut nodes = self.plan.nodes.iter();
            let is_next = nodes
                .by_ref()
                .take_while(|other| other.id != node.id)
                .all(|earlier| progress.state(earlier) == AdoptedNodeState::Adopted)
                && nodes.all(|later| progress.state(later) == AdoptedNodeState::Source);
            if !is_next || ![from, to].contains(&progress.state(node)) {
                return fail_precondition(CONCURRENT_RUN);
            }

            progress.set_state(node, to);
            Ok(())
        })
    }
}
