//! Expands PVCs to the size in the spec. This works even if the rest of the spec is invalid or no node is
//! running.

use super::{ExistingVolume, VolumeNotice, existing_volumes, requested_size};
use crate::{
    cluster::{observe::Observed, spec::quantity},
    context::{Context, report},
};
use k8s_openapi::{api::core::v1::PersistentVolumeClaim, apimachinery::pkg::api::resource::Quantity};
use kube::{Resource, ResourceExt, runtime::events::EventType};
use ottla_api::{
    KafkaCluster,
    reasons::{
        cluster::{CLASS_KEPT, EXPANSION_PENDING, EXPANSION_REFUSED, FILE_SYSTEM_RESIZE_PENDING},
        events::VOLUME_GROWN,
    },
};
use serde_json::json;
use std::collections::BTreeMap;

/// A change of a PVC's requested size.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PvcExpansion {
    /// The PVC's name.
    pub pvc_name: String,
    /// The current request.
    pub from: String,
    /// The new request.
    pub to: String,
}

/// Expands the PVCs that are smaller than the spec, and returns any problems.
pub(super) async fn reconcile(
    cluster: &KafkaCluster,
    observed: &mut Observed,
    context: &Context,
) -> Vec<VolumeNotice> {
    let namespace = cluster.namespace().unwrap_or_default();
    let mut problems = Vec::new();
    for expansion in due_expansions(&existing_volumes(cluster, observed)) {
        let size = json!({"spec": {"resources": {"requests": {"storage": expansion.to}}}});
        match context.writer.patch::<PersistentVolumeClaim>(&namespace, &expansion.pvc_name, &size).await {
            Ok(claim) => {
                super::replace(observed, claim);
                let message = format!(
                    "expanding PVC {} from {} to {}",
                    expansion.pvc_name, expansion.from, expansion.to
                );
                tracing::info!(cluster = cluster.name_any(), "{message}");
                report::event(context, &cluster.object_ref(&()), EventType::Normal, VOLUME_GROWN, message)
                    .await;
            }
            Err(error) => {
                let why = error.rejection_message().unwrap_or_else(|| error.to_string());
                tracing::warn!(
                    cluster = cluster.name_any(), pvc = expansion.pvc_name, %error,
                    "failed to expand a PVC; retrying at the next reconciliation. The KafkaCluster's \
                     VolumesReady condition has the fix"
                );
                problems.push(rejection_problem(&expansion.pvc_name, &expansion.to, &why));
            }
        }
    }

    problems.extend(existing_volumes(cluster, observed).iter().filter_map(pvc_problem));
    problems
}

/// The problem to report when the API server rejects an expansion.
pub fn rejection_problem(claim: &str, to: &str, why: &str) -> VolumeNotice {
    let advice = "set allowVolumeExpansion on its StorageClass if the driver supports expansion; otherwise \
        add a volume or a node pool with another StorageClass";
    VolumeNotice::warning(
        EXPANSION_REFUSED,
        format!("PVC {claim} cannot be expanded to {to}: {advice} ({why})"),
    )
}

/// The bound PVCs that request less than the spec. Unbound PVCs cannot be resized. A larger PVC was expanded
/// externally and is left alone, unless the storage driver has rejected its size, in which case the request
/// may be lowered again.
pub fn due_expansions(volumes: &[ExistingVolume<'_>]) -> Vec<PvcExpansion> {
    let expansion_of = |volume: &ExistingVolume<'_>| {
        let current = requested_size(volume.pvc)?;
        let desired = &volume.desired?.size;
        let is_bound = volume.pvc.status.as_ref()?.phase.as_deref() == Some("Bound");
        let size = quantity::bytes(current)?;
        let desired_size = desired_bytes(volume)?;
        let needs_resize = desired_size > size || (desired_size < size && can_lower_request(volume));
        let is_live = volume.pvc.metadata.deletion_timestamp.is_none();
        let expansion =
            PvcExpansion { pvc_name: volume.pvc_name(), from: current.0.clone(), to: desired.clone() };
        (is_bound && needs_resize && is_live).then_some(expansion)
    };

    volumes.iter().filter_map(expansion_of).collect()
}

/// Warns about sizes in the spec that are below the actual size. Names one PVC for each such field.
pub fn warnings(cluster: &KafkaCluster, observed: &Observed) -> Vec<String> {
    let mut by_field = BTreeMap::new();
    for volume in existing_volumes(cluster, observed)
        .iter()
        .filter(|volume| volume.desired.is_some_and(|spec| spec.auto_grow.is_none()))
    {
        let size =
            requested_size(volume.pvc).filter(|current| quantity::bytes(current) > desired_bytes(volume));
        let Some(current) = size.filter(|_| capacity(volume) > desired_bytes(volume)) else { continue };
        let field = format!("spec.nodePools[{}].storage.volumes[{}].size", volume.pool.name, volume.id);
        let why = format!("PVC {} stays at {}, because volumes cannot shrink", volume.pvc_name(), current.0);
        by_field.entry(field).or_insert(why);
    }

    by_field.into_iter().map(|(field, why)| format!("{field}: {why}")).collect()
}

/// The size in the spec, in bytes.
fn desired_bytes(volume: &ExistingVolume<'_>) -> Option<u64> {
    quantity::bytes(&Quantity(volume.desired?.size.clone()))
}

/// The actual size, in bytes.
fn capacity(volume: &ExistingVolume<'_>) -> Option<u64> {
    quantity::bytes(volume.pvc.status.as_ref()?.capacity.as_ref()?.get("storage")?)
}

/// Reports an unfinished or rejected expansion, or a StorageClass that differs from the spec.
fn pvc_problem(volume: &ExistingVolume<'_>) -> Option<VolumeNotice> {
    let name = volume.pvc_name();
    let desired = volume.desired;
    let size = match is_infeasible(volume.pvc) {
        false => pending(volume.pvc),
        true if can_lower_request(volume) || desired.is_some_and(|spec| spec.auto_grow.is_some()) => {
            let advice = "the storage driver rejected this size; request a size that it supports, or add \
                another volume or node pool";
            Some(VolumeNotice::warning(EXPANSION_REFUSED, format!("PVC {name} cannot be expanded: {advice}")))
        }
        // The spec no longer requests the rejected size.
        true => None,
    };

    size.or_else(|| {
        let desired_class = desired?.class.as_ref()?;
        let actual_class = volume
            .pvc
            .spec
            .as_ref()?
            .storage_class_name
            .as_ref()
            .filter(|current_class| *current_class != desired_class)?;
        let field = format!("spec.nodePools[{}].storage.volumes[{}].class", volume.pool.name, volume.id);
        let advice = "a PVC cannot change its StorageClass: set the previous class again, and add a volume \
            or a node pool with the new one";
        Some(VolumeNotice::warning(
            CLASS_KEPT,
            format!("{field}: PVC {name} has StorageClass {actual_class}, not {desired_class}; {advice}"),
        ))
    })
}

/// Whether the storage driver has rejected the PVC's requested size.
fn is_infeasible(claim: &PersistentVolumeClaim) -> bool {
    let statuses = claim.status.as_ref().and_then(|status| status.allocated_resource_statuses.as_ref());
    statuses.and_then(|all| all.get("storage")).is_some_and(|status| status.ends_with("Infeasible"))
}

/// Whether the request may be lowered to the size in the spec. Kubernetes allows that after a rejected
/// expansion, as long as the new size is above the actual capacity.
fn can_lower_request(volume: &ExistingVolume<'_>) -> bool {
    is_infeasible(volume.pvc) && desired_bytes(volume) > capacity(volume)
}

/// Reports an expansion that is waiting for the storage driver, or for the kubelet to resize the file system.
fn pending(claim: &PersistentVolumeClaim) -> Option<VolumeNotice> {
    let status = claim.status.as_ref()?;
    let request = requested_size(claim)?;
    let actual = status.capacity.as_ref()?.get("storage")?;
    if quantity::bytes(actual)? >= quantity::bytes(request)? {
        return None;
    }

    let conditions = status.conditions.iter().flatten();
    let awaits_kubelet =
        conditions.clone().any(|c| c.type_ == "FileSystemResizePending" && c.status == "True");
    let failed = conditions.filter(|c| c.type_.ends_with("ResizeError") && c.status == "True");
    let error =
        failed.filter_map(|c| c.message.as_deref()).next().map(|m| format!(": {m}")).unwrap_or_default();

    let name = claim.name_any();
    let actual = &actual.0;
    let request = &request.0;
    Some(if awaits_kubelet {
        let advice = "waiting for the kubelet to resize it; if the storage driver cannot resize a mounted \
            file system, delete the pod";
        let message = format!(
            "PVC {name} was expanded to {request}, but its file system is still {actual}: {advice}{error}"
        );
        VolumeNotice::not_ready(FILE_SYSTEM_RESIZE_PENDING, message)
    } else {
        let message = format!(
            "PVC {name} is waiting for the storage driver to expand it from {actual} to {request}{error}"
        );
        VolumeNotice::not_ready(EXPANSION_PENDING, message)
    })
}

#[cfg(test)]
mod tests;
