//! Whether the API server knows the fields of `podOverrides` that this release does not know.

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

/// Asks the API server about the pools whose pods have such fields and are to be made or changed.
///
/// # Errors
/// When it cannot be asked.
pub async fn judge(
    cluster: &ValidatedCluster,
    workload: &Workload,
    observed: &Observed,
    writer: &Writer,
) -> Result<Result<(), Invalid>, WriteError> {
    let mut pools: Vec<&str> = Vec::new();
    for (node, rendered) in cluster.nodes.iter().zip(&workload.nodes) {
        let Some(newer) = &rendered.newer else { continue };
        let set = &rendered.stateful_set;
        let name = rendered.stateful_set.name_any();
        let present = observed.stateful_sets.iter().find(|it| it.name_any() == name);
        let template = |set: &StatefulSet| set.annotations().get(names::TEMPLATE).cloned();
        if pools.contains(&node.pool.as_str()) || present.is_some_and(|it| template(it) == template(set)) {
            continue;
        }
        pools.push(&node.pool);
        let tried = writer
            .try_out::<StatefulSet>(&cluster.namespace, &name, &unknown_fields::whole(set, newer))
            .await;
        let Err(error) = tried else { continue };
        let field = format!("spec.nodePools[{}].podOverrides", node.pool);
        return match undeclared(&error.to_string()) {
            Some(path) => {
                let reason = "is not a field of a pod template".to_owned();
                Ok(Err(Invalid::Spec { field: format!("{field}{path}"), reason }))
            }
            None => Err(error),
        };
    }
    Ok(Ok(()))
}

/// The path within the template that the API server does not know.
fn undeclared(message: &str) -> Option<&str> {
    let (before, _) = message.split_once(": field not declared in schema")?;
    before.rsplit_once(".spec.template").map(|(_, path)| path)
}
