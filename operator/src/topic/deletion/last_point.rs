//! Gets a topic's last records into the backup before it is deleted, so that an undelete has them all.

use crate::topic::reconcile::TopicReconciler;
use ottla_api::KafkaCluster;
use ottla_config::JavaRegex;
use ottla_log::TimestampMs;
use std::{collections::BTreeSet, time::Duration};

/// After this time without a restore point, the user decides.
const PATIENCE: Duration = Duration::from_secs(60);
/// Other topics wait during an attempt.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(5);

/// The deletions that wait for a restore point.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct LastPoint {
    /// When the first of them failed to get one.
    failing_since: Option<Duration>,
    /// The complete points that were seen since then.
    seen: BTreeSet<TimestampMs>,
    /// The topics that await a confirmation for that reason.
    pub given_up: BTreeSet<String>,
}

/// What to do with the backed-up topics whose deletion the user has not confirmed.
#[derive(Debug, PartialEq, Eq)]
pub enum Verdict {
    Delete,
    Wait,
    AskUser,
}

impl LastPoint {
    /// Asks for a restore point.
    pub async fn take(&mut self, reconciler: &TopicReconciler<'_>) -> Verdict {
        let now = reconciler.input.now;
        let request = async {
            let coordinator = reconciler.context.backup_coordinator(&reconciler.input.key)?;
            // Points may take longer than an attempt. The second new one has begun after the first attempt.
            self.seen.extend(coordinator.backup_status().await?.newest_point);
            (self.seen.len() > 2 || coordinator.create_restore_point().await.is_ok()).then_some(())
        };

        let verdict = match tokio::time::timeout(ATTEMPT_TIMEOUT, request).await {
            Ok(Some(())) => Verdict::Delete,
            _ if now.saturating_sub(*self.failing_since.get_or_insert(now)) < PATIENCE => {
                return Verdict::Wait;
            }
            _ => Verdict::AskUser,
        };
        self.stop_waiting();
        verdict
    }

    pub fn stop_waiting(&mut self) {
        self.failing_since = None;
        self.seen.clear();
    }
}

/// Those of the `topics` that the cluster backs up.
pub fn backed_up<'a>(cluster: &KafkaCluster, topics: impl Iterator<Item = &'a str>) -> BTreeSet<&'a str> {
    let is_applied = cluster.status.as_ref().is_some_and(|status| status.backup.is_some());
    let Some(backup) = cluster.spec.backup.as_ref().filter(|_| is_applied) else { return BTreeSet::new() };

    let excluded =
        Vec::from_iter(backup.exclude_topics.iter().filter_map(|pattern| JavaRegex::new(pattern).ok()));
    topics.filter(|topic| !excluded.iter().any(|pattern| pattern.is_match(topic))).collect()
}
