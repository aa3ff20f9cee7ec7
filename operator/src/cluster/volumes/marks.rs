//! Claims hold data and may have no owner. Tools that clean up after themselves take such objects for their
//! own by a shared label, or because they once were among their manifests. So claims have no such label, and
//! every tool's own mark that it is to leave them alone.
//!
//! Claims without the marks were made by a release that did not know of them, or come from a backup of that
//! time. They are mended in each pass over their cluster, and those of clusters that are gone when the
//! operator takes over.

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

/// After a claim could not be mended.
const AGAIN: Duration = Duration::from_secs(30);

/// What a claim lacks. Whoever gives a marked one the label again means it.
fn lacking(annotations: &BTreeMap<String, String>) -> Option<Value> {
    let mut marks = pvc::marks();
    marks.retain(|key, _| !annotations.contains_key(key));
    let change = json!({"metadata": {"labels": {names::INSTANCE: null}, "annotations": marks}});
    (!marks.is_empty()).then_some(change)
}

/// Mends the claims of a cluster. What fails is tried again in the next pass.
pub(super) async fn carry_out(observed: &mut Observed, context: &Context) {
    for claim in &mut observed.claims {
        if let Some(mended) = mend(&context.writer, claim).await {
            *claim = mended;
        }
    }
}

/// Mends all claims in `namespace` (everywhere without one), each time that the Lease becomes ours, until
/// `stop`.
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
                && !mend_all(&context.writer, namespace.as_deref()).await
            {
                tokio::time::sleep(AGAIN).await;
            }
            leadership.lost().await;
        }
    };
    stop.run_until_cancelled(run).await;
}

/// Whether all that need it are mended.
async fn mend_all(writer: &Writer, namespace: Option<&str>) -> bool {
    let claims = api::<PersistentVolumeClaim>(writer.client(), namespace);
    let labelled = format!("{},{}", names::any_cluster_selector(), names::INSTANCE);
    let mut page = ListParams::default().labels(&labelled).limit(100);
    let mut is_done = true;
    loop {
        let found = match claims.list_metadata(&page).await {
            Ok(found) => found,
            Err(error) => {
                tracing::warn!(
                    %error,
                    "failed to list PVCs to update their metadata; will retry"
                );
                return false;
            }
        };
        for claim in found.items.iter().filter(|claim| lacking(claim.annotations()).is_some()) {
            is_done &= mend(writer, claim).await.is_some();
        }
        match found.metadata.continue_.filter(|token| !token.is_empty()) {
            Some(token) => page = page.continue_token(&token),
            None => return is_done,
        }
    }
}

/// The claim as it is then, where it needed to be mended and that was possible.
async fn mend(writer: &Writer, claim: &impl ResourceExt) -> Option<PersistentVolumeClaim> {
    let change = lacking(claim.annotations())?;
    let namespace = claim.namespace().unwrap_or_default();
    let name = claim.name_any();
    match writer.amend::<PersistentVolumeClaim>(&namespace, &name, &change).await {
        Ok(mended) => Some(mended),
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
#[path = "marks_tests.rs"]
mod tests;
