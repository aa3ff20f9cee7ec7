//! Expires the delegation tokens of revoked users. Otherwise a token would authenticate as any later user
//! with the same name.

use super::{plan::principal, reconcile::UserReconciler};
use crate::{context::report, kafka::KafkaError};
use kube::{Resource, runtime::events::EventType};
use ottla_api::reasons::events::TOKEN_NOT_EXPIRED;
use std::collections::BTreeSet;

/// Each token needs its own request.
const MAX_TOKENS_PER_RECONCILE: usize = 100;

/// Expires the tokens of `users`. Returns the users that have tokens left for the next reconciliation.
///
/// # Errors
/// Kafka does not respond.
pub async fn expire(
    reconciler: &UserReconciler<'_>,
    users: &BTreeSet<String>,
) -> Result<BTreeSet<String>, KafkaError> {
    let owners = owners_among(reconciler, users);
    if owners.is_empty() {
        return Ok(owners);
    }

    match expire_batch(reconciler, &owners).await {
        // A rejected request must not block the deletion of a KafkaUser.
        Err(error) if error.is_permanent() => {
            report_rejection(reconciler, owners, &error).await;
            Ok(BTreeSet::new())
        }
        result => result,
    }
}

fn owners_among(reconciler: &UserReconciler<'_>, users: &BTreeSet<String>) -> BTreeSet<String> {
    // A token can be newer than the image that the reconciliation began with.
    let latest = reconciler.context.metadata.image(&reconciler.input.key);
    let tokens = &latest.as_ref().unwrap_or(&reconciler.image).security.tokens;
    let owners: BTreeSet<&str> = tokens.values().map(|token| &*token.owner).collect();
    users.iter().filter(|user| owners.contains(principal(user).as_str())).cloned().collect()
}

async fn expire_batch(
    reconciler: &UserReconciler<'_>,
    owners: &BTreeSet<String>,
) -> Result<BTreeSet<String>, KafkaError> {
    let tokens = reconciler.admin.delegation_tokens(owners).await?;
    for token in tokens.iter().take(MAX_TOKENS_PER_RECONCILE) {
        reconciler.admin.expire_token(token).await?;
    }
    Ok(tokens.into_iter().skip(MAX_TOKENS_PER_RECONCILE).map(|token| token.owner).collect())
}

async fn report_rejection(reconciler: &UserReconciler<'_>, owners: BTreeSet<String>, error: &KafkaError) {
    let Some(cluster) = &reconciler.input.cluster else { return };
    let note = format!(
        "the brokers refused to expire delegation tokens ({error}). Until the tokens expire, do not \
         reuse the names of these revoked users: {}",
        Vec::from_iter(owners).join(", ")
    );
    tracing::warn!(cluster = reconciler.input.key.name, "{note}");
    report::event(reconciler.context, &cluster.object_ref(&()), EventType::Warning, TOKEN_NOT_EXPIRED, note)
        .await;
}
