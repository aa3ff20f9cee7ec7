//! Retries pod creations that the API server rejected.

use crate::{
    cluster::observe::{Observed, pod_events},
    write::{WriteError, Writer},
};
use k8s_openapi::api::apps::v1::StatefulSet;
use kube::ResourceExt;
use ottla_api::names;
use serde_json::json;

/// Annotates each StatefulSet whose pod was rejected, so that Kubernetes retries creating the pod.
///
/// # Errors
/// The API server rejects a patch.
pub async fn retry(observed: &Observed, writer: &Writer) -> Result<(), WriteError> {
    for set in &observed.stateful_sets {
        let pod = names::pod(&set.name_any());
        let is_rejected =
            observed.pod_failures.contains_key(&pod) && pod_events::is_missing(&pod, &observed.pods);
        if is_rejected
            && pod_events::last_retry(set)
                .is_none_or(|last| observed.at.duration_since(last) >= pod_events::RETRY_INTERVAL)
        {
            let namespace = set.namespace().unwrap_or_default();
            let patch =
                json!({"metadata": {"annotations": {names::LAST_POD_RETRY: observed.at.to_string()}}});
            writer.patch::<StatefulSet>(&namespace, &set.name_any(), &patch).await?;
        }
    }
    Ok(())
}
