//! Writes the status of a `KafkaConnect`.

use super::{Blocker, ConnectLoop, observe::Pass};
use crate::{
    kubernetes::{Kind, KubeError},
    redaction,
    resource::{is_degraded, while_serving},
    workers::rollout::{Health, Rollout},
};
use jiff::SignedDuration;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::{Resource, ResourceExt};
use ottla_api::{
    conditions::{self, ConditionType, Outcome, State},
    connect::{
        KafkaConnectStatus,
        names::{self, REST_PORT},
    },
    reasons::connect::WORKER_UNHEALTHY,
};
use serde_json::json;
use std::time::Duration;

/// A transient blocker is reported once it has lasted this long.
const TRANSIENT_TIMEOUT: Duration = Duration::from_secs(30);
/// A worker that is not healthy for this long is not just starting.
const START_TIMEOUT: Duration = Duration::from_secs(300);
/// A change that takes longer is polled at the idle interval.
const BUSY_TIME: SignedDuration = SignedDuration::from_secs(300);
const MAX_LISTED: usize = 100;

impl ConnectLoop {
    pub(super) async fn report(&mut self, pass: &Pass, blockers: Vec<Blocker>) -> Result<(), KubeError> {
        let connect = &pass.connect;
        let Some(outcome) = self.outcome(pass, blockers) else { return Ok(()) };

        let previous = connect.status.clone().unwrap_or_default();
        let status = KafkaConnectStatus {
            observed_generation: connect.metadata.generation,
            conditions: outcome.conditions(&previous.conditions, connect.metadata.generation, self.time()),
            ..self.observed_status(pass, &previous)
        };
        if connect.status.as_ref() == Some(&status) {
            return Ok(());
        }

        let uid = connect.uid().unwrap_or_default();
        let result = self.kube.set_status(Kind::Connect, &self.key.name, &uid, json!(status)).await;
        self.observed.record(Kind::Connect, &self.key.name, result)?;
        self.shared.host.publish(&connect.object_ref(&()), &previous.conditions, &outcome).await;
        Ok(())
    }

    /// Whether a change has recently begun, so that polling should be faster.
    pub(super) fn is_busy(&self) -> bool {
        let now = self.time();
        let is_changing = |all: &[Condition]| {
            conditions::find(ConditionType::Progressing, all).is_some_and(|it| {
                it.status == "True" && now.duration_since(it.last_transition_time.0) < BUSY_TIME
            })
        };

        let mut workers = self.observed.connect.iter().filter_map(|parsed| parsed.resource.status.as_ref());
        let mut connectors =
            self.observed.connectors.values().filter_map(|parsed| parsed.resource.status.as_ref());
        self.transient_blocker.elapsed().is_some_and(|elapsed| elapsed < TRANSIENT_TIMEOUT)
            || workers.any(|status| is_changing(&status.conditions))
            || connectors.any(|status| is_changing(&status.conditions))
    }

    /// `None` while the state is not known well enough to replace the last report.
    fn outcome(&mut self, pass: &Pass, blockers: Vec<Blocker>) -> Option<Outcome> {
        let workers = self.monitor.workers(self.observed.pods.values());
        let revision = self.observed.revision();
        let rollout = Rollout {
            connect: &self.key.name,
            workers: &workers,
            replicas: pass.replicas(),
            revision: revision.as_deref().unwrap_or_default(),
        };
        let is_serving = rollout.healthy_count() > 0;
        let is_overdue =
            self.missing_workers.update(rollout.healthy_count() < pass.replicas().into()) >= START_TIMEOUT;

        let is_unknown = workers.iter().any(|worker| worker.health == Health::Unknown)
            || (revision.is_none() && !workers.is_empty());
        let is_transient =
            is_unknown || blockers.iter().any(|blocker| matches!(blocker, Blocker::Transient(_)));
        let has_report = pass.connect.status.as_ref().is_some_and(|status| !status.conditions.is_empty());
        if self.transient_blocker.update(is_transient) < TRANSIENT_TIMEOUT && is_transient && has_report {
            return None;
        }

        let mut problems =
            Vec::from_iter(blockers.into_iter().map(|(Blocker::Problem(it) | Blocker::Transient(it))| it));
        problems.extend(pass.stop.clone());
        // A problem that needs the user comes first, and a deliberate stop explains everything else.
        problems.sort_by_key(|outcome| (!is_degraded(outcome), outcome.state != State::Stopped));
        if let Some(problem) = problems.into_iter().next() {
            return Some(while_serving(problem, is_serving));
        }

        let outcome = rollout.outcome(is_overdue);
        match &pass.listing {
            Err(problem)
                if outcome.state == State::Ready
                    && self.missing_listing.elapsed() >= Some(TRANSIENT_TIMEOUT) =>
            {
                Some(Outcome::degraded(WORKER_UNHEALTHY, problem, false))
            }
            Ok(_) if outcome.state == State::Ready => {
                self.unmanaged_loss(pass).or_else(|| self.undeclared_writes.outcome()).or(Some(outcome))
            }
            _ => Some(outcome),
        }
    }

    fn observed_status(&self, pass: &Pass, previous: &KafkaConnectStatus) -> KafkaConnectStatus {
        let mut status = previous.clone();
        let workers = self.monitor.workers(self.observed.pods.values());
        let healthy = workers.into_iter().filter(|worker| worker.health == Health::Healthy);
        status.healthy_workers = healthy.map(|worker| worker.pod.name).collect();
        status.ready_workers = Some(format!("{}/{}", status.healthy_workers.len(), pass.replicas()));

        let labels = names::labels(&self.key.name).into_iter().map(|(key, value)| format!("{key}={value}"));
        status.selector = Some(Vec::from_iter(labels).join(","));
        status.replicas = i32::try_from(self.observed.pods.len()).ok();

        let host = names::service_host(&self.key.name, &self.key.namespace);
        status.url = self.observed.stateful_set().map(|_| format!("https://{host}:{REST_PORT}"));
        status.group_id = self.shared.claims.borrow().has(&self.key).then(|| pass.connect.group_id());

        if let Some(listing) = pass.connectors() {
            let classes = self.monitor.common_plugins().into_iter().map(|plugin| plugin.class);
            status.connector_classes = classes.take(MAX_LISTED).collect();

            let managed = self.observed.connector_names();
            let unmanaged = listing.names.difference(&managed).map(|name| redaction::printable(name));
            status.unmanaged_connectors = unmanaged.take(MAX_LISTED).collect();
        }
        status
    }
}
