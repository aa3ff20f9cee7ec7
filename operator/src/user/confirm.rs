//! Waits until changed credentials and ACLs have reached every broker. Clients treat authentication and
//! authorization errors as fatal, and do not retry.

use super::{plan::principal, reconcile::UserReconciler, work::UserTask};
use crate::kafka::{AclEntry, Admin, KafkaError};
use futures::future;
use ottla_api::names;
use std::time::Duration;

/// How long to wait for a change to reach all brokers. A healthy broker applies it within moments.
const PROPAGATION_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The changes to poll the brokers for.
struct ExpectedChanges<'a> {
    /// Each user, and the mechanism of the credential that was written last.
    passwords: Vec<(&'a str, i8)>,
    /// The ACL that was created last. Checking it is enough, because all brokers apply metadata in the same
    /// order.
    acl: Option<(String, &'a AclEntry)>,
}

impl<'a> ExpectedChanges<'a> {
    fn of(tasks: &'a [UserTask<'_>]) -> Self {
        let applied = || tasks.iter().filter(|task| task.is_active());
        let password = |task: &'a UserTask<'_>| {
            let (mechanism, _) = task.passwords.iter().max_by_key(|(mechanism, _)| mechanism.code())?;
            Some((task.username.as_str(), mechanism.code()))
        };
        let created =
            |task: &'a UserTask<'_>| Some((principal(&task.username), task.plan.changes.create.last()?));

        Self {
            passwords: applied().filter_map(password).collect(),
            acl: applied().filter(|task| task.warning.is_none()).filter_map(created).next_back(),
        }
    }

    async fn are_visible_on(&self, admin: &Admin) -> Result<bool, KafkaError> {
        let has_acl = match &self.acl {
            Some((principal, entry)) => admin.has_acl((principal, entry)).await?,
            None => true,
        };
        Ok(has_acl && (self.passwords.is_empty() || admin.has_credentials(&self.passwords).await?))
    }

    async fn wait_until_visible(&self, admin: &Admin) {
        while !matches!(self.are_visible_on(admin).await, Ok(true)) {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

/// Waits until the changes have reached the operator's metadata cache and all active brokers.
pub async fn wait_for_propagation(reconciler: &UserReconciler<'_>, tasks: &[UserTask<'_>]) {
    if !tasks.iter().any(|task| task.is_active() && task.changes_kafka()) {
        return;
    }

    let expected = ExpectedChanges::of(tasks);
    let adoption = reconciler.input.cluster.as_ref().and_then(|cluster| cluster.spec.adoption.as_ref());
    let listener = adoption.map_or_else(
        || names::kafka_listener("replication"),
        |adoption| adoption.replication_listener.clone(),
    );
    let brokers = reconciler.image.cluster.brokers.values().filter(|broker| broker.is_active());
    let endpoints =
        brokers.filter_map(|broker| broker.endpoints.iter().find(|endpoint| *endpoint.name == *listener));
    let admins: Vec<_> = endpoints
        .map(|endpoint| {
            reconciler
                .context
                .kafka
                .admin(&reconciler.input.key, &format!("{}:{}", endpoint.host, endpoint.port))
        })
        .collect();

    let cache_caught_up = async {
        if let Ok(end) = reconciler.admin.metadata_high_watermark().await {
            reconciler.context.metadata.wait_for_offset(&reconciler.input.key, end).await;
        }
    };
    let all = future::join(
        cache_caught_up,
        future::join_all(admins.iter().map(|admin| expected.wait_until_visible(admin))),
    );
    if tokio::time::timeout(PROPAGATION_TIMEOUT, all).await.is_err() {
        tracing::warn!(
            cluster = reconciler.input.key.name,
            "timed out waiting for changed credentials or ACLs to reach all brokers; continuing, so a \
             lagging broker may briefly use the old ones"
        );
    }
}
