//! Commits an adoption (in-place migration). This irreversible step transfers topics, users and configuration
//! to the operator, and deletes the source's resources.

use ottla_api::KafkaClusterSpec;
use ottla_api::cluster::{AdoptedNodeState, AdoptionPhase};
use ottla_api::conditions::ConditionType;
use ottla_api::reassignment::Rebalance;
use serde_json::json;

use super::state::Progress;
use super::{Procedure, Timing, WaitReason};
use crate::error::{Result, fail_precondition};
use crate::json;
use crate::kinds::{DEPLOYMENTS, PODS, SECRETS, SERVICES};
use crate::plan::{ADOPTED_BY, HELM_NAMESPACE, HELM_RELEASE, SUPER_USERS, SourceKind};
use crate::platform::CascadePolicy;

/// The lowest levels with which the operator can scale: a dynamic quorum, and 4.3-IV0, which can cordon a
/// broker or a volume that is being removed.
const REQUIRED_FEATURES: [(&str, i16); 2] = [("kraft.version", 1), ("metadata.version", 30)];

impl Procedure<'_> {
    /// Commits the adoption.
    ///
    /// # Errors
    /// A step failed, or a node is not adopted.
    pub fn commit(&self) -> Result<()> {
        if self.progress()?.is_in_phase(AdoptionPhase::Migrating) {
            self.begin_commit()?;
        }
        if self.progress()?.is_in_phase(AdoptionPhase::Committing) {
            for (feature, level) in REQUIRED_FEATURES {
                self.wait_until(&format!("{feature} is raised"), || self.raise_feature(feature, level))?;
            }
            // Once the properties are set dynamically, they can be removed from the static config files.
            self.wait_until("the operator has applied the configuration", || self.reconciliation_blocker())?;
            self.wait_until("topics and users are created", || {
                self.create_topics_and_users().map(|()| None)
            })?;
            self.remove_dynamic_overrides()?;
            self.delete_source_resources()?;
            self.update(|progress| {
                progress.set_phase(AdoptionPhase::Committed);
                remove_temporary_settings(progress.spec_mut(), &self.plan.cluster.spec);
                Ok(())
            })?;
        }

        self.platform.print_progress("restarting the nodes with their final configuration");
        let timeout =
            self.timing.timeout.saturating_mul(self.plan.nodes.len().try_into().unwrap_or(u32::MAX));
        Procedure { timing: Timing { timeout, ..self.timing }, ..*self }
            .wait_until("the rolling restart is done", || self.reconciliation_blocker())?;
        if let Some(secret) =
            self.plan.cluster.spec.adoption.as_ref().and_then(|adoption| adoption.sasl_secret.as_ref())
        {
            self.platform.delete(SECRETS, secret, CascadePolicy::Delete)?;
        }
        self.warn_of_cipher_suites()?;
        self.clean_up()
    }

    /// Runs all checks while a rollback is still possible, then enters the `Committing` phase.
    fn begin_commit(&self) -> Result<()> {
        let require_adopted = |progress: &Progress| match self
            .plan
            .nodes
            .iter()
            .find(|node| progress.state(node) != AdoptedNodeState::Adopted)
        {
            Some(node) => fail_precondition(format!(
                "node {} is not adopted yet: run the command without --commit",
                node.id
            )),
            None => Ok(()),
        };
        require_adopted(&self.progress()?)?;
        self.wait_until("the operator accepts the KafkaCluster", || {
            Ok(self.progress()?.spec_acceptance_blocker())
        })?;
        self.wait_until("the cluster is healthy", || self.health_problem(None))?;
        if self.plan.source.kind == SourceKind::Strimzi {
            self.wait_until("Strimzi's entity operator has stopped", || {
                let pods = self
                    .platform
                    .list(PODS, &format!("strimzi.io/name={}-entity-operator", self.plan.source.name))?;
                let running = pods
                    .iter()
                    .find(|pod| !matches!(json::text(pod, "/status/phase"), "Failed" | "Succeeded"));
                Ok(running.map(|pod| format!("pod {} still exists", json::name(pod))))
            })?;
        }

        self.check_topics_and_users()?;
        self.require_no_drift()?;
        self.update(|progress| {
            require_adopted(progress).map(|()| progress.set_phase(AdoptionPhase::Committing))
        })
    }

    fn raise_feature(&self, feature: &str, level: i16) -> WaitReason {
        let (controller, _) = self.active_controller(&self.progress()?)?;
        if self.platform.features(&controller)?.get(feature).is_some_and(|current| *current >= level) {
            return Ok(None);
        }
        self.platform.upgrade_feature(&controller, feature, level)?;
        Ok(Some(format!("it is still below level {level}")))
    }

    fn reconciliation_blocker(&self) -> WaitReason {
        let progress = self.progress()?;
        let expected_conditions = [
            (ConditionType::Ready, true),
            (ConditionType::Progressing, false),
            (ConditionType::ConfigurationApplied, true),
        ];
        let unmet = expected_conditions
            .into_iter()
            .find_map(|(type_, status)| progress.unmet_condition(type_, status));
        Ok(progress.spec_acceptance_blocker().or(unmet))
    }

    /// Removes Helm's ownership annotations, so that a new `helm install` fails before it changes anything.
    /// Otherwise it would take these objects over, and its uninstall would delete them.
    fn remove_helm_ownership(&self) -> Result<()> {
        let annotations = json!({HELM_RELEASE: null, HELM_NAMESPACE: null, ADOPTED_BY: self.plan.name()});
        let patch = json!({"metadata": {"annotations": annotations}});

        for (kind, name) in
            self.plan.write_protected_objects.iter().filter(|(kind, _)| kind == SERVICES || kind == SECRETS)
        {
            let object = self.platform.get(kind, name)?.unwrap_or_default();
            if json::annotation(&object, HELM_RELEASE) == Some(self.plan.source.name.as_str()) {
                self.patch_if_changed(kind, name, &patch)?;
            }
        }
        Ok(())
    }

    /// Services, routes and Secrets are orphaned, because applications still use them.
    fn delete_source_resources(&self) -> Result<()> {
        self.platform.print_progress(&format!("deleting the resources of {}", self.plan.source));
        match self.plan.source.kind {
            SourceKind::Strimzi => self.delete_strimzi_topics_and_users()?,
            SourceKind::Bitnami => self.remove_helm_ownership()?,
        }
        self.relax_admission_policy()?;

        for (namespace, name) in &self.plan.remote_helm_records {
            self.platform.delete_in(namespace, SECRETS, name)?;
        }
        self.plan.objects_to_delete.iter().try_for_each(|(kind, name)| {
            self.delete_and_wait(
                kind,
                name,
                if kind == DEPLOYMENTS { CascadePolicy::Delete } else { CascadePolicy::Orphan },
            )
        })
    }
}

/// Removes the settings that preflight added to the `planned` spec only for the duration of the migration.
fn remove_temporary_settings(spec: &mut KafkaClusterSpec, planned: &KafkaClusterSpec) {
    spec.rollout.finalize_after = None;
    spec.reassignment.rebalance = Rebalance::default();

    for entry in &mut spec.node_config {
        if planned
            .node_config
            .iter()
            .any(|other| other.node == entry.node && other.config.0.contains_key(SUPER_USERS))
        {
            entry.config.0.remove(SUPER_USERS);
        }
    }
    spec.node_config.retain(|entry| !entry.config.is_empty());
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;

    #[test]
    fn commit_removes_super_user_overrides() {
        let spec = |overrides: Value| -> KafkaClusterSpec {
            serde_json::from_value(json!({"nodePools": [], "listeners": [], "nodeConfig": overrides}))
                .unwrap()
        };
        let planned = spec(json!([
            {"node": 0, "config": {SUPER_USERS: "User:ANONYMOUS"}},
            {"node": 1, "config": {SUPER_USERS: "User:ANONYMOUS", "queued.max.requests": 9}},
        ]));

        let mut committed = planned.clone();
        remove_temporary_settings(&mut committed, &planned);
        assert_eq!(committed, spec(json!([{"node": 1, "config": {"queued.max.requests": 9}}])));
    }
}
