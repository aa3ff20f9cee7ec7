//! Watches `KafkaUser`s, and connects their reconciliation to the batch loop.

use super::{
    reconcile::{self, UserCache, UserInput, UserReconcileError},
    removed::RemovedUsers,
};
use crate::{
    batch::{self, BatchController, BatchLoop, Sources},
    context::{BackoffKey, BackoffKind, Context, RECONCILE_DEADLINE, report},
    lease::Leadership,
    triggers::{ClusterKey, Triggers},
    write::REPORT_AFTER,
};
use futures::{
    FutureExt, StreamExt,
    future::{self, BoxFuture},
    stream::{BoxStream, SelectAll},
};
use kube::{
    Api, ResourceExt,
    core::{DeserializeGuard, error_boundary::InvalidObject},
    runtime::{
        WatchStreamExt,
        reflector::{self, ObjectRef, Store},
        watcher::{self, Event, watcher},
    },
};
use ottla_api::{GuardedCluster, KafkaUser};
use std::{
    collections::{BTreeSet, HashMap},
    sync::{Arc, OnceLock},
    time::Duration,
};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// Changes within this interval are combined into one reconciliation.
const DEBOUNCE: Duration = Duration::from_millis(100);
/// Deadline for reporting an error in the status of users.
const REPORT_DEADLINE: Duration = Duration::from_secs(5);

/// A `KafkaUser` from the watch, or the error from deserializing it.
pub type GuardedUser = DeserializeGuard<KafkaUser>;

/// The watch caches, for the web UI. They are set once they have synced.
pub type SharedUserStores = Arc<OnceLock<Vec<Store<GuardedUser>>>>;

/// Reconciles until `stop` is canceled, then waits for running reconciliations.
pub async fn run(
    context: Arc<Context>,
    clusters: Vec<Store<GuardedCluster>>,
    scopes: Vec<Option<String>>,
    shared_stores: SharedUserStores,
    leadership: Leadership,
    stop: CancellationToken,
) {
    let triggers = context.tenants.user_triggers.clone();
    let mut users = Vec::new();
    let events: SelectAll<_> = scopes
        .into_iter()
        .map(|scope| {
            let (store, events) = watch(&context, scope);
            users.push(store);
            events
        })
        .collect();

    let stores = (users.clone(), clusters.clone());
    let synced = async move {
        // These fail only if a watch has ended, which means that the operator is shutting down.
        let _ = future::join_all(stores.0.iter().map(Store::wait_until_ready)).await;
        let _ = future::join_all(stores.1.iter().map(Store::wait_until_ready)).await;
        shared_stores.get_or_init(|| stores.0.clone());
    };

    let metadata = context.metadata.changes(None).boxed();
    let controller = Controller {
        context,
        triggers: triggers.clone(),
        clusters,
        users,
        events,
        is_ready: false,
        caches: HashMap::new(),
        removed: HashMap::new(),
    };

    BatchLoop { triggers, metadata, leadership: Some(leadership), stop }.run(controller, synced).await;
}

fn watch(
    context: &Context,
    scope: Option<String>,
) -> (Store<GuardedUser>, BoxStream<'static, Event<GuardedUser>>) {
    let client = context.writer.client().clone();
    let api: Api<GuardedUser> = match &scope {
        Some(namespace) => Api::namespaced(client, namespace),
        None => Api::all(client),
    };

    let (store, writer) = reflector::store();
    let events = watcher(api, watcher::Config::default().page_size(100)).default_backoff();
    // `managedFields` is half of an object's size, and is not needed.
    let events = events.modify(|user| user.managed_fields_mut().clear()).reflect(writer);

    let skip_errors = |event| match event {
        Ok(event) => Some(event),
        Err(error) => {
            tracing::warn!(%error, "watch of KafkaUsers failed; will retry");
            None
        }
    };
    (store, events.filter_map(move |event| future::ready(skip_errors(event))).boxed())
}

struct UserReconcileResult {
    key: ClusterKey,
    /// The cache for the next reconciliation. `None` if this one was skipped.
    cache: Option<UserCache>,
    /// Delay until the next reconciliation, even if no event triggers one.
    requeue_after: Option<Duration>,
}

struct Controller {
    context: Arc<Context>,
    triggers: Triggers,
    clusters: Vec<Store<GuardedCluster>>,
    users: Vec<Store<GuardedUser>>,
    events: SelectAll<BoxStream<'static, Event<GuardedUser>>>,
    /// Whether the watches have synced. Until then, a missing resource must not be treated as deleted.
    is_ready: bool,
    caches: HashMap<ClusterKey, UserCache>,
    /// Resources that were deleted without their finalizer since the cluster's last reconciliation started.
    removed: HashMap<ClusterKey, RemovedUsers>,
}

impl Controller {
    /// Filters and maps the users that were parsed successfully.
    fn filter_map_users<T>(&self, select: impl Fn(&KafkaUser) -> Option<T>) -> impl Iterator<Item = T> {
        self.users.iter().flat_map(Store::state).filter_map(move |guarded| select(guarded.0.as_ref().ok()?))
    }

    fn input(&self, key: &ClusterKey) -> UserInput {
        let reference = ObjectRef::new(&key.name).within(&key.namespace);
        let cluster = self.clusters.iter().find_map(|store| store.get(&reference));
        let mut users: Vec<_> =
            self.filter_map_users(|user| (self::key(user) == *key).then(|| Arc::new(user.clone()))).collect();
        users.sort_by_cached_key(|user| user.qualified_name());

        UserInput {
            key: key.clone(),
            cluster: cluster.and_then(|guarded| self.context.clusters.parsed_or_last_valid(&guarded)),
            users,
            now: self.triggers.now(),
        }
    }
}

impl BatchController for Controller {
    type Event = Event<GuardedUser>;
    type Outcome = UserReconcileResult;

    const CONCURRENCY: usize = 4;
    // Few metadata changes concern users.
    const METADATA_DEBOUNCE: Duration = Duration::from_secs(2);

    fn all_keys(&self) -> BTreeSet<ClusterKey> {
        // A cluster without users may have tombstones: deleted users that are yet to be revoked.
        let clusters = self.clusters.iter().flat_map(Store::state);
        let clusters = clusters.map(|cluster| ClusterKey::of(&*cluster));
        let cached = self.caches.keys().cloned();
        self.filter_map_users(|user| Some(key(user))).chain(clusters).chain(cached).collect()
    }

    fn is_ready(&self) -> bool {
        self.is_ready
    }

    fn start(&mut self, key: ClusterKey) -> BoxFuture<'static, UserReconcileResult> {
        let mut cache = self.caches.remove(&key).unwrap_or_default();
        cache.removed.extend(self.removed.remove(&key).unwrap_or_default());

        run_reconcile(self.input(&key), cache, Arc::clone(&self.context)).boxed()
    }

    fn finish(&mut self, finished: UserReconcileResult) {
        let UserReconcileResult { key, cache, requeue_after } = finished;
        let expiries = cache.as_ref().map(UserCache::expiries).unwrap_or_default();
        self.context.metrics.certificates.set_users(&key.namespace, &key.name, expiries);

        if let Some(delay) = requeue_after {
            self.triggers.schedule(key.clone(), delay);
        }
        if let Some(cache) = cache.filter(|cache| !cache.is_empty()) {
            self.caches.insert(key, cache);
        }
    }

    fn sources(&mut self) -> Sources<'_, Self::Event> {
        Sources { reports: None, events: Some(&mut self.events) }
    }

    async fn on_event(&mut self, event: Event<GuardedUser>) {
        match event {
            Event::Apply(DeserializeGuard(Ok(user))) => self.triggers.schedule(key(&user), DEBOUNCE),
            Event::Delete(DeserializeGuard(Ok(user))) => {
                self.triggers.schedule(key(&user), DEBOUNCE);
                self.removed.entry(key(&user)).or_default().add(user);
            }
            Event::Apply(DeserializeGuard(Err(invalid)))
            | Event::InitApply(DeserializeGuard(Err(invalid))) => {
                report_invalid(&invalid, &self.context).await;
            }
            Event::InitDone => batch::enqueue_all(&*self, &self.triggers),
            Event::Init | Event::InitApply(_) | Event::Delete(_) => {}
        }
    }

    fn on_synced(&mut self) {
        self.is_ready = true;
    }

    fn on_takeover(&mut self) {
        // The previous leader may have written tombstones.
        self.caches.clear();
        self.removed.clear();
    }
}

/// The cluster that the user belongs to.
pub fn key(user: &KafkaUser) -> ClusterKey {
    let namespace = user.spec.cluster_namespace.clone().or_else(|| user.namespace());
    ClusterKey { namespace: namespace.unwrap_or_default(), name: user.spec.cluster.clone() }
}

/// Reconciles a cluster's users, unless this instance is not the leader.
async fn run_reconcile(input: UserInput, mut cache: UserCache, context: Arc<Context>) -> UserReconcileResult {
    let key = input.key.clone();
    let is_unused = input.users.is_empty() && input.cluster.is_none() && cache.removed.is_empty();
    if is_unused || context.writer.is_leading().is_err() {
        return UserReconcileResult { key, cache: None, requeue_after: None };
    }

    let start = Instant::now();
    let reconciliation = reconcile::reconcile_cluster(&input, &mut cache, &context);
    let result = tokio::time::timeout(RECONCILE_DEADLINE, reconciliation)
        .await
        .unwrap_or(Err(UserReconcileError::Deadline));

    let backoff_key = BackoffKey::new(BackoffKind::User, &key);
    let (label, requeue_after) = match result {
        Ok(requeue_after) => {
            context.backoff.succeeded(&backoff_key);
            ("ok", requeue_after)
        }
        Err(error) => {
            ("failed", Some(handle_failure(&input, &error, &backoff_key, &mut cache, &context).await))
        }
    };

    context.metrics.reconciled("KafkaUser", label, start.elapsed());
    UserReconcileResult { key, cache: Some(cache), requeue_after }
}

/// Logs the error, and reports it in the statuses if it persists. Returns the retry delay.
async fn handle_failure(
    input: &UserInput,
    error: &UserReconcileError,
    backoff_key: &BackoffKey,
    cache: &mut UserCache,
    context: &Context,
) -> Duration {
    let failing_for = context.backoff.failing_for(backoff_key);
    let delay = context.backoff.failed(backoff_key);
    let key = &input.key;

    // Missing metadata is normal right after the operator starts.
    if !matches!(error, UserReconcileError::MetadataUnavailable) || failing_for >= REPORT_AFTER {
        tracing::warn!(
            cluster = key.name, namespace = key.namespace, %error, retry_in = ?delay,
            "failed to reconcile KafkaUsers; will retry"
        );
    }

    let report = reconcile::report_failure(input, error, failing_for, cache, context);
    if !matches!(tokio::time::timeout(REPORT_DEADLINE, report).await, Ok(Ok(()))) {
        tracing::warn!(
            cluster = key.name,
            "failed to report a reconciliation error in KafkaUser status, which may be out of date until \
             the next reconciliation"
        );
    }

    delay
}

/// Reports a deserialization error in the `KafkaUser`'s status.
async fn report_invalid(invalid: &InvalidObject, context: &Context) {
    if context.writer.is_leading().is_err() {
        return;
    }

    let name = invalid.metadata.name.as_deref();
    match tokio::time::timeout(REPORT_DEADLINE, report::invalid::<KafkaUser>(invalid, context)).await {
        Ok(Ok(())) => {}
        Ok(Err(error)) => {
            tracing::warn!(
                user = name, %error,
                "failed to update the status of an invalid KafkaUser, so its status may not show the error \
                 in its spec"
            );
        }
        Err(_) => tracing::warn!(
            user = name,
            "timed out updating the status of an invalid KafkaUser, so its status may not show the error in \
             its spec"
        ),
    }
}
