//! Records a cluster's applied object store.

use crate::{cluster::spec::ValidatedCluster, context::Context, write::WriteError};
use ottla_api::KafkaCluster;
use serde_json::json;

/// Writes `status.appliedStore`, before any node gets the store's settings.
///
/// # Errors
/// The status cannot be written.
pub async fn record(
    cluster: &ValidatedCluster,
    resource: &KafkaCluster,
    context: &Context,
) -> Result<(), WriteError> {
    let applied_json = cluster.store.as_ref().map(|store| json!(store).to_string());
    context.writer.patch_status(resource, &json!({"appliedStore": applied_json})).await
}
