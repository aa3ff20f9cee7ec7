//! Runs one reconciliation of a cluster's topics with a deadline, and handles its failure.

use super::{
    due::REJECTION_BACKOFF,
    reconcile::{self, TopicInput, TopicProgress, TopicReconcileError, TopicState},
};
use crate::{
    context::{BackoffKey, BackoffKind, Context, RECONCILE_DEADLINE},
    triggers::ClusterKey,
    write::REPORT_AFTER,
};
use std::{sync::Arc, time::Duration};
use tokio::time::Instant;

/// Deadline for reporting an error in the status of topics.
pub const REPORT_DEADLINE: Duration = Duration::from_secs(5);

/// The result of a reconciliation, which is returned to the controller.
pub struct TopicReconcileResult {
    /// The cluster.
    pub key: ClusterKey,
    /// The state for the next reconciliation. `None` if this one was skipped.
    pub state: Option<TopicState>,
    /// The number of topics in the input. More may have been created since.
    pub topic_count: usize,
    /// The statuses written, and the work that remains.
    pub progress: TopicProgress,
    /// Delay until the next reconciliation, even if no event triggers one.
    pub requeue_after: Option<Duration>,
}

/// Reconciles a cluster's topics, unless this instance is not the leader.
pub async fn run_reconcile(
    input: TopicInput,
    mut state: TopicState,
    context: Arc<Context>,
) -> TopicReconcileResult {
    let key = input.key.clone();
    let topic_count = input.topics.len();
    // An estimate from the statuses, until the topics are compared with the metadata.
    let pending = input.topics.iter().filter(|topic| !topic.is_applied()).count();
    let mut progress = TopicProgress { pending, ..TopicProgress::default() };
    if context.writer.is_leading().is_err() {
        return TopicReconcileResult { key, state: None, topic_count, progress, requeue_after: None };
    }

    let start = Instant::now();
    let reconciliation = reconcile::reconcile_topics(&input, &mut state, &mut progress, &context);
    let result = tokio::time::timeout(RECONCILE_DEADLINE, reconciliation)
        .await
        .unwrap_or(Err(TopicReconcileError::Deadline));

    let backoff_key = BackoffKey::new(BackoffKind::Topic, &key);
    let (label, requeue_after) = match &result {
        Ok(()) => {
            context.backoff.succeeded(&backoff_key);
            ("ok", progress.requeue_after)
        }
        Err(error) => {
            let delay =
                handle_failure(&input, error, &backoff_key, &mut state, &mut progress, &context).await;
            ("failed", Some(delay))
        }
    };

    context.metrics.reconciled("KafkaTopic", label, start.elapsed());
    TopicReconcileResult { key, state: Some(state), topic_count, progress, requeue_after }
}

/// Logs the error, and reports it in the statuses if it persists. Returns the retry delay.
async fn handle_failure(
    input: &TopicInput,
    error: &TopicReconcileError,
    backoff_key: &BackoffKey,
    state: &mut TopicState,
    progress: &mut TopicProgress,
    context: &Context,
) -> Duration {
    let failing_for = context.backoff.failing_for(backoff_key);
    let delay = context.backoff.failed(backoff_key);
    let key = &input.key;

    // Missing metadata is normal right after the operator starts.
    if !matches!(error, TopicReconcileError::MetadataUnavailable) || failing_for >= REPORT_AFTER {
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

    delay.min(REJECTION_BACKOFF)
}
