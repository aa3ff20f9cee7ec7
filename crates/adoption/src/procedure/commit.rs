//! The irreversible step: hands topics, users and configuration to the operator, and deletes old resources.

use serde_json::json;

use super::state::{NodeState, Progress};
use super::{Obstacle, Procedure, Timing};
use crate::error::{Result, refuse};
use crate::json::Fields;
use crate::kinds::{DEPLOYMENTS, PODS, SECRETS, USERS};
use crate::plan::SourceKind;
use crate::platform::Dependents;

/// The lowest levels with which the operator can scale: a dynamic quorum, and 4.3-IV0, which can cordon a
/// broker or a volume that is being removed.
const REQUIRED_FEATURES: [(&str, i16); 2] = [("kraft.version", 1), ("metadata.version", 30)];

impl Procedure<'_> {
    /// Commits the adoption.
    ///
    /// # Errors
    /// A step failed, or a node is not adopted.
    pub fn commit(&self) -> Result<()> {
        if self.progress()?.phase() == "migrating" {
            self.begin_commit()?;
        }
        if self.progress()?.phase() == "committing" {
            for (feature, level) in REQUIRED_FEATURES {
                self.until(&format!("{feature} is raised"), || self.raise_feature(feature, level))?;
            }
            // From here on the properties are in the metadata, so they can leave the nodes' files.
            self.until("the operator has applied the configuration", || self.unsettled())?;
            self.until("topics and users are created", || self.create_members().map(|()| None))?;
            self.retire_source()?;
            let defaults = json!({"adoption": {"phase": "committed"}, "rollout": {"finalizeAfter": null}, "reassignment": {"rebalance": null}});
            self.update(|_| Ok(defaults.clone()))?;
        }
        self.platform.say("restarting the nodes with their final configuration");
        let timeout =
            self.timing.timeout.saturating_mul(self.plan.nodes.len().try_into().unwrap_or(u32::MAX));
        Procedure { timing: Timing { timeout, ..self.timing }, ..*self }
            .until("the rolling restart is done", || self.unsettled())?;
        if let Some(secret) = self.plan.cluster.at("/spec/adoption/saslSecret").as_str() {
            self.platform.delete(SECRETS, secret, Dependents::Delete)?;
        }
        self.clean_up()
    }

    /// Checks all that can be checked while a rollback is still possible.
    fn begin_commit(&self) -> Result<()> {
        let require_adopted = |progress: &Progress| match self
            .plan
            .nodes
            .iter()
            .find(|it| progress.state(it) != NodeState::Adopted)
        {
            Some(node) => {
                refuse(format!("node {} is not adopted yet: run the command without --commit", node.id))
            }
            None => Ok(()),
        };
        require_adopted(&self.progress()?)?;
        self.until("the operator accepts the KafkaCluster", || Ok(self.progress()?.operator_obstacle()))?;
        self.until("the cluster is healthy", || self.health_problem(None))?;
        if self.plan.source.kind == SourceKind::Strimzi {
            self.until("Strimzi's entity operator has stopped", || {
                let pods = self
                    .platform
                    .list(PODS, &format!("strimzi.io/name={}-entity-operator", self.plan.source.name))?;
                let running =
                    pods.iter().find(|it| !matches!(it.text("/status/phase"), "Failed" | "Succeeded"));
                Ok(running.map(|it| format!("pod {} still exists", it.name())))
            })?;
        }
        for (kind, resource) in self.missing_members()? {
            if let Err(error) = self.platform.dry_run(&resource) {
                return refuse(format!(
                    "{kind}/{} would be rejected; correct the old resource, or create this one yourself: {error}",
                    resource.name()
                ));
            }
        }
        self.require_no_drift()?;
        self.update(|it| require_adopted(it).map(|()| json!({"adoption": {"phase": "committing"}})))
    }

    fn raise_feature(&self, feature: &str, level: i16) -> Obstacle {
        let (controller, _) = self.active_controller(&self.progress()?)?;
        if self.platform.features(&controller)?.get(feature).is_some_and(|it| *it >= level) {
            return Ok(None);
        }
        self.platform.upgrade_feature(&controller, feature, level)?;
        Ok(Some(format!("it is still below level {level}")))
    }

    fn unsettled(&self) -> Obstacle {
        let progress = self.progress()?;
        let wanted = [("Ready", true), ("Progressing", false), ("ConfigurationApplied", true)];
        let unmet = wanted.into_iter().find(|(type_, status)| progress.0.is(type_) != *status);
        Ok(progress
            .operator_obstacle()
            .or(unmet.map(|(it, _)| progress.0.condition(it).text("/message").to_owned())))
    }

    fn create_members(&self) -> Result<()> {
        for (kind, resource) in self.missing_members()? {
            self.platform.say(&format!("creating {kind}/{}", resource.name()));
            if kind == USERS {
                self.hand_over_secret(&resource)?;
            }
            self.platform.create(kind, &resource)?;
        }
        self.until("all KafkaUsers are Ready", || {
            let users = self.platform.list(USERS, "")?;
            let waiting =
                users.iter().find(|it| it.at("/spec/cluster") == self.plan.name() && !it.is("Ready"));
            Ok(waiting.map(|it| format!("{USERS}/{}: {}", it.name(), it.condition("Ready").text("/message"))))
        })
    }

    /// Services, routes and Secrets are orphaned, because applications still use them.
    fn retire_source(&self) -> Result<()> {
        self.platform.say(&format!("deleting the resources of {}", self.plan.source));
        self.delete_strimzi_members()?;
        self.release_old_objects()?;
        self.plan.retired.iter().try_for_each(|(kind, name)| {
            self.delete_released(
                kind,
                name,
                if kind == DEPLOYMENTS { Dependents::Delete } else { Dependents::Orphan },
            )
        })
    }
}
