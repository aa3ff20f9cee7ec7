//! Writes the statuses of `KafkaTopic`s, several at a time, and only if they have changed.

pub mod digest;
pub mod update;

use self::{digest::StatusDigest, update::StatusUpdate};
use super::{due::REJECTION_BACKOFF, reconcile::TopicInput};
use crate::{
    context::{Context, report},
    write::WriteError,
};
use futures::{StreamExt, stream::FuturesUnordered};
use kube::runtime::events::EventType;
use ottla_api::KafkaTopic;
use std::{collections::BTreeMap, time::Duration};
use tokio::sync::Semaphore;

/// Limit on concurrent topic status writes across all clusters. Writes for `KafkaCluster`s do not count
/// toward it.
pub const MAX_CONCURRENT_WRITES: usize = 8;
/// Limit on the events that one batch publishes. Further topics get only their condition.
const MAX_EVENTS: usize = 10;

/// Resources whose last status write failed, with the time of the failure.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StatusBackoff(BTreeMap<Box<str>, Duration>);

impl StatusBackoff {
    /// Whether status writes for this resource are still in backoff.
    pub fn is_blocked(&self, name: &str, now: Duration) -> bool {
        self.0.get(name).is_some_and(|at| now.saturating_sub(*at) < REJECTION_BACKOFF)
    }

    /// Whether no write is waiting for a retry.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    fn remove_expired(&mut self, now: Duration) {
        self.0.retain(|_, at| now.saturating_sub(*at) < REJECTION_BACKOFF);
    }
}

/// Name and UID of a resource whose status was written, and that status.
pub type WrittenStatus = (Box<str>, Box<str>, StatusDigest);

/// Writes the statuses. A failed write puts its resource into backoff, and does not block the others.
///
/// # Errors
/// Fails if this instance is no longer the leader.
pub async fn write_statuses(
    input: &TopicInput,
    updates: Vec<StatusUpdate<'_>>,
    backoff: &mut StatusBackoff,
    written: &mut Vec<WrittenStatus>,
    context: &Context,
) -> Result<(), WriteError> {
    backoff.remove_expired(input.now);

    let mut events = Vec::new();
    let mut failed = None;
    let mut updates = updates.into_iter();
    let mut writes = FuturesUnordered::new();
    loop {
        let free_slots = MAX_CONCURRENT_WRITES.saturating_sub(writes.len());
        writes.extend(
            updates
                .by_ref()
                .take(free_slots)
                .map(|update| write(&input.key.namespace, update, &input.write_permits, context)),
        );

        let Some((update, result)) = writes.next().await else { break };
        match result {
            Ok(()) => {
                written.push((
                    update.topic.name.clone(),
                    update.topic.uid.clone(),
                    StatusDigest::of(&update.status),
                ));
                if events.len() < MAX_EVENTS && !update.topic.status_digest.has_reason(update.outcome.reason)
                {
                    events.push(update);
                }
            }
            Err(WriteError::NotLeader) => return Err(WriteError::NotLeader),
            Err(error) => {
                backoff.0.insert(update.topic.name.clone(), input.now);
                failed.get_or_insert(error);
            }
        }
    }

    if let Some(error) = failed {
        let cluster = &input.key.name;
        let topics = backoff.0.len();
        tracing::warn!(
            cluster, topics, %error,
            "failed to update KafkaTopic status; will retry"
        );
    }

    for update in events {
        publish(&input.key.namespace, &update, context).await;
    }
    Ok(())
}

async fn write<'a>(
    namespace: &str,
    update: StatusUpdate<'a>,
    writes: &Semaphore,
    context: &Context,
) -> (StatusUpdate<'a>, Result<(), WriteError>) {
    // Acquiring cannot fail, because the semaphore is never closed.
    let _permit = writes.acquire().await;
    let (namespace, name) = update.topic.location(namespace);
    let result = context.writer.status::<KafkaTopic>(namespace, name, &update.status).await;
    (update, result)
}

async fn publish(namespace: &str, update: &StatusUpdate<'_>, context: &Context) {
    let type_ = match update.outcome.state {
        state if state.is_degraded() => EventType::Warning,
        _ => EventType::Normal,
    };
    let object = update.topic.reference(namespace);
    let note = update.outcome.message.clone();
    report::event(context, &object, type_, update.outcome.reason, note).await;
}
