//! Watches `KafkaTopic`s, and connects their reconciliation to the batch loop.
//!
//! Clusters have priority over topics: while the process is low on memory, topics are neither watched nor
//! cached.

use super::{
    deletion::final_policies::FinalPolicies,
    reconcile::{TopicInput, TopicState},
    resource::WatchedTopic,
    status,
    store::{SharedTopicStore, StoreChange, TopicStore},
    watch::Watches,
    work::{REPORT_DEADLINE, TopicReconcileResult, run_reconcile},
};
use crate::{
    batch::{BatchController, BatchLoop, Sources},
    clock,
    context::{Context, report},
    lease::Leadership,
    ownership,
    telemetry::MemoryUsage,
    tenant::{grants::Grants, withdrawals},
    triggers::ClusterKey,
};
use futures::{FutureExt, StreamExt, future::BoxFuture, stream::FuturesUnordered};
use kube::{
    Resource, ResourceExt,
    core::error_boundary::InvalidObject,
    runtime::{
        events::EventType,
        reflector::{ObjectRef, Store},
        watcher::Event,
    },
};
use ottla_api::{GuardedCluster, KafkaTopic, reasons::events::TOPICS_NOT_LOOKED_AFTER};
use std::{
    collections::{BTreeSet, HashMap},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};
use tokio::sync::Semaphore;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// Changes within this interval are combined into one reconciliation.
const DEBOUNCE: Duration = Duration::from_millis(100);
/// Limit on concurrent status updates for invalid `KafkaTopic`s. Watch events are not consumed while it is
/// reached.
const MAX_CONCURRENT_REPORTS: usize = 4;
/// Memory usage is checked at this interval, and also after every `MEMORY_CHECK_EVENTS` watch events.
const MEMORY_CHECK_INTERVAL: Duration = Duration::from_secs(1);
const MEMORY_CHECK_EVENTS: usize = 100;
/// How long topic reconciliation stays suspended after memory ran low.
const SUSPENSION_PERIOD: Duration = Duration::from_secs(300);

/// Reconciles until `stop` is canceled, then waits for running reconciliations. Sets `caches_synced` after
/// the initial sync.
pub async fn run(
    context: Arc<Context>,
    clusters: Vec<Store<GuardedCluster>>,
    watches: Watches,
    topics: SharedTopicStore,
    leadership: Leadership,
    caches_synced: Arc<AtomicBool>,
    stop: CancellationToken,
) {
    let triggers = context.triggers.clone();
    let stores = clusters.clone();
    let synced = async move {
        for store in &stores {
            // This fails only if the watch has ended, which means that the operator is shutting down.
            let _ = store.wait_until_ready().await;
        }
    };

    let metadata = context.metadata.changes(None).boxed();
    let mut controller = Controller { topics, ..Controller::new(context, clusters, watches, caches_synced) };
    controller.start_watches();

    BatchLoop { triggers, metadata, leadership: Some(leadership), stop }.run(controller, synced).await;
}

struct Controller {
    context: Arc<Context>,
    clusters: Vec<Store<GuardedCluster>>,
    clusters_synced: bool,
    topics: SharedTopicStore,
    watches: Watches,
    /// Scopes whose initial list is incomplete. A counter would not do, because one scope can relist before
    /// another has finished its first list.
    unsynced_scopes: BTreeSet<Option<String>>,
    /// Set while topic reconciliation is suspended because of low memory.
    suspended_since: Option<Instant>,
    event_count: usize,
    states: HashMap<ClusterKey, TopicState>,
    write_permits: Arc<Semaphore>,
    reports: FuturesUnordered<BoxFuture<'static, ()>>,
    caches_synced: Arc<AtomicBool>,
}

impl Controller {
    fn new(
        context: Arc<Context>,
        clusters: Vec<Store<GuardedCluster>>,
        watches: Watches,
        caches_synced: Arc<AtomicBool>,
    ) -> Self {
        Self {
            context,
            clusters,
            clusters_synced: false,
            topics: SharedTopicStore::default(),
            watches,
            unsynced_scopes: BTreeSet::new(),
            suspended_since: None,
            event_count: 0,
            states: HashMap::new(),
            write_permits: Arc::new(Semaphore::new(status::MAX_CONCURRENT_WRITES)),
            reports: FuturesUnordered::new(),
            caches_synced,
        }
    }

    fn start_watches(&mut self) {
        self.suspended_since = None;
        self.context.metrics.topics.set_suspended(false);
        self.unsynced_scopes = self.watches.scopes();
        self.watches.start();
    }

    fn update_readiness(&self) {
        // An operator that has suspended topics still manages clusters, so it counts as ready.
        if self.clusters_synced && (self.unsynced_scopes.is_empty() || self.suspended_since.is_some()) {
            self.caches_synced.store(true, Ordering::Release);
        }
    }

    fn input(&mut self, key: &ClusterKey) -> TopicInput {
        let is_leading = self.context.writer.is_leading().is_ok();
        let deleted = if is_leading { self.topics.lock().deletions.take(key) } else { FinalPolicies::new() };
        let reference = ObjectRef::new(&key.name).within(&key.namespace);
        let cluster = self.clusters.iter().find_map(|store| store.get(&reference));
        let cluster = cluster.and_then(|guarded| self.context.clusters.parsed_or_last_valid(&guarded));

        let image = self.context.metadata.image(key);
        let image = image
            .filter(|image| cluster.as_ref().is_some_and(|cluster| !ownership::is_restoring(cluster, image)));
        let grants = cluster.as_ref().zip(image.as_deref()).and_then(|(cluster, image)| {
            let mut tenants = self.context.tenants.for_cluster(key)?;
            withdrawals::remove_revoked_namespaces(&mut tenants, image);
            Some(Grants::new(cluster, tenants, image))
        });

        let topics = self.topics.lock();
        TopicInput {
            key: key.clone(),
            image,
            grants,
            cluster,
            topics: topics.of(key),
            deleted,
            has_unreadable: topics.has_unreadable(&key.namespace),
            write_permits: Arc::clone(&self.write_permits),
            now: self.context.triggers.now(),
            at: clock::now(),
        }
    }

    fn handle_watch_event(&mut self, scope: &Option<String>, event: Event<WatchedTopic>) {
        if matches!(event, Event::InitDone) {
            self.unsynced_scopes.remove(scope);
        }

        let change = self.topics.lock().apply_event(scope.as_deref(), event);
        self.topics.lock().is_complete = self.unsynced_scopes.is_empty();
        match change {
            StoreChange::Nothing => {}
            StoreChange::Topics(key) => self.context.triggers.schedule(key, DEBOUNCE),
            StoreChange::Relisted(keys) => {
                for key in keys {
                    self.context.triggers.schedule(key, Duration::ZERO);
                }
            }
            StoreChange::Unreadable(invalid) => {
                self.reports.push(report_invalid(*invalid, Arc::clone(&self.context)).boxed());
            }
        }

        self.event_count += 1;
        if self.event_count.is_multiple_of(MEMORY_CHECK_EVENTS) {
            self.check_memory(MemoryUsage::now());
        }
    }

    /// Suspends topic reconciliation before low memory can affect clusters, and resumes it later.
    fn check_memory(&mut self, usage: MemoryUsage) {
        match self.suspended_since {
            None if usage.is_near_limit() && !self.topics.lock().is_empty() => self.suspend(usage),
            Some(since) if since.elapsed() >= SUSPENSION_PERIOD => self.start_watches(),
            _ => {}
        }
    }

    fn suspend(&mut self, usage: MemoryUsage) {
        let keys: Vec<_> = self.topics.lock().keys().cloned().collect();
        let topics = self.topics.lock().len();
        let mib = |bytes: u64| bytes >> 20;
        let note = format!(
            "suspended topic reconciliation: the operator has {} MiB of memory left for {topics} or more \
             KafkaTopics. It still manages clusters. Raise the Helm value resources.limits.memory \
             (currently {} MiB)",
            mib(usage.limit.unwrap_or_default().saturating_sub(usage.used)),
            mib(usage.limit.unwrap_or_default()),
        );
        tracing::error!("{note}");

        self.watches.stop();
        *self.topics.lock() = TopicStore::default();
        self.states = HashMap::new();
        self.suspended_since = Some(Instant::now());
        self.context.metrics.topics.set_suspended(true);

        let references = keys.iter().map(|key| ObjectRef::new(&key.name).within(&key.namespace));
        let clusters: Vec<_> = references
            .filter_map(|reference| self.clusters.iter().find_map(|store| store.get(&reference)))
            .collect();
        let context = Arc::clone(&self.context);
        let publish_events = async move {
            for cluster in clusters {
                let object = cluster.object_ref(&());
                report::event(&context, &object, EventType::Warning, TOPICS_NOT_LOOKED_AFTER, note.clone())
                    .await;
            }
        };
        self.reports.push(publish_events.boxed());
    }
}

impl BatchController for Controller {
    type Event = (Option<String>, Event<WatchedTopic>);
    type Outcome = TopicReconcileResult;

    const CONCURRENCY: usize = 8;
    const METADATA_DEBOUNCE: Duration = Duration::from_secs(1);
    const TICK: Option<Duration> = Some(MEMORY_CHECK_INTERVAL);

    fn all_keys(&self) -> BTreeSet<ClusterKey> {
        let all = self.clusters.iter().flat_map(Store::state);
        let clusters = all.filter_map(|cluster| {
            Some(ClusterKey { namespace: cluster.namespace()?, name: cluster.name_any() })
        });
        self.topics.lock().keys().cloned().chain(clusters).collect()
    }

    fn is_ready(&self) -> bool {
        self.clusters_synced && self.unsynced_scopes.is_empty() && self.suspended_since.is_none()
    }

    fn start(&mut self, key: ClusterKey) -> BoxFuture<'static, TopicReconcileResult> {
        let state = self.states.remove(&key).unwrap_or_default();
        let input = self.input(&key);
        run_reconcile(input, state, Arc::clone(&self.context)).boxed()
    }

    fn finish(&mut self, finished: TopicReconcileResult) {
        let TopicReconcileResult { key, state, topic_count, progress, requeue_after } = finished;
        for (topic, uid, status_digest) in progress.written {
            self.topics.lock().set_status_digest(&key, &topic, &uid, status_digest);
        }

        let count = self.topics.lock().count(&key);
        self.context.metrics.topics.set_counts(
            &key,
            count,
            progress.pending + count.saturating_sub(topic_count),
        );

        if let Some(delay) = requeue_after {
            self.context.triggers.schedule(key.clone(), delay);
        }
        if let Some(state) =
            state.filter(|state| self.suspended_since.is_none() && *state != TopicState::default())
        {
            self.states.insert(key, state);
        }
    }

    fn sources(&mut self) -> Sources<'_, Self::Event> {
        let events = (self.reports.len() < MAX_CONCURRENT_REPORTS).then_some(self.watches.events());
        Sources { reports: Some(&mut self.reports), events }
    }

    async fn on_event(&mut self, (scope, event): Self::Event) {
        self.handle_watch_event(&scope, event);
        self.update_readiness();
    }

    fn on_synced(&mut self) {
        self.clusters_synced = true;
        self.update_readiness();
    }

    fn on_resync(&mut self) {
        if self.context.writer.is_leading().is_err() {
            self.topics.lock().deletions.expire();
        }
    }

    fn on_tick(&mut self) {
        self.check_memory(MemoryUsage::now());
        self.update_readiness();
    }
}

/// Reports a deserialization error in the `KafkaTopic`'s status.
async fn report_invalid(invalid: InvalidObject, context: Arc<Context>) {
    if context.writer.is_leading().is_err() {
        return;
    }

    let name = invalid.metadata.name.as_deref();
    match tokio::time::timeout(REPORT_DEADLINE, report::invalid::<KafkaTopic>(&invalid, &context)).await {
        Ok(Ok(())) => {}
        Ok(Err(error)) => {
            tracing::warn!(
                topic = name, %error,
                "failed to update the status of an invalid KafkaTopic, so its status may not show the error \
                 in its spec"
            );
        }
        Err(_) => tracing::warn!(
            topic = name,
            "timed out updating the status of an invalid KafkaTopic, so its status may not show the error \
             in its spec"
        ),
    }
}

#[cfg(test)]
mod tests;
