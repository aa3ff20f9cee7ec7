//! One reconciliation of a cluster's topics: compare, change, record, delete, and update statuses. It handles
//! a bounded number of topics. The next reconciliation continues with the rest, using the state at that time.

use super::{
    changes, config_events,
    deletion::{DeletionState, final_policies::FinalPolicies, reconcile_records},
    due::{DueTopic, REJECTION_BACKOFF, RecentAttempts, TopicSnapshot},
    origin::{Origin, RecentCreations},
    owners,
    plan::{self, ResourcesByTopic},
    resource::{Overrides, Topic},
    restore,
    restored_retention::RetentionGuard,
    status::{
        StatusBackoff, WrittenStatus,
        update::{ObservedTopic, StatusUpdate},
        write_statuses,
    },
    tenancy,
};
use crate::{
    clock,
    cluster::plan::size_defaults,
    context::{Context, RequestedReplication, report},
    kafka::{Admin, KafkaError},
    tenant::grants::{self, Grants},
    triggers::ClusterKey,
    write::{REPORT_AFTER, WriteError},
};
use jiff::Timestamp;
use kube::{Resource, runtime::events::EventType};
use ottla_api::{
    KafkaCluster,
    conditions::{self, Outcome},
    names::unqualify,
    reasons::{
        events::TOPICS_NOT_LOOKED_AFTER,
        topic::{APPLY_REFUSED, CLUSTER_UNREACHABLE},
    },
};
use ottla_quorum::MetadataImage;
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tokio::sync::Semaphore;

const MAX_TOPICS_PER_RECONCILE: usize = 500;
/// Rate limit for the status updates of waiting topics, so that they do not compete for the API server with
/// the reconciliation of the cluster that they wait for.
const WAITING_BATCH_SIZE: usize = 50;
const WAITING_BATCH_INTERVAL: Duration = Duration::from_secs(1);
/// How long to wait for acknowledged changes to appear in the cached metadata.
const METADATA_TIMEOUT: Duration = Duration::from_secs(2);
/// A ready cluster that does not respond for this long is reported as unreachable. Elections and restarts
/// finish sooner.
const UNREACHABLE_AFTER: Duration = Duration::from_secs(30);

/// An error that ends a reconciliation early.
#[derive(Debug, thiserror::Error)]
pub enum TopicReconcileError {
    /// A Kafka request failed.
    #[error(transparent)]
    Kafka(#[from] KafkaError),
    /// No current metadata is available from the controllers.
    #[error("the operator has not loaded the cluster's metadata")]
    MetadataUnavailable,
    /// A read from the API server failed.
    #[error("failed to read from the Kubernetes API: {}", crate::api_error::describe(.0))]
    Read(#[from] kube::Error),
    /// A write to the API server failed.
    #[error(transparent)]
    Write(#[from] WriteError),
    /// The reconciliation exceeded its deadline.
    #[error("reconciliation timed out")]
    Deadline,
}

/// The inputs of one reconciliation.
pub struct TopicInput {
    /// The cluster's name.
    pub key: ClusterKey,
    /// The cluster, if it exists and can be parsed.
    pub cluster: Option<KafkaCluster>,
    /// Its metadata, unless that is stale or still being restored.
    pub image: Option<Arc<MetadataImage>>,
    /// The cluster's tenants, unless they or the metadata are unknown.
    pub grants: Option<Grants>,
    /// All `KafkaTopic`s that refer to the cluster.
    pub topics: Vec<Arc<Topic>>,
    /// Resources whose deletion the watch has reported since the previous reconciliation.
    pub deleted: FinalPolicies,
    /// Whether the namespace has resources that cannot be parsed.
    pub has_unreadable: bool,
    /// Limits concurrent status writes.
    pub write_permits: Arc<Semaphore>,
    /// Monotonic time.
    pub now: Duration,
    /// Wall-clock time, for what must outlast this process.
    pub at: Timestamp,
}

/// A reconciliation of the topics of an existing cluster.
pub struct TopicReconciler<'a> {
    /// The resources and metadata to reconcile.
    pub input: &'a TopicInput,
    /// The cluster.
    pub cluster: &'a KafkaCluster,
    /// The cluster's `KafkaTopic`s, grouped by Kafka topic name.
    pub by_topic: &'a ResourcesByTopic<'a>,
    /// See [`TopicSnapshot::retention_guard`].
    pub retention_guard: Option<&'a RetentionGuard>,
    /// The admin client that applies changes.
    pub admin: Admin,
    /// State shared by all controllers.
    pub context: &'a Context,
}

/// Per-cluster state that is kept between reconciliations.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct TopicState {
    /// UID of the cluster. The state is reset when it changes.
    cluster_uid: Option<String>,
    /// The deletion state by namespace, where `None` is the cluster's namespace.
    pub deletions: BTreeMap<Option<String>, DeletionState>,
    /// Recent changes that must not be repeated yet.
    pub attempts: RecentAttempts,
    /// Topics that this process has created lately.
    pub creations: RecentCreations,
    /// Resources whose status writes were recently rejected.
    pub status_backoff: StatusBackoff,
}

impl TopicState {
    /// Adds the deletions that the watch has reported, except for topics that have a resource again.
    fn record_deletions(&mut self, input: &TopicInput, by_topic: &ResourcesByTopic<'_>) {
        for (name, policy) in &input.deleted {
            let (namespace, name) = unqualify(name);
            let state = self.deletions.entry(namespace.map(str::to_owned)).or_default();
            state.final_policies.insert(name.to_owned(), *policy);
            state.recent.insert(name, *policy, input.at);
        }

        for state in self.deletions.values_mut() {
            state.final_policies.retain(|name, _| !by_topic.contains_key(name.as_str()));
            state.recent.retain(|name| !by_topic.contains_key(name));
        }
    }
}

/// The progress that a reconciliation made.
#[derive(Debug, Default)]
pub struct TopicProgress {
    /// The statuses that were written.
    pub written: Vec<WrittenStatus>,
    /// Number of topics that still need a change or a status update.
    pub pending: usize,
    /// Delay until the next reconciliation, even if no event triggers one.
    pub requeue_after: Option<Duration>,
}

/// Reconciles a cluster's topics. `progress` is filled in even if the reconciliation fails partway.
///
/// # Errors
/// Fails if a request to Kafka or the API server fails. Earlier changes are not rolled back.
pub async fn reconcile_topics(
    input: &TopicInput,
    state: &mut TopicState,
    progress: &mut TopicProgress,
    context: &Context,
) -> Result<(), TopicReconcileError> {
    let Some(cluster) = &input.cluster else {
        *state = TopicState::default();
        return report_outcome(input, &input.key.not_found_for_member(), |_| true, state, progress, context)
            .await;
    };
    if state.cluster_uid != cluster.metadata.uid {
        *state = TopicState { cluster_uid: cluster.metadata.uid.clone(), ..TopicState::default() };
    }
    if cluster.metadata.deletion_timestamp.is_some() {
        return Ok(());
    }

    let image = input.image.clone();
    let default_partitions = tenancy::default_partitions(cluster);
    let by_topic =
        tenancy::admit_resources(&input.topics, input.grants.as_ref(), image.as_deref(), default_partitions);
    if let Some(image) = &image {
        publish_readers_and_replicas(input, &by_topic, image, &state.creations, context);
    }
    state.record_deletions(input, &by_topic);
    if context.metadata.is_too_large(&input.key) {
        report_too_large(cluster, context).await;
    }

    if cluster.is_reconciliation_paused() {
        return report_outcome(input, &input.key.paused(), is_waiting, state, progress, context).await;
    }

    // An unavailable node must not block topic changes, which may be needed to free disk space. But wait for
    // the first start of a cluster, or new partitions would be placed only on the brokers that are already
    // up.
    let is_in_use = image.as_ref().is_some_and(|image| !image.topics.is_empty());
    let is_paused = cluster.is_hibernated();
    if is_paused || !(is_ready(cluster) || is_in_use) {
        // Ready topics keep their status. A broker restart is reported on the cluster, not on every topic.
        let problem = if is_paused { "is hibernated" } else { "is not ready yet" };
        let outcome = input.key.not_ready(problem);
        return report_outcome(input, &outcome, is_waiting, state, progress, context).await;
    }

    let admin = context.kafka.any_broker(&input.key);
    let guard = RetentionGuard::of(cluster);
    let reconciler = TopicReconciler {
        input,
        cluster,
        by_topic: &by_topic,
        retention_guard: guard.as_ref(),
        admin,
        context,
    };
    reconciler.reconcile(image.ok_or(TopicReconcileError::MetadataUnavailable)?, state, progress).await?;
    write_status_batch(input, |topic| rejection(topic, input), state, progress, context).await
}

/// Passes the owners' `spec.readers` and `spec.replicas` on to the reconcilers that apply them.
fn publish_readers_and_replicas(
    input: &TopicInput,
    by_topic: &ResourcesByTopic<'_>,
    image: &MetadataImage,
    creations: &RecentCreations,
    context: &Context,
) {
    if let Some(grants) = &input.grants {
        context.tenants.set_readers(&input.key, tenancy::readers(&input.topics, by_topic, grants, image));
    }

    let requested = RequestedReplication {
        factors: plan::replication_factors(by_topic, image),
        initial_factors: creations.initial_factors(by_topic, image),
    };
    let brokers = image.cluster.brokers.len().min(size_defaults::MAX_DEFAULT_REPLICAS);
    let may_follow_default = requested.initial_factors.values().any(|initial| *initial < brokers);
    let has_mismatch =
        || by_topic.values().any(|resources| plan::replication_mismatch(resources.owner, image).is_some());

    // Reassignments wait until the replication factors are known.
    let is_first = context.clusters.requested_replication(&input.key).is_none();
    if context.clusters.set_requested_replication(&input.key, requested)
        && (is_first || may_follow_default || has_mismatch())
    {
        context.metadata.trigger_reconcile(&input.key);
    }
}

/// Whether a resource should report that its cluster is unavailable. A rejected resource keeps its condition
/// reason, because the manifest export uses the reason to skip it.
fn is_waiting(topic: &Topic) -> bool {
    let is_rejected = topic.is_rejected() && topic.status_digest.is_for_generation(topic.generation);
    !is_rejected && !topic.is_applied()
}

/// The status of a resource that no `KafkaTenant` permits. The topic ID is cleared, so that if the resource
/// is permitted later, it adopts the topic again and keeps its overrides.
fn rejection<'a>(topic: &'a Topic, input: &TopicInput) -> Option<StatusUpdate<'a>> {
    let namespace =
        topic.tenant_namespace().filter(|_| !tenancy::is_granted(topic, input.grants.as_ref()))?;
    match &input.grants {
        Some(grants) => {
            let outcome = grants.rejection(namespace, topic.topic_name(), "spec.topicName");
            let adopted = Overrides::default();
            StatusUpdate::new(topic, outcome, ObservedTopic::Unknown, Origin::Adopted, &adopted, clock::now())
        }
        None if topic.status_digest.is_for_generation(topic.generation) => None,
        None => StatusUpdate::conditions_only(topic, grants::tenants_unknown(&input.key), clock::now()),
    }
}

async fn report_too_large(cluster: &KafkaCluster, context: &Context) {
    let note = "the cluster has too many topics and partitions for the operator's memory, so the operator \
        cannot read its metadata or reconcile its KafkaTopics and KafkaUsers. Raise \
        resources.limits.memory in the operator's chart";
    let object = cluster.object_ref(&());
    report::event(context, &object, EventType::Warning, TOPICS_NOT_LOOKED_AFTER, note.to_owned()).await;
}

fn is_ready(cluster: &KafkaCluster) -> bool {
    cluster.status.as_ref().is_some_and(|status| conditions::is_ready(&status.conditions))
}

impl<'a> TopicReconciler<'a> {
    /// The resources together with this metadata.
    pub fn snapshot<'k>(
        &self,
        image: &'k MetadataImage,
        attempts: &'k RecentAttempts,
        creations: &'k RecentCreations,
    ) -> TopicSnapshot<'a, 'k>
    where
        'a: 'k,
    {
        let grants = self.input.grants.as_ref();
        TopicSnapshot {
            by_topic: self.by_topic,
            image,
            grants,
            retention_guard: self.retention_guard,
            attempts,
            creations,
            now: self.input.now,
        }
    }

    /// Plans and applies changes, updates the deletion records, deletes topics, and writes statuses.
    ///
    /// # Errors
    /// See `reconcile_topics`.
    pub async fn reconcile(
        &self,
        image: Arc<MetadataImage>,
        state: &mut TopicState,
        progress: &mut TopicProgress,
    ) -> Result<(), TopicReconcileError> {
        self.record_owners(&image).await?;

        let by_topic = self.by_topic;
        let now = self.input.now;
        let grants = self.input.grants.as_ref();
        state.attempts.retain(|name| by_topic.contains_key(name), now);
        state.creations.retain(by_topic, now);
        let before = self.snapshot(&image, &state.attempts, &state.creations);
        let (due, count) =
            before.due(MAX_TOPICS_PER_RECONCILE, |name| state.status_backoff.is_blocked(name, now));
        progress.pending = count;
        let is_adopting = due.iter().any(|entry| before.is_adopting(entry));

        let TopicState { attempts, creations, .. } = state;
        let results = changes::apply_changes(&self.admin, &due, grants, attempts, creations, now).await;
        let has_response = |entry: &DueTopic<'_>| !results.unresolved.contains(entry.name);
        let has_changed = due.iter().any(|entry| !entry.steps.is_empty());
        let current = if has_changed || is_adopting { self.latest_metadata().await } else { None };
        config_events::publish(self, &due, &results.altered, &image, current.as_deref()).await;
        restore::publish(self).await;

        // Stale metadata may lack an override, which would be reset as a manual change after the adoption.
        let postpones_adoption = is_adopting && current.is_none();
        let image = current.unwrap_or(image);
        record_no_ops(by_topic, &image, due.iter().filter(|entry| has_response(entry)), state, now);

        let deletion_delay = reconcile_records(self, &image, state).await?;

        let after = self.snapshot(&image, &state.attempts, &state.creations);
        let reportable = due.iter().filter(|entry| !state.status_backoff.is_blocked(&entry.topic.name, now));
        let reportable = reportable.filter(|entry| !(postpones_adoption && after.is_adopting(entry)));
        let updates = reportable
            .filter_map(|entry| after.status_update(entry, has_response(entry), clock::now()))
            .collect();
        write_statuses(self.input, updates, &mut state.status_backoff, &mut progress.written, self.context)
            .await?;

        progress.pending = progress.pending.saturating_sub(progress.written.len());
        progress.requeue_after = requeue_delay(count > due.len(), deletion_delay, state);
        match results.failure {
            Some(error) => Err(error.into()),
            None if postpones_adoption => Err(TopicReconcileError::MetadataUnavailable),
            None => Ok(()),
        }
    }

    /// Saves the owners in Kafka before any change, because once a topic exists, the oldest resource no
    /// longer wins a conflict.
    async fn record_owners(&self, image: &MetadataImage) -> Result<(), KafkaError> {
        if let Some(grants) = &self.input.grants {
            grants.owners.save(&self.admin).await?;
        }
        owners::records(self.by_topic, image).save(&self.admin).await
    }

    /// Waits for metadata that includes all changes acknowledged so far. Returns `None` on an error or
    /// timeout.
    async fn latest_metadata(&self) -> Option<Arc<MetadataImage>> {
        let catch_up = async {
            let end = self.admin.metadata_high_watermark().await.ok()?;
            Some(self.context.metadata.wait_for_offset(&self.input.key, end).await)
        };
        tokio::time::timeout(METADATA_TIMEOUT, catch_up).await.ok().flatten()
    }
}

/// Records the changes that were accepted but had no effect, so that they are not repeated immediately.
fn record_no_ops<'a>(
    by_topic: &ResourcesByTopic<'_>,
    image: &MetadataImage,
    applied: impl Iterator<Item = &'a DueTopic<'a>>,
    state: &mut TopicState,
    now: Duration,
) {
    let TopicState { attempts, creations, .. } = state;
    let snapshot =
        TopicSnapshot { by_topic, image, grants: None, retention_guard: None, attempts, creations, now };
    let no_ops: Vec<_> = applied.map(|entry| (entry.name, snapshot.no_op_steps(entry))).collect();
    for (name, step) in no_ops.iter().flat_map(|(name, steps)| steps.iter().map(move |step| (name, step))) {
        attempts.record_no_op(name, step, now);
    }
}

/// The delay until the next reconciliation. It is zero if more topics are due.
fn requeue_delay(has_more: bool, deletion_delay: Option<Duration>, state: &TopicState) -> Option<Duration> {
    // A rejected change may succeed later, for example once the cluster has another broker.
    let has_rejections = state.attempts.has_rejections() || !state.status_backoff.is_empty();
    let retry_delay = has_rejections.then_some(REJECTION_BACKOFF + Duration::from_millis(100));
    has_more.then_some(Duration::ZERO).into_iter().chain(deletion_delay).chain(retry_delay).min()
}

/// Reports `error` in the status of waiting topics, if reconciliation has been failing for long enough.
///
/// # Errors
/// Fails if a status write fails.
pub async fn report_failure(
    input: &TopicInput,
    error: &TopicReconcileError,
    failing_for: Duration,
    state: &mut TopicState,
    progress: &mut TopicProgress,
    context: &Context,
) -> Result<(), TopicReconcileError> {
    let outcome = match error {
        TopicReconcileError::Write(error) => {
            error.user_message(failing_for).map(|message| Outcome::degraded(APPLY_REFUSED, message, false))
        }
        TopicReconcileError::Kafka(_) | TopicReconcileError::MetadataUnavailable => {
            unreachable_outcome(input, error, failing_for)
        }
        _ => None,
    };

    match outcome {
        Some(outcome) => report_outcome(input, &outcome, is_waiting, state, progress, context).await,
        None => Ok(()),
    }
}

/// The outcome to report when the cluster does not respond. Returns `None` while the failure may be
/// transient.
fn unreachable_outcome(
    input: &TopicInput,
    error: &TopicReconcileError,
    failing_for: Duration,
) -> Option<Outcome> {
    let name = &input.key.name;
    let is_ready = input.cluster.as_ref().is_some_and(is_ready);
    let unreachable = || {
        let message = format!(
            "failed to reach KafkaCluster {name} to reconcile its topics: {error}. The operator \
             retries; if this persists, check the cluster's conditions and that the operator can reach \
             ports 9090 and 9091"
        );
        Outcome::degraded(CLUSTER_UNREACHABLE, message, false)
    };

    if is_ready {
        (failing_for >= UNREACHABLE_AFTER).then(unreachable)
    } else {
        (failing_for >= REPORT_AFTER).then(|| input.key.not_ready("is not ready yet"))
    }
}

/// Reports the same outcome on all topics that match `is_affected`, at a limited rate.
async fn report_outcome(
    input: &TopicInput,
    outcome: &Outcome,
    is_affected: impl Fn(&Topic) -> bool,
    state: &mut TopicState,
    progress: &mut TopicProgress,
    context: &Context,
) -> Result<(), TopicReconcileError> {
    let update = |topic| {
        is_affected(topic).then(|| StatusUpdate::conditions_only(topic, outcome.clone(), clock::now()))?
    };
    write_status_batch(input, update, state, progress, context).await
}

/// Writes one batch of the statuses that `update` returns, and requeues if there are more.
async fn write_status_batch<'a>(
    input: &'a TopicInput,
    update: impl Fn(&'a Topic) -> Option<StatusUpdate<'a>>,
    state: &mut TopicState,
    progress: &mut TopicProgress,
    context: &Context,
) -> Result<(), TopicReconcileError> {
    let reportable =
        input.topics.iter().filter(|topic| !state.status_backoff.is_blocked(&topic.name, input.now));
    let mut updates: Vec<_> =
        reportable.filter_map(|topic| update(topic)).take(WAITING_BATCH_SIZE + 1).collect();
    let has_more = updates.len() > WAITING_BATCH_SIZE;
    updates.truncate(WAITING_BATCH_SIZE);

    write_statuses(input, updates, &mut state.status_backoff, &mut progress.written, context).await?;
    progress.requeue_after =
        progress.requeue_after.into_iter().chain(has_more.then_some(WAITING_BATCH_INTERVAL)).min();
    Ok(())
}

#[cfg(test)]
mod tests;
