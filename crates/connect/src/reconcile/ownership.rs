//! Keeps the [config topic](crate::config_topic) in line with the resources, and holds new workers until it
//! is.

use super::{BUSY_INTERVAL, ConnectLoop, IDLE_INTERVAL, inbox::JobResult, observe::Pass};
use crate::{
    config_topic::{ConfigTopic, Ownership},
    host::{Host, TopicName},
    json,
    kubernetes::KubeError,
    workers::access::check_storage_topic,
};
use kube::ResourceExt;
use ottla_api::conditions::Outcome;
use ottla_api::reasons::connect::{TOPIC_NOT_READY, WORKERS_STARTING};
use tokio::time::Instant;

/// A change of the leader, or a topic that was just created, causes fewer failures in a row.
const LASTING_FAILURES: u32 = 5;

/// What a config topic should say.
#[derive(Clone, PartialEq, Eq)]
struct Goal {
    /// The UID of the cluster and the ID of the topic. A restore changes what the topic has.
    storage: (Option<String>, String),
    ownership: Ownership,
}

/// The progress of the writes to the config topic. At most one is in flight.
#[derive(Default)]
pub struct OwnershipSync {
    reached: Option<Goal>,
    in_flight: Option<Goal>,
    failure: Option<Failure>,
}

struct Failure {
    message: String,
    count: u32,
    retry_at: Instant,
}

impl OwnershipSync {
    /// Records the result of the write in flight.
    pub fn end(&mut self, result: Result<(), String>, now: Instant) {
        self.reached = self.in_flight.take().filter(|_| result.is_ok());

        let count = self.failure.as_ref().map_or(0, |failure| failure.count).saturating_add(1);
        let retry_at = now + if count < LASTING_FAILURES { BUSY_INTERVAL } else { IDLE_INTERVAL };
        self.failure = result.err().map(|message| Failure { message, count, retry_at });
    }

    /// Whether the config topic has the connector's mark, and keeps it.
    pub fn is_marked(&self, connector: &str) -> bool {
        let has_mark = |goal: &Goal| goal.ownership.owned.contains(connector);
        self.reached.as_ref().is_some_and(has_mark) && self.in_flight.as_ref().is_none_or(has_mark)
    }

    fn has_reached(&self, goal: &Goal) -> bool {
        self.reached.as_ref() == Some(goal) && self.in_flight.is_none()
    }

    fn may_begin(&self, now: Instant) -> bool {
        self.in_flight.is_none() && self.failure.as_ref().is_none_or(|failure| now >= failure.retry_at)
    }

    fn lasting_problem(&self) -> Option<Outcome> {
        let failure = self.failure.as_ref().filter(|failure| failure.count >= LASTING_FAILURES)?;
        let message = format!(
            "{}; no new worker or connector starts until the operator can update the workers' config topic",
            failure.message
        );
        Some(Outcome::degraded(TOPIC_NOT_READY, message, false))
    }
}

impl ConnectLoop {
    /// Starts the next write to the config topic. Until it has ended, workers that do not run stay stopped.
    /// Returns the problem if the writes keep failing.
    pub(super) async fn sync_ownership(&mut self, pass: &mut Pass) -> Result<Option<Outcome>, KubeError> {
        let Some(goal) = self.goal(pass).filter(|goal| !self.ownership.has_reached(goal)) else {
            return Ok(None);
        };
        let topic = pass.connect.storage_topics().configs;
        let problem = self.ownership.lasting_problem();

        if !self.has_started_workers(pass) {
            let message = format!("checking topic {topic} for connectors whose resource was deleted");
            pass.stop.get_or_insert(Outcome::progressing(WORKERS_STARTING, message));
        } else if self.kube.is_connector_crd_deleted().await? {
            // Deleting the CRD leaves the connectors running.
            return Ok(None);
        }

        if self.ownership.may_begin(Instant::now()) {
            self.ownership.in_flight = Some(goal.clone());
            let namespace = pass.connect.cluster_namespace();
            let topic = TopicName { namespace, cluster: pass.connect.spec.cluster.clone(), topic };
            self.start_job(async move |host| {
                JobResult::Ownership(write(host, &topic, &goal.ownership).await)
            });
        }
        Ok(problem)
    }

    /// `None` unless the workers may use the topic.
    fn goal(&self, pass: &Pass) -> Option<Goal> {
        let name = pass.connect.storage_topics().configs;
        let topic = pass.kafka.as_ref().ok()?.view.topic(&name)?;
        check_storage_topic("configs", &name, &topic).ok()?;

        // A resource that was created again has no finalizer yet, and its spec may not suit the stored
        // config.
        let mut ownership = Ownership::default();
        for parsed in self.observed.connectors.values().filter(|parsed| parsed.has_finalizer()) {
            let name = parsed.resource.connector_name();
            // A healthy worker is about to delete the connector.
            if !parsed.is_terminating() || pass.listing.is_ok() {
                ownership.runnable.insert(name.clone());
            }
            ownership.owned.insert(name);
        }
        Some(Goal { storage: (pass.cluster.as_ref()?.uid(), topic.id), ownership })
    }

    /// Whether the StatefulSet asks for workers on the current cluster.
    fn has_started_workers(&self, pass: &Pass) -> bool {
        let replicas = self.observed.stateful_set().and_then(|set| json::parse::<u16>(set, "/spec/replicas"));
        let cluster_uid = pass.cluster.as_ref().and_then(|cluster| cluster.uid());
        replicas > Some(0)
            && pass.applied.as_ref().map(|applied| &applied.cluster_uid) == cluster_uid.as_ref()
    }
}

async fn write(host: &dyn Host, topic: &TopicName, ownership: &Ownership) -> Result<(), String> {
    let mut contents = ConfigTopic::default();
    host.read_topic(topic, &mut |key, value| contents.read(key, value)).await?;

    let records =
        contents.changes(ownership).map_err(|problem| format!("topic {} {problem}", topic.topic))?;
    if records.is_empty() {
        return Ok(());
    }
    host.append(topic, records).await
}
