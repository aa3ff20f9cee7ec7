//! Decides the next step for one `KafkaConnector`, and its status.
//!
//! A config is only sent after the status has recorded its ACLs, and a connector is only created after the
//! finalizer and its mark are set, so that a crash loses none of them. An existing connector is adopted once
//! it has the resource's config. Until then, deleting the resource leaves it alone.

mod memory;
mod outcomes;

pub use memory::ConnectorMemory;

use super::{
    assessment::{Assessment, recorded_acls},
    attempts::Intent,
    desired::DesiredConnector,
    dropped,
    plan::{self, Action, ConfigState},
    references::References,
    status,
    undeclared_writes::UndeclaredWrites,
};
use crate::{
    acl::{Acl, AclSet},
    redaction::Redactor,
    resource::Parsed,
    rest::responses::{Listing, RunningConnector},
};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use ottla_api::{
    KafkaConnector,
    conditions::Outcome,
    connect::{
        DroppedRecords, KafkaConnectorStatus, RunState, TargetState,
        properties::{TOLERANCE, is_tolerant},
    },
    reasons::connector::{APPLYING, CONFLICT, DELETING, TOPIC_NOT_FOUND, WORKERS_RESTARTING},
};
use outcomes::missing_read_topic_message;
use std::{
    hash::{DefaultHasher, Hash, Hasher},
    time::Duration,
};
use tokio::time::Instant;

/// After this long, a config that Kafka Connect has not confirmed is taken to be dropped.
const CONFIRMATION_TIMEOUT: SignedDuration = SignedDuration::from_secs(180);
/// A connector that is unassigned for this long among healthy workers is restarted once.
const UNASSIGNED_TIMEOUT: Duration = Duration::from_secs(120);

/// The ACLs that are in effect for the workers.
#[derive(Clone, Debug)]
pub enum GrantedAcls {
    /// The workers have no user, or one that the operator does not manage.
    Unmanaged,
    Managed(AclSet),
    /// The workers may not use the cluster, or the operator cannot tell yet.
    NotAdmitted,
}

/// What all connectors of a `KafkaConnect` share.
pub struct WorkerState<'a> {
    /// The connectors, or the outcome for all of them while no worker responds.
    pub listing: Result<&'a Listing, Outcome>,
    pub granted: &'a GrantedAcls,
    /// The digest of the Secrets that the workers should have, and whether all have them.
    pub secrets_digest: &'a str,
    pub are_secrets_current: bool,
    pub redactor: Redactor<'a>,
    /// Removes only the values of the mounted Secrets, even if the workers have others.
    pub secrets_redactor: Redactor<'a>,
    pub undeclared_writes: &'a UndeclaredWrites,
    /// Whether the config topic records that a resource owns the connector with this name.
    pub is_marked: &'a dyn Fn(&str) -> bool,
    /// Whether a topic is known not to exist, and a write would not create it.
    pub is_topic_missing: &'a dyn Fn(&str) -> bool,
}

#[derive(Debug)]
pub struct Decision {
    /// The new status, apart from its conditions and the lag.
    pub status: KafkaConnectorStatus,
    pub outcome: Outcome,
    pub action: Option<(Action, Intent)>,
    /// The state that the action is for.
    pub target: TargetState,
    /// Whether the resource needs its finalizer.
    pub owns_connector: bool,
    failure_cause: String,
    had_unconfirmed: bool,
}

/// The input of a decision.
pub struct Decider<'a> {
    pub parsed: &'a Parsed<KafkaConnector>,
    pub memory: &'a ConnectorMemory,
    pub workers: &'a WorkerState<'a>,
    /// Dropped records that the status lacks.
    pub new_loss: Option<DroppedRecords>,
    /// False while too many other requests are in flight.
    pub may_send: bool,
    pub now: Instant,
    pub time: Timestamp,
}

impl Decider<'_> {
    pub fn decide(&self, assessment: &Assessment) -> Decision {
        let mut decision = self.observe();
        let owns_connector = self.parsed.has_finalizer();
        let generation = self.parsed.resource.metadata.generation;
        let loss = decision.status.dropped_records.clone().filter(|loss| Some(loss.generation) == generation);

        match (assessment, &self.workers.listing) {
            (Assessment::Duplicate(owner), _) => self.reject_duplicate(owner, &mut decision),
            _ if self.parsed.is_terminating() => self.delete(&mut decision),
            _ if let Some(loss) = &loss => self.stop_dropping(loss, &mut decision),
            (Assessment::Unreadable(outcome), _) | (Assessment::Rejected(outcome), Err(_)) => {
                decision.outcome = outcome.clone();
            }
            (_, Err(unavailable)) => decision.outcome = unavailable.clone(),
            (Assessment::Rejected(outcome), Ok(_)) => {
                decision.outcome = self.pending(outcome.clone());
                decision.action =
                    self.maintain(ConfigState::Blocked, None, &decision).filter(|_| owns_connector);
            }
            (Assessment::Resolved(desired), Ok(listing)) => self.converge(desired, listing, &mut decision),
            (Assessment::Unresolved, Ok(_)) => {}
        }
        decision
    }

    /// The status with what the workers report, and no action.
    fn observe(&self) -> Decision {
        let resource = &self.parsed.resource;
        let reported = self.running().map(|running| &running.status);
        let mut status = resource.status.clone().unwrap_or_default();
        match self.workers.listing {
            Ok(_) => status::set_states(&mut status, reported, &resource.spec.connect),
            Err(_) => status::forget_states(&mut status),
        }

        status.restarts = self.memory.restarts.clone().or(status.restarts);
        status.dropped_records = self.new_loss.clone().or(status.dropped_records);
        let is_expired = |since: &Time| self.time.duration_since(since.0).abs() >= CONFIRMATION_TIMEOUT;
        if self.memory.attempts.in_flight_since().is_none() {
            status.unconfirmed_since.take_if(|since| self.memory.is_confirmed || is_expired(since));
        }

        let cause = reported.and_then(|reported| reported.cause.as_ref());
        Decision {
            outcome: Outcome::progressing(APPLYING, "waiting for Kafka Connect to start the connector"),
            action: None,
            target: resource.spec.state,
            owns_connector: self.parsed.has_finalizer(),
            failure_cause: cause.map(|cause| self.workers.redactor.quote(cause)).unwrap_or_default(),
            had_unconfirmed: status.unconfirmed_since.is_some(),
            status,
        }
    }

    fn reject_duplicate(&self, owner: &str, decision: &mut Decision) {
        let message = format!(
            "connector {} is already managed by KafkaConnector {owner}, so this one has no effect; delete one of them",
            self.parsed.resource.connector_name()
        );
        decision.outcome = Outcome::degraded(CONFLICT, message, false);
        decision.status = KafkaConnectorStatus::default();
        decision.owns_connector = false;
    }

    /// This also applies to a connector that is not adopted yet, because its ACLs follow from the resource.
    fn stop_dropping(&self, loss: &DroppedRecords, decision: &mut Decision) {
        decision.outcome = dropped::outcome(loss);
        decision.target = TargetState::Stopped;
        if self.running().is_some_and(|running| running.status.connector.state != RunState::Stopped) {
            decision.action = self.if_due(Action::SetState, intent(loss.generation));
        }
    }

    /// Only the leader's response proves that the connector is gone, because a listing can be outdated. A
    /// config that arrives late would create it again.
    fn delete(&self, decision: &mut Decision) {
        let intent = intent(decision.had_unconfirmed);
        if !decision.had_unconfirmed && self.memory.attempts.has_succeeded(Action::Delete, intent) {
            decision.owns_connector = false;
        } else if self.workers.listing.is_ok() && decision.owns_connector {
            decision.action = self.if_due(Action::Delete, intent);
        }

        let message = match &self.workers.listing {
            Ok(_) => self.with_last_error("the connector is being deleted", Action::Delete, intent),
            Err(unavailable) => format!("the connector cannot be deleted yet: {}", unavailable.message),
        };
        decision.outcome = Outcome::progressing(DELETING, message);
    }

    fn converge(&self, desired: &DesiredConnector, listing: &Listing, decision: &mut Decision) {
        let exists = listing.names.contains(&self.parsed.resource.connector_name());
        match self.running() {
            Some(running) if running.config.hash == desired.hash => self.keep(desired, running, decision),
            // Its config is unknown until it has a status.
            None if exists => {}
            Some(_) => self.send(Action::Update, desired, decision),
            None => self.send(Action::Create, desired, decision),
        }
    }

    /// The connector has the desired config.
    fn keep(&self, desired: &DesiredConnector, running: &RunningConnector, decision: &mut Decision) {
        decision.owns_connector = true;
        decision.status.consumer_group.clone_from(&desired.sink_group);
        let is_status_outdated = self.memory.attempts.is_status_outdated(self.now);
        let is_replaced = !is_status_outdated && !decision.had_unconfirmed && self.are_tasks_current(running);
        let reset = self.pending_topics_reset(desired, running).filter(|_| is_replaced);
        decision.status.acls = self.acls_to_record(desired, is_replaced && reset.is_none());
        if is_status_outdated {
            decision.outcome = self.pending(decision.outcome.clone());
            return;
        }

        if let Err(outcome) = self.check_granted(desired) {
            decision.outcome = self.pending(outcome);
            // A task that lacks its ACLs would only fail again.
            let action = self.maintain(ConfigState::Blocked, None, decision);
            decision.action = action.filter(|(action, _)| *action != Action::RestartFailed);
        } else if let Some(topic) = self.missing_read_topic(desired, running) {
            // Restarts would only lengthen the backoff.
            decision.outcome = Outcome::degraded(TOPIC_NOT_FOUND, missing_read_topic_message(topic), false);
        } else {
            decision.outcome = self.current_outcome(desired, running, decision.status.restarts.as_ref());
            // Workers that are not admitted may have lost their ACLs.
            let is_admitted = !matches!(self.workers.granted, GrantedAcls::NotAdmitted);
            let config = if is_admitted { ConfigState::Current } else { ConfigState::Blocked };
            decision.action = self.maintain(config, None, decision);
        }
        decision.action = decision.action.or_else(|| self.if_due(Action::ResetTopics, reset?));
    }

    /// A tolerant source keeps the ACLs of its active topics. So before it gives up one of its own, those are
    /// reset, and only a topic that it writes again counts. A reset would also erase its undeclared topics.
    fn pending_topics_reset(&self, desired: &DesiredConnector, running: &RunningConnector) -> Option<Intent> {
        let resource = &self.parsed.resource;
        let intent = intent(resource.metadata.generation);
        let is_pending = running.is_tolerant_source()
            && !self.workers.undeclared_writes.has(&resource.connector_name())
            && recorded_acls(resource).difference(&desired.acls).any(Acl::is_topic_write)
            && !self.memory.attempts.has_succeeded(Action::ResetTopics, intent);
        is_pending.then_some(intent)
    }

    /// A consumer asks the broker to create a missing topic, and fails because it may not.
    fn missing_read_topic<'a>(
        &self,
        desired: &'a DesiredConnector,
        running: &RunningConnector,
    ) -> Option<&'a String> {
        let cause = running.status.cause.as_ref()?;
        let is_denied = cause.contains("TopicAuthorizationException")
            && self.parsed.resource.spec.state == TargetState::Running;
        desired.read_topics.iter().find(|topic| is_denied && (self.workers.is_topic_missing)(topic))
    }

    /// Tasks keep their old config until the connector has started with the new one. That does not happen
    /// while it is paused, or if it fails.
    fn are_tasks_current(&self, running: &RunningConnector) -> bool {
        running.status.tasks.is_empty()
            || (running.status.connector.state == RunState::Running
                && self.parsed.resource.spec.state == TargetState::Running)
    }

    /// The connector is missing, or has another config.
    fn send(&self, action: Action, desired: &DesiredConnector, decision: &mut Decision) {
        let owns_connector = decision.owns_connector;
        if let Err(outcome) = self.check_sendable(desired) {
            decision.outcome = self.pending(outcome);
            decision.action = self.maintain(ConfigState::Blocked, None, decision).filter(|_| owns_connector);
            return;
        }

        let intent = intent((desired.hash, self.workers.secrets_digest));
        decision.owns_connector |= action == Action::Create;
        decision.outcome = self.pending(self.sending_outcome(action, intent, desired));
        decision.action = match action {
            Action::Update if owns_connector => self.maintain(ConfigState::Outdated, Some(intent), decision),
            Action::Create if !(self.workers.is_marked)(&self.parsed.resource.connector_name()) => None,
            _ => self.if_due(action, intent),
        };

        if decision.action.is_some_and(|(action, _)| action.sends_config()) {
            let is_unused = action == Action::Create && !decision.had_unconfirmed;
            decision.status.acls = self.acls_to_record(desired, is_unused);
            decision.status.unconfirmed_since = Some(Time(self.time));
            if !self.running().is_some_and(|running| running.config.is_tolerant) {
                let adds_tolerance = desired.config.get(TOLERANCE).is_some_and(|value| is_tolerant(value));
                decision.status.tolerant_since = adds_tolerance.then_some(Time(self.time));
            }
        }
    }

    fn check_sendable(&self, desired: &DesiredConnector) -> Result<(), Outcome> {
        if matches!(self.workers.granted, GrantedAcls::NotAdmitted) {
            return Err(self.acls_pending());
        }
        self.check_granted(desired)?;

        if desired.references != References::None && !self.workers.are_secrets_current {
            let message = "waiting for the workers to restart with their current Secrets";
            return Err(Outcome::progressing(WORKERS_RESTARTING, message));
        }
        Ok(())
    }

    fn check_granted(&self, desired: &DesiredConnector) -> Result<(), Outcome> {
        match self.workers.granted {
            GrantedAcls::Managed(granted) if !desired.acls.is_subset(granted) => Err(self.acls_pending()),
            _ => Ok(()),
        }
    }

    /// The first action for the existing connector that is due.
    fn maintain(
        &self,
        config: ConfigState,
        update: Option<Intent>,
        decision: &Decision,
    ) -> Option<(Action, Intent)> {
        let target = self.parsed.resource.spec.state;
        let is_restart_due = plan::is_restart_due(decision.status.restarts.as_ref(), self.time);

        let actions = plan::actions(target, config, &self.running()?.status, is_restart_due);
        let intent_of = |action| update.filter(|_| action == Action::Update).unwrap_or(intent(target as u8));

        self.restart_unassigned()
            .or_else(|| actions.into_iter().find_map(|action| self.if_due(action, intent_of(action))))
    }

    /// When a connector moves, the old worker's last report can overwrite the new worker's. Only one restart
    /// is sent, because a connector that starts slowly looks the same.
    fn restart_unassigned(&self) -> Option<(Action, Intent)> {
        let since = self.memory.unassigned_since.filter(|since| self.now >= *since + UNASSIGNED_TIMEOUT)?;
        let intent = intent(since);
        self.if_due(Action::RestartUnassigned, intent)
            .filter(|_| !self.memory.attempts.has_succeeded(Action::RestartUnassigned, intent))
    }

    fn if_due(&self, action: Action, intent: Intent) -> Option<(Action, Intent)> {
        (self.may_send && self.memory.attempts.may_begin(action, intent, self.now))
            .then_some((action, intent))
    }

    /// `is_replaced` tells whether no task can still run with an earlier config.
    fn acls_to_record(&self, desired: &DesiredConnector, is_replaced: bool) -> Vec<String> {
        let recorded = recorded_acls(&self.parsed.resource);
        let acls = match self.workers.granted {
            GrantedAcls::Unmanaged => AclSet::new(),
            GrantedAcls::Managed(_) if is_replaced => desired.acls.clone(),
            GrantedAcls::Managed(_) => &recorded | &desired.acls,
            GrantedAcls::NotAdmitted => recorded,
        };
        acls.iter().map(Acl::to_string).collect()
    }

    fn running(&self) -> Option<&RunningConnector> {
        self.workers.listing.as_ref().ok()?.details.get(&self.parsed.resource.connector_name())
    }
}

fn intent(parts: impl Hash) -> Intent {
    let mut hasher = DefaultHasher::new();
    parts.hash(&mut hasher);
    Intent(hasher.finish())
}
