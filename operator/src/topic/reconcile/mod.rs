//! One reconciliation of a cluster's topics: compare, change, record, delete, and update statuses. It handles
//! a bounded number of topics. The next reconciliation continues with the rest, using the state at that time.

use super::{
    changes, config_events,
    deletion::{DeletionMemory, final_policies::FinalPolicies, keep_records},
    due::{Due, REFUSED_FOR, Situation, Tried},
    owners,
    plan::{self, Claims},
    resource::{Overrides, Topic},
    restore,
    status::{
        Silent, Told, tell,
        update::{InKafka, StatusUpdate},
    },
    tenancy,
};
use crate::{
    clock,
    context::{Context, report},
    kafka::{Admin, KafkaError},
    tenant::grants::{self, Grants},
    triggers::ClusterKey,
    write::{TOLD_AFTER, WriteError},
};
use kube::{Resource, runtime::events::EventType};
use ottla_api::{
    KafkaCluster,
    conditions::{self, Outcome},
    names::unqualify,
};
use ottla_quorum::MetadataImage;
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tokio::sync::Semaphore;

/// Topics of one pass.
const AT_ONCE: usize = 500;
/// Topics of one pass that are told to wait, and the time until the next ones are: the cluster that they wait
/// for has the API server first.
const WAITING: usize = 50;
const WAITING_EVERY: Duration = Duration::from_secs(1);
/// The metadata shows within this time what the cluster has confirmed.
const CONFIRMED: Duration = Duration::from_secs(2);
/// A ready cluster that does not answer for so long counts as unreachable. Elections and starts are over
/// sooner.
const UNREACHABLE_AFTER: Duration = Duration::from_secs(30);

/// Why a pass ended early.
#[derive(Debug, thiserror::Error)]
pub enum PassError {
    /// Kafka did not answer.
    #[error(transparent)]
    Kafka(#[from] KafkaError),
    /// No controller has told what there is.
    #[error("the operator has not loaded the cluster's metadata")]
    Unknown,
    /// The API server did not answer.
    #[error("failed to read from the Kubernetes API: {}", crate::api_error::describe(.0))]
    Read(#[from] kube::Error),
    /// The API server did not take something.
    #[error(transparent)]
    Write(#[from] WriteError),
    /// Too slow.
    #[error("reconciliation timed out")]
    Deadline,
}

/// What a pass works on.
pub struct Input {
    /// The cluster's name.
    pub key: ClusterKey,
    /// The cluster, if there is one that can be read.
    pub cluster: Option<KafkaCluster>,
    /// Its metadata, unless that is stale or still being restored.
    pub image: Option<Arc<MetadataImage>>,
    /// The cluster's tenants, unless they or the metadata are unknown.
    pub grants: Option<Grants>,
    /// All resources that name it.
    pub topics: Vec<Arc<Topic>>,
    /// Resources whose deletion the watch has shown since the previous pass.
    pub deleted: FinalPolicies,
    /// Whether the namespace has resources that cannot be read.
    pub has_unreadable: bool,
    /// Turns to write a topic's status.
    pub writes: Arc<Semaphore>,
    /// Time since any fixed point.
    pub now: Duration,
}

/// A pass over a cluster that is there.
pub struct Pass<'a> {
    /// What it works on.
    pub input: &'a Input,
    /// The cluster.
    pub cluster: &'a KafkaCluster,
    /// Its resources by topic.
    pub claims: &'a Claims<'a>,
    /// Whom to ask for changes.
    pub admin: Admin,
    /// For everything else.
    pub context: &'a Context,
}

/// What one pass over a cluster leaves to the next.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Memory {
    /// Uid of the cluster that the rest is about.
    cluster: Option<String>,
    /// By the namespace of the resources, where `None` is the cluster's own.
    pub deletions: BTreeMap<Option<String>, DeletionMemory>,
    /// Steps that would come to the same again.
    pub tried: Tried,
    /// Topics that do not take their status.
    pub silent: Silent,
}

impl Memory {
    /// Adds the deletions that the watch has shown, and drops those of topics that have a resource again.
    fn note_deletions(&mut self, deleted: &FinalPolicies, claims: &Claims<'_>) {
        for (name, policy) in deleted {
            let (namespace, name) = unqualify(name);
            let memory = self.deletions.entry(namespace.map(str::to_owned)).or_default();
            memory.final_policies.insert(name.to_owned(), *policy);
        }
        for memory in self.deletions.values_mut() {
            memory.final_policies.retain(|name, _| !claims.contains_key(name.as_str()));
        }
    }
}

/// What a pass came to.
#[derive(Debug, Default)]
pub struct Done {
    /// Topics that were told.
    pub told: Vec<Told>,
    /// Topics that still have something to be done or said.
    pub pending: usize,
    /// When another pass is due, whatever happens.
    pub again: Option<Duration>,
}

/// Makes a pass. `done` has what was done, even where that was not all.
///
/// # Errors
/// When something did not answer; what was done until then is done.
pub async fn pass(
    input: &Input,
    memory: &mut Memory,
    done: &mut Done,
    context: &Context,
) -> Result<(), PassError> {
    let Some(cluster) = &input.cluster else {
        *memory = Memory::default();
        return tell_all(input, &input.key.not_found_for_member(), |_| true, memory, done, context).await;
    };
    if memory.cluster != cluster.metadata.uid {
        *memory = Memory { cluster: cluster.metadata.uid.clone(), ..Memory::default() };
    }
    if cluster.metadata.deletion_timestamp.is_some() {
        return Ok(());
    }
    let image = input.image.clone();
    let default_partitions = tenancy::default_partitions(cluster);
    let claims = tenancy::claims(&input.topics, input.grants.as_ref(), image.as_deref(), default_partitions);
    if let Some(image) = &image {
        share_requests(input, &claims, image, context);
    }
    memory.note_deletions(&input.deleted, &claims);
    if context.metadata.is_too_large(&input.key) {
        report_too_large(cluster, context).await;
    }
    // A node that is away keeps nobody from making room, say. One that starts for the first time is waited
    // for: what is made before would lie on the others.
    let is_in_use = image.as_ref().is_some_and(|image| !image.topics.is_empty());
    let is_paused = cluster.is_hibernated();
    if is_paused || !(is_ready(cluster) || is_in_use) {
        // A topic that was ready stays so in its status: a restarting broker is the cluster's news, not each
        // topic's.
        let what = if is_paused { "is hibernated" } else { "is not ready yet" };
        let outcome = input.key.not_ready(what);
        return tell_all(input, &outcome, is_waiting, memory, done, context).await;
    }
    let admin = context.kafka.any_broker(&input.key);
    let pass = Pass { input, cluster, claims: &claims, admin, context };
    pass.reconcile(image.ok_or(PassError::Unknown)?, memory, done).await?;
    tell_each(input, |topic| rejection(topic, input), memory, done, context).await
}

/// Passes the owners' `spec.readers` and `spec.replicas` on to the reconcilers that apply them.
fn share_requests(input: &Input, claims: &Claims<'_>, image: &MetadataImage, context: &Context) {
    if let Some(grants) = &input.grants {
        context.tenants.set_readers(&input.key, tenancy::readers(&input.topics, claims, grants, image));
    }

    // Reassignments wait until the replication factors are known.
    let is_first = context.clusters.requested_replication(&input.key).is_none();
    if context.clusters.set_requested_replication(&input.key, plan::replication_factors(claims, image))
        && (is_first || claims.values().any(|it| plan::lacking(it.owner, image).is_some()))
    {
        context.metadata.call(&input.key);
    }
}

/// Whether a resource reports that its cluster is unavailable. A rejected one keeps its reason, by which an
/// export leaves it out.
fn is_waiting(topic: &Topic) -> bool {
    let is_rejected = topic.is_rejected() && topic.status_digest.is_of(topic.generation);
    !is_rejected && !topic.is_carried_out()
}

/// The status of a resource without a grant. It loses its topic ID, so that a later grant starts with an
/// adoption, which keeps the overrides that protect data.
fn rejection<'a>(topic: &'a Topic, input: &Input) -> Option<StatusUpdate<'a>> {
    let namespace =
        topic.tenant_namespace().filter(|_| !tenancy::is_granted(topic, input.grants.as_ref()))?;
    match &input.grants {
        Some(grants) => {
            let outcome = grants.rejection(namespace, topic.topic_name(), "spec.topicName");
            StatusUpdate::new(topic, outcome, InKafka::Unknown, &Overrides::default(), clock::now())
        }
        None if topic.status_digest.is_of(topic.generation) => None,
        None => StatusUpdate::about_the_rest(topic, grants::unknown(&input.key), clock::now()),
    }
}

async fn report_too_large(cluster: &KafkaCluster, context: &Context) {
    let note = "the cluster has too many topics and partitions for the operator's memory, so the operator \
        cannot read its metadata or reconcile its KafkaTopics and KafkaUsers. Raise \
        resources.limits.memory in the operator's chart";
    let object = cluster.object_ref(&());
    report::event(context, &object, EventType::Warning, "TopicsNotLookedAfter", note.to_owned()).await;
}

fn is_ready(cluster: &KafkaCluster) -> bool {
    cluster.status.as_ref().is_some_and(|status| conditions::is_ready(&status.conditions))
}

impl Pass<'_> {
    /// Compares, changes, records, deletes and tells.
    ///
    /// # Errors
    /// As [`pass`].
    pub async fn reconcile(
        &self,
        image: Arc<MetadataImage>,
        memory: &mut Memory,
        done: &mut Done,
    ) -> Result<(), PassError> {
        self.record_owners(&image).await?;

        let claims = self.claims;
        let now = self.input.now;
        let grants = self.input.grants.as_ref();
        memory.tried.retain(|name| claims.contains_key(name), now);
        let before = Situation { claims, image: &image, grants, tried: &memory.tried, now };
        let (due, count) = before.due(AT_ONCE, |name| memory.silent.is(name, now));
        done.pending = count;
        let is_adopting = due.iter().any(|it| before.is_adopting(it));

        let left = changes::carry_out(&self.admin, &due, &mut memory.tried, now).await;
        let is_taken = |it: &Due<'_>| !left.open.contains(it.name);
        let has_changed = due.iter().any(|it| !it.steps.is_empty());
        let current = if has_changed || is_adopting { self.confirmed().await } else { None };
        config_events::publish(self, &due, &left.altered, &image, current.as_deref()).await;
        restore::publish(self).await;
        // Stale metadata may lack an override, which would be reset as a manual change after the adoption.
        let postpones_adoption = is_adopting && current.is_none();
        let image = current.unwrap_or(image);
        note_idle(claims, &image, due.iter().filter(|it| is_taken(it)), &mut memory.tried, now);

        let settled = keep_records(self, &image, memory).await?;
        let after = Situation { claims, image: &image, grants, tried: &memory.tried, now };
        let audible = due.iter().filter(|it| !memory.silent.is(&it.topic.name, now));
        let audible = audible.filter(|it| !(postpones_adoption && after.is_adopting(it)));
        let updates = audible.filter_map(|it| after.update(it, is_taken(it), clock::now())).collect();
        tell(self.input, updates, &mut memory.silent, &mut done.told, self.context).await?;
        done.pending = done.pending.saturating_sub(done.told.len());
        done.again = again(count > due.len(), settled, memory);
        match left.failure {
            Some(error) => Err(error.into()),
            None if postpones_adoption => Err(PassError::Unknown),
            None => Ok(()),
        }
    }

    /// Records the owners first, because a conflict about something that exists is not decided by age.
    async fn record_owners(&self, image: &MetadataImage) -> Result<(), KafkaError> {
        if let Some(grants) = &self.input.grants {
            grants.owners.save(&self.admin).await?;
        }
        owners::records(self.claims, image).save(&self.admin).await
    }

    /// The metadata with all that the cluster has confirmed until now; none where that takes too long.
    async fn confirmed(&self) -> Option<Arc<MetadataImage>> {
        let heard = async {
            let end = self.admin.metadata_end().await.ok()?;
            Some(self.context.metadata.reached(&self.input.key, end).await)
        };
        tokio::time::timeout(CONFIRMED, heard).await.ok().flatten()
    }
}

/// What was taken and has changed nothing is not asked for again at once.
fn note_idle<'a>(
    claims: &Claims<'_>,
    image: &MetadataImage,
    taken: impl Iterator<Item = &'a Due<'a>>,
    tried: &mut Tried,
    now: Duration,
) {
    let situation = Situation { claims, image, grants: None, tried, now };
    let idle: Vec<_> = taken.map(|it| (it.name, situation.idle(it))).collect();
    for (name, step) in idle.iter().flat_map(|(name, steps)| steps.iter().map(move |step| (name, step))) {
        tried.idle(name, step, now);
    }
}

/// When another pass is due: at once where this one has left something over.
fn again(has_more: bool, settled: Option<Duration>, memory: &Memory) -> Option<Duration> {
    // What the cluster has refused it may take later, when it has another broker, say.
    let is_refused = memory.tried.has_refusals() || !memory.silent.is_empty();
    let refused = is_refused.then_some(REFUSED_FOR + Duration::from_millis(100));
    has_more.then_some(Duration::ZERO).into_iter().chain(settled).chain(refused).min()
}

/// Tells the topics that wait what keeps passes from their end, for the time `failing_for` now.
///
/// # Errors
/// The API server did not take it.
pub async fn report_failure(
    input: &Input,
    error: &PassError,
    failing_for: Duration,
    memory: &mut Memory,
    done: &mut Done,
    context: &Context,
) -> Result<(), PassError> {
    let outcome = match error {
        PassError::Write(error) => {
            error.told(failing_for).map(|why| Outcome::degraded("ApplyRefused", why, false))
        }
        PassError::Kafka(_) | PassError::Unknown => unanswered(input, error, failing_for),
        _ => None,
    };
    match outcome {
        Some(outcome) => tell_all(input, &outcome, is_waiting, memory, done, context).await,
        None => Ok(()),
    }
}

/// What topics are told when their cluster does not answer; nothing while that may pass.
fn unanswered(input: &Input, error: &PassError, failing_for: Duration) -> Option<Outcome> {
    let name = &input.key.name;
    let is_ready = input.cluster.as_ref().is_some_and(is_ready);
    let unreachable = || {
        let message = format!(
            "failed to reach KafkaCluster {name} to reconcile its topics: {error}. The operator \
             retries; if this persists, check the cluster's conditions and that the operator can reach \
             ports 9090 and 9091"
        );
        Outcome::degraded("ClusterUnreachable", message, false)
    };
    match is_ready {
        true => (failing_for >= UNREACHABLE_AFTER).then(unreachable),
        false => (failing_for >= TOLD_AFTER).then(|| input.key.not_ready("is not ready yet")),
    }
}

/// Tells some of those that are concerned the same, and has the others told later.
async fn tell_all(
    input: &Input,
    outcome: &Outcome,
    whom: impl Fn(&Topic) -> bool,
    memory: &mut Memory,
    done: &mut Done,
    context: &Context,
) -> Result<(), PassError> {
    let update =
        |topic| whom(topic).then(|| StatusUpdate::about_the_rest(topic, outcome.clone(), clock::now()))?;
    tell_each(input, update, memory, done, context).await
}

/// Writes some of the statuses that `update` returns, and has the others written later.
async fn tell_each<'a>(
    input: &'a Input,
    update: impl Fn(&'a Topic) -> Option<StatusUpdate<'a>>,
    memory: &mut Memory,
    done: &mut Done,
    context: &Context,
) -> Result<(), PassError> {
    let concerned = input.topics.iter().filter(|it| !memory.silent.is(&it.name, input.now));
    let mut updates: Vec<_> = concerned.filter_map(|topic| update(topic)).take(WAITING + 1).collect();
    let has_more = updates.len() > WAITING;
    updates.truncate(WAITING);
    tell(input, updates, &mut memory.silent, &mut done.told, context).await?;
    done.again = done.again.into_iter().chain(has_more.then_some(WAITING_EVERY)).min();
    Ok(())
}

#[cfg(test)]
mod tests;
