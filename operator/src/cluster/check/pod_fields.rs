//! Checks that the API server accepts the `podOverrides` fields that are unknown to this release.

use crate::{
    cluster::{
        build::Workload,
        observe::Observed,
        spec::{Invalid, ValidatedCluster, unknown_fields},
    },
    write::{WriteError, Writer},
};
use k8s_openapi::api::apps::v1::StatefulSet;
use kube::ResourceExt;
use ottla_api::names;

/// Dry-runs one StatefulSet of each pool that has such fields and whose pods are about to be created or
/// changed.
///
/// # Errors
/// The dry run fails for another reason than an unknown field.
pub async fn validate(
    cluster: &ValidatedCluster,
    workload: &Workload,
    observed: &Observed,
    writer: &Writer,
) -> Result<Result<(), Invalid>, WriteError> {
    let mut checked_pools: Vec<&str> = Vec::new();
    for (node, rendered) in cluster.nodes.iter().zip(&workload.nodes) {
        let Some(extra_fields) = &rendered.unknown_fields else { continue };
        let set = &rendered.stateful_set;
        let name = rendered.stateful_set.name_any();
        let deployed_set = observed.stateful_sets.iter().find(|existing| existing.name_any() == name);
        let template = |set: &StatefulSet| set.annotations().get(names::TEMPLATE_DIGEST).cloned();
        if checked_pools.contains(&node.pool.as_str())
            || deployed_set.is_some_and(|existing| template(existing) == template(set))
        {
            continue;
        }

        checked_pools.push(&node.pool);
        let dry_run = writer
            .dry_run::<StatefulSet>(
                &cluster.namespace,
                &name,
                &unknown_fields::merged_json(set, extra_fields),
            )
            .await;
        let Err(error) = dry_run else { continue };

        let field = format!("spec.nodePools[{}].podOverrides", node.pool);
        return match undeclared_field(&error.to_string()) {
            Some(path) => {
                let reason = "is not a field of a pod template".to_owned();
                Ok(Err(Invalid::Spec { field: format!("{field}{path}"), reason }))
            }
            None => Err(error),
        };
    }

    Ok(Ok(()))
}

/// Extracts the unknown field's path within the pod template from the API server's error message.
fn undeclared_field(message: &str) -> Option<&str> {
    let (before, _) = message.split_once(": field not declared in schema")?;
    before.rsplit_once(".spec.template").map(|(_, path)| path)
}
