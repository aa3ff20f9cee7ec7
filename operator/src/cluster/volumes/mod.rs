//! Has volumes of nodes grow, leave, and begin anew where they were lost.
//!
//! It comes early in a pass and needs only the spec, the claims and the pods, so that no other fault keeps a
//! disk from growing. What is under way is written on the claims, where [`super::spec::identity`] reads it.
//! Volumes that grow by themselves have a pace of their own ([`filling`]).

mod directories;
pub mod expansion;
pub mod filling;
pub mod loss;
pub mod marks;
pub mod removal;

use super::{observe::Observed, spec::identity::Removal};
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
};
use std::time::Duration;

/// Looked at again while something is under way that no watch tells of.
const UNDER_WAY: Duration = Duration::from_secs(3);
/// A refused expansion is tried again: what keeps it from growing may be gone.
const REFUSED: Duration = Duration::from_secs(60);

/// A volume of a node that is there.
#[derive(Clone, Copy, Debug)]
pub struct PresentVolume<'a> {
    /// Its claim.
    pub claim: &'a PersistentVolumeClaim,
    /// Id of the volume in the pool.
    pub id: i32,
    /// The node.
    pub node: NodeId,
    /// The node's pool.
    pub pool: &'a NodePool,
    /// What the spec says about the volume, if it asks for it.
    pub asked: Option<&'a Volume>,
    /// How far it is on its way out.
    pub removal: Removal,
    /// The node's pod.
    pub pod: Option<&'a Pod>,
}

/// Something that users should know of a volume.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Note {
    /// One CamelCase word.
    pub reason: &'static str,
    /// Names the claim, and what to do where there is something to do.
    pub message: String,
    /// How much it matters.
    pub weight: Weight,
}

/// How much a note matters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Weight {
    /// Somebody has to do something: there is an event, too.
    Wrong,
    /// A volume is not yet what it is to be.
    Lacking,
    /// Nothing is lacking while it goes on.
    Harmless,
}

impl Note {
    /// One that is told in an event, too.
    pub fn wrong(reason: &'static str, message: String) -> Self {
        Self { reason, message, weight: Weight::Wrong }
    }

    /// How far something is.
    pub fn lacking(reason: &'static str, message: String) -> Self {
        Self { reason, message, weight: Weight::Lacking }
    }

    /// How far something is that takes nothing away meanwhile.
    pub fn harmless(reason: &'static str, message: String) -> Self {
        Self { reason, message, weight: Weight::Harmless }
    }
}

/// What came of it.
#[derive(Clone, Debug)]
pub struct Report {
    /// The condition of the volumes.
    pub condition: Condition,
    /// When to look again, at the latest.
    pub again: Option<Duration>,
}

/// Does what is due about the volumes of `cluster`. Its claims in `observed` are then as they were left. The
/// condition of the volumes is in its status, where that is news.
pub async fn look_after(cluster: &mut KafkaCluster, observed: &mut Observed, context: &Context) -> Report {
    marks::carry_out(observed, context).await;
    let mut notes = expansion::carry_out(cluster, observed, context).await;
    let mut again = (!notes.is_empty()).then_some(REFUSED);
    let mut moving = loss::carry_out(cluster, observed, context).await;
    moving.extend(removal::carry_out(cluster, observed, context).await);
    if !moving.is_empty() {
        again = Some(UNDER_WAY);
    }
    notes.extend(moving);
    notes.extend(directories::troubles(cluster, observed, context));
    Report { condition: tell(cluster, &notes, context).await, again }
}

/// The volumes of the nodes that have a StatefulSet. Claims that cannot be read are left out:
/// [`super::spec::identity`] names them.
pub fn present<'a>(cluster: &'a KafkaCluster, observed: &'a Observed) -> Vec<PresentVolume<'a>> {
    let of = |claim: &'a PersistentVolumeClaim| {
        let (id, pool, node) = names::claimed(&cluster.name_any(), &names::standard_name(claim))?;
        let pool = cluster.spec.node_pools.iter().find(|p| p.name == pool)?;
        let name = names::node(&cluster.name_any(), &pool.name, node);
        observed.stateful_sets.iter().find(|s| s.name_any() == name)?;
        Some(PresentVolume {
            claim,
            id,
            node,
            pool,
            asked: pool.storage.volumes.iter().find(|v| v.id == id),
            removal: Removal::of(claim),
            pod: observed.pods.iter().find(|p| p.name_any() == names::pod(&name)),
        })
    };
    observed.claims.iter().filter_map(of).collect()
}

impl PresentVolume<'_> {
    /// For messages.
    pub fn claim_name(&self) -> String {
        self.claim.name_any()
    }

    /// Name of the node's objects.
    pub fn node_name(&self, cluster: &KafkaCluster) -> String {
        names::node(&cluster.name_any(), &self.pool.name, self.node)
    }

    /// Whether the node holds partitions.
    pub fn is_broker(&self) -> bool {
        self.pool.roles.contains(&Role::Broker)
    }

    /// Whether the node's pod mounts it.
    pub fn is_mounted(&self) -> bool {
        let volumes = self.pod.and_then(|p| p.spec.as_ref()?.volumes.as_ref());
        let name = self.claim_name();
        volumes
            .into_iter()
            .flatten()
            .any(|v| v.persistent_volume_claim.as_ref().is_some_and(|c| c.claim_name == name))
    }
}

/// What a claim asks for.
pub fn requested(claim: &PersistentVolumeClaim) -> Option<&Quantity> {
    claim.spec.as_ref()?.resources.as_ref()?.requests.as_ref()?.get("storage")
}

/// Takes over what a claim has become.
fn replace(observed: &mut Observed, claim: PersistentVolumeClaim) {
    if let Some(old) = observed.claims.iter_mut().find(|c| c.name_any() == claim.name_any()) {
        *old = claim;
    }
}

/// Events, and the condition where it is another one. It is written at once: what comes after may fail.
async fn tell(cluster: &mut KafkaCluster, notes: &[Note], context: &Context) -> Condition {
    for note in notes.iter().filter(|n| n.weight == Weight::Wrong) {
        let object = cluster.object_ref(&());
        report::event(context, &object, EventType::Warning, note.reason, note.message.clone()).await;
    }
    let messages: Vec<_> = notes.iter().map(|n| n.message.as_str()).collect();
    let lacks = notes.iter().find(|n| n.weight != Weight::Harmless);
    let why = lacks.or(notes.first()).map(|n| (n.reason, messages.join("; ")));
    let mut status = cluster.status.clone().unwrap_or_default();
    let type_ = ConditionType::VolumesReady;
    let generation = cluster.metadata.generation;
    let now = conditions::about(type_, lacks.is_none(), why, &status.conditions, generation, clock::now());
    let before = status.conditions.iter().find(|c| c.type_ == now.type_);
    let is_news = match before {
        Some(before) => {
            (&before.status, &before.reason, &before.message) != (&now.status, &now.reason, &now.message)
        }
        None => !notes.is_empty(),
    };
    if !is_news {
        return now;
    }
    status.conditions.retain(|c| c.type_ != now.type_);
    status.conditions.push(now.clone());
    let namespace = cluster.namespace().unwrap_or_default();
    let name = cluster.name_any();
    match context.writer.status::<KafkaCluster>(&namespace, &name, &status).await {
        Ok(()) => cluster.status = Some(status),
        Err(error) => tracing::warn!(
            cluster = name, %error,
            "failed to update the VolumesReady condition; retrying at the next reconciliation"
        ),
    }
    now
}
