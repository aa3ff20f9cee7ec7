//! Stops and unregisters nodes that were removed from the spec.

use super::restart::{Asking, stop};
use crate::{cluster::plan::scale_down, context::Context, write::WriteError};
use k8s_openapi::api::apps::v1::StatefulSet;

/// Executes the planned step, which stops or unregisters one node.
///
/// # Errors
/// The API server rejects the deletion.
pub async fn carry_out(
    scope: &Asking<'_>,
    scale_down: &mut scale_down::Plan,
    context: &Context,
) -> Result<(), WriteError> {
    let cluster = scope.cluster;
    match scale_down.step.clone() {
        None => {}
        Some(scale_down::Step::Stop { name, uid, id }) => match scope.permit(id).await {
            Ok(permit) => {
                tracing::info!(
                    cluster = cluster.name,
                    node = name,
                    "stopping a node that was removed from the spec"
                );
                stop::<StatefulSet>(scope, &name, uid, permit, context).await?;
            }
            Err(why) => {
                scale_down.held.insert(id, format!("is being removed; waiting: {why}"));
            }
        },
        Some(scale_down::Step::Forget { id, is_broker }) => {
            let unregistered = match is_broker {
                true => context.kafka.any_broker(&cluster.key()).unregister(id.0).await,
                false => Ok(()),
            };
            match unregistered {
                Ok(()) => drop(scale_down.held.remove(&id)),
                Err(error) => {
                    tracing::warn!(
                        cluster = cluster.name, node = id.0, %error,
                        "failed to unregister a broker that is being removed; retrying at the next \
                         reconciliation"
                    );
                    scale_down.held.insert(id, format!("is being removed; failed to unregister it: {error}"));
                }
            }
        }
    }

    Ok(())
}
