//! Carries out the decisions about the connectors: finalizers, statuses, and requests to the workers.

use super::{ConnectLoop, Shared, inbox::JobResult, listing::LARGE_RESPONSE_BYTES, observe::Pass};
use crate::{
    acl::{Acl, AclSet},
    connector::{
        assessment::{self, Assessment, Assessments},
        decision::{ConnectorMemory, Decider, Decision, GrantedAcls, WorkerState},
        facts::{Config, WorkerFacts},
        plan::Action,
        status,
    },
    host::{AclVerdict, Host},
    kubernetes::{Kind, KubeError},
    resource::Parsed,
    rest::{RestClient, RestError, RestRequest, responses},
    workers::{
        access::{may_auto_create_topics, needs_acls, worker_acls},
        rollout::Health,
        spec::{self, ExactlyOnce},
    },
};
use kube::{Resource, ResourceExt};
use ottla_api::{
    KafkaConnector,
    conditions::{self, ConditionType, Outcome, State},
    connect::{KafkaConnectSpec, KafkaConnectorStatus, RunState, names::FINALIZER},
    reasons::connector::{CONNECT_NOT_FOUND, WORKERS_STOPPED, WORKERS_UNAVAILABLE},
};
use serde_json::json;
use std::{collections::BTreeSet, rc::Rc, time::Duration};
use tokio::time::Instant;

/// Each write causes a rebalance, which other writes have to wait for.
const MAX_CONCURRENT_ACTIONS: usize = 8;
/// An action that takes longer may hang, and does not count toward that limit.
const SLOW_ACTION: Duration = Duration::from_secs(5);
/// Statuses keep their last states for this long while no worker responds, as after the operator's start.
const UNAVAILABLE_GRACE: Duration = Duration::from_secs(15);
const LAG_INTERVAL: Duration = Duration::from_secs(60);

impl ConnectLoop {
    pub(super) fn assess_connectors(&self, pass: &Pass) -> Assessments {
        let plugins = self.monitor.common_plugins();
        let facts = pass.applied.as_ref().map(|applied| WorkerFacts {
            connect: &pass.connect,
            applied,
            secrets: &self.secrets.summaries,
            connection: self.connection(pass, &applied.spec),
            plugins: &plugins,
            is_changing: !self.is_rolled_out() || self.is_spec_pending(pass),
            needs_acls: pass.cluster.as_ref().is_some_and(|cluster| needs_acls(&applied.spec, cluster)),
        });

        let username = self.username(&pass.connect);
        let verdict = |acl: &Acl| {
            pass.kafka.as_ref().map_or(AclVerdict::Unknown, |kafka| kafka.admission.verdict(&username, acl))
        };
        let acls: AclSet =
            pass.specs().flat_map(|spec| worker_acls(&pass.connect, ExactlyOnce::of(spec))).collect();
        assessment::assess(
            self.observed.connectors.values(),
            pass.connectors().zip(facts.as_ref()),
            acls,
            &self.undeclared_writes.acls(),
            &verdict,
        )
    }

    /// Returns the first error. A failure for one connector does not stop the others.
    pub(super) async fn reconcile_connectors(
        &mut self,
        pass: &Pass,
        assessments: &Assessments,
        granted: &GrantedAcls,
    ) -> Result<(), KubeError> {
        let uids: BTreeSet<_> =
            self.observed.connectors.values().filter_map(|parsed| parsed.resource.uid()).collect();
        self.connectors.retain(|uid, _| uids.contains(uid));
        self.poll_lags(pass);
        self.poll_denials(pass);

        let is_unexpected = pass.listing.is_err() && pass.stop.is_none();
        let is_in_grace = self.missing_listing.update(is_unexpected) < UNAVAILABLE_GRACE && is_unexpected;
        let has_deleted =
            self.observed.connectors.values().any(|parsed| parsed.is_terminating() && parsed.has_finalizer());
        let is_crd_deleted = has_deleted && self.kube.is_connector_crd_deleted().await?;

        let mut result = Ok(());
        for (name, assessment) in &assessments.by_resource {
            let Some(parsed) = self.observed.connectors.get(name).cloned() else { continue };
            if is_crd_deleted {
                result = result.and(self.set_finalizer(&parsed, false).await);
            } else if !(is_in_grace && is_observed(&parsed.resource) || is_unread(pass, &parsed)) {
                self.note_unassigned(pass, &parsed.resource);
                let decision = self.decide(pass, &parsed, assessment, granted);
                result = result.and(self.carry_out(pass, &parsed, assessment, decision).await);
            }
        }
        result
    }

    /// Handles the connectors of a `KafkaConnect` that does not exist. Their configs stay in the storage
    /// topics, where the next `KafkaConnect` stops them.
    pub(super) async fn reconcile_orphans(&mut self) -> Result<(), KubeError> {
        if self.observed.connectors.values().any(Parsed::is_terminating) {
            self.observed.read(&self.kube, Kind::Connect, &self.key.name).await?;
            if self.observed.connect.as_ref().is_some_and(|parsed| !parsed.is_terminating()) {
                return Ok(());
            }
        }

        let message = format!(
            "spec.connect: KafkaConnect {} does not exist in this namespace; create it",
            self.key.name
        );
        let outcome = Outcome::degraded(CONNECT_NOT_FOUND, message, false);
        let mut result = Ok(());
        for parsed in Vec::from_iter(self.observed.connectors.values().cloned()) {
            let mut status =
                KafkaConnectorStatus { lag: None, ..parsed.resource.status.clone().unwrap_or_default() };
            status::forget_states(&mut status);
            result = result.and(if parsed.is_terminating() {
                self.set_finalizer(&parsed, false).await
            } else {
                self.write_status(&parsed.resource, status, &outcome).await
            });
        }
        result
    }

    /// The client properties of workers with this spec.
    fn connection(&self, pass: &Pass, spec: &KafkaConnectSpec) -> Option<Config> {
        let login = self.login(pass, spec)?.ok()?;
        let secret = login.secret(&pass.connect).and_then(|name| self.secrets.summaries.get(&name));
        login.client_properties(pass.cluster.as_ref()?, secret)
    }

    /// Whether the template lacks a valid change of the spec so far.
    fn is_spec_pending(&self, pass: &Pass) -> bool {
        let observed = pass.connect.status.as_ref().and_then(|status| status.observed_generation);
        pass.spec.is_ok() && observed != pass.connect.metadata.generation
    }

    fn note_unassigned(&mut self, pass: &Pass, resource: &KafkaConnector) {
        let running = pass.connectors().and_then(|listing| listing.details.get(&resource.connector_name()));
        let is_unassigned = running
            .is_some_and(|running| running.status.connector.state == RunState::Unassigned)
            && pass.workers.iter().all(|worker| worker.health == Health::Healthy);

        let memory = self.connectors.entry(resource.uid().unwrap_or_default()).or_default();
        memory.note_unassigned(is_unassigned, Instant::now());
    }

    fn decide(
        &self,
        pass: &Pass,
        parsed: &Parsed<KafkaConnector>,
        assessment: &Assessment,
        granted: &GrantedAcls,
    ) -> Decision {
        let now = Instant::now();
        let knows_secrets = pass.are_secrets_current()
            && pass.applied.as_ref().is_none_or(|applied| !spec::has_unknown_secrets(&applied.spec));
        let workers = WorkerState {
            listing: pass
                .listing
                .as_ref()
                .map(|(_, listing)| listing)
                .map_err(|problem| unavailable(pass, problem)),
            granted,
            secrets_digest: &pass.secrets_digest,
            are_secrets_current: pass.are_secrets_current(),
            redactor: self.secrets.redactor(knows_secrets),
            secrets_redactor: self.secrets.redactor(true),
            undeclared_writes: &self.undeclared_writes,
            is_marked: &|connector| self.ownership.is_marked(connector),
            is_topic_missing: &|topic| is_topic_missing(pass, topic),
        };
        let in_flight = self.connectors.values().filter_map(|memory| memory.attempts.in_flight_since());
        let may_send = in_flight.filter(|since| now < *since + SLOW_ACTION).count() < MAX_CONCURRENT_ACTIONS;

        let new_memory = ConnectorMemory::default();
        let memory = parsed.resource.uid().and_then(|uid| self.connectors.get(&uid)).unwrap_or(&new_memory);
        let new_loss = self.new_loss(pass, &parsed.resource);
        let decider =
            Decider { parsed, memory, workers: &workers, new_loss, may_send, now, time: self.time() };
        let mut decision = decider.decide(assessment);
        decision.status.lag = self.lag(pass, &decision.status);
        decision
    }

    async fn carry_out(
        &mut self,
        pass: &Pass,
        parsed: &Parsed<KafkaConnector>,
        assessment: &Assessment,
        decision: Decision,
    ) -> Result<(), KubeError> {
        let resource = &parsed.resource;
        self.set_finalizer(parsed, decision.owns_connector).await?;
        if parsed.is_terminating() && !decision.owns_connector {
            return Ok(());
        }
        self.write_status(resource, decision.status.clone(), &decision.outcome).await?;

        let (Some((action, _)), Ok((client, _))) = (decision.action, &pass.listing) else { return Ok(()) };
        let desired = match assessment {
            Assessment::Resolved(desired) => Some(desired),
            _ => None,
        };
        let name = resource.connector_name();
        let requests = action.requests(&name, decision.target, desired);
        let sent_config = desired.filter(|_| action.sends_config()).map(|desired| desired.config.clone());
        tracing::info!(
            connector = name,
            connect = self.key.name,
            namespace = self.key.namespace,
            ?action,
            "changing a connector"
        );

        let uid = resource.uid().unwrap_or_default();
        let client = client.clone();
        self.connectors.entry(uid.clone()).or_default().begin(&decision, Instant::now());
        let shared = Rc::clone(&self.shared);
        let namespace = self.key.namespace.clone();
        self.start_job(async move |host| {
            let result = send_all(host, &client, action, &requests).await;
            let invalid_properties = match (&result, sent_config) {
                (Err(RestError::Status(400, _)), Some(config)) => {
                    invalid_properties(&shared, &namespace, &client, &config).await
                }
                _ => Vec::new(),
            };
            JobResult::Action { uid, result, invalid_properties }
        });
        Ok(())
    }

    async fn set_finalizer(
        &mut self,
        parsed: &Parsed<KafkaConnector>,
        is_wanted: bool,
    ) -> Result<(), KubeError> {
        if parsed.has_finalizer() == is_wanted {
            return Ok(());
        }

        let resource = &parsed.resource;
        let others =
            resource.finalizers().iter().map(String::as_str).filter(|finalizer| *finalizer != FINALIZER);
        let finalizers = Vec::from_iter(others.chain(is_wanted.then_some(FINALIZER)));
        let change =
            json!({"metadata": {"resourceVersion": resource.resource_version(), "finalizers": finalizers}});

        let name = resource.name_any();
        let result = self.kube.patch(Kind::Connector, &name, &change).await;
        self.observed.record(Kind::Connector, &name, result)?;
        if parsed.is_terminating() && finalizers.is_empty() {
            self.observed.remove(Kind::Connector, &name);
        }
        Ok(())
    }

    async fn write_status(
        &mut self,
        resource: &KafkaConnector,
        mut status: KafkaConnectorStatus,
        outcome: &Outcome,
    ) -> Result<(), KubeError> {
        let previous =
            resource.status.as_ref().map(|status| status.conditions.as_slice()).unwrap_or_default();
        status.observed_generation = resource.metadata.generation;
        status.conditions = outcome.conditions(previous, resource.metadata.generation, self.time());
        if resource.status.as_ref() == Some(&status) {
            return Ok(());
        }

        let name = resource.name_any();
        let result = self
            .kube
            .set_status(Kind::Connector, &name, &resource.uid().unwrap_or_default(), json!(status))
            .await;
        self.observed.record(Kind::Connector, &name, result)?;
        self.shared.host.publish(&resource.object_ref(&()), previous, outcome).await;
        Ok(())
    }

    fn poll_lags(&mut self, pass: &Pass) {
        let mut statuses =
            self.observed.connectors.values().filter_map(|parsed| parsed.resource.status.as_ref());
        if Instant::now() < self.next_lag_poll
            || pass.kafka.is_err()
            || statuses.all(|status| status.consumer_group.is_none())
        {
            return;
        }

        self.next_lag_poll = Instant::now() + LAG_INTERVAL;
        let namespace = pass.connect.cluster_namespace();
        let cluster = pass.connect.spec.cluster.clone();
        self.start_job(async move |host| JobResult::Lags(host.group_lags(&namespace, &cluster).await));
    }

    fn lag(&self, pass: &Pass, status: &KafkaConnectorStatus) -> Option<i64> {
        let group = status.consumer_group.as_ref()?;
        match (&pass.kafka, &self.lags) {
            (Ok(kafka), _) if !kafka.admission.may_see_group(group) => None,
            (Ok(_), Some(lags)) => lags.as_ref()?.get(group).copied().map(status::round_lag),
            (Err(blocker), _) if blocker.is_lasting_problem() => None,
            _ => status.lag,
        }
    }
}

fn is_observed(resource: &KafkaConnector) -> bool {
    resource.status.as_ref().is_some_and(|status| status.observed_generation == resource.metadata.generation)
}

/// A deletion needs no details.
fn is_unread(pass: &Pass, parsed: &Parsed<KafkaConnector>) -> bool {
    !parsed.is_terminating()
        && pass.connectors().is_some_and(|listing| listing.unread.contains(&parsed.resource.connector_name()))
}

fn is_topic_missing(pass: &Pass, topic: &str) -> bool {
    pass.kafka.as_ref().is_ok_and(|kafka| kafka.view.topic(topic).is_none())
        && pass.cluster.as_ref().is_some_and(|cluster| !may_auto_create_topics(&pass.connect.spec, cluster))
}

/// The outcome of every connector while no worker responds.
fn unavailable(pass: &Pass, problem: &str) -> Outcome {
    let connect = pass.connect.name_any();
    if let Some(stop) = pass.stop.as_ref().filter(|stop| stop.state == State::Stopped) {
        let message = format!("the workers of KafkaConnect {connect} are stopped: {}", stop.message);
        return Outcome { reason: WORKERS_STOPPED, message, state: State::Stopped };
    }

    let message = format!("{problem}; check the conditions of KafkaConnect {connect}");
    if pass
        .connect
        .status
        .as_ref()
        .is_some_and(|status| conditions::is_true(ConditionType::Degraded, &status.conditions))
    {
        Outcome::degraded(WORKERS_UNAVAILABLE, message, false)
    } else {
        Outcome::progressing(WORKERS_UNAVAILABLE, message)
    }
}

async fn send_all(
    host: &dyn Host,
    client: &RestClient,
    action: Action,
    requests: &[RestRequest],
) -> Result<(), RestError> {
    for request in requests {
        match host.send(client, request).await?.into_success() {
            // A starting worker also responds with 404, but with another message.
            Err(RestError::Status(404, message))
                if action == Action::Delete && message.starts_with("Connector ") => {}
            // The workers' config disables the tracking of topics, or their reset.
            Err(RestError::Status(403, _)) if action == Action::ResetTopics => {}
            result => drop(result?),
        }
    }
    Ok(())
}

/// A rejection has only messages, which may lack the names or have to be withheld. Empty if the request
/// fails.
async fn invalid_properties(
    shared: &Shared,
    namespace: &str,
    client: &RestClient,
    config: &Config,
) -> Vec<String> {
    let request = RestRequest::validate(config, LARGE_RESPONSE_BYTES);
    let response = shared.large_responses.run(namespace, shared.host.send(client, &request)).await;
    response.and_then(|response| responses::invalid_properties(&response.into_success()?)).unwrap_or_default()
}
