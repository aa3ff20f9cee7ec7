//! Runs one reconciliation of a cluster's topics with a deadline, and handles its failure.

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

/// Deadline for reporting an error in the status of topics.
pub const REPORT_DEADLINE: Duration = Duration::from_secs(5);

/// The result of a reconciliation, which is returned to the controller.
pub struct Ended {
    /// The cluster.
    pub key: ClusterKey,
    /// The state for the next reconciliation. `None` if this one was skipped.
    pub memory: Option<Memory>,
    /// The number of topics in the input. More may have been created since.
    pub seen: usize,
    /// The statuses written, and the work that remains.
    pub done: Done,
    /// Delay until the next reconciliation, even if no event triggers one.
    pub again: Option<Duration>,
}

/// Reconciles a cluster's topics, unless this instance is not the leader.
pub async fn work(input: Input, mut state: Memory, context: Arc<Context>) -> Ended {
    let key = input.key.clone();
    let seen = input.topics.len();
    // An estimate from the statuses, until the topics are compared with the metadata.
    let pending = input.topics.iter().filter(|topic| !topic.is_carried_out()).count();
    let mut progress = Done { pending, ..Done::default() };
    if context.writer.is_leading().is_err() {
        return Ended { key, memory: None, seen, done: progress, again: None };
    }

    let start = Instant::now();
    let reconciliation = reconcile::pass(&input, &mut state, &mut progress, &context);
    let result =
        tokio::time::timeout(RECONCILE_DEADLINE, reconciliation).await.unwrap_or(Err(PassError::Deadline));

    let name = format!("KafkaTopic/{}/{}", key.namespace, key.name);
    let (label, requeue_after) = match &result {
        Ok(()) => {
            context.backoff.succeeded(&name);
            ("ok", progress.again)
        }
        Err(error) => {
            let delay = fail(&input, error, &name, &mut state, &mut progress, &context).await;
            ("failed", Some(delay))
        }
    };

    context.metrics.reconciled("KafkaTopic", label, start.elapsed());
    Ended { key, memory: Some(state), seen, done: progress, again: requeue_after }
}

/// Logs the error, and reports it in the statuses if it persists. Returns the retry delay.
async fn fail(
    input: &Input,
    error: &PassError,
    name: &str,
    state: &mut Memory,
    progress: &mut Done,
    context: &Context,
) -> Duration {
    let failing_for = context.backoff.failing_for(name);
    let delay = context.backoff.failed(name);
    let key = &input.key;

    // Missing metadata is normal right after the operator starts.
    if !matches!(error, PassError::Unknown) || failing_for >= TOLD_AFTER {
        tracing::warn!(
            cluster = key.name, namespace = key.namespace, %error, retry_in = ?delay,
            "failed to reconcile KafkaTopics; will retry"
        );
    }

    let report = reconcile::report_failure(input, error, failing_for, state, progress, context);
    if !matches!(tokio::time::timeout(REPORT_DEADLINE, report).await, Ok(Ok(()))) {
        tracing::warn!(
            cluster = key.name,
            "failed to report a reconciliation error in KafkaTopic status, which may be out of date until \
             the next reconciliation"
        );
    }

    delay.min(REFUSED_FOR)
}
