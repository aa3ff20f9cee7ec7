//! Migrates one node to Ottla (adopts it), or rolls it back. Its volumes are never mounted by two pods, and
//! no other node is down.
//!
//! A node's state goes from `Source` (old pod) through `Preparing` and `Adopting` to `Adopted` (Ottla pod).
//! During a rollback it is `Returning`.

use ottla_api::cluster::AdoptedNodeState::{Adopted, Adopting, Preparing, Returning, Source};
use serde_json::{Value, json};

use super::admission_policy::POLICY_BYPASS_ANNOTATION;
use super::{Procedure, WaitReason};
use crate::error::{AdoptionError, Result, fail_precondition};
use crate::json::{self, inverse, merged};
use crate::kinds::{PODS, PVCS, SERVICES, STATEFUL_SETS, STRIMZI_POD_SETS};
use crate::plan::{CLUSTER_LABEL, PlannedNode, SourceKind, pod_selector};

const MAX_CRASHES: u64 = 4;

impl Procedure<'_> {
    pub(super) fn adopt_node(&self, node: &PlannedNode) -> Result<()> {
        let adopted_count = self.position(node) + 1;
        let count = self.plan.nodes.len();
        self.platform.print_progress(&format!(
            "[{adopted_count}/{count}] node {}: replacing pod {} with {}",
            node.id,
            node.old_pod,
            node.new_pod()
        ));

        if self.progress()?.state(node) != Adopting {
            self.wait_until("the operator accepts the KafkaCluster", || {
                Ok(self.progress()?.spec_acceptance_blocker())
            })?;
            self.advance(node, Source, Preparing)?;
            // An interrupted run may have left the old pod unable to restart.
            if !self.is_ready(&node.old_pod)? {
                self.restrict_pvc_access(node, adopted_count - 1)?;
                self.wait_for_old_pod(node)?;
            }
        }

        match self.replace(node, adopted_count) {
            Ok(()) => self.advance(node, Adopting, Adopted),
            Err(error @ AdoptionError::Timeout { .. }) => {
                self.platform.print_progress(&format!("node {}: {error}", node.id));
                self.roll_back_node(node)?;
                fail_precondition(format!(
                    "node {} was given back: {error}. Fix that and run the command again, or use --rollback",
                    node.id
                ))
            }
            Err(error) => Err(error),
        }
    }

    fn replace(&self, node: &PlannedNode, adopted_count: usize) -> Result<()> {
        if self.progress()?.state(node) == Preparing {
            // With these labels, a Service can select the node whichever pod runs it.
            self.wait_until("the old DNS name leads to the new Service", || {
                self.patch_if_changed(PODS, &node.old_pod, &self.selector_labels_patch(node))?;
                self.check_dns_alias(node)
            })?;
            self.wait_until("the cluster is healthy", || self.health_problem(None))?;

            self.apply(&node.services)?;
            self.route_bootstrap(adopted_count)?;
            self.restrict_pvc_access(node, adopted_count)?;
            self.advance(node, Preparing, Adopting)?;
        }

        self.wait_until("the other nodes are healthy", || {
            if self.is_ready(&node.old_pod)? { self.health_problem_with_old_pod(node) } else { Ok(None) }
        })?;

        self.resize_workload(node, adopted_count)?;
        self.wait_for_new_pod(node)?;
        self.wait_for_recovery(node)
    }

    pub(super) fn roll_back_node(&self, node: &PlannedNode) -> Result<()> {
        let adopted_count = self.position(node);
        let state = self.progress()?.state(node);
        self.platform.print_progress(&format!("node {}: giving it back to pod {}", node.id, node.old_pod));

        self.wait_until("the other nodes are healthy", || match state {
            _ if !self.is_ready(&node.new_pod())? => Ok(None),
            Adopted => self.health_problem(Some(node.id)),
            // This node may be why the others are not in sync.
            _ => self.unready_pod(&self.progress()?, Some(node.id)),
        })?;

        self.advance(node, state, Returning)?;
        self.wait_until("the operator has stopped the node", || {
            Ok((!self.progress()?.is_generation_observed())
                .then(|| "check that the operator runs".to_owned()))
        })?;
        self.wait_for_deletion(STATEFUL_SETS, &node.name)?;
        self.wait_for_deletion(PODS, &node.new_pod())?;

        self.undo(&node.services)?;
        self.restrict_pvc_access(node, adopted_count)?;
        self.resize_workload(node, adopted_count)?;
        if self.plan.nodes.iter().take(adopted_count).all(|other| !other.is_broker) {
            self.route_bootstrap(adopted_count)?;
        }
        self.patch_if_changed(
            PODS,
            &node.old_pod,
            &inverse(&Value::Null, &self.selector_labels_patch(node)),
        )?;

        self.wait_for_old_pod(node)?;
        self.wait_for_recovery(node)?;
        self.route_bootstrap(adopted_count)?;
        self.advance(node, Returning, Source)
    }

    /// Rolls back the nodes after the KafkaCluster was deleted, for example by uninstalling its CRD.
    pub(super) fn restart_old_pods(&self) -> Result<()> {
        for node in &self.plan.nodes {
            self.wait_for_deletion(STATEFUL_SETS, &node.name)?;
            self.wait_for_deletion(PODS, &node.new_pod())?;
        }

        self.delete_admission_policy()?;
        for node in &self.plan.nodes {
            self.undo(&node.services)?;
            // If the PVC was never transferred to the operator, the user still manages the workload and may
            // have changed it.
            let first_pvc = self.platform.get(PVCS, node.pvc_names.first().map_or("", String::as_str))?;
            if first_pvc.is_some_and(|pvc| json::label(&pvc, CLUSTER_LABEL).is_some()) {
                self.resize_workload(node, 0)?;
                self.wait_for_old_pod(node)?;
            }
        }

        self.route_bootstrap(0)
    }

    fn position(&self, node: &PlannedNode) -> usize {
        self.plan.nodes.iter().take_while(|other| other.id != node.id).count()
    }

    fn selector_labels_patch(&self, node: &PlannedNode) -> Value {
        let labels = pod_selector(self.plan.name(), Some(node.id));
        let role = if node.is_broker { pod_selector(self.plan.name(), None) } else { json!({}) };
        json!({"metadata": {"labels": merged(&labels, &role)}})
    }

    /// Checks that the old pod's DNS name resolves to the new Service, while the old pod still runs.
    fn check_dns_alias(&self, node: &PlannedNode) -> WaitReason {
        let service = self.platform.get(SERVICES, &node.name)?.unwrap_or_default();
        let address = json::text(&service, "/spec/clusterIP");
        let host = &node.old_host;
        let output = self.platform.exec(&node.old_pod, &["getent", "ahosts", host])?;
        Ok((!output.split_whitespace().any(|word| word == address))
            .then(|| format!("{host} does not resolve to {address} yet")))
    }

    /// Points the bootstrap Services at the old or the new brokers, whichever are the majority, so that they
    /// always have a running endpoint.
    fn route_bootstrap(&self, adopted_count: usize) -> Result<()> {
        let brokers = |count| self.plan.nodes.iter().take(count).filter(|node| node.is_broker).count();
        if 2 * brokers(adopted_count) > brokers(usize::MAX) {
            self.apply(&self.plan.bootstrap_services)
        } else {
            self.undo(&self.plan.bootstrap_services)
        }
    }

    /// Scales the node's old workload to the pods that are not among the first `adopted_count` nodes.
    fn resize_workload(&self, node: &PlannedNode, adopted_count: usize) -> Result<()> {
        let remaining =
            self.plan.nodes.iter().skip(adopted_count).filter(|other| other.workload == node.workload);
        let (kind, spec) = match self.plan.source.kind {
            SourceKind::Strimzi => (
                STRIMZI_POD_SETS,
                json!({"pods": Vec::from_iter(remaining.rev().map(|node| &node.manifest))}),
            ),
            SourceKind::Bitnami => (STATEFUL_SETS, json!({"replicas": remaining.count()})),
        };
        self.patch_if_changed(kind, &node.workload, &json!({"spec": spec})).map(drop)
    }

    /// A crash loop ends the wait early, because the cluster cannot tolerate another failure while this node
    /// is down.
    fn wait_for_new_pod(&self, node: &PlannedNode) -> Result<()> {
        let goal = format!("node {} has started", node.id);
        self.wait_until(&goal, || {
            let pod = self.platform.get(PODS, &node.new_pod())?.unwrap_or_default();
            if json::is_condition_true(&pod, "Ready") {
                return Ok(None);
            }

            let crashes = json::at(&pod, "/status/containerStatuses/0/restartCount").as_u64();
            match self.unready_pod(&self.progress()?, None)? {
                Some(reason) if crashes >= Some(MAX_CRASHES) => {
                    Err(AdoptionError::Timeout { goal: goal.clone(), obstacle: reason })
                }
                reason => Ok(reason),
            }
        })
    }

    /// After a pod fails admission, Strimzi retries only when its pod set changes, or five minutes later.
    /// Touching an annotation triggers the retry.
    fn wait_for_old_pod(&self, node: &PlannedNode) -> Result<()> {
        let kind =
            if self.plan.source.kind == SourceKind::Strimzi { STRIMZI_POD_SETS } else { STATEFUL_SETS };
        self.wait_until(&format!("pod {} is created", node.old_pod), || {
            if self.platform.get(PODS, &node.old_pod)?.is_some() {
                return Ok(None);
            }
            self.patch_if_changed(
                kind,
                &node.workload,
                &json!({"metadata": {"annotations": {POLICY_BYPASS_ANNOTATION: ""}}}),
            )?;
            Ok(Some(format!("check the events of {kind}/{}", node.workload)))
        })
    }

    fn wait_for_recovery(&self, node: &PlannedNode) -> Result<()> {
        self.wait_until(&format!("node {} is in sync", node.id), || self.health_problem(None))?;
        self.platform.print_progress(&format!(
            "node {}: in sync; waiting {} s for DNS caches",
            node.id, self.timing.dns_cache_delay
        ));
        self.platform.sleep(self.timing.dns_cache_delay);
        self.wait_until(&format!("node {} is in sync", node.id), || self.health_problem(None))
    }
}
