//! Watches `KafkaTopic`s, and connects their reconciliation to the batch loop.
//!
//! Clusters have priority over topics: while the process is low on memory, topics are neither watched nor
//! cached.

use super::{
    deletion::final_policies::FinalPolicies,
    reconcile::{Input, Memory},
    resource::Sighted,
    status,
    store::{News, Topics},
    watch::Watches,
    work::{Ended, REPORT_DEADLINE, work},
};
use crate::{
    batch::{BatchController, BatchLoop, Sources},
    context::{Context, report},
    lease::Leadership,
    ownership,
    telemetry::Usage,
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
use ottla_api::{Guarded, KafkaTopic};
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
const REPORTS: usize = 4;
/// Memory usage is checked at this interval, and also after every `MEMORY_CHECK_EVENTS` watch events.
const LOOK: Duration = Duration::from_secs(1);
const LOOK_EVENTS: usize = 100;
/// How long topic reconciliation stays suspended after memory ran low.
const GIVEN_UP_FOR: Duration = Duration::from_secs(300);

/// Reconciles until `stop` is canceled, then waits for running reconciliations. Sets `is_warm` once the
/// caches have synced.
pub async fn run(
    context: Arc<Context>,
    clusters: Vec<Store<Guarded>>,
    watches: Watches,
    leadership: Leadership,
    is_warm: Arc<AtomicBool>,
    stop: CancellationToken,
) {
    let triggers = context.triggers.clone();
    let waiting = clusters.clone();
    let synced = async move {
        for store in &waiting {
            // This fails only if the watch has ended, which means that the operator is shutting down.
            let _ = store.wait_until_ready().await;
        }
    };

    let metadata = context.metadata.changes(None).boxed();
    let mut controller = Controller::new(context, clusters, watches, is_warm);
    controller.begin();

    BatchLoop { triggers, metadata, leadership: Some(leadership), stop }.run(controller, synced).await;
}

struct Controller {
    context: Arc<Context>,
    clusters: Vec<Store<Guarded>>,
    clusters_are_read: bool,
    topics: Topics,
    watches: Watches,
    /// Scopes whose initial list is incomplete. A counter would not do, because one scope can relist before
    /// another has finished its first list.
    unread: BTreeSet<Option<String>>,
    /// Set while topic reconciliation is suspended because of low memory.
    given_up: Option<Instant>,
    events: usize,
    memories: HashMap<ClusterKey, Memory>,
    writes: Arc<Semaphore>,
    reports: FuturesUnordered<BoxFuture<'static, ()>>,
    is_warm: Arc<AtomicBool>,
}

impl Controller {
    fn new(
        context: Arc<Context>,
        clusters: Vec<Store<Guarded>>,
        watches: Watches,
        is_warm: Arc<AtomicBool>,
    ) -> Self {
        Self {
            context,
            clusters,
            clusters_are_read: false,
            topics: Topics::default(),
            watches,
            unread: BTreeSet::new(),
            given_up: None,
            events: 0,
            memories: HashMap::new(),
            writes: Arc::new(Semaphore::new(status::AT_ONCE)),
            reports: FuturesUnordered::new(),
            is_warm,
        }
    }

    fn begin(&mut self) {
        self.given_up = None;
        self.context.metrics.topics.given_up(false);
        self.unread = self.watches.scopes();
        self.watches.begin();
    }

    fn update_warm(&self) {
        // An operator that has suspended topics still manages clusters, so it counts as ready.
        if self.clusters_are_read && (self.unread.is_empty() || self.given_up.is_some()) {
            self.is_warm.store(true, Ordering::Release);
        }
    }

    fn input(&mut self, key: &ClusterKey) -> Input {
        let is_leading = self.context.writer.is_leading().is_ok();
        let deleted = if is_leading { self.topics.deletions.take(key) } else { FinalPolicies::new() };
        let reference = ObjectRef::new(&key.name).within(&key.namespace);
        let cluster = self.clusters.iter().find_map(|store| store.get(&reference));
        let cluster = cluster.and_then(|guarded| self.context.clusters.parsed_or_substitute(&guarded));

        let image = self.context.metadata.image(key);
        let image = image
            .filter(|image| cluster.as_ref().is_some_and(|cluster| !ownership::is_restoring(cluster, image)));
        let grants = cluster.as_ref().zip(image.as_deref()).and_then(|(cluster, image)| {
            let mut tenants = self.context.tenants.of(key)?;
            withdrawals::withhold(&mut tenants, image);
            Some(Grants::new(cluster, tenants, image))
        });

        Input {
            key: key.clone(),
            image,
            grants,
            cluster,
            topics: self.topics.of(key),
            deleted,
            has_unreadable: self.topics.has_unreadable(&key.namespace),
            writes: Arc::clone(&self.writes),
            now: self.context.triggers.now(),
        }
    }

    fn hear(&mut self, scope: &Option<String>, event: Event<Sighted>) {
        if matches!(event, Event::InitDone) {
            self.unread.remove(scope);
        }

        match self.topics.take(scope.as_deref(), event) {
            News::Nothing => {}
            News::Topics(key) => self.context.triggers.call(key, DEBOUNCE),
            News::Complete(keys) => {
                keys.into_iter().for_each(|key| self.context.triggers.call(key, Duration::ZERO));
            }
            News::Unreadable(invalid) => {
                self.reports.push(report_invalid(*invalid, Arc::clone(&self.context)).boxed());
            }
        }

        self.events += 1;
        if self.events.is_multiple_of(LOOK_EVENTS) {
            self.look_at_memory(Usage::now());
        }
    }

    /// Suspends topic reconciliation before low memory can affect clusters, and resumes it later.
    fn look_at_memory(&mut self, usage: Usage) {
        match self.given_up {
            None if usage.is_short() && !self.topics.is_empty() => self.give_up(usage),
            Some(since) if since.elapsed() >= GIVEN_UP_FOR => self.begin(),
            _ => {}
        }
    }

    fn give_up(&mut self, usage: Usage) {
        let keys: Vec<_> = self.topics.keys().cloned().collect();
        let topics = self.topics.len();
        let mib = |bytes: u64| bytes >> 20;
        let note = format!(
            "suspended topic reconciliation: the operator has {} MiB of memory left for {topics} or more \
             KafkaTopics. It still manages clusters. Raise the Helm value resources.limits.memory \
             (currently {} MiB)",
            mib(usage.limit.unwrap_or_default().saturating_sub(usage.used)),
            mib(usage.limit.unwrap_or_default()),
        );
        tracing::error!("{note}");

        self.watches.end();
        (self.topics, self.memories) = (Topics::default(), HashMap::new());
        self.given_up = Some(Instant::now());
        self.context.metrics.topics.given_up(true);

        let references = keys.iter().map(|key| ObjectRef::new(&key.name).within(&key.namespace));
        let clusters: Vec<_> = references
            .filter_map(|reference| self.clusters.iter().find_map(|store| store.get(&reference)))
            .collect();
        let context = Arc::clone(&self.context);
        let publish_events = async move {
            for cluster in clusters {
                let object = cluster.object_ref(&());
                report::event(&context, &object, EventType::Warning, "TopicsNotLookedAfter", note.clone())
                    .await;
            }
        };
        self.reports.push(publish_events.boxed());
    }
}

impl BatchController for Controller {
    type Event = (Option<String>, Event<Sighted>);
    type Outcome = Ended;

    const CONCURRENCY: usize = 8;
    const METADATA_DEBOUNCE: Duration = Duration::from_secs(1);
    const TICK: Option<Duration> = Some(LOOK);

    fn all_keys(&self) -> BTreeSet<ClusterKey> {
        let all = self.clusters.iter().flat_map(Store::state);
        let clusters = all.filter_map(|cluster| {
            Some(ClusterKey { namespace: cluster.namespace()?, name: cluster.name_any() })
        });
        self.topics.keys().cloned().chain(clusters).collect()
    }

    fn is_ready(&self) -> bool {
        self.clusters_are_read && self.unread.is_empty() && self.given_up.is_none()
    }

    fn start(&mut self, key: ClusterKey) -> BoxFuture<'static, Ended> {
        let state = self.memories.remove(&key).unwrap_or_default();
        let input = self.input(&key);
        work(input, state, Arc::clone(&self.context)).boxed()
    }

    fn finish(&mut self, finished: Ended) {
        let Ended { key, memory: state, seen, done: progress, again: requeue_after } = finished;
        for (topic, uid, status_digest) in progress.told {
            self.topics.set_status_digest(&key, &topic, &uid, status_digest);
        }

        let count = self.topics.count(&key);
        self.context.metrics.topics.counted(&key, count, progress.pending + count.saturating_sub(seen));

        if let Some(delay) = requeue_after {
            self.context.triggers.call(key.clone(), delay);
        }
        if let Some(state) = state.filter(|state| self.given_up.is_none() && *state != Memory::default()) {
            self.memories.insert(key, state);
        }
    }

    fn sources(&mut self) -> Sources<'_, Self::Event> {
        let events = (self.reports.len() < REPORTS).then_some(self.watches.events());
        Sources { reports: Some(&mut self.reports), events }
    }

    async fn on_event(&mut self, (scope, event): Self::Event) {
        self.hear(&scope, event);
        self.update_warm();
    }

    fn on_synced(&mut self) {
        self.clusters_are_read = true;
        self.update_warm();
    }

    fn on_resync(&mut self) {
        if self.context.writer.is_leading().is_err() {
            self.topics.deletions.expire();
        }
    }

    fn on_tick(&mut self) {
        self.look_at_memory(Usage::now());
        self.update_warm();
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
