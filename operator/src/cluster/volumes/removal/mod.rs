//! Removes volumes that are no longer in the spec. The broker stops placing new partitions in the log
//! directory, moves its replicas to its other directories, and then restarts without the volume.
//!
//! Progress is recorded on the PVC ([`RemovalPhase`]), so each reconciliation resumes where the last one
//! ended, and reverting the spec cancels the removal.

use super::{ExistingVolume, VolumeNotice, existing_volumes};
use crate::{
    cluster::{
        observe::{Observed, pod},
        spec::identity::RemovalPhase,
    },
    context::{Context, report},
    kafka::{
        KafkaError, LogDirectory,
        log_dirs::{LogDirMove, LogDirReplica},
    },
    triggers::ClusterKey,
};
use futures::future::join_all;
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::{Resource, ResourceExt, runtime::events::EventType};
use ottla_api::{
    DeletionPolicy, KafkaCluster, names,
    reasons::{
        cluster::{VOLUME_LEAVING, VOLUME_STUCK},
        events::VOLUME_REMOVED,
    },
};
use serde_json::json;
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// A tenth of each target file system stays free, which is more than the broker's own reserve.
const FREE_SPACE_DIVISOR: u64 = 10;

/// The volume removal actions for one node in one reconciliation.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct VolumeRemovalPlan {
    /// The complete new list of cordoned directories, if it changes.
    pub cordon: Option<Vec<String>>,
    /// The replica moves to start.
    pub moves: Vec<LogDirMove>,
    /// The new removal state to record on each PVC, by volume ID.
    pub states: BTreeMap<i32, RemovalPhase>,
    /// Progress and problems to report.
    pub notices: Vec<VolumeNotice>,
}

/// Advances all volume removals as far as is possible now.
pub(super) async fn reconcile(
    cluster: &KafkaCluster,
    observed: &mut Observed,
    context: &Context,
) -> Vec<VolumeNotice> {
    let due = affected_nodes(cluster, observed);
    let requests = due.into_iter().map(async |(name, is_ready_broker)| {
        let directories =
            if is_ready_broker { describe_log_dirs(cluster, &name, context).await } else { None };
        (name, directories)
    });

    let mut notices = Vec::new();
    for (name, directories) in join_all(requests).await {
        notices.extend(reconcile_node(cluster, &name, directories.as_deref(), observed, context).await);
    }
    notices
}

/// Describes a node's log directories, or returns `None` if the request fails or times out.
async fn describe_log_dirs(
    cluster: &KafkaCluster,
    node: &str,
    context: &Context,
) -> Option<Vec<LogDirectory>> {
    let key = ClusterKey::of(cluster);
    let admin = context.kafka.admin(&key, &names::replication_address(node, &key.namespace));
    tokio::time::timeout(REQUEST_TIMEOUT, admin.log_directories(true)).await.ok().and_then(Result::ok)
}

/// The names of the nodes whose volumes differ from the spec, each with whether it is a ready broker. Skips
/// nodes without a pod.
fn affected_nodes(cluster: &KafkaCluster, observed: &Observed) -> BTreeMap<String, bool> {
    let all = existing_volumes(cluster, observed);
    let is_ready_broker = |v: &ExistingVolume<'_>| v.is_broker() && v.pod.is_some_and(pod::is_ready);
    all.iter()
        .filter(|v| needs_update(v) && v.pod.is_some())
        .map(|v| (v.node_name(cluster), is_ready_broker(v)))
        .collect()
}

fn needs_update(volume: &ExistingVolume<'_>) -> bool {
    match volume.desired {
        Some(_) => volume.removal != RemovalPhase::No,
        None => volume.removal != RemovalPhase::Gone,
    }
}

async fn reconcile_node(
    cluster: &KafkaCluster,
    name: &str,
    directories: Option<&[LogDirectory]>,
    observed: &mut Observed,
    context: &Context,
) -> Vec<VolumeNotice> {
    let key = ClusterKey::of(cluster);
    let admin = context.kafka.admin(&key, &names::replication_address(name, &key.namespace));
    let all = existing_volumes(cluster, observed);
    let volumes: Vec<_> = all.into_iter().filter(|v| v.node_name(cluster) == name).collect();
    let Some(first) = volumes.first() else { return Vec::new() };
    let node = first.node;

    let mut plan = plan(&volumes, directories);
    let claims: BTreeMap<i32, (String, Option<String>, DeletionPolicy)> =
        volumes.iter().map(|v| (v.id, (v.pvc_name(), v.pvc.uid(), v.pool.storage.deletion_policy))).collect();

    if let Err(error) = send_requests(&admin, node.0, &plan).await {
        tracing::warn!(
            cluster = cluster.name_any(), node = node.0, %error,
            "failed to move partitions off a log directory whose volume is being removed; retrying at the \
             next reconciliation"
        );
        plan.notices.push(VolumeNotice::info(
            VOLUME_LEAVING,
            format!(
                "failed to move partitions off a volume of node {node} that is being removed: {error}; will \
                 retry"
            ),
        ));
        return plan.notices;
    }

    for (id, state) in plan.states {
        let Some((claim, uid, policy)) = claims.get(&id) else { continue };
        let result = match (state, policy, uid) {
            (RemovalPhase::Gone, DeletionPolicy::Delete, Some(uid)) => {
                context.writer.delete::<PersistentVolumeClaim>(&key.namespace, claim, uid.clone()).await
            }
            _ => {
                let state = json!({"metadata": {"annotations": {names::VOLUME_REMOVAL: state.as_str()}}});
                let patched =
                    context.writer.patch::<PersistentVolumeClaim>(&key.namespace, claim, &state).await;
                patched.map(|claim| super::replace(observed, claim))
            }
        };

        if let Err(error) = result {
            plan.notices.push(VolumeNotice::info(
                VOLUME_LEAVING,
                format!(
                    "failed to update or delete PVC {claim}, whose volume is being removed: {error}; will \
                     retry"
                ),
            ));
        } else if state == RemovalPhase::Gone {
            observed.pvcs.retain(|c| c.name_any() != *claim || *policy == DeletionPolicy::Retain);
            let outcome =
                if *policy == DeletionPolicy::Retain { "retained its PVC" } else { "deleted its PVC" };
            let message = format!("removed volume {id} from node {node}; {outcome} {claim}");
            report::event(context, &cluster.object_ref(&()), EventType::Normal, VOLUME_REMOVED, message)
                .await;
        }
    }
    plan.notices
}

async fn send_requests(
    admin: &crate::kafka::Admin,
    node: i32,
    plan: &VolumeRemovalPlan,
) -> Result<(), KafkaError> {
    if let Some(paths) = &plan.cordon {
        admin.cordon(node, paths).await?;
    }
    match plan.moves.as_slice() {
        [] => Ok(()),
        moves => admin.move_replicas(moves).await,
    }
}

/// Plans the next steps for the `volumes` of one node. `directories` is `None` if their contents are unknown.
pub fn plan(volumes: &[ExistingVolume<'_>], directories: Option<&[LogDirectory]>) -> VolumeRemovalPlan {
    let mut plan = VolumeRemovalPlan::default();
    let is_broker = volumes.iter().any(ExistingVolume::is_broker);
    let is_ready = volumes.iter().any(|v| v.pod.is_some_and(pod::is_ready));
    if is_broker && directories.is_none() {
        // The node may be restarting, so move nothing and leave the removal state unchanged.
        let all: Vec<_> = volumes.iter().filter(|v| needs_update(v)).map(ExistingVolume::pvc_name).collect();
        let message = format!("PVC {}: removal is waiting for its broker to respond", all.join(", "));
        plan.notices.push(VolumeNotice::info(VOLUME_LEAVING, message));
        return plan;
    }

    let directories = directories.unwrap_or_default();
    let cordoned = desired_cordons(volumes, directories);
    let is_target = |d: &&LogDirectory| !cordoned.contains(&d.path);
    let targets: Vec<&LogDirectory> = directories.iter().filter(is_target).collect();
    plan.cordon = is_broker.then(|| cordon_update(volumes, directories, &cordoned)).flatten();

    for volume in volumes.iter().filter(|v| needs_update(v)) {
        match (volume.desired, volume.removal) {
            (Some(_), _) => {
                plan.states.insert(volume.id, RemovalPhase::No);
            }
            (None, RemovalPhase::Empty) if is_ready && !volume.is_mounted() => {
                plan.states.insert(volume.id, RemovalPhase::Gone);
            }
            (None, RemovalPhase::Empty) => {
                let message = format!(
                    "PVC {}: the volume is empty, and is removed when its node restarts",
                    volume.pvc_name()
                );
                plan.notices.push(VolumeNotice::info(VOLUME_LEAVING, message));
            }
            (None, _) => plan_drain(volume, directories, &targets, &mut plan),
        }
    }
    plan
}

/// The directories that should be cordoned: those being removed, and those that users have cordoned.
fn desired_cordons(volumes: &[ExistingVolume<'_>], directories: &[LogDirectory]) -> BTreeSet<String> {
    let mut cordoned: BTreeSet<String> =
        directories.iter().filter(|d| d.is_cordoned).map(|d| d.path.clone()).collect();
    for volume in volumes.iter().filter(|v| needs_update(v)) {
        let path = names::log_directory(volume.id);
        match volume.desired {
            None if directories.iter().any(|d| d.path == path) => cordoned.insert(path),
            _ => cordoned.remove(&path),
        };
    }
    cordoned
}

/// The list of directories to cordon, if the broker's configuration needs an update.
fn cordon_update(
    volumes: &[ExistingVolume<'_>],
    directories: &[LogDirectory],
    cordoned: &BTreeSet<String>,
) -> Option<Vec<String>> {
    // The configuration still lists a directory that the node no longer has.
    let is_stale =
        |v: &ExistingVolume<'_>| v.desired.is_none() && v.removal == RemovalPhase::Empty && !v.is_mounted();
    let is_current = directories.iter().all(|d| d.is_cordoned == cordoned.contains(&d.path));
    (!is_current || volumes.iter().any(is_stale)).then(|| cordoned.iter().cloned().collect())
}

/// Plans the moves off a volume, or marks it as empty.
fn plan_drain(
    volume: &ExistingVolume<'_>,
    directories: &[LogDirectory],
    targets: &[&LogDirectory],
    plan: &mut VolumeRemovalPlan,
) {
    if volume.removal == RemovalPhase::No {
        plan.states.insert(volume.id, RemovalPhase::Emptying);
    }

    let path = names::log_directory(volume.id);
    let claim = volume.pvc_name();
    let Some(directory) = directories.iter().find(|d| d.path == path) else {
        if volume.is_broker() {
            let message = format!(
                "PVC {claim} cannot be removed: its log directory has failed and may still hold \
                 partitions; repair the volume"
            );
            plan.notices.push(VolumeNotice::warning(VOLUME_STUCK, message));
        } else {
            plan.states.insert(volume.id, RemovalPhase::Empty);
        }
        return;
    };

    if directory.replicas.is_empty() {
        if directory.is_cordoned {
            plan.states.insert(volume.id, RemovalPhase::Empty);
        } else {
            let message = format!(
                "PVC {claim}: cordoning its log directory before removal, so that it gets no new partitions"
            );
            plan.notices.push(VolumeNotice::info(VOLUME_LEAVING, message));
        }
        return;
    }

    let (moves, unplaced_bytes) = assign_targets(directory, directories, targets);
    plan.moves.extend(moves);
    let count = directory.replicas.len();
    plan.notices.push(match unplaced_bytes {
        0 => VolumeNotice::info(
            VOLUME_LEAVING,
            format!("PVC {claim}: moving {count} partition(s) to the node's other volumes"),
        ),
        bytes => VolumeNotice::warning(
            VOLUME_STUCK,
            format!(
                "PVC {claim} cannot be removed: the node's other volumes have no space for {} MiB of its \
                 data; expand them, or add this volume back to the spec",
                bytes.div_ceil(1 << 20)
            ),
        ),
    });
}

/// Assigns each replica that is not already moving to the uncordoned directory with the most free space. Also
/// returns the number of bytes that fit nowhere.
fn assign_targets(
    from: &LogDirectory,
    all: &[LogDirectory],
    targets: &[&LogDirectory],
) -> (Vec<LogDirMove>, u64) {
    let key = |r: &LogDirReplica| (r.topic.clone(), r.partition);
    let moving: BTreeSet<_> = all.iter().flat_map(|d| &d.replicas).filter(|r| r.is_future).map(key).collect();
    let mut free_bytes: Vec<(u64, &str)> = targets
        .iter()
        .map(|d| (d.usable.saturating_sub(d.total / FREE_SPACE_DIVISOR), d.path.as_str()))
        .collect();

    let mut moves = Vec::new();
    let mut unplaced_bytes = 0;
    for replica in from.replicas.iter().filter(|r| !moving.contains(&key(r))) {
        match free_bytes
            .iter_mut()
            .max_by_key(|(free_bytes, _)| *free_bytes)
            .filter(|(free_bytes, _)| *free_bytes > replica.size)
        {
            Some((free_bytes, path)) => {
                *free_bytes -= replica.size;
                let (topic, partition) = key(replica);
                moves.push(LogDirMove { topic, partition, to: (*path).to_owned() });
            }
            None => unplaced_bytes += replica.size.max(1),
        }
    }
    (moves, unplaced_bytes)
}

#[cfg(test)]
mod tests;
