//! One pass over a cluster's topics, with its deadline and its failures.

use super::{
    due::REFUSED_FOR,
    reconcile::{self, Done, Input, Memory, PassError},
};
use crate::{
    context::{Context, RECONCILE_DEADLINE},
    triggers::ClusterKey,
    write::TOLD_AFTER,
};
use std::{sync::Arc, time::Duration};
use tokio::time::Instant;

/// For telling why a pass has failed.
pub const REPORT_DEADLINE: Duration = Duration::from_secs(5);

/// A pass that has ended.
pub struct Ended {
    /// Whose topics.
    pub key: ClusterKey,
    /// For the next pass; none where this one was not made.
    pub memory: Option<Memory>,
    /// Topics that it knew; others have come since.
    pub seen: usize,
    /// What it came to.
    pub done: Done,
    /// When another one is due, whatever happens.
    pub again: Option<Duration>,
}

/// Makes a pass, unless somebody else leads.
pub async fn work(input: Input, mut memory: Memory, context: Arc<Context>) -> Ended {
    let key = input.key.clone();
    let seen = input.topics.len();
    // By their statuses, until the cluster itself is looked at.
    let pending = input.topics.iter().filter(|topic| !topic.is_carried_out()).count();
    let mut done = Done { pending, ..Done::default() };
    if context.writer.is_leading().is_err() {
        return Ended { key, memory: None, seen, done, again: None };
    }
    let start = Instant::now();
    let passed = reconcile::pass(&input, &mut memory, &mut done, &context);
    let result = tokio::time::timeout(RECONCILE_DEADLINE, passed).await.unwrap_or(Err(PassError::Deadline));
    let name = format!("KafkaTopic/{}/{}", key.namespace, key.name);
    let (label, again) = match &result {
        Ok(()) => {
            context.backoff.succeeded(&name);
            ("ok", done.again)
        }
        Err(error) => {
            let delay = fail(&input, error, &name, &mut memory, &mut done, &context).await;
            ("failed", Some(delay))
        }
    };
    context.metrics.reconciled("KafkaTopic", label, start.elapsed());
    Ended { key, memory: Some(memory), seen, done, again }
}

/// Tells why a pass has failed, where that lasts; when to try again.
async fn fail(
    input: &Input,
    error: &PassError,
    name: &str,
    memory: &mut Memory,
    done: &mut Done,
    context: &Context,
) -> Duration {
    let failing_for = context.backoff.failing_for(name);
    let delay = context.backoff.failed(name);
    let key = &input.key;
    // Right after its start the operator knows no cluster's metadata.
    if !matches!(error, PassError::Unknown) || failing_for >= TOLD_AFTER {
        tracing::warn!(
            cluster = key.name, namespace = key.namespace, %error, retry_in = ?delay,
            "failed to reconcile KafkaTopics; will retry"
        );
    }
    let told = reconcile::report_failure(input, error, failing_for, memory, done, context);
    if !matches!(tokio::time::timeout(REPORT_DEADLINE, told).await, Ok(Ok(()))) {
        tracing::warn!(
            cluster = key.name,
            "failed to report a reconciliation error in KafkaTopic status, which may be out of date until \
             the next reconciliation"
        );
    }
    delay.min(REFUSED_FOR)
}
