//! Rebuilds nodes whose volume is gone, or is empty although it was formatted. A node is rebuilt from the
//! other replicas if that loses no data, or if the user approves.
//!
//! Its directory gets a new ID and no initial voters, so the node neither votes nor leads until it has caught
//! up. [`crate::cluster::plan::quorum`] removes its old voter entry.

use super::{ExistingVolume, VolumeNotice, existing_volumes};
use crate::{
    clock,
    cluster::observe::{Observed, pod},
    context::{Context, report},
    ids,
    kafka::{Placement, Quorum},
    triggers::ClusterKey,
};
use k8s_openapi::{
    api::core::v1::{PersistentVolumeClaim, Pod},
    apimachinery::pkg::apis::meta::v1::Time,
};
use kube::{Resource, ResourceExt, runtime::events::EventType};
use ottla_api::{
    KafkaCluster,
    cluster::Role,
    ids::{NodeId, Uuid},
    names,
    reasons::{
        cluster::{CLAIM_DELETED, VOLUME_EMPTY, VOLUME_LOST},
        events::VOLUME_REBUILT,
    },
};
use serde_json::{Value, json};
use std::time::Duration;

/// For the DescribeQuorum request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// The way in which a volume's data was lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LossKind {
    /// The PVC's phase is `Lost`: its PersistentVolume no longer exists.
    Lost,
    /// The volume is empty. The node refuses to start, because it must not vote or lead without the data that
    /// it had.
    Empty,
}

/// A volume that was lost.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LostVolume {
    /// The PVC's name.
    pub pvc_name: String,
    /// The PVC's UID.
    pub uid: String,
    /// The ID of the log directory that was on the volume.
    pub directory: String,
    /// The node.
    pub node: NodeId,
    /// The node has the broker role.
    pub is_broker: bool,
    /// The node has the controller role.
    pub is_controller: bool,
    /// Whether the volume is gone or empty.
    pub loss: LossKind,
    /// The user has approved the rebuild, even if it loses data.
    pub is_approved: bool,
    /// The name and UID of the pod that needs the volume.
    pub pod: Option<(String, String)>,
}

/// The cluster state that determines whether a rebuild is safe.
#[derive(Clone, Debug, Default)]
pub struct PeerState {
    /// All partitions.
    pub placement: Option<Placement>,
    /// The metadata quorum.
    pub quorum: Option<Quorum>,
    /// The number of nodes in the spec.
    pub nodes: i32,
    /// The number of controllers among them.
    pub controllers: i32,
}

/// Rebuilds at most one node, if that is allowed, and returns the remaining problems.
pub(super) async fn reconcile(
    cluster: &KafkaCluster,
    observed: &mut Observed,
    context: &Context,
) -> Vec<VolumeNotice> {
    let mut problems = deleted_pvc_problems(&existing_volumes(cluster, observed));
    let lost_volumes = find_lost(&existing_volumes(cluster, observed));
    if lost_volumes.is_empty() {
        return problems;
    }

    let peers = fetch_peer_state(cluster, context).await;
    let mut may_rebuild = true;
    for volume in lost_volumes {
        let check = check_rebuild(&volume, &peers);
        if let (Ok(()), true) = (&check, may_rebuild) {
            may_rebuild = false;
            let result = rebuild(cluster, &volume, &peers, observed, context).await;
            problems.extend(result.err());
        } else {
            let next = || RebuildBlocker::Transient("another node is being rebuilt first".to_owned());
            problems.push(blocked_problem(&volume, &check.err().unwrap_or_else(next)));
        }
    }
    problems
}

/// Volumes that are gone or empty, and that no process uses any more.
pub fn find_lost(volumes: &[ExistingVolume<'_>]) -> Vec<LostVolume> {
    let as_lost = |volume: &ExistingVolume<'_>| {
        let annotation = |key: &str| volume.pvc.annotations().get(key).cloned();
        let is_formatted = annotation(names::FORMATTED).as_deref() == Some("true");
        let loss = match phase(volume) {
            _ if volume.pod.is_some_and(pod::is_ready) => return None,
            Some("Lost") => LossKind::Lost,
            _ if is_formatted && volume.pod.is_some_and(|p| reports_unformatted(p, volume.id)) => {
                LossKind::Empty
            }
            _ => return None,
        };

        let directory = annotation(names::DIRECTORY_ID)?;
        Some(LostVolume {
            pvc_name: volume.pvc_name(),
            uid: volume.pvc.uid()?,
            node: volume.node,
            is_broker: volume.is_broker(),
            is_controller: volume.pool.roles.contains(&Role::Controller),
            loss,
            is_approved: annotation(names::REBUILD).is_some_and(|id| id == directory),
            directory,
            pod: volume.pod.and_then(|p| Some((p.name_any(), p.uid()?))),
        })
    };

    let candidates =
        volumes.iter().filter(|v| v.pvc.metadata.deletion_timestamp.is_none() || is_rebuild_interrupted(v));
    candidates.filter_map(as_lost).collect()
}

fn phase<'a>(volume: &ExistingVolume<'a>) -> Option<&'a str> {
    volume.pvc.status.as_ref()?.phase.as_deref()
}

/// A rebuild deletes the PVC and then the pod. If it is interrupted in between, the pod keeps the PVC from
/// being removed. A pod that is not scheduled does not.
fn is_rebuild_interrupted(volume: &ExistingVolume<'_>) -> bool {
    let is_scheduled = |pod: &Pod| pod.spec.as_ref().is_some_and(|spec| spec.node_name.is_some());
    let blocks = |pod: &Pod| is_scheduled(pod) && !pod::is_ready(pod) && !pod::is_terminating(pod);
    phase(volume) == Some("Lost") && volume.is_mounted() && volume.pod.is_some_and(blocks)
}

/// Whether the broker's termination message says that this volume's log directory is not formatted.
fn reports_unformatted(pod: &Pod, volume: i32) -> bool {
    let expected = format!("log directory {} is not formatted", names::log_directory(volume));
    let states =
        pod::container(pod).into_iter().flat_map(|container| [&container.state, &container.last_state]);
    states.flatten().any(|state| {
        let termination_message = state.terminated.as_ref().and_then(|t| t.message.as_ref());
        termination_message.is_some_and(|message| message.contains(&expected))
    })
}

/// The reason why a lost volume is not rebuilt automatically. It determines the advice to the user: a
/// temporary failure must not suggest a command that discards records.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RebuildBlocker {
    /// The cluster cannot recover without this volume.
    Unrecoverable(String),
    /// No other node has all of its data. The user can accept the loss.
    LastCopy(String),
    /// A temporary condition: other nodes are unhealthy or do not respond.
    Transient(String),
}

/// Checks that the other nodes have all of this node's data, unless the user has approved the rebuild.
///
/// # Errors
///
/// The node is the only controller of a multi-node cluster. Without approval, it also fails if data would be
/// lost or the cluster's state is unknown.
pub fn check_rebuild(volume: &LostVolume, peers: &PeerState) -> Result<(), RebuildBlocker> {
    let id = volume.node.0;
    let transient = |why: &str| RebuildBlocker::Transient(why.to_owned());
    if volume.is_controller && peers.controllers == 1 && peers.nodes > 1 {
        let why = "it was the only controller, so no other node has the metadata and the cluster cannot \
            recover without this volume";
        return Err(RebuildBlocker::Unrecoverable(why.to_owned()));
    }

    if volume.is_approved {
        return Ok(());
    }
    if peers.nodes == 1 {
        return Err(RebuildBlocker::LastCopy("there is no other node to replicate from".to_owned()));
    }

    if volume.is_broker {
        let placement = peers
            .placement
            .as_ref()
            .ok_or_else(|| transient("the operator has not loaded the cluster's metadata"))?;
        let has_no_other_isr_member = |p: &&crate::kafka::PartitionPlacement| !p.isr.iter().any(|r| *r != id);
        if let Some(partition) = placement.on(id).find(has_no_other_isr_member) {
            let why = format!("partition {} has no other in-sync replica", partition.name);
            return Err(RebuildBlocker::LastCopy(why));
        }
    }

    if volume.is_controller {
        let quorum = peers.quorum.as_ref().ok_or_else(|| transient("the active controller is unknown"))?;
        let (caught_up_voters, majority) = quorum.other_caught_up_voters_and_majority(id);
        if quorum.leader.is_none() || caught_up_voters < majority {
            return Err(transient("too few of the other controllers have caught up to form a majority"));
        }
    }
    Ok(())
}

fn blocked_problem(volume: &LostVolume, blocker: &RebuildBlocker) -> VolumeNotice {
    let claim = &volume.pvc_name;
    let node = volume.node;
    let (reason, symptom) = match volume.loss {
        LossKind::Lost => (VOLUME_LOST, "its PersistentVolume no longer exists"),
        LossKind::Empty => (VOLUME_EMPTY, "its volume was formatted before, but is now empty"),
    };
    let (why, advice) = match blocker {
        RebuildBlocker::Unrecoverable(why) => {
            (why, "Restore the volume, from a backup if necessary".to_owned())
        }
        RebuildBlocker::Transient(why) => (
            why,
            "The rebuild starts once that is resolved; check the other nodes, and do not change this one"
                .to_owned(),
        ),
        RebuildBlocker::LastCopy(why) => {
            let command =
                format!("kubectl annotate pvc {claim} {}={} --overwrite", names::REBUILD, volume.directory);
            let cost = "rebuilds the node, and permanently loses the records that only this node had";
            (why, format!("Restore the volume. Only if that is impossible: {command} {cost}"))
        }
    };

    VolumeNotice::warning(
        reason,
        format!(
            "PVC {claim}: {symptom}. Node {node} is not being rebuilt automatically, because {why}. {advice}"
        ),
    )
}

async fn fetch_peer_state(cluster: &KafkaCluster, context: &Context) -> PeerState {
    let key = ClusterKey::of(cluster);
    let admin = context.kafka.any_broker(&key);
    let quorum = tokio::time::timeout(REQUEST_TIMEOUT, admin.quorum()).await;

    let pools = &cluster.spec.node_pools;
    let controllers = pools.iter().filter(|p| p.roles.contains(&Role::Controller));
    PeerState {
        placement: context.metadata.image(&key).as_deref().map(Placement::from),
        quorum: quorum.ok().and_then(Result::ok),
        nodes: pools.iter().map(|p| p.replicas).sum(),
        controllers: controllers.map(|p| p.replicas).sum(),
    }
}

/// The patch for the PVC of an empty volume: a new directory ID, not formatted, and no longer an initial
/// voter unless it is the only node.
pub fn reformat_patch(peers: &PeerState, id: Uuid) -> Value {
    json!({"metadata": {"annotations": {
        names::DIRECTORY_ID: id.to_string(),
        names::FORMATTED: null,
        names::SIZE_BEFORE_EXPANSION: null,
        names::IS_INITIAL_VOTER: (peers.nodes == 1).to_string(),
    }}})
}

async fn rebuild(
    cluster: &KafkaCluster,
    volume: &LostVolume,
    peers: &PeerState,
    observed: &mut Observed,
    context: &Context,
) -> Result<(), VolumeNotice> {
    let namespace = cluster.namespace().unwrap_or_default();
    let writer = &context.writer;
    let write_result = match volume.loss {
        LossKind::Empty => {
            let claim = writer
                .patch::<PersistentVolumeClaim>(
                    &namespace,
                    &volume.pvc_name,
                    &reformat_patch(peers, ids::random()),
                )
                .await;
            claim.map(|claim| super::replace(observed, claim))
        }
        LossKind::Lost => {
            let claim =
                writer.delete::<PersistentVolumeClaim>(&namespace, &volume.pvc_name, volume.uid.clone());
            match (claim.await, &volume.pod) {
                (Ok(()), Some((pod, uid))) => writer.delete::<Pod>(&namespace, pod, uid.clone()).await,
                (result, _) => result,
            }
        }
    };

    let api_failure =
        |error| RebuildBlocker::Transient(format!("a request to the API server failed: {error}"));
    write_result.map_err(|error| blocked_problem(volume, &api_failure(error)))?;
    if volume.loss == LossKind::Lost {
        let gone = observed.pvcs.iter_mut().find(|c| c.name_any() == volume.pvc_name);
        if let Some(c) = gone {
            c.metadata.deletion_timestamp = Some(Time(clock::now()));
        }
    }

    let from =
        if volume.is_approved { "as requested by the PVC's annotation" } else { "from the other replicas" };
    let message =
        format!("PVC {}: rebuilding node {} on an empty volume, {from}", volume.pvc_name, volume.node);
    tracing::warn!(cluster = cluster.name_any(), "{message}");
    report::event(context, &cluster.object_ref(&()), EventType::Warning, VOLUME_REBUILT, message).await;
    Ok(())
}

/// Reports PVCs that were deleted while their node is running.
fn deleted_pvc_problems(volumes: &[ExistingVolume<'_>]) -> Vec<VolumeNotice> {
    let deleted = volumes.iter().filter(|v| v.pvc.metadata.deletion_timestamp.is_some() && v.is_mounted());
    let to_problem = |volume: &ExistingVolume<'_>| {
        let pod = volume.pod.map(ResourceExt::name_any).unwrap_or_default();
        let pv = volume.pvc.spec.as_ref().and_then(|spec| spec.volume_name.as_deref()).unwrap_or("VOLUME");
        let keep =
            format!(r#"kubectl patch pv {pv} -p '{{"spec":{{"persistentVolumeReclaimPolicy":"Retain"}}}}'"#);
        let message = format!(
            "PVC {} was deleted and will be removed when pod {pod} stops using it; until then the operator \
             applies no other change to the cluster. To keep its data, run: {keep}. Then, once all of its \
             partitions are in sync on other nodes, delete the pod: node {} is rebuilt from the other \
             replicas",
            volume.pvc_name(),
            volume.node
        );
        VolumeNotice::warning(CLAIM_DELETED, message)
    };

    // An unbound PVC has no data, and its pod is not scheduled and does not keep it.
    deleted.filter(|v| !is_rebuild_interrupted(v) && phase(v) != Some("Pending")).map(to_problem).collect()
}

#[cfg(test)]
mod tests;
