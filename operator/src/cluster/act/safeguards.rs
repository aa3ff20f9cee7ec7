//! The writes that protect data even while the spec is not applied, as during a pause. They change only
//! metadata, and never make Kubernetes delete anything.

use super::certificates::{retention, stored};
use crate::{
    cluster::{observe::Observed, spec::identity},
    context::Context,
    triggers::ClusterKey,
    write::WriteError,
};
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::ResourceExt;
use ottla_api::{DeletionPolicy, KafkaCluster, names};
use serde_json::{Value, json};

/// A safeguard that is not in place.
#[derive(Debug)]
pub struct MissingSafeguard {
    /// What can happen to the data without it.
    pub risk: &'static str,
    /// The write that failed.
    pub error: WriteError,
}

/// Applies `deletionPolicy: Retain`, and records the first use of volumes.
///
/// # Errors
/// The most serious failure. The other writes are still made.
pub async fn apply(
    cluster: &KafkaCluster,
    observed: &mut Observed,
    context: &Context,
) -> Result<(), MissingSafeguard> {
    let results = [
        (
            "deleting the KafkaCluster would delete a PVC despite deletionPolicy: Retain",
            retain_pvcs(cluster, observed, context).await,
        ),
        (
            "deleting the KafkaCluster would delete a CA that its retained PVCs need",
            retain_cas(cluster, observed, context).await,
        ),
        (
            "a volume that is in use could leave the spec without being drained",
            record_first_use(observed, context).await,
        ),
    ];
    results
        .into_iter()
        .try_for_each(|(risk, result)| result.map_err(|error| MissingSafeguard { risk, error }))
}

/// Removes the cluster's owner reference from the PVCs of pools with `Retain`, including those of removed
/// nodes. Updates them in `observed`.
///
/// # Errors
/// The first write that fails. The other PVCs are still written.
pub async fn retain_pvcs(
    cluster: &KafkaCluster,
    observed: &mut Observed,
    context: &Context,
) -> Result<(), WriteError> {
    patch_pvcs(&mut observed.pvcs, |claim| retention_patch(cluster, claim), context).await
}

async fn retain_cas(
    cluster: &KafkaCluster,
    observed: &Observed,
    context: &Context,
) -> Result<(), WriteError> {
    if !retention::has_retained_pvc(observed, &cluster.uid().unwrap_or_default()) {
        return Ok(());
    }

    let key = ClusterKey::of(cluster);
    let secrets = stored::read(context.writer.client(), &key).await?;
    retention::update(&key, None, &secrets, &context.writer).await
}

async fn record_first_use(observed: &mut Observed, context: &Context) -> Result<(), WriteError> {
    let pods = &observed.pods;
    let patch = |claim: &PersistentVolumeClaim| {
        let directory = claim.annotations().get(names::DIRECTORY_ID)?;
        let is_unrecorded = !claim.annotations().contains_key(names::FORMATTED)
            && pods.iter().any(|pod| identity::formatted_directories(pod).any(|id| id == directory));
        is_unrecorded.then(|| metadata_patch(claim, "annotations", &json!({names::FORMATTED: "true"})))
    };
    patch_pvcs(&mut observed.pvcs, patch, context).await
}

/// Owners other than the cluster stay.
fn retention_patch(cluster: &KafkaCluster, claim: &PersistentVolumeClaim) -> Option<Value> {
    let (_, pool, _) = names::parse_pvc_name(&cluster.name_any(), &names::canonical_pvc_name(claim))?;
    let pool = cluster.spec.node_pools.iter().find(|candidate| candidate.name == pool)?;
    let owners = claim.owner_references();
    let others: Vec<_> =
        owners.iter().filter(|owner| Some(&owner.uid) != cluster.metadata.uid.as_ref()).collect();

    let is_due = pool.storage.deletion_policy == DeletionPolicy::Retain && others.len() < owners.len();
    is_due.then(|| metadata_patch(claim, "ownerReferences", &json!((!others.is_empty()).then_some(others))))
}

/// A merge patch that fails if the PVC has been changed or replaced since it was read.
fn metadata_patch(claim: &PersistentVolumeClaim, field: &str, value: &Value) -> Value {
    json!({"metadata": {"resourceVersion": claim.resource_version(), field: value}})
}

async fn patch_pvcs(
    claims: &mut [PersistentVolumeClaim],
    patch_for: impl Fn(&PersistentVolumeClaim) -> Option<Value>,
    context: &Context,
) -> Result<(), WriteError> {
    let mut outcome = Ok(());
    for claim in claims {
        let Some(patch) = patch_for(claim) else { continue };
        let namespace = claim.namespace().unwrap_or_default();
        let name = claim.name_any();

        let result = context.writer.patch::<PersistentVolumeClaim>(&namespace, &name, &patch).await;
        outcome = outcome.and(result.map(|patched| *claim = patched));
    }
    outcome
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures;

    #[test]
    fn only_the_clusters_reference_is_removed_and_only_in_a_pool_that_retains() {
        let with_policy = |policy: &str| {
            fixtures::cluster(|spec| spec["nodePools"][0]["storage"]["deletionPolicy"] = json!(policy))
        };
        let retaining = with_policy("Retain");
        let deleting = with_policy("Delete");
        let owners_after = |claim: &PersistentVolumeClaim| {
            retention_patch(&retaining, claim).map(|patch| patch["metadata"]["ownerReferences"].clone())
        };

        let mut owned = fixtures::initial_pvcs(&deleting).remove(0);
        assert_eq!(retention_patch(&deleting, &owned), None);
        assert_eq!(owners_after(&owned), Some(Value::Null));
        assert_eq!(owners_after(&fixtures::initial_pvcs(&retaining)[0]), None);

        let other = json!({"apiVersion": "v1", "kind": "ConfigMap", "name": "backup", "uid": "other"});
        owned.owner_references_mut().push(serde_json::from_value(other.clone()).unwrap());
        assert_eq!(owners_after(&owned), Some(json!([other])));

        owned.metadata.name = Some("data-0-demo-main-7".to_owned());
        assert_eq!(owners_after(&owned), Some(json!([other])), "its node has been removed");
        owned.metadata.name = Some("data-0-demo-other-7".to_owned());
        assert_eq!(owners_after(&owned), None);
    }
}
