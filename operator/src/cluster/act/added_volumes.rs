//! Checks a volume that is added to an existing node, before that node stops for it. Its PVC is created
//! first. If that is refused, or the PVC waits for a StorageClass that does not exist, the node goes on
//! without the volume and still gets all other changes.

use super::refusals::{Dependents, Refusal, Refusals};
use crate::{
    cluster::{
        build::pinned,
        observe::{self, Observed, StorageClasses, find_by_name, pod},
        spec::{Node, NodeVolume, ValidatedCluster},
    },
    context::Context,
    digest::digest,
};
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use ottla_api::reasons::{
    Reason,
    cluster::{NO_DEFAULT_STORAGE_CLASS, STORAGE_CLASS_NOT_FOUND},
};
use serde_json::json;

/// Whether the node exists, and has neither mounted nor formatted this volume.
pub fn is_added(node: &Node, volume: &NodeVolume, observed: &Observed) -> bool {
    let set = pinned::deployed_set(&node.name, observed);
    node.ephemeral.is_none()
        && !volume.directory.formatted
        && set.is_some_and(|set| !pod::template_mounts(set, &volume.pvc_name))
}

/// Takes the added volumes that a pod could not mount out of `cluster`. `pvcs` are those that were applied.
pub async fn withhold_unusable(
    cluster: &mut ValidatedCluster,
    pvcs: &[PersistentVolumeClaim],
    observed: &Observed,
    refusals: &mut Refusals,
    context: &Context,
) {
    let has_added = |node: &Node| node.volumes.iter().any(|volume| is_added(node, volume, observed));
    if !cluster.nodes.iter().any(has_added) {
        return;
    }

    // A check that cannot run blocks nothing.
    let classes = match &observed.storage_classes {
        Some(classes) => Some(classes.clone()),
        None => observe::storage_classes(context.writer.client()).await.ok(),
    };
    for node in &mut cluster.nodes {
        withhold(node, pvcs, classes.as_ref(), observed, refusals);
    }
}

fn withhold(
    node: &mut Node,
    pvcs: &[PersistentVolumeClaim],
    classes: Option<&StorageClasses>,
    observed: &Observed,
    refusals: &mut Refusals,
) {
    let mut withheld = Vec::new();
    for volume in node.volumes.iter().filter(|volume| is_added(node, volume, observed)) {
        // The refusal of a PVC is recorded already.
        let Some(claim) = find_by_name(pvcs, &volume.pvc_name) else {
            withheld.push(volume.id);
            continue;
        };
        if let Some((reason, message)) =
            classes.and_then(|classes| missing_class(node, volume, Some(claim), classes))
        {
            refusals.record(Refusal { reason, message, dependents: Dependents::None });
            withheld.push(volume.id);
        }
    }

    if !withheld.is_empty() {
        node.volumes.retain(|volume| !withheld.contains(&volume.id));
        // With the digest of the full spec, mounting the volume later would not count as requested.
        node.spec_digest = digest(&json!([node.spec_digest, withheld]));
    }
}

/// The reason and the message if the PVC is not bound, and no StorageClass can provision it. It may still
/// bind to a PersistentVolume that was created by hand.
pub fn missing_class(
    node: &Node,
    volume: &NodeVolume,
    claim: Option<&PersistentVolumeClaim>,
    classes: &StorageClasses,
) -> Option<(Reason, String)> {
    let phase = claim.and_then(|claim| claim.status.as_ref()?.phase.as_deref());
    let class = claim
        .and_then(|claim| claim.spec.as_ref()?.storage_class_name.as_deref())
        .or(volume.class.as_deref());
    if phase == Some("Bound") || classes.provides(class) {
        return None;
    }

    let (reason, cause, fix) = match class {
        Some(class) => (STORAGE_CLASS_NOT_FOUND, format!("StorageClass {class} does not exist"), "create it"),
        None => (
            NO_DEFAULT_STORAGE_CLASS,
            "there is no default StorageClass".to_owned(),
            "mark one as the default",
        ),
    };
    let field = format!("spec.nodePools[{}].storage.volumes[{}].class", node.pool, volume.id);
    let name = &volume.pvc_name;
    Some((reason, format!("{field}: PVC {name} is not bound, because {cause}; {fix}, or correct the class")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::{cluster, initial_pvcs, observed_running, validated};

    /// The volumes that a running node gets after one with the class `fast` is added, and the reason.
    fn outcome(
        phase: Option<&str>,
        classes: Option<&[&str]>,
        is_mounted: bool,
    ) -> (usize, Option<&'static str>) {
        let volumes = json!([{"id": 0, "size": "5Gi"}, {"id": 1, "size": "5Gi", "class": "fast"}]);
        let resource = cluster(|spec| spec["nodePools"][0]["storage"]["volumes"] = volumes);
        let previous = cluster(|_| {});
        let observed = observed_running(if is_mounted { &resource } else { &previous });
        let mut node = validated(&resource, &observed).unwrap().nodes.remove(0);
        let full_digest = node.spec_digest.clone();

        let mut pvcs = initial_pvcs(&resource);
        pvcs[1].status = serde_json::from_value(json!({"phase": phase})).unwrap();
        pvcs.truncate(1 + usize::from(phase.is_some()));
        let classes = classes.map(|names| StorageClasses {
            names: names.iter().map(ToString::to_string).collect(),
            has_default: false,
        });

        let mut refusals = Refusals::default();
        withhold(&mut node, &pvcs, classes.as_ref(), &observed, &mut refusals);
        assert_eq!(node.spec_digest == full_digest, node.volumes.len() == 2);
        assert_eq!(refusals.blocker_of(node.id), None);
        (node.volumes.len(), refusals.summary().map(|(reason, _)| reason.as_str()))
    }

    #[test]
    fn a_node_does_not_stop_for_a_pvc_that_is_refused_or_has_no_class() {
        assert_eq!(outcome(None, Some(&["fast"]), false), (1, None));
        assert_eq!(outcome(Some("Pending"), Some(&["slow"]), false), (1, Some("StorageClassNotFound")));
    }

    #[test]
    fn the_check_lets_every_other_volume_pass() {
        assert_eq!(outcome(Some("Pending"), Some(&["fast"]), false), (2, None));
        assert_eq!(outcome(Some("Bound"), Some(&[]), false), (2, None), "a volume that was created by hand");
        assert_eq!(outcome(Some("Pending"), None, false), (2, None), "the classes cannot be read");
        assert_eq!(outcome(Some("Pending"), Some(&[]), true), (2, None), "the pod is unchanged");
    }
}
