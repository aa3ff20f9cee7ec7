//! Protects PVCs from being pruned by deployment tools such as Argo CD and Helm. PVCs hold data and may have
//! no owner. These tools consider such an object their own if it has the instance label, or was once in their
//! manifests. So PVCs do not have that label, and carry each tool's opt-out annotation.
//!
//! A restored PVC can lack the annotations. It is patched when its cluster is reconciled.

use crate::{cluster::build::pvc, cluster::observe::Observed, context::Context, write::Writer};
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::ResourceExt;
use ottla_api::names;
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// The patch for a PVC that lacks any of the annotations. If an annotated PVC has the instance label, a user
/// added it deliberately, so it stays.
fn protection_patch(annotations: &BTreeMap<String, String>) -> Option<Value> {
    let mut missing = pvc::keep_annotations();
    missing.retain(|key, _| !annotations.contains_key(key));
    let change = json!({"metadata": {"labels": {names::INSTANCE: null}, "annotations": missing}});
    (!missing.is_empty()).then_some(change)
}

/// Patches a cluster's PVCs. Failures are retried in the next reconciliation.
pub(super) async fn reconcile(observed: &mut Observed, context: &Context) {
    for claim in &mut observed.pvcs {
        if let Some(patched) = protect(&context.writer, claim).await {
            *claim = patched;
        }
    }
}

/// Returns the patched PVC, or `None` if it needed no patch or the patch failed.
async fn protect(writer: &Writer, claim: &PersistentVolumeClaim) -> Option<PersistentVolumeClaim> {
    let change = protection_patch(claim.annotations())?;
    let namespace = claim.namespace().unwrap_or_default();
    let name = claim.name_any();

    match writer.patch::<PersistentVolumeClaim>(&namespace, &name, &change).await {
        Ok(patched) => Some(patched),
        Err(error) => {
            tracing::warn!(
                pvc = name, namespace, %error,
                "failed to update the metadata of a PVC; will retry"
            );
            None
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        cluster::build,
        fixtures,
        lease::Leadership,
        write::tests::{steps, writer},
    };
    use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

    #[test]
    fn new_pvcs_have_the_opt_out_annotations_and_no_instance_label() {
        for policy in ["Retain", "Delete"] {
            let resource =
                fixtures::cluster(|s| s["nodePools"][0]["storage"]["deletionPolicy"] = json!(policy));
            for claim in fixtures::initial_pvcs(&resource) {
                assert!(!claim.labels().contains_key(names::INSTANCE), "{:?}", claim.labels());
                assert_eq!(
                    claim.annotations()["argocd.argoproj.io/sync-options"],
                    "Prune=false,Delete=false"
                );
                assert_eq!(protection_patch(claim.annotations()), None);
            }
        }
    }

    /// Argo CD neither compares nor prunes objects that have an owner.
    #[test]
    fn all_other_objects_have_an_owner() {
        let all = fixtures::cluster(|s| s["nodePools"][0]["replicas"] = json!(3));
        let cluster = fixtures::validated(&all, &Observed::default()).unwrap();
        let observed = Observed::default();
        let workload = build::workload(&cluster, &observed, &build::address::Addresses::default());

        let mut owned: Vec<ObjectMeta> = Vec::new();
        owned.extend(
            build::prerequisites(&cluster, &observed).services.into_iter().map(|service| service.metadata),
        );
        owned.extend(workload.nodes.iter().map(|node| node.stateful_set.metadata.clone()));
        owned.extend(workload.nodes.into_iter().map(|node| node.config_map.metadata));
        owned.extend(
            build::network_policy::build(&cluster, &Observed::default(), Default::default())
                .into_iter()
                .map(|policy| policy.metadata),
        );
        owned.extend(
            build::pdb::build(&cluster, &observed, &Default::default()).into_iter().map(|pdb| pdb.metadata),
        );

        for metadata in owned {
            let owners = metadata.owner_references.unwrap_or_default();
            assert_eq!(owners, std::slice::from_ref(&cluster.owner), "{:?}", metadata.name);
        }
    }

    #[test]
    fn the_user_can_override_an_opt_out_annotation() {
        let resource = fixtures::cluster(|s| {
            let annotations = json!({"argocd.argoproj.io/sync-options": "Prune=confirm"});
            s["nodePools"][0]["storage"]["metadata"] = json!({"annotations": annotations});
        });
        let claim = fixtures::initial_pvcs(&resource).remove(0);
        assert_eq!(claim.annotations()["argocd.argoproj.io/sync-options"], "Prune=confirm");
        assert_eq!(protection_patch(claim.annotations()), None);
    }

    #[tokio::test]
    async fn patches_only_a_pvc_that_lacks_the_annotations() {
        let mut marked = fixtures::initial_pvcs(&fixtures::cluster(|_| {})).remove(0);
        marked.labels_mut().insert(names::INSTANCE.to_owned(), "demo".to_owned());
        let mut unmarked = marked.clone();
        unmarked.annotations_mut().retain(|key, _| key.starts_with("ottla.dev/"));
        let response = json!(marked);
        let (writer, requests) = writer(Leadership::always(), move |_, _| (200, response.clone()));

        assert_eq!(protect(&writer, &marked).await, None);
        assert_eq!(protect(&writer, &unmarked).await, Some(marked));

        let claim = "/api/v1/namespaces/shop/persistentvolumeclaims/data-0-demo-main-0";
        let [request_line] = steps(&requests).try_into().unwrap();
        assert!(request_line.starts_with(&format!("PATCH {claim}?")), "{request_line}");
        let change = &requests.lock().unwrap()[0].2["metadata"];
        assert_eq!(change["labels"], json!({"app.kubernetes.io/instance": null}));
        assert_eq!(change["annotations"]["helm.sh/resource-policy"], "keep");
    }
}
