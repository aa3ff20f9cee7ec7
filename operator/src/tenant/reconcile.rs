//! One reconciliation of a cluster's tenants: save their prefixes' owners and partition limits in Kafka,
//! and write their statuses.

use super::{
    grant_times::{self, GrantTimes},
    grants::{self, Grants},
    status::{self, TenantStatusInputs},
    withdrawals::RestoredRevocations,
};
use crate::{clock, context::Context, kafka::KafkaError, ownership, triggers::ClusterKey, write::WriteError};
use kube::{Resource, ResourceExt};
use ottla_api::{
    KafkaCluster, KafkaTenant,
    conditions::{self, ConditionType, Outcome},
    reasons::tenant::PREFIX_OVERLAPS,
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

/// Reconciles the tenants of the cluster `key`. `watched_namespaces` is empty if the operator watches all
/// namespaces.
///
/// # Errors
/// Kafka or the API server does not respond.
pub async fn reconcile(
    key: &ClusterKey,
    cluster: Option<KafkaCluster>,
    watched_namespaces: &[String],
    context: &Context,
) -> Result<(), TenantError> {
    let Some(tenants) = context.tenants.for_cluster(key) else { return Ok(()) };
    let Some(cluster) = cluster else {
        context.tenants.forget(key);
        for tenant in &tenants {
            let granted_at = tenant.status.as_ref().and_then(|status| status.granted_at.clone());
            let status = KafkaTenantStatus { granted_at, ..KafkaTenantStatus::default() };
            write(tenant, &key.not_found(), status, context).await?;
        }
        return Ok(());
    };
    if cluster.is_reconciliation_paused() {
        return report_cluster_unavailable(&key.paused(), &tenants, context).await;
    }
    let Some(image) = context.metadata.image(key).filter(|image| !ownership::is_restoring(&cluster, image))
    else {
        return report_cluster_unavailable(&key.not_ready("is not ready yet"), &tenants, context).await;
    };

    let grants = Grants::new(&cluster, tenants, &image);
    if !grants.owners.is_empty() {
        grants.owners.save(&context.kafka.any_broker(key)).await?;
    }
    for (tenant, message) in &grants.overlapping {
        let outcome = Outcome::degraded(PREFIX_OVERLAPS, message, false);
        // If this tenant gets the prefix later, its grants start then, and not at its creation.
        let status =
            KafkaTenantStatus { granted_at: Some(GrantTimes::new()), ..KafkaTenantStatus::default() };
        write(tenant, &outcome, status, context).await?;
    }

    let limits_error = set_limits(key, &grants, &image, context).await?;
    write_active_statuses(
        key,
        &TenantStatusInputs { grants: &grants, watched_namespaces, limits_error },
        &image,
        context,
    )
    .await
}

/// Writes the statuses of the active tenants. Their user counts stay unchanged until the user controller has
/// run.
async fn write_active_statuses(
    key: &ClusterKey,
    inputs: &TenantStatusInputs<'_>,
    image: &MetadataImage,
    context: &Context,
) -> Result<(), TenantError> {
    let counts = context.tenants.user_counts(key);
    let unmanaged = context.tenants.unmanaged_users(key);
    let revocations = RestoredRevocations::read(image);
    for tenant in inputs.grants.tenants() {
        let mut observed = tenant.status.clone().unwrap_or_default();
        let users = match &counts {
            Some(counts) => counts.get(&tenant.name_any()).copied(),
            None => observed.usage.map(|usage| usage.users),
        };
        let usage =
            TenantUsage { users: users.unwrap_or(0), ..grants::topic_usage(image, &tenant.spec.prefix) };
        observed.usage = Some(usage);
        observed.granted_at =
            Some(grant_times::updated(tenant, &revocations.revoked_namespaces(tenant), clock::now()));
        if let Some(unmanaged) = &unmanaged {
            status::set_unmanaged_users(&mut observed, unmanaged.get(&tenant.name_any()));
        }

        let outcome = revocations.outcome(tenant).unwrap_or_else(|| status::outcome(tenant, usage, inputs));
        write(tenant, &outcome, observed, context).await?;
    }
    Ok(())
}

/// Reports that the cluster is unavailable, except on tenants whose spec was already applied or rejected.
/// `status.usage` is always preserved, because it marks the tenant as the owner of its prefix.
async fn report_cluster_unavailable(
    outcome: &Outcome,
    tenants: &[KafkaTenant],
    context: &Context,
) -> Result<(), TenantError> {
    for tenant in tenants {
        let status = tenant.status.clone().unwrap_or_default();
        let is_applied = status.observed_generation == tenant.metadata.generation && status.usage.is_some();
        let is_rejected =
            conditions::is_false_with_reason(ConditionType::Ready, PREFIX_OVERLAPS, &status.conditions);
        if !is_applied && !is_rejected && !conditions::is_ready(&status.conditions) {
            write(tenant, outcome, status, context).await?;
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
    let configs = image.configs.default_broker();
    let current = configs.get(PARTITION_LIMITS).map(|value| &**value);
    let desired = status::partition_limits(grants, current.unwrap_or_default());
    if current == desired.as_deref() {
        return Ok(None);
    }

    let admin = context.kafka.any_broker(key);
    let change = [(PARTITION_LIMITS.to_owned(), desired)];
    match admin.alter_configs(&ConfigResource::default_broker(), &change).await {
        Ok(()) => Ok(None),
        Err(error) if error.is_permanent() => Ok(Some(error.to_string())),
        Err(error) => Err(error),
    }
}

async fn write(
    tenant: &KafkaTenant,
    outcome: &Outcome,
    observed: KafkaTenantStatus,
    context: &Context,
) -> Result<(), WriteError> {
    let before = tenant.status.clone().unwrap_or_default();
    let generation = tenant.metadata.generation;
    let conditions = outcome.conditions(&before.conditions, generation, clock::now());
    let status = KafkaTenantStatus { observed_generation: generation, conditions, ..observed };

    if status != before {
        let namespace = tenant.namespace().unwrap_or_default();
        context.writer.status::<KafkaTenant>(&namespace, &tenant.name_any(), &status).await?;
        context.publish_outcome(&tenant.object_ref(&()), &before.conditions, outcome).await;
    }

    Ok(())
}
