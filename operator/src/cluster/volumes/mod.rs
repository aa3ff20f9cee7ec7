//! Expands, removes and rebuilds the nodes' volumes.
//!
//! This runs early in a reconciliation and needs only the spec, the PVCs and the pods, so that no unrelated
//! failure blocks an expansion. Progress is recorded on the PVCs, where [`super::spec::identity`] reads it.
//! Automatic expansion runs in a separate loop ([`filling`]).

mod directories;
pub mod expansion;
pub mod filling;
pub mod loss;
pub mod marks;
pub mod removal;
pub mod unused;

use super::{
    observe::{Observed, pod},
    spec::{identity::RemovalPhase, withdrawn},
};
use crate::{
    clock,
    context::{Context, report},
};
use k8s_openapi::{
    api::core::v1::{PersistentVolumeClaim, Pod},
    apimachinery::pkg::{api::resource::Quantity, apis::meta::v1::Condition},
};
use kube::{Resource, ResourceExt, runtime::events::EventType};
use ottla_api::{
    KafkaCluster,
    cluster::{NodePool, Role, Volume},
    conditions::{self, ConditionType},
    ids::NodeId,
    names,
    reasons::Reason,
};
use std::time::Duration;

/// The requeue interval during a rebuild or removal, whose progress no watch reports.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(3);
/// A rejected expansion is retried, because the cause may have been fixed.
const EXPANSION_RETRY_INTERVAL: Duration = Duration::from_secs(60);

/// A volume of an existing node.
#[derive(Clone, Copy, Debug)]
pub struct ExistingVolume<'a> {
    /// The volume's PVC.
    pub pvc: &'a PersistentVolumeClaim,
    /// The volume's ID within the pool.
    pub id: i32,
    /// The node.
    pub node: NodeId,
    /// The node's pool.
    pub pool: &'a NodePool,
    /// The volume's spec, or `None` if it was removed from the spec.
    pub desired: Option<&'a Volume>,
    /// The progress of its removal.
    pub removal: RemovalPhase,
    /// The node's pod.
    pub pod: Option<&'a Pod>,
}

/// A problem or progress message for the `VolumesReady` condition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VolumeNotice {
    /// The condition's reason.
    pub reason: Reason,
    /// Names the PVC and, if there is one, the fix.
    pub message: String,
    /// Determines the condition's status, and whether an event is emitted.
    pub severity: NoticeSeverity,
}

/// The severity of a volume notice.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NoticeSeverity {
    /// The user must intervene. Also emits a warning event.
    Warning,
    /// A volume has not reached its desired state yet.
    NotReady,
    /// An operation is in progress, and the volumes still count as ready.
    Info,
}

impl VolumeNotice {
    /// A problem that needs intervention and is also reported as an event.
    pub fn warning(reason: Reason, message: String) -> Self {
        Self { reason, message, severity: NoticeSeverity::Warning }
    }

    /// A state in which the volumes are not ready yet.
    pub fn not_ready(reason: Reason, message: String) -> Self {
        Self { reason, message, severity: NoticeSeverity::NotReady }
    }

    /// Progress that does not affect readiness.
    pub fn info(reason: Reason, message: String) -> Self {
        Self { reason, message, severity: NoticeSeverity::Info }
    }
}

/// The result of reconciling the volumes.
#[derive(Clone, Debug)]
pub struct VolumesOutcome {
    /// The `VolumesReady` condition.
    pub condition: Condition,
    /// The longest delay until the next reconciliation.
    pub requeue_after: Option<Duration>,
}

/// Reconciles the volumes of `cluster`. Updates the PVCs in `observed` to reflect the writes, and stores the
/// `VolumesReady` condition in the status if it has changed.
pub async fn reconcile(
    cluster: &mut KafkaCluster,
    observed: &mut Observed,
    context: &Context,
) -> VolumesOutcome {
    marks::reconcile(observed, context).await;
    unused::remove_outdated_records(observed, context).await;

    let mut notices = expansion::reconcile(cluster, observed, context).await;
    let mut requeue_after = (!notices.is_empty()).then_some(EXPANSION_RETRY_INTERVAL);

    let mut in_progress = loss::reconcile(cluster, observed, context).await;
    in_progress.extend(removal::reconcile(cluster, observed, context).await);
    if !in_progress.is_empty() {
        requeue_after = Some(PROGRESS_INTERVAL);
    }
    notices.extend(in_progress);

    notices.extend(directories::find_problems(cluster, observed, context));
    VolumesOutcome { condition: publish_notices(cluster, &notices, context).await, requeue_after }
}

/// The volumes of the nodes that have a StatefulSet. Skips [`withdrawn`] ones, and PVCs that cannot be
/// parsed, which [`super::spec::identity`] reports.
pub fn existing_volumes<'a>(cluster: &'a KafkaCluster, observed: &'a Observed) -> Vec<ExistingVolume<'a>> {
    let to_volume = |pvc: &'a PersistentVolumeClaim| {
        let (id, pool, node) = names::parse_pvc_name(&cluster.name_any(), &names::canonical_pvc_name(pvc))?;
        let pool = cluster.spec.node_pools.iter().find(|p| p.name == pool)?;
        let name = names::node(&cluster.name_any(), &pool.name, node);
        observed.stateful_sets.iter().find(|s| s.name_any() == name)?;
        Some(ExistingVolume {
            pvc,
            id,
            node,
            pool,
            desired: pool.storage.volumes.iter().find(|v| v.id == id),
            removal: RemovalPhase::of(pvc),
            pod: observed.pods.iter().find(|p| p.name_any() == names::pod(&name)),
        })
    };

    let in_use = observed.pvcs.iter().filter(|pvc| !withdrawn::is_withdrawn(pvc, cluster, observed));
    in_use.filter_map(to_volume).collect()
}

impl ExistingVolume<'_> {
    /// The PVC's name.
    pub fn pvc_name(&self) -> String {
        self.pvc.name_any()
    }

    /// Name of the node's objects.
    pub fn node_name(&self, cluster: &KafkaCluster) -> String {
        names::node(&cluster.name_any(), &self.pool.name, self.node)
    }

    /// Whether the node has the broker role.
    pub fn is_broker(&self) -> bool {
        self.pool.roles.contains(&Role::Broker)
    }

    /// Whether the node's pod mounts it.
    pub fn is_mounted(&self) -> bool {
        pod::mounts(self.pod.and_then(|pod| pod.spec.as_ref()), &self.pvc_name())
    }
}

/// A PVC's requested size.
pub fn requested_size(claim: &PersistentVolumeClaim) -> Option<&Quantity> {
    claim.spec.as_ref()?.resources.as_ref()?.requests.as_ref()?.get("storage")
}

/// Replaces an observed PVC with its updated version.
fn replace(observed: &mut Observed, claim: PersistentVolumeClaim) {
    if let Some(old) = observed.pvcs.iter_mut().find(|c| c.name_any() == claim.name_any()) {
        *old = claim;
    }
}

/// Emits the events, and writes the condition if it has changed. It is written immediately, because later
/// steps may fail.
async fn publish_notices(
    cluster: &mut KafkaCluster,
    notices: &[VolumeNotice],
    context: &Context,
) -> Condition {
    for notice in notices.iter().filter(|n| n.severity == NoticeSeverity::Warning) {
        let object = cluster.object_ref(&());
        report::event(context, &object, EventType::Warning, notice.reason, notice.message.clone()).await;
    }

    let messages: Vec<_> = notices.iter().map(|n| n.message.as_str()).collect();
    let not_ready = notices.iter().find(|n| n.severity != NoticeSeverity::Info);
    let why = not_ready.or(notices.first()).map(|n| (n.reason, messages.join("; ")));
    let mut status = cluster.status.clone().unwrap_or_default();
    let type_ = ConditionType::VolumesReady;
    let generation = cluster.metadata.generation;
    let condition =
        conditions::build(type_, not_ready.is_none(), why, &status.conditions, generation, clock::now());

    let before = status.conditions.iter().find(|c| c.type_ == condition.type_);
    let has_changed = match before {
        Some(before) => {
            (&before.status, &before.reason, &before.message)
                != (&condition.status, &condition.reason, &condition.message)
        }
        None => !notices.is_empty(),
    };
    if !has_changed {
        return condition;
    }

    status.conditions.retain(|c| c.type_ != condition.type_);
    status.conditions.push(condition.clone());
    let namespace = cluster.namespace().unwrap_or_default();
    let name = cluster.name_any();
    match context.writer.status::<KafkaCluster>(&namespace, &name, &status).await {
        Ok(()) => cluster.status = Some(status),
        Err(error) => tracing::warn!(
            cluster = name, %error,
            "failed to update the VolumesReady condition; retrying at the next reconciliation"
        ),
    }
    condition
}
