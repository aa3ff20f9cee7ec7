//! Marks clusters as unmanaged if this operator no longer watches their namespace. Their status would
//! otherwise go stale, so `Ready` is set to `Unknown`.
//!
//! The status names the operator that manages a cluster. A cluster that another operator now manages is left
//! unchanged.

use crate::{
    clock,
    context::{Context, report::ReportError},
    lease::Leadership,
};
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use kube::{Api, ResourceExt, api::ListParams};
use ottla_api::{
    GuardedCluster, KafkaCluster, KafkaClusterStatus,
    conditions::{self, ConditionType},
    reasons::cluster::NOT_LOOKED_AFTER,
};
use std::{sync::Arc, time::Duration};
use tokio_util::sync::CancellationToken;

const RETRY_DELAY: Duration = Duration::from_secs(30);

/// Marks the clusters outside of `namespaces` whenever this operator acquires the Lease, until `stop` is
/// canceled. `None` stands for all namespaces.
pub async fn run(
    context: Arc<Context>,
    namespaces: Vec<Option<String>>,
    mut leadership: Leadership,
    stop: CancellationToken,
) {
    let watched: Option<Vec<String>> = namespaces.into_iter().collect();
    let run = async {
        let Some(watched) = watched else { return };
        loop {
            leadership.acquired().await;
            while context.writer.is_leading().is_ok()
                && let Err(error) = mark_unmanaged(&context, &watched).await
            {
                tracing::warn!(
                    %error,
                    "failed to mark KafkaClusters in unwatched namespaces as unmanaged; will retry"
                );
                tokio::time::sleep(RETRY_DELAY).await;
            }
            leadership.lost().await;
        }
    };

    stop.run_until_cancelled(run).await;
}

async fn mark_unmanaged(context: &Context, watched: &[String]) -> Result<(), ReportError> {
    let all = Api::<GuardedCluster>::all(context.writer.client().clone());
    let clusters = match all.list(&ListParams::default()).await {
        Err(kube::Error::Api(status)) if status.code == 403 => {
            // Installed without a ClusterRole.
            tracing::info!(
                message = status.message,
                "no permission to list KafkaClusters in unwatched namespaces; leaving their status unchanged"
            );
            return Ok(());
        }
        clusters => clusters.map_err(Box::new)?,
    };

    for cluster in clusters.items.into_iter().filter_map(|guarded| guarded.0.ok()) {
        let namespace = cluster.namespace().unwrap_or_default();
        if watched.contains(&namespace) {
            continue;
        }
        if let Some(status) = unmanaged_status(&cluster, &context.operator, clock::now()) {
            tracing::info!(
                namespace,
                cluster = cluster.name_any(),
                "marking KafkaCluster as unmanaged: its namespace is no longer watched"
            );
            context.writer.status::<KafkaCluster>(&namespace, &cluster.name_any(), &status).await?;
        }
    }

    Ok(())
}

/// The new status of a cluster that `operator` used to manage, or `None` if it was not managed by `operator`.
fn unmanaged_status(cluster: &KafkaCluster, operator: &str, now: Timestamp) -> Option<KafkaClusterStatus> {
    let before = cluster.status.as_ref().filter(|status| status.operator.as_deref() == Some(operator))?;

    let message = format!(
        "the operator {operator} no longer watches namespace {}: running nodes keep running, but are not \
         managed or repaired; add the namespace to the Helm value watchNamespaces, or install another \
         operator for it",
        cluster.namespace().unwrap_or_default()
    );
    let ready = Condition {
        type_: ConditionType::Ready.as_str().to_owned(),
        status: "Unknown".to_owned(),
        reason: NOT_LOOKED_AFTER.to_string(),
        message,
        observed_generation: cluster.metadata.generation,
        last_transition_time: Time(now),
    };

    let mut status = KafkaClusterStatus { operator: None, conditions: vec![ready], ..before.clone() };
    conditions::carry_over(&mut status.conditions, &before.conditions);
    Some(status)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures;
    use ottla_api::conditions::Outcome;

    #[test]
    fn readiness_becomes_unknown_for_a_cluster_that_is_no_longer_managed() {
        let mut cluster = fixtures::cluster(|_| {});
        let now = Timestamp::UNIX_EPOCH;
        assert_eq!(unmanaged_status(&cluster, "a/b", now), None, "it was never managed");

        cluster.status = Some(KafkaClusterStatus {
            operator: Some("a/b".to_owned()),
            cluster_id: Some("id".to_owned()),
            conditions: Outcome::ready("x").conditions(&[], Some(1), now),
            ..KafkaClusterStatus::default()
        });
        assert_eq!(unmanaged_status(&cluster, "a/c", now), None, "another operator's");

        let status = unmanaged_status(&cluster, "a/b", now).unwrap();
        let ready = conditions::find(ConditionType::Ready, &status.conditions).unwrap();
        assert_eq!((&*ready.status, &*ready.reason), ("Unknown", "NotLookedAfter"));
        assert!(ready.message.contains("namespace shop"), "{ready:?}");
        assert_eq!((status.conditions.len(), status.cluster_id.as_deref()), (3, Some("id")));

        cluster.status = Some(status);
        assert_eq!(unmanaged_status(&cluster, "a/b", now), None, "it is marked only once");
    }
}
