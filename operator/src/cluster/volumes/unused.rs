//! Deletes the PVCs that a revert or a correction has made useless: those of [`withdrawn`] volumes, and those
//! that are still pending while the spec has another StorageClass.
//!
//! Whatever the deletion policy, such a PVC is deleted only if it cannot lead to any data. Any other is kept.

use super::{ExistingVolume, existing_volumes};
use crate::{
    cluster::{
        observe::{Observed, find_by_name, pod},
        spec::{replaced_pvc, withdrawn},
    },
    context::{Context, report},
    write::WriteError,
};
use k8s_openapi::{
    api::{apps::v1::StatefulSet, core::v1::PersistentVolumeClaim},
    apimachinery::pkg::apis::meta::v1::ManagedFieldsEntry,
};
use kube::{Resource, ResourceExt, runtime::events::EventType};
use ottla_api::{KafkaCluster, names, reasons::events::VOLUME_REMOVED};
use serde_json::json;

/// Deletes the useless PVCs. `cluster` must have the spec in effect, which would otherwise create them again.
///
/// # Errors
/// The first deletion that fails.
pub async fn delete(
    cluster: &KafkaCluster,
    observed: &Observed,
    context: &Context,
) -> Result<(), WriteError> {
    for claim in to_delete(cluster, observed) {
        if let Some((set, record)) = set_to_annotate(claim, cluster, observed) {
            write_record(set, Some(record), context).await?;
        }

        // A PVC that has been bound since it was read has another version.
        if context.writer.delete_unchanged(claim).await? {
            let note = format!(
                "deleted PVC {}, which was never bound and does not match the spec",
                claim.name_any()
            );
            report::event(context, &cluster.object_ref(&()), EventType::Normal, VOLUME_REMOVED, note).await;
        }
    }
    Ok(())
}

/// Removes each [`replaced_pvc`] record whose PVC may have got a volume. The next reconciliation retries a
/// failure.
pub(super) async fn remove_outdated_records(observed: &Observed, context: &Context) {
    for set in &observed.stateful_sets {
        let claim =
            replaced_pvc::recorded_by(set).and_then(|it| find_by_name(&observed.pvcs, &it.name_any()));
        if claim.is_some_and(|claim| !is_blank(claim))
            && let Err(error) = write_record(set, None, context).await
        {
            tracing::warn!(%error, "failed to remove the record of a replaced PVC; will retry");
        }
    }
}

async fn write_record(
    set: &StatefulSet,
    record: Option<String>,
    context: &Context,
) -> Result<(), WriteError> {
    let patch = json!({"metadata": {"annotations": {names::REPLACED_PVC: record}}});
    let namespace = set.namespace().unwrap_or_default();
    context.writer.patch::<StatefulSet>(&namespace, &set.name_any(), &patch).await.map(drop)
}

/// The StatefulSet and its [`replaced_pvc`] record, if the PVC is for the metadata log of an initial voter.
fn set_to_annotate<'a>(
    claim: &PersistentVolumeClaim,
    cluster: &KafkaCluster,
    observed: &'a Observed,
) -> Option<(&'a StatefulSet, String)> {
    let (volume, pool, id) = names::parse_pvc_name(&cluster.name_any(), &claim.name_any())?;
    let pool = cluster.spec.node_pools.iter().find(|candidate| candidate.name == pool)?;
    pool.storage.volumes.first().filter(|first| first.id == volume)?;

    let set = find_by_name(&observed.stateful_sets, &names::node(&cluster.name_any(), &pool.name, id))?;
    Some((set, replaced_pvc::record_of(claim)?))
}

/// Names the PVCs of withdrawn volumes that are kept.
pub fn warning(cluster: &KafkaCluster, observed: &Observed) -> Option<String> {
    const MAX_NAMES: usize = 10;
    let is_kept = |claim: &&PersistentVolumeClaim| {
        withdrawn::is_withdrawn(claim, cluster, observed) && !is_blank(claim) && !is_terminating(claim)
    };
    let kept: Vec<_> = observed.pvcs.iter().filter(is_kept).map(ResourceExt::name_any).collect();

    let names = Vec::from_iter(kept.iter().take(MAX_NAMES).map(String::as_str)).join(", ");
    (!kept.is_empty()).then(|| {
        format!(
            "spec.nodePools: {} PVC(s) left the spec before a node used them, and are kept because they are \
             bound or were not created by the operator; delete them unless you need their data: {names}",
            kept.len()
        )
    })
}

fn to_delete<'a>(cluster: &'a KafkaCluster, observed: &'a Observed) -> Vec<&'a PersistentVolumeClaim> {
    let withdrawn = observed.pvcs.iter().filter(|claim| {
        withdrawn::is_withdrawn(claim, cluster, observed) && !is_in_template(claim, cluster, observed)
    });
    let volumes = existing_volumes(cluster, observed);
    let corrected =
        volumes.iter().filter(|volume| has_corrected_class(volume, observed)).map(|volume| volume.pvc);

    withdrawn.chain(corrected).filter(|claim| is_blank(claim) && !is_terminating(claim)).collect()
}

/// Whether the node's StatefulSet still mounts the PVC.
fn is_in_template(claim: &PersistentVolumeClaim, cluster: &KafkaCluster, observed: &Observed) -> bool {
    let name = claim.name_any();
    let node = names::parse_pvc_name(&cluster.name_any(), &name)
        .map(|(_, pool, id)| names::node(&cluster.name_any(), &pool, id));
    let set = node.and_then(|node| find_by_name(&observed.stateful_sets, &node));
    set.is_some_and(|set| pod::template_mounts(set, &name))
}

/// Whether the spec names another StorageClass, or names none while the PVC's does not exist.
fn has_corrected_class(volume: &ExistingVolume<'_>, observed: &Observed) -> bool {
    let Some(desired) = volume.desired else { return false };
    let class = volume.pvc.spec.as_ref().and_then(|spec| spec.storage_class_name.as_deref());
    if class == desired.class.as_deref() {
        return false;
    }

    match &desired.class {
        // If an admission policy has changed the class, it would change that of the replacement too.
        Some(desired) => volume.pvc.annotations().get(names::REQUESTED_STORAGE_CLASS) != Some(desired),
        None => observed.storage_classes.as_ref().is_some_and(|classes| !classes.provides(class)),
    }
}

/// Whether the operator created the PVC, and it was never bound and names no source of data.
fn is_blank(claim: &PersistentVolumeClaim) -> bool {
    let Some(spec) = &claim.spec else { return false };
    let has_source = spec.volume_name.as_ref().is_some_and(|name| !name.is_empty())
        || spec.data_source.is_some()
        || spec.data_source_ref.is_some()
        || spec.selector.is_some();

    let sets_spec = |entry: &&ManagedFieldsEntry| {
        entry.fields_v1.as_ref().is_some_and(|fields| fields.0.get("f:spec").is_some())
    };
    let mut spec_writers = claim.managed_fields().iter().filter(sets_spec);
    let is_ours = spec_writers.all(|entry| entry.manager.as_deref() == Some(names::FIELD_MANAGER));

    let phase = claim.status.as_ref().and_then(|status| status.phase.as_deref());
    is_ours && !has_source && phase == Some("Pending") && !claim.annotations().contains_key(names::FORMATTED)
}

fn is_terminating(claim: &PersistentVolumeClaim) -> bool {
    claim.metadata.deletion_timestamp.is_some()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        cluster::{observe::StorageClasses, spec::identity},
        fixtures::{cluster, initial_pvcs, observed_running, validated},
        lease::Leadership,
        write::tests::writer,
    };
    use serde_json::Value;

    const ADDED: &str = "data-1-demo-main-0";

    fn with_classes(classes: &[&str]) -> KafkaCluster {
        let volume = |(id, class)| json!({"id": id, "size": "5Gi", "class": class});
        cluster(|spec| {
            spec["nodePools"][0]["storage"]["volumes"] = classes.iter().enumerate().map(volume).collect();
        })
    }

    /// A running node, and the pending PVC of a second volume with the class `fsat`, changed by `patch`.
    fn with_pending_pvc(patch: &Value) -> Observed {
        let mut claim = json!(initial_pvcs(&with_classes(&["fast", "fsat"]))[1]);
        claim["status"] = json!({"phase": "Pending"});
        claim["metadata"]["managedFields"] = json!([
            {"manager": names::FIELD_MANAGER, "fieldsV1": {"f:spec": {}}},
            {"manager": "kube-controller-manager", "fieldsV1": {"f:metadata": {}}},
        ]);
        json_patch::merge(&mut claim, patch);

        let mut observed = observed_running(&with_classes(&["fast"]));
        observed.pvcs.push(serde_json::from_value(claim).unwrap());
        observed.storage_classes =
            Some(StorageClasses { names: ["fast".to_owned()].into(), has_default: true });
        observed
    }

    fn deleted(classes: &[&str], observed: &Observed) -> Vec<String> {
        to_delete(&with_classes(classes), observed).into_iter().map(ResourceExt::name_any).collect()
    }

    #[test]
    fn a_blank_pvc_is_deleted_after_a_revert_or_a_correction_of_its_class() {
        let mut observed = with_pending_pvc(&json!({}));
        assert!(deleted(&["fast", "fsat"], &observed).is_empty());
        assert_eq!(deleted(&["fast", "fast"], &observed), [ADDED]);
        assert_eq!(deleted(&["fast"], &observed), [ADDED]);
        assert_eq!(warning(&with_classes(&["fast"]), &observed), None);

        observed.stateful_sets = observed_running(&with_classes(&["fast", "fsat"])).stateful_sets;
        assert!(deleted(&["fast"], &observed).is_empty(), "the template still mounts it");
    }

    #[test]
    fn a_blank_pvc_is_replaced_even_if_its_class_exists_or_may_exist() {
        let mut observed = with_pending_pvc(&json!({}));
        observed.storage_classes.as_mut().unwrap().names.insert("fsat".to_owned());
        assert_eq!(deleted(&["fast", "fast"], &observed), [ADDED]);

        observed.storage_classes = None;
        assert_eq!(deleted(&["fast", "fast"], &observed), [ADDED]);
    }

    #[test]
    fn a_pvc_whose_class_a_policy_has_changed_is_not_replaced() {
        let resource = with_classes(&["fast", "fsat"]);
        let observed = with_pending_pvc(&json!({"spec": {"storageClassName": "enforced"}}));
        assert!(to_delete(&resource, &observed).is_empty());

        let volumes = &validated(&resource, &observed).unwrap().nodes[0].volumes;
        assert_eq!(volumes[1].requested_class.as_deref(), Some("fsat"), "the next apply keeps the record");
    }

    #[test]
    fn any_other_pvc_is_kept_and_named() {
        let source = json!({"kind": "VolumeSnapshot", "name": "yesterday"});
        for patch in [
            json!({"status": {"phase": "Bound"}}),
            json!({"status": {"phase": "Lost"}}),
            json!({"spec": {"volumeName": "pv"}}),
            json!({"spec": {"dataSource": source}}),
            json!({"spec": {"dataSourceRef": source}}),
            json!({"spec": {"selector": {}}}),
            json!({"metadata": {"managedFields": [{"manager": "velero", "fieldsV1": {"f:spec": {}}}]}}),
        ] {
            let observed = with_pending_pvc(&patch);
            assert!(deleted(&["fast"], &observed).is_empty(), "{patch}");
            assert!(deleted(&["fast", "fast"], &observed).is_empty(), "{patch}");
            assert!(warning(&with_classes(&["fast"]), &observed).unwrap().ends_with(ADDED), "{patch}");
        }
    }

    #[test]
    fn the_replacement_of_an_initial_voters_pvc_gets_the_same_ids() {
        let resource = with_classes(&["fast"]);
        let mut observed = with_pending_pvc(&json!({}));
        let added = observed.pvcs.pop().unwrap();
        assert!(set_to_annotate(&added, &resource, &observed).is_none(), "it has no metadata log");

        let before = validated(&resource, &observed).unwrap();
        let (_, record) = set_to_annotate(&observed.pvcs[0], &resource, &observed).unwrap();
        observed.stateful_sets[0].annotations_mut().insert(names::REPLACED_PVC.to_owned(), record);

        let after = identity::assign(&resource, &[], &observed.stateful_sets, crate::ids::random).unwrap();
        assert_eq!(after.cluster_id, before.cluster_id);
        assert_eq!(after.initial_voters[0].directory, before.nodes[0].volumes[0].directory.id);
    }

    #[tokio::test]
    async fn the_deletion_requires_the_uid_and_the_version_that_were_read() {
        let observed = with_pending_pvc(&json!({"metadata": {"uid": "u", "resourceVersion": "7"}}));
        let conflict =
            json!({"kind": "Status", "status": "Failure", "message": "", "reason": "Conflict", "code": 409});
        let (writer, requests) = writer(Leadership::always(), move |_, _| (409, conflict.clone()));

        assert!(!writer.delete_unchanged(&observed.pvcs[1]).await.unwrap());
        assert_eq!(
            requests.lock().unwrap()[0].2["preconditions"],
            json!({"uid": "u", "resourceVersion": "7"})
        );
    }
}
