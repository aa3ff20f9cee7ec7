//! Waits until changed credentials and ACLs have reached every broker. Clients treat authentication and
//! authorization errors as fatal, and do not retry.

use super::{plan::principal, reconcile::Pass, work::Work};
use crate::kafka::{AclEntry, Admin, KafkaError};
use futures::future;
use ottla_api::names;
use std::time::Duration;

/// How long to wait for a change to reach all brokers. A healthy broker applies it within moments.
const PROPAGATION_TIMEOUT: Duration = Duration::from_secs(10);
const AGAIN: Duration = Duration::from_millis(100);

/// The changes to poll the brokers for.
struct News<'a> {
    /// Each user, and the mechanism of the credential that was written last.
    passwords: Vec<(&'a str, i8)>,
    /// The ACL that was created last. Checking it is enough, because all brokers apply metadata in the same
    /// order.
    acl: Option<(String, &'a AclEntry)>,
}

impl<'a> News<'a> {
    fn of(works: &'a [Work<'_>]) -> Self {
        let done = || works.iter().filter(|it| it.goes_on());
        let password = |it: &'a Work<'_>| {
            let (mechanism, _) = it.passwords.iter().max_by_key(|(mechanism, _)| mechanism.code())?;
            Some((it.username.as_str(), mechanism.code()))
        };
        let created = |it: &'a Work<'_>| Some((principal(&it.username), it.plan.changes.create.last()?));

        Self {
            passwords: done().filter_map(password).collect(),
            acl: done().filter(|it| it.flaw.is_none()).filter_map(created).next_back(),
        }
    }

    async fn are_known_to(&self, admin: &Admin) -> Result<bool, KafkaError> {
        let has_acl = match &self.acl {
            Some((principal, entry)) => admin.knows_acl((principal, entry)).await?,
            None => true,
        };
        Ok(has_acl && (self.passwords.is_empty() || admin.knows_passwords(&self.passwords).await?))
    }

    async fn reach(&self, admin: &Admin) {
        while !matches!(self.are_known_to(admin).await, Ok(true)) {
            tokio::time::sleep(AGAIN).await;
        }
    }
}

/// Waits until the changes have reached the operator's metadata cache and all active brokers.
pub async fn confirm(pass: &Pass<'_>, works: &[Work<'_>]) {
    if !works.iter().any(|it| it.goes_on() && it.changes_kafka()) {
        return;
    }

    let news = News::of(works);
    let adoption = pass.input.cluster.as_ref().and_then(|it| it.spec.adoption.as_ref());
    let listener =
        adoption.map_or_else(|| names::kafka_listener("replication"), |it| it.replication_listener.clone());
    let brokers = pass.image.cluster.brokers.values().filter(|it| it.is_active());
    let endpoints = brokers.filter_map(|it| it.endpoints.iter().find(|found| *found.name == *listener));
    let admins: Vec<_> = endpoints
        .map(|it| pass.context.kafka.admin(&pass.input.key, &format!("{}:{}", it.host, it.port)))
        .collect();

    let heard = async {
        if let Ok(end) = pass.admin.metadata_end().await {
            pass.context.metadata.reached(&pass.input.key, end).await;
        }
    };
    let all = future::join(heard, future::join_all(admins.iter().map(|admin| news.reach(admin))));
    if tokio::time::timeout(PROPAGATION_TIMEOUT, all).await.is_err() {
        tracing::warn!(
            cluster = pass.input.key.name,
            "timed out waiting for changed credentials or ACLs to reach all brokers; continuing, so a \
             lagging broker may briefly use the old ones"
        );
    }
}
