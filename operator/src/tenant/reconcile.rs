//! One reconciliation of a cluster's tenants: set their partition limits in Kafka, and write their statuses.

use super::{
    grants::{self, Grants},
    status::{self, ClusterFacts},
};
use crate::{clock, context::Context, kafka::KafkaError, triggers::ClusterKey, write::WriteError};
use kube::{Resource, ResourceExt};
use ottla_api::{
    KafkaCluster, KafkaTenant,
    conditions::{self, Outcome},
    tenant::{KafkaTenantStatus, TenantUsage},
};
use ottla_config::PARTITION_LIMITS;
use ottla_quorum::{MetadataImage, image::ConfigResource};

/// Why a reconciliation ended early.
#[derive(Debug, thiserror::Error)]
pub enum TenantError {
    /// Kafka did not respond.
    #[error(transparent)]
    Kafka(#[from] KafkaError),
    /// The API server did not accept a status.
    #[error(transparent)]
    Write(#[from] WriteError),
}

/// Reconciles the tenants of the cluster `key`. `watched` is empty if the operator watches all namespaces.
///
/// # Errors
/// Kafka or the API server does not respond.
pub async fn reconcile(
    key: &ClusterKey,
    cluster: Option<KafkaCluster>,
    watched: &[String],
    context: &Context,
) -> Result<(), TenantError> {
    let Some(tenants) = context.tenants.of(key) else { return Ok(()) };
    let Some(cluster) = cluster else {
        context.tenants.forget(key);
        for tenant in &tenants {
            write(tenant, &key.not_found(), None, context).await?;
        }
        return Ok(());
    };
    let grants = Grants::new(&cluster, tenants);
    for (tenant, why) in &grants.overlapping {
        write(tenant, &Outcome::degraded("PrefixOverlaps", why, false), None, context).await?;
    }
    let Some(image) = context.metadata.image(key) else { return report_waiting(key, &grants, context).await };
    let limits_error = set_limits(key, &grants, &image, context).await?;
    let facts = ClusterFacts { grants: &grants, watched, limits_error };
    let counts = context.tenants.user_counts(key);
    for tenant in grants.tenants() {
        let users = match &counts {
            Some(counts) => counts.get(&tenant.name_any()).copied(),
            None => tenant.status.as_ref().and_then(|it| Some(it.usage?.users)),
        };
        let usage =
            TenantUsage { users: users.unwrap_or(0), ..grants::topic_usage(&image, &tenant.spec.prefix) };
        write(tenant, &status::outcome(tenant, usage, &facts), Some(usage), context).await?;
    }
    Ok(())
}

/// A tenant whose spec was applied keeps its status while the cluster is unavailable.
async fn report_waiting(key: &ClusterKey, grants: &Grants, context: &Context) -> Result<(), TenantError> {
    let outcome = key.not_ready("is not ready yet");
    for tenant in grants.tenants() {
        let status = tenant.status.clone().unwrap_or_default();
        let is_applied = status.observed_generation == tenant.metadata.generation && status.usage.is_some();
        if !is_applied && !conditions::is_ready(&status.conditions) {
            write(tenant, &outcome, None, context).await?;
        }
    }
    Ok(())
}

/// Returns the brokers' error message if they reject the limits.
async fn set_limits(
    key: &ClusterKey,
    grants: &Grants,
    image: &MetadataImage,
    context: &Context,
) -> Result<Option<String>, KafkaError> {
    let wanted = status::partition_limits(grants);
    if image.configs.default_broker().get(PARTITION_LIMITS).map(|it| &**it) == wanted.as_deref() {
        return Ok(None);
    }
    let admin = context.kafka.any_broker(key);
    let change = [(PARTITION_LIMITS.to_owned(), wanted)];
    match admin.alter_configs(&ConfigResource::default_broker(), &change).await {
        Ok(()) => Ok(None),
        Err(error) if error.is_final() => Ok(Some(error.to_string())),
        Err(error) => Err(error),
    }
}

async fn write(
    tenant: &KafkaTenant,
    outcome: &Outcome,
    usage: Option<TenantUsage>,
    context: &Context,
) -> Result<(), WriteError> {
    let (before, generation) = (tenant.status.clone().unwrap_or_default(), tenant.metadata.generation);
    let conditions = outcome.conditions(&before.conditions, generation, clock::now());
    let status = KafkaTenantStatus { observed_generation: generation, conditions, usage };
    if status != before {
        let namespace = tenant.namespace().unwrap_or_default();
        context.writer.status::<KafkaTenant>(&namespace, &tenant.name_any(), &status).await?;
        context.tell(&tenant.object_ref(&()), &before.conditions, outcome).await;
    }
    Ok(())
}
