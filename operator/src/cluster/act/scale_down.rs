//! Stops and unregisters nodes that were removed from the spec.

use super::restart::{ActionScope, stop};
use crate::{cluster::plan::scale_down, context::Context, write::WriteError};
use k8s_openapi::api::apps::v1::StatefulSet;

/// Executes the planned step, which stops or unregisters one node.
///
/// # Errors
/// The API server rejects the deletion.
pub async fn execute_step(
    scope: &ActionScope<'_>,
    scale_down: &mut scale_down::ScaleDownPlan,
    context: &Context,
) -> Result<(), WriteError> {
    let cluster = scope.cluster;
    match scale_down.step.clone() {
        None => {}
        Some(scale_down::ScaleDownStep::Stop { name, uid, id }) => match scope.permit(id).await {
            Ok(permit) => {
                tracing::info!(
                    cluster = cluster.name,
                    node = name,
                    "stopping a node that was removed from the spec"
                );
                stop::<StatefulSet>(scope, &name, uid, permit, context).await?;
            }
            Err(why) => {
                scale_down.pending.insert(id, format!("is being removed; waiting: {why}"));
            }
        },
        Some(scale_down::ScaleDownStep::Unregister { id, is_broker }) => {
            let unregistered = if is_broker {
                context.kafka.any_broker(&cluster.key()).unregister(id.0).await
            } else {
                Ok(())
            };
            match unregistered {
                Ok(()) => drop(scale_down.pending.remove(&id)),
                Err(error) => {
                    tracing::warn!(
                        cluster = cluster.name, node = id.0, %error,
                        "failed to unregister a broker that is being removed; retrying at the next \
                         reconciliation"
                    );
                    scale_down
                        .pending
                        .insert(id, format!("is being removed; failed to unregister it: {error}"));
                }
            }
        }
    }

    Ok(())
}
