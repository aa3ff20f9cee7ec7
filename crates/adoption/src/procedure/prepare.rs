//! Setup before the first node is migrated, and teardown after the last node is rolled back. Neither restarts
//! a node.

use serde_json::{Value, json};

use super::Procedure;
use super::admission_policy::POLICY_BYPASS_ANNOTATION;
use crate::error::{Result, fail_precondition};
use crate::json;
use crate::kinds::{
    CLUSTERS, NETWORK_POLICIES, PODS, SECRETS, STATEFUL_SETS, STRIMZI_KAFKAS, STRIMZI_POD_SETS,
};
use crate::plan::{CLUSTER_LABEL, CONTROLLER_PORT, REPLICATION_PORT, SourceKind};
use crate::platform::CascadePolicy;

/// Annotation on the migration plan's Secret. It marks a rollback in progress, which makes the plan stale.
const ROLLING_BACK: &str = "ottla.dev/rolling-back";

impl Procedure<'_> {
    /// Pauses the source and transfers its objects to the operator. The KafkaCluster is created last, so that
    /// its existence implies that the other steps are done.
    pub(super) fn prepare(&self) -> Result<()> {
        let plan = self.plan;
        if self.is_rolling_back()? {
            return fail_precondition("a rollback was interrupted: finish it with --rollback");
        }
        if let Some(progress) = self.progress_if_created()? {
            return progress.require_migrating();
        }

        self.platform.print_progress(&format!(
            "pausing {} and creating KafkaCluster {}",
            plan.source,
            plan.name()
        ));
        self.create_if_missing(SECRETS, &plan.to_secret())?;
        self.apply(&plan.temporary_patches)?;
        if plan.source.kind == SourceKind::Strimzi {
            self.wait_until("Strimzi has paused the cluster", || {
                let kafka = self.platform.get(STRIMZI_KAFKAS, &plan.source.name)?.unwrap_or_default();
                Ok((!json::is_condition_true(&kafka, "ReconciliationPaused"))
                    .then(|| "check that its operator runs".to_owned()))
            })?;
        }

        self.create_admission_policy()?;
        self.require_unchanged()?;
        self.apply(&plan.ownership_patches)?;

        plan.secrets.iter().try_for_each(|secret| self.create_if_missing(SECRETS, secret))?;
        self.migration_network_policies()
            .iter()
            .try_for_each(|policy| self.create_if_missing(NETWORK_POLICIES, policy))?;
        self.platform.create(CLUSTERS, &json!(plan.cluster))
    }

    /// The old cluster may have changed between preflight and the pause.
    fn require_unchanged(&self) -> Result<()> {
        for node in &self.plan.nodes {
            let replicas = self.plan.nodes.iter().filter(|other| other.workload == node.workload).count();
            let workload = |kind| self.platform.get(kind, &node.workload).map(Option::unwrap_or_default);
            let pod = self.platform.get(PODS, &node.old_pod)?.unwrap_or_default();
            let is_same = match self.plan.source.kind {
                SourceKind::Strimzi => {
                    let set = workload(STRIMZI_POD_SETS)?;
                    json::items(&set, "/spec/pods").len() == replicas
                        && json::items(&set, "/spec/pods").contains(&node.manifest)
                }
                SourceKind::Bitnami => {
                    let set = workload(STATEFUL_SETS)?;
                    json::at(&set, "/spec/replicas") == replicas
                        && json::label(&pod, "controller-revision-hash")
                            == json::at(&set, "/status/updateRevision").as_str()
                }
            };

            if !is_same || json::text(&pod, "/metadata/uid") != node.old_pod_uid {
                return fail_precondition(format!(
                    "pod {} has changed since preflight: use --rollback, and start again",
                    node.old_pod
                ));
            }
        }
        Ok(())
    }

    /// NetworkPolicies that let old and new nodes reach each other. They select only pods that other policies
    /// already isolate.
    pub(super) fn migration_network_policies(&self) -> Vec<Value> {
        let plan = self.plan;
        let (key, value) = self.plan.source.pod_label();
        let old = json!({"matchLabels": {key: value}});
        let new = json!({"matchLabels": {CLUSTER_LABEL: plan.name()}});
        let ports = [
            CONTROLLER_PORT,
            REPLICATION_PORT,
            plan.controller_listener.port,
            plan.replication_listener.port,
        ];
        let ports = ports.map(|port| json!({"port": port, "protocol": "TCP"}));

        let policy = |(side, pods): (&str, &Value)| {
            json!({
                "apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy",
                "metadata": {"name": format!("{}-adoption-{side}", plan.name())},
                "spec": {
                    "podSelector": pods, "policyTypes": ["Ingress"],
                    "ingress": [{"from": [{"podSelector": old}, {"podSelector": new}], "ports": ports}],
                },
            })
        };

        [("new", &new)]
            .into_iter()
            .chain(plan.has_network_policy.then_some(("old", &old)))
            .map(policy)
            .collect()
    }

    pub(super) fn finish_rollback(&self) -> Result<()> {
        let plan = self.plan;
        if self.progress_if_created()?.is_none() && !self.is_rolling_back()? {
            self.restart_old_pods()?;
        }

        self.platform.print_progress(&format!(
            "deleting KafkaCluster {} and resuming {}",
            plan.name(),
            plan.source
        ));
        self.patch_if_changed(
            SECRETS,
            &plan.secret_name(),
            &json!({"metadata": {"annotations": {ROLLING_BACK: "true"}}}),
        )?;

        self.delete_admission_policy()?;
        self.delete_and_wait(CLUSTERS, plan.name(), CascadePolicy::Delete)?;
        self.undo(&plan.ownership_patches)?;
        self.undo(&plan.temporary_patches)?;

        for secret in self.platform.list(SECRETS, &format!("{CLUSTER_LABEL}={}", plan.name()))? {
            self.platform.delete(SECRETS, json::name(&secret), CascadePolicy::Delete)?;
        }
        self.clean_up()
    }

    /// Removes the temporary objects and annotations. The plan's Secret is deleted last.
    pub(super) fn clean_up(&self) -> Result<()> {
        for policy in self.migration_network_policies() {
            self.platform.delete(NETWORK_POLICIES, json::name(&policy), CascadePolicy::Delete)?;
        }
        for (kind, name) in &self.plan.write_protected_objects {
            if self
                .platform
                .get(kind, name)?
                .is_some_and(|object| json::annotation(&object, POLICY_BYPASS_ANNOTATION).is_some())
            {
                self.platform.patch(
                    kind,
                    name,
                    &json!({"metadata": {"annotations": {POLICY_BYPASS_ANNOTATION: null}}}),
                )?;
            }
        }
        self.delete_and_wait(SECRETS, &self.plan.secret_name(), CascadePolicy::Delete)
    }

    fn is_rolling_back(&self) -> Result<bool> {
        let plan_secret = self.platform.get(SECRETS, &self.plan.secret_name())?;
        Ok(plan_secret.is_some_and(|secret| json::annotation(&secret, ROLLING_BACK).is_some()))
    }
}
