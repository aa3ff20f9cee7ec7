//! Records a cluster's applied object store.

use crate::{cluster::spec::ValidatedCluster, context::Context, write::WriteError};
use ottla_api::KafkaCluster;
use serde_json::json;

/// Records the store of `cluster`, before any node gets it.
///
/// # Errors
/// The status cannot be written.
pub async fn record(
    cluster: &ValidatedCluster,
    resource: &KafkaCluster,
    context: &Context,
) -> Result<(), WriteError> {
    let record = cluster.store.as_ref().map(|store| json!(store).to_string());
    context.writer.patch_status(resource, &json!({"appliedStore": record})).await
}
