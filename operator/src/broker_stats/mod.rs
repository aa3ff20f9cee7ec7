//! Polls brokers for traffic, consumer lag, late transactions and the state of their object stores, and
//! caches these statistics in [`Context::clusters`]. The only write to a cluster sets the name of its backup.
//!
//! A node that lacks an endpoint, as during an upgrade, is treated as having nothing to report.

mod backup;
mod backup_name;
mod denied_writes;
mod hanging;
mod lag;
mod load;
mod rates;
mod tiering;

use crate::{clock, context::Context, triggers::ClusterKey};
use futures::future::{join, join_all};
use hanging::HangingDetector;
use ottla_api::{
    KafkaCluster,
    cluster::{BackupSpec, RestoreStatus, Role},
    names,
};
use ottla_client::admin::{ActivityReport, AdminClient, AdminError, LateTransaction};
use rates::TrafficCounters;
use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    sync::Arc,
    time::Duration,
};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use ottla_connect::host::DeniedWrite;

/// The delay between polls for traffic and late transactions.
const POLL_INTERVAL: Duration = Duration::from_secs(10);
/// The delay between polls for consumer lag, which run only while the web UI shows it.
const LAG_POLL_INTERVAL: Duration = Duration::from_secs(4);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
/// The number of traffic samples kept per cluster: 15 minutes.
const MAX_RATE_SAMPLES: usize = 90;

/// A cluster and its ready brokers.
struct PolledCluster {
    key: ClusterKey,
    /// Broker names by node ID.
    brokers: BTreeMap<i32, String>,
    is_tiered: bool,
    /// The time between restore points; `None` without a store for backups.
    backup_interval: Option<Duration>,
    /// `None` until the backup has a restore point.
    backup_location: Option<String>,
    restore: RestoreStatus,
    /// The time over which the load is averaged; `None` if balancing is off.
    load_window: Option<Duration>,
}

/// The state of one cluster that is kept between polls.
#[derive(Default)]
struct PollState {
    counters: TrafficCounters,
    hanging_detector: HangingDetector,
    /// When the store's health was last passed on to the status.
    store_reported_at: Option<Instant>,
    store_rechecked_at: Option<Instant>,
    backup_reported_at: Option<Instant>,
    backup_naming: backup_name::BackupNaming,
    load: load::LoadMeter,
}

/// Polls while this instance holds the Lease, until `stop` is cancelled.
pub async fn run(context: Arc<Context>, stop: CancellationToken) {
    stop.run_until_cancelled(join(stats_loop(&context), lag_loop(&context))).await;
}

async fn stats_loop(context: &Context) {
    let mut states: HashMap<ClusterKey, PollState> = HashMap::new();
    loop {
        let polls = clusters(context).into_iter().map(|cluster| {
            let mut state = states.remove(&cluster.key).unwrap_or_default();
            async move {
                poll_activity(&cluster, &mut state, context).await;
                poll_store(&cluster, &mut state, context).await;
                poll_backup(&cluster, &mut state, context).await;
                if let Some(location) = &cluster.backup_location
                    && !cluster.brokers.is_empty()
                {
                    state.backup_naming.poll(&cluster.key, location, context).await;
                }
                poll_load(&cluster, &mut state.load, context).await;
                (cluster.key, state)
            }
        });
        states = join_all(polls).await.into_iter().collect();

        clear_unpolled_stats(context, &states);
        context.sweep_deleted_clusters();
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Drops the stale results of clusters that were skipped, because this instance does not hold the Lease or
/// knows no valid spec.
fn clear_unpolled_stats(context: &Context, polled: &HashMap<ClusterKey, PollState>) {
    for cluster in context.cluster_cache.all() {
        let key = ClusterKey::of(&*cluster);
        if !polled.contains_key(&key) {
            context.clusters.clear_stats(&key);
        }
    }
}

/// Polls the clusters sequentially, because the responses can be large.
async fn lag_loop(context: &Context) {
    loop {
        context.lag_requested.notified().await;
        for cluster in clusters(context) {
            let (reports, _) = query_brokers(&cluster, context, async |broker| broker.offsets().await).await;
            let is_complete = reports.len() == cluster.brokers.len();
            let lags =
                (!reports.is_empty()).then(|| lag::combine(reports.into_values().collect(), is_complete));
            context.clusters.update_stats(&cluster.key, |stats| stats.lags = Some((Instant::now(), lags)));
        }
        tokio::time::sleep(LAG_POLL_INTERVAL).await;
    }
}

/// The lag of each consumer group that has committed offsets. `None` unless all ready brokers report in full.
pub async fn group_lags(cluster: &KafkaCluster, context: &Context) -> Option<BTreeMap<String, i64>> {
    let cluster = polled_cluster(cluster);
    let (reports, _) = query_brokers(&cluster, context, async |broker| broker.offsets().await).await;
    if reports.is_empty() || reports.len() < cluster.brokers.len() {
        return None;
    }
    lag::by_group(reports.into_values().collect())
}

/// The latest denial of each client of the principal `User:{username}`, from the ready brokers that respond
/// within 3 s. A broker forgets its denials when it restarts.
pub async fn denied_writes(cluster: &KafkaCluster, username: &str, context: &Context) -> Vec<DeniedWrite> {
    let request = async |broker: AdminClient| broker.denied_writes(username).await;
    let (reports, _) = query_brokers(&polled_cluster(cluster), context, request).await;
    denied_writes::latest(reports.into_values())
}

fn clusters(context: &Context) -> Vec<PolledCluster> {
    if context.writer.is_leading().is_err() {
        return Vec::new();
    }

    // Include clusters with an invalid spec. A skipped cluster would lose its cached poll results, including
    // the final restore point of a hibernated cluster.
    let all = context.cluster_cache.all();
    all.iter()
        .filter_map(|cluster| context.clusters.parsed_or_last_valid(cluster))
        .map(|cluster| polled_cluster(&cluster))
        .collect()
}

fn polled_cluster(cluster: &KafkaCluster) -> PolledCluster {
    // A node pool that was removed from the spec may still have brokers.
    let is_broker = |pool: &str| {
        cluster.spec.node_pools.iter().all(|spec| spec.name != pool || spec.roles.contains(&Role::Broker))
    };
    let nodes = cluster
        .status
        .iter()
        .flat_map(|status| &status.nodes)
        .filter(|node| node.ready && is_broker(&node.pool));
    let backup = cluster.status.as_ref().and_then(|status| status.backup.as_ref());

    PolledCluster {
        key: ClusterKey::of(cluster),
        is_tiered: cluster.status.as_ref().is_some_and(|status| status.tiered_storage.is_some()),
        backup_interval: cluster
            .status
            .as_ref()
            .and_then(|status| status.applied_backup.as_ref())
            .map(|_| cluster.spec.backup.as_ref().and_then(BackupSpec::interval).unwrap_or_default()),
        backup_location: backup
            .filter(|backup| backup.newest_point.is_some())
            .map(|backup| backup.location.clone()),
        restore: cluster.status.as_ref().and_then(|status| status.restore.clone()).unwrap_or_default(),
        load_window: cluster
            .spec
            .reassignment
            .balance
            .as_ref()
            .map(|balance| Duration::from_secs(60) * balance.window_minutes.unsigned_abs()),
        brokers: nodes.map(|node| (node.id, node.name.clone())).collect(),
    }
}

async fn poll_activity(cluster: &PolledCluster, state: &mut PollState, context: &Context) {
    let (reports, is_complete) =
        query_brokers(cluster, context, async |broker| broker.activity().await).await;
    let rates = state.counters.advance(&reports, clock::now());
    let late: BTreeSet<_> =
        reports.into_values().flat_map(|activity: ActivityReport| activity.late_transactions).collect();
    let orphans = orphaned_transactions(cluster, &late, context).await;
    let hanging = state.hanging_detector.detect(&late, orphans, is_complete);

    let has_changed = context.clusters.update_stats(&cluster.key, |stats| {
        stats.rates.extend(rates);
        stats.rates.drain(..stats.rates.len().saturating_sub(MAX_RATE_SAMPLES));
        let has_changed = hanging.is_some() && hanging != stats.hanging_transactions;
        stats.hanging_transactions = hanging.or(stats.hanging_transactions.take());
        has_changed
    });
    if has_changed {
        context.metadata.trigger_reconcile(&cluster.key);
    }
}

async fn poll_store(cluster: &PolledCluster, state: &mut PollState, context: &Context) {
    if !cluster.is_tiered {
        return context.clusters.update_stats(&cluster.key, |stats| {
            (stats.store_health, stats.store_usage) = (None, None);
        });
    }

    let request = async |broker: AdminClient| broker.tiering().await;
    let (reports, is_complete) = query_brokers(cluster, context, request).await;
    let health = tiering::health(&reports, is_complete);

    let is_unreachable = health.as_ref().is_some_and(|health| health.unreachable.is_some());
    let age = state.store_reported_at.map_or(Duration::MAX, |at| at.elapsed());
    let old = context.clusters.update_stats(&cluster.key, |stats| {
        stats.store_usage = health.as_ref().and_then(|health| health.usage);
        stats.store_health.clone()
    });

    if let Some(new) = health.filter(|new| old.is_none_or(|old| tiering::is_due(&old, new, age))) {
        context.clusters.update_stats(&cluster.key, |stats| stats.store_health = Some(new));
        state.store_reported_at = Some(Instant::now());
        context.metadata.trigger_reconcile(&cluster.key);
    } else if is_unreachable
        && state.store_rechecked_at.is_none_or(|at| at.elapsed() >= tiering::MESSAGE_INTERVAL)
    {
        // Reconcile periodically, because nothing else detects a corrected CA Secret promptly.
        state.store_rechecked_at = Some(Instant::now());
        context.metadata.trigger_reconcile(&cluster.key);
    }
}

async fn poll_backup(cluster: &PolledCluster, state: &mut PollState, context: &Context) {
    let key = &cluster.key;
    let Some(interval) = cluster.backup_interval.filter(|_| !cluster.brokers.is_empty()) else {
        return context.clusters.update_stats(key, |stats| stats.backup = None);
    };

    let requests = cluster.brokers.values().map(async |name| {
        let broker = context.kafka.admin(key, &names::replication_address(name, &key.namespace));
        tokio::time::timeout(REQUEST_TIMEOUT, broker.backup_status()).await.ok()?
    });
    let reports: Vec<_> = join_all(requests).await.into_iter().flatten().collect();

    let old = context.clusters.stats(key, |stats| stats.backup.clone()).flatten();
    let mut new = backup::health(&reports, old.as_ref(), interval, clock::now());
    if reports.is_empty() {
        // No broker responded. The newest restore point keeps aging, and the other values stay unchanged.
        new.restore = cluster.restore.clone();
        new.download_problem = old.as_ref().and_then(|health| health.download_problem.clone());
        if old.is_none()
            && state.backup_reported_at.get_or_insert_with(Instant::now).elapsed() < backup::TOLERATED_DELAY
        {
            return;
        }
    }

    let age = state.backup_reported_at.map_or(Duration::MAX, |at| at.elapsed());
    let is_due = old.is_none_or(|old| backup::is_due(&old, &new, age));
    context.clusters.update_stats(key, |stats| stats.backup = Some(new));
    if is_due {
        state.backup_reported_at = Some(Instant::now());
        context.metadata.trigger_reconcile(key);
    }
}

async fn poll_load(cluster: &PolledCluster, meter: &mut load::LoadMeter, context: &Context) {
    let Some(window) = cluster.load_window else {
        *meter = load::LoadMeter::default();
        return context.clusters.update_stats(&cluster.key, |stats| stats.load = None);
    };
    if !meter.is_due(window, Instant::now()) {
        return;
    }

    let (reports, is_complete) = query_brokers(cluster, context, async |broker| broker.load().await).await;
    if is_complete && reports.values().all(|report| !report.is_partial) {
        meter.sample(reports, window, Instant::now());
    }

    let load = meter.averages(window, Instant::now());
    if context.clusters.stats(&cluster.key, |stats| stats.load.as_deref() != load).unwrap_or(true) {
        context.clusters.update_stats(&cluster.key, |stats| stats.load = load.cloned().map(Arc::new));
        context.metadata.trigger_reconcile(&cluster.key);
    }
}

/// Returns the responses by broker ID, and whether every broker either responded or lacks the endpoint.
async fn query_brokers<T>(
    cluster: &PolledCluster,
    context: &Context,
    request: impl AsyncFn(AdminClient) -> Result<T, AdminError>,
) -> (BTreeMap<i32, T>, bool) {
    let Some(identity) = context.kafka.identities.get(&cluster.key) else { return (BTreeMap::new(), false) };
    let namespace = &cluster.key.namespace;
    let requests = cluster.brokers.values().map(async |name| {
        let address = names::admin_address(name, namespace);
        let host = names::service_host(name, namespace);
        request(AdminClient::new(&identity, address, &host, REQUEST_TIMEOUT)?).await
    });

    let mut responses = BTreeMap::new();
    let mut is_complete = !cluster.brokers.is_empty();
    for ((id, name), response) in cluster.brokers.iter().zip(join_all(requests).await) {
        match response {
            Ok(response) => drop(responses.insert(*id, response)),
            Err(AdminError::Refused { code: 404, .. }) => {}
            Err(error) => {
                tracing::debug!(node = name, %error, "failed to get client statistics from a broker");
                is_complete = false;
            }
        }
    }
    (responses, is_complete)
}

/// The late transactions that no coordinator will complete. `None` unless all coordinators respond.
async fn orphaned_transactions(
    cluster: &PolledCluster,
    late: &BTreeSet<LateTransaction>,
    context: &Context,
) -> Option<BTreeSet<LateTransaction>> {
    if late.is_empty() {
        return Some(BTreeSet::new());
    }

    let producers: Vec<_> = late.iter().map(|transaction| transaction.producer_id).collect();
    let image = context.metadata.image(&cluster.key)?;
    let mut transaction_partitions = Vec::new();
    for id in hanging::coordinators(&image) {
        let address = names::replication_address(cluster.brokers.get(&id)?, &cluster.key.namespace);
        let broker = context.kafka.admin(&cluster.key, &address);
        transaction_partitions.extend(
            tokio::time::timeout(REQUEST_TIMEOUT, broker.transaction_partitions(&producers))
                .await
                .ok()?
                .ok()?,
        );
    }

    // If a coordinator moved during the requests, its transactions may be missing from all responses.
    let latest = context.metadata.image(&cluster.key)?;
    hanging::have_same_coordinators(&image, &latest).then(|| hanging::orphans(late, &transaction_partitions))
}
