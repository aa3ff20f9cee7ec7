//! Monitors disk usage and implements `autoGrow`. Brokers are polled for the usage of their log directories,
//! and more often as these fill up. A volume's size comes from its PVC rather than the spec, so the nodes of
//! a pool may differ.

use super::{expansion, requested_size};
use crate::{
    cluster::spec::{configuration, quantity},
    context::{Context, report, stats::Disk},
    kafka::LogDirectory,
    triggers::ClusterKey,
};
use futures::future::join_all;
use k8s_openapi::{api::core::v1::PersistentVolumeClaim, apimachinery::pkg::api::resource::Quantity};
use kube::{
    Api, Resource, ResourceExt,
    runtime::{events::EventType, reflector::Store},
};
use ottla_api::{
    GuardedCluster, KafkaCluster,
    cluster::{AutoGrow, NodePool, NodeStatus, Role},
    ids::NodeId,
    names,
    reasons::events::{VOLUME_AT_MAXIMUM, VOLUME_GROWN},
};
use serde_json::json;
use std::{collections::HashMap, sync::Arc, time::Duration};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// How often to check which brokers are due for a poll.
const TICK: Duration = Duration::from_millis(500);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
/// The bounds of the interval between two polls of a broker.
const MIN_INTERVAL: Duration = Duration::from_secs(1);
const MAX_INTERVAL: Duration = Duration::from_secs(30);
/// An upper estimate of how fast a disk fills, in bytes per second.
const MAX_FILL_RATE: u64 = 400_000_000;
const MIB: u64 = 1 << 20;

/// The action for a volume whose usage is above the `autoGrow` threshold.
#[derive(Clone, Debug, PartialEq)]
pub enum AutoGrowAction {
    /// Request this size.
    Grow(Quantity),
    /// The volume has reached `autoGrow.max`.
    AtMaximum,
    /// An expansion was requested, but the file system has not grown yet.
    ResizePending,
}

/// Polls the disk usage of all brokers and expands volumes with `autoGrow`, until `stop` is canceled.
pub async fn run(context: Arc<Context>, clusters: Vec<Store<GuardedCluster>>, stop: CancellationToken) {
    let mut next_poll_times: HashMap<String, Instant> = HashMap::new();
    let mut ticks = tokio::time::interval(TICK);
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);

    while stop.run_until_cancelled(ticks.tick()).await.is_some() {
        if context.writer.is_leading().is_err() {
            continue;
        }

        let now = Instant::now();
        let cached_clusters: Vec<_> = clusters.iter().flat_map(Store::state).collect();
        let all = cached_clusters.iter().filter_map(|c| c.0.as_ref().ok()).flat_map(brokers);
        let mut due = Vec::new();
        let mut new_poll_times = HashMap::new();
        for node in all {
            let key = format!("{}/{}", node.0.namespace().unwrap_or_default(), node.2.name);
            match next_poll_times.get(&key).filter(|at| **at > now) {
                Some(at) => drop(new_poll_times.insert(key, *at)),
                None => due.push((key, node)),
            }
        }

        let polls = due.into_iter().map(async |(key, (cluster, pool, node))| {
            (key, poll_broker(&context, cluster, pool, node).await)
        });
        new_poll_times
            .extend(join_all(polls).await.into_iter().map(|(key, wait)| (key, Instant::now() + wait)));
        next_poll_times = new_poll_times;
    }
}

/// The cluster's ready brokers.
fn brokers(cluster: &KafkaCluster) -> impl Iterator<Item = (&KafkaCluster, &NodePool, &NodeStatus)> {
    let pools = cluster.spec.node_pools.iter().filter(|pool| pool.roles.contains(&Role::Broker));
    let nodes = cluster.status.iter().flat_map(|s| &s.nodes).filter(|node| node.ready);
    pools.flat_map(move |pool| {
        nodes.clone().filter(move |n| n.pool == pool.name).map(move |node| (cluster, pool, node))
    })
}

/// Polls one broker, and returns the delay until its next poll.
async fn poll_broker(
    context: &Context,
    cluster: &KafkaCluster,
    pool: &NodePool,
    node: &NodeStatus,
) -> Duration {
    let key = ClusterKey::of(cluster);
    let admin = context.kafka.admin(&key, &names::replication_address(&node.name, &key.namespace));
    let directories = match tokio::time::timeout(REQUEST_TIMEOUT, admin.log_directories(false)).await {
        Ok(Ok(directories)) => directories,
        Ok(Err(error)) => {
            tracing::debug!(node = node.name, %error, "failed to get a broker's disk usage");
            return MIN_INTERVAL * 3;
        }
        Err(_) => return MIN_INTERVAL * 3,
    };

    let key = ClusterKey::of(cluster);
    let reserve = reserved_bytes(cluster, pool, node);
    let mut next_poll = MAX_INTERVAL;
    context.clusters.update_stats(&key, |stats| stats.disks.insert(node.id, disks(&directories, reserve)));

    for directory in &directories {
        let volume = pool.storage.volumes.iter().find(|v| names::volume_of(&directory.path) == Some(v.id));
        let Some(volume) = volume else { continue };
        let adopted = cluster
            .spec
            .adoption
            .as_ref()
            .and_then(|adoption| adoption.node(&pool.name, node.id)?.volume(volume.id));
        let claim =
            adopted.map_or_else(|| names::pvc(&node.name, volume.id), |adopted| adopted.claim.clone());
        if context.clusters.set_volume_full(&key, &claim, is_full(directory, reserve)) {
            context.metadata.trigger_reconcile(&key);
        }

        let Some(grow) = &volume.auto_grow else {
            next_poll = next_poll.min(poll_interval(directory).max(MIN_INTERVAL * 5));
            continue;
        };
        next_poll = next_poll.min(poll_interval(directory));
        if is_above_threshold(grow, directory) && !cluster.is_reconciliation_paused() {
            expand(context, cluster, grow, directory, &claim).await;
        }
    }
    next_poll
}

fn disks(directories: &[LogDirectory], reserve: Option<u64>) -> Vec<Disk> {
    let disk = |directory: &LogDirectory| {
        let volume = names::volume_of(&directory.path)?;
        Some(Disk {
            volume,
            total: directory.total,
            usable: directory.usable,
            is_full: is_full(directory, reserve),
        })
    };
    directories.iter().filter_map(disk).collect()
}

/// The bytes that a broker reserves on each file system, if the spec sets them.
fn reserved_bytes(cluster: &KafkaCluster, pool: &NodePool, node: &NodeStatus) -> Option<u64> {
    const KEY: &str = "ottla.disk.reserve.bytes";
    let node_value =
        configuration::overrides(cluster, pool, NodeId(node.id)).ok()?.remove(KEY).map(|entry| entry.value);
    node_value.or_else(|| cluster.spec.config.rendered().ok()?.remove(KEY))?.parse().ok()
}

/// Whether the broker rejects produce requests because the free space is below its reserve. This mirrors the
/// broker's own calculation.
fn is_full(directory: &LogDirectory, reserve: Option<u64>) -> bool {
    let reserve = reserve.unwrap_or((directory.total / 20).min(1 << 30));
    // The broker accepts writes again only slightly above the reserve.
    directory.total > 0 && directory.usable < reserve + reserve / 16
}

/// Long enough to be cheap, but short enough that at most half of the free space can fill in between.
fn poll_interval(directory: &LogDirectory) -> Duration {
    Duration::from_millis(directory.usable / (MAX_FILL_RATE / 1000) / 2).clamp(MIN_INTERVAL, MAX_INTERVAL)
}

fn is_above_threshold(grow: &AutoGrow, directory: &LogDirectory) -> bool {
    let used = u128::from(directory.total.saturating_sub(directory.usable));
    let threshold_percent = u128::try_from(grow.at).unwrap_or(100);
    directory.total > 0 && used * 100 >= u128::from(directory.total) * threshold_percent
}

async fn expand(
    context: &Context,
    cluster: &KafkaCluster,
    grow: &AutoGrow,
    directory: &LogDirectory,
    name: &str,
) {
    let namespace = cluster.namespace().unwrap_or_default();
    let object = cluster.object_ref(&());
    let api: Api<PersistentVolumeClaim> = Api::namespaced(context.writer.client().clone(), &namespace);
    let claim = match tokio::time::timeout(REQUEST_TIMEOUT, api.get(name)).await {
        Ok(Ok(claim)) => claim,
        Ok(Err(error)) => {
            return tracing::warn!(
                pvc = name, %error,
                "failed to read a PVC for automatic expansion; will retry"
            );
        }
        Err(_) => {
            return tracing::warn!(pvc = name, "timed out reading a PVC for automatic expansion; will retry");
        }
    };

    match plan_expansion(grow, &claim, directory) {
        None | Some(AutoGrowAction::ResizePending) => {}
        Some(AutoGrowAction::AtMaximum) => {
            let note = format!(
                "PVC {name} is more than {}% full and has reached autoGrow.max ({}): raise \
                 spec.nodePools[].storage.volumes[].autoGrow.max, shorten the retention, or move \
                 partitions to other brokers; produce requests are rejected once it is full",
                grow.at, grow.max
            );
            report::event(context, &object, EventType::Warning, VOLUME_AT_MAXIMUM, note).await;
        }
        Some(AutoGrowAction::Grow(size)) => {
            let from = requested_size(&claim).map(|q| q.0.clone()).unwrap_or_default();
            let change = json!({
                "metadata": {"annotations": {names::SIZE_BEFORE_EXPANSION: directory.total.to_string()}},
                "spec": {"resources": {"requests": {"storage": size.0}}},
            });
            match context.writer.patch::<PersistentVolumeClaim>(&namespace, name, &change).await {
                Ok(_) => {
                    let note = format!(
                        "automatically expanding PVC {name} from {from} to {}: it is more than {}% full",
                        size.0, grow.at
                    );
                    tracing::info!(cluster = cluster.name_any(), "{note}");
                    report::event(context, &object, EventType::Normal, VOLUME_GROWN, note).await;
                }
                Err(error) => {
                    tracing::warn!(
                        cluster = cluster.name_any(), pvc = name, %error,
                        "failed to expand a PVC automatically, so it may fill up; the KafkaCluster's events \
                         have the fix"
                    );
                    let why = error.rejection_message().unwrap_or_else(|| error.to_string());
                    let note = expansion::rejection_problem(name, &size.0, &why);
                    report::event(context, &object, EventType::Warning, note.reason, note.message).await;
                }
            }
        }
    }
}

/// Decides how to expand a volume that is above its threshold. Returns `None` if the PVC has no size.
pub fn plan_expansion(
    grow: &AutoGrow,
    claim: &PersistentVolumeClaim,
    directory: &LogDirectory,
) -> Option<AutoGrowAction> {
    let current = quantity::bytes(requested_size(claim)?)?;
    let max = quantity::bytes(&Quantity(grow.max.clone()))?;
    if current >= max {
        return Some(AutoGrowAction::AtMaximum);
    }
    // This also covers volumes that share a disk. They have the disk's size regardless of their PVCs, so
    // another step would not help.
    if claim
        .annotations()
        .get(names::SIZE_BEFORE_EXPANSION)
        .is_some_and(|total| *total == directory.total.to_string())
    {
        return Some(AutoGrowAction::ResizePending);
    }

    let step = match grow.by.strip_suffix('%') {
        Some(percent) => u64::try_from(u128::from(current) * percent.parse::<u128>().ok()? / 100).ok()?,
        None => quantity::bytes(&Quantity(grow.by.clone()))?,
    };
    let next = current.saturating_add(step.max(MIB)).div_ceil(MIB).saturating_mul(MIB);
    Some(AutoGrowAction::Grow(if next >= max {
        Quantity(grow.max.clone())
    } else {
        Quantity(format!("{}Mi", next / MIB))
    }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::context::ClusterStates;

    fn grow(by: &str) -> AutoGrow {
        AutoGrow { at: 80, by: by.to_owned(), max: "10Gi".to_owned() }
    }

    fn claim(size: &str, grown_from: Option<&str>) -> PersistentVolumeClaim {
        let annotations =
            grown_from.map_or_else(|| json!({}), |total| json!({names::SIZE_BEFORE_EXPANSION: total}));
        let storage = json!({"requests": {"storage": size}});
        serde_json::from_value(
            json!({"metadata": {"annotations": annotations}, "spec": {"resources": storage}}),
        )
        .unwrap()
    }

    fn directory(total: u64, usable: u64) -> LogDirectory {
        LogDirectory { total, usable, ..LogDirectory::default() }
    }

    #[test]
    fn a_volume_grows_by_its_step_up_to_its_maximum() {
        let sized = |size: &str| Some(AutoGrowAction::Grow(Quantity(size.to_owned())));
        for (by, current, expected) in [
            ("25%", "4Gi", sized("5120Mi")),
            ("25%", "4G", sized("4769Mi")),
            ("1Gi", "4Gi", sized("5120Mi")),
            ("1%", "10Mi", sized("11Mi")),
            ("300%", "4Gi", sized("10Gi")),
            ("0", "4Gi", sized("4097Mi")),
            ("25%", "9Gi", sized("10Gi")),
            ("25%", "10Gi", Some(AutoGrowAction::AtMaximum)),
            ("25%", "20Gi", Some(AutoGrowAction::AtMaximum)),
        ] {
            assert_eq!(
                plan_expansion(&grow(by), &claim(current, None), &directory(100, 10)),
                expected,
                "{current} by {by}"
            );
        }
    }

    #[test]
    fn a_volume_is_full_when_its_broker_rejects_produce_requests() {
        assert!(is_full(&directory(1000, 49), None) && !is_full(&directory(1000, 60), None));
        assert!(!is_full(&directory(1 << 40, 2 << 30), None), "no more than 1 GiB is reserved");
        assert!(is_full(&directory(1000, 99), Some(100)) && !is_full(&directory(1000, 0), Some(0)));

        let spec = crate::fixtures::cluster(|spec| {
            spec["config"]["ottla.disk.reserve.bytes"] = json!(7);
            spec["nodeConfig"] = json!([{"node": 1, "config": {"ottla.disk.reserve.bytes": "9"}}]);
        });
        let node = |id: i32| {
            serde_json::from_value(json!({"id": id, "name": "x", "pool": "main", "ready": true})).unwrap()
        };
        let reserve_of = |id| reserved_bytes(&spec, &spec.spec.node_pools[0], &node(id));
        assert_eq!((reserve_of(0), reserve_of(1)), (Some(7), Some(9)));

        let states = ClusterStates::default();
        let shop = |name: &str| ClusterKey { namespace: "shop".into(), name: name.into() };
        assert!(
            states.set_volume_full(&shop("a"), "x", true) && !states.set_volume_full(&shop("a"), "x", true)
        );
        assert_eq!((states.full_volumes(&shop("a")).len(), states.full_volumes(&shop("b")).len()), (1, 0));
        assert!(states.set_volume_full(&shop("a"), "x", false) && states.full_volumes(&shop("a")).is_empty());
    }

    #[test]
    fn does_not_expand_again_before_the_file_system_has_grown() {
        assert_eq!(
            plan_expansion(&grow("25%"), &claim("4Gi", Some("100")), &directory(100, 1)),
            Some(AutoGrowAction::ResizePending)
        );
        let grown = plan_expansion(&grow("25%"), &claim("4Gi", Some("100")), &directory(130, 1));
        assert!(matches!(grown, Some(AutoGrowAction::Grow(_))));
    }

    #[test]
    fn the_threshold_is_a_percentage_of_the_file_system() {
        assert!(is_above_threshold(&grow("1Gi"), &directory(100, 20)));
        assert!(!is_above_threshold(&grow("1Gi"), &directory(100, 21)));
        assert!(!is_above_threshold(&grow("1Gi"), &directory(0, 0)), "the size is unknown");
    }

    #[test]
    fn a_fuller_volume_is_polled_sooner() {
        let intervals =
            [1 << 40, 8 << 30, 4 << 30, 1 << 20].map(|usable| poll_interval(&directory(1 << 41, usable)));
        assert!(intervals.is_sorted_by(|a, b| a > b), "{intervals:?}");
        assert_eq!((intervals[0], intervals[3]), (MAX_INTERVAL, MIN_INTERVAL));
    }
}
