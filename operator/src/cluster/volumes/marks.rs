//! Protects PVCs from being pruned by deployment tools such as Argo CD and Helm. PVCs hold data and may have
//! no owner. These tools consider such an object their own if it has the instance label, or was once in their
//! manifests. So PVCs do not have that label, and carry each tool's opt-out annotation.
//!
//! PVCs without the annotations come from an older release or from a backup of one. They are patched when
//! their cluster is reconciled. The PVCs of deleted clusters are patched when the operator becomes the
//! leader.

use crate::{
    cluster::build::pvc,
    cluster::observe::{Observed, api},
    context::Context,
    lease::Leadership,
    write::Writer,
};
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::{ResourceExt, api::ListParams};
use ottla_api::names;
use serde_json::{Value, json};
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tokio_util::sync::CancellationToken;

const RETRY_INTERVAL: Duration = Duration::from_secs(30);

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

/// Patches all PVCs in `namespace`, or in all namespaces, whenever this operator acquires the Lease. Runs
/// until `stop` is canceled.
pub async fn run(
    context: Arc<Context>,
    namespace: Option<String>,
    mut leadership: Leadership,
    stop: CancellationToken,
) {
    let run = async {
        loop {
            leadership.acquired().await;
            while context.writer.is_leading().is_ok()
                && !protect_all(&context.writer, namespace.as_deref()).await
            {
                tokio::time::sleep(RETRY_INTERVAL).await;
            }
            leadership.lost().await;
        }
    };
    stop.run_until_cancelled(run).await;
}

/// Returns whether all necessary patches succeeded.
async fn protect_all(writer: &Writer, namespace: Option<&str>) -> bool {
    let claims = api::<PersistentVolumeClaim>(writer.client(), namespace);
    let selector = format!("{},{}", names::any_cluster_selector(), names::INSTANCE);
    let mut page = ListParams::default().labels(&selector).limit(100);

    let mut is_done = true;
    loop {
        let pvcs = match claims.list_metadata(&page).await {
            Ok(pvcs) => pvcs,
            Err(error) => {
                tracing::warn!(
                    %error,
                    "failed to list PVCs to update their metadata; will retry"
                );
                return false;
            }
        };

        for claim in pvcs.items.iter().filter(|claim| protection_patch(claim.annotations()).is_some()) {
            is_done &= protect(writer, claim).await.is_some();
        }

        match pvcs.metadata.continue_.filter(|token| !token.is_empty()) {
            Some(token) => page = page.continue_token(&token),
            None => return is_done,
        }
    }
}

/// Returns the patched PVC, or `None` if it needed no patch or the patch failed.
async fn protect(writer: &Writer, claim: &impl ResourceExt) -> Option<PersistentVolumeClaim> {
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
        write::tests::{steps, writer},
    };
    use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

    /// A PVC as created by release 0.1.0.
    fn legacy_pvc() -> PersistentVolumeClaim {
        let mut claim = fixtures::initial_pvcs(&fixtures::cluster(|_| {})).remove(0);
        claim.annotations_mut().retain(|key, _| key.starts_with("ottla.dev/"));
        claim.labels_mut().insert(names::INSTANCE.to_owned(), "demo".to_owned());
        claim
    }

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
    async fn patches_the_pvcs_of_an_older_release_once_even_without_their_cluster() {
        let old = legacy_pvc();
        let new = fixtures::initial_pvcs(&fixtures::cluster(|_| {})).remove(0);
        let mut user_labeled = new.clone();
        user_labeled.labels_mut().insert(names::INSTANCE.to_owned(), "somebody".to_owned());
        let items = json!([old, user_labeled]);
        let (writer, requests) = writer(Leadership::always(), move |method, _| match method {
            "GET" => {
                let kind = "PartialObjectMetadataList";
                (200, json!({"apiVersion": "meta.k8s.io/v1", "kind": kind, "metadata": {}, "items": items}))
            }
            _ => (200, serde_json::to_value(&new).unwrap()),
        });

        assert!(protect_all(&writer, None).await);

        let claim = "/api/v1/namespaces/shop/persistentvolumeclaims/data-0-demo-main-0";
        let request_lines = steps(&requests);
        assert_eq!(request_lines.len(), 2, "one list request and one patch: {request_lines:?}");
        assert!(request_lines[1].starts_with(&format!("PATCH {claim}?")), "{request_lines:?}");
        let change = &requests.lock().unwrap()[1].2["metadata"];
        assert_eq!(change["labels"], json!({"app.kubernetes.io/instance": null}));
        assert_eq!(change["annotations"]["helm.sh/resource-policy"], "keep");
    }
}
