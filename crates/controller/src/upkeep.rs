//! The active controller's periodic work: fences brokers whose sessions expired, restores preferred leaders
//! and, if configured, elects unclean leaders for offline partitions.
//!
//! Each of these is a `PeriodicTask`. If one fails to write its records, the others still run, and it is
//! retried.

use std::sync::Arc;
use std::time::Duration;

use ottla_config::Elections;
use ottla_quorum::image::ClusterImage;
use ottla_quorum::{MetadataImage, MetadataRecord};

use crate::brokers::registration;
use crate::brokers::sessions::BrokerSessions;
use crate::metadata::leader_preference::BrokerUptimes;
use crate::metadata::view::MetadataView;
use crate::partitions::elections;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PeriodicTask {
    /// Fence a broker whose session has expired.
    Fence { id: i32, epoch: i64 },
    /// Move leadership back to the preferred replicas.
    Rebalance,
    /// Elect any live replica for partitions without a leader.
    UncleanElection,
}

/// Tracks when each periodic task is next due.
#[derive(Debug)]
pub(crate) struct PeriodicTaskSchedule {
    rebalance_interval_ms: Option<i64>,
    unclean_interval_ms: i64,
    rebalance_at: i64,
    unclean_at: i64,
    /// The brokers as of the last [`Self::limit_leader_skew`].
    cluster: Option<Arc<ClusterImage>>,
}

impl PeriodicTaskSchedule {
    /// Each task first runs after one full interval.
    pub(crate) fn new(elections: &Elections, now: i64) -> Self {
        let millis = |interval: Duration| i64::try_from(interval.as_millis()).unwrap_or(i64::MAX);
        let rebalance_interval_ms = elections.auto_rebalance.then(|| millis(elections.rebalance_interval));
        let unclean_interval_ms = millis(elections.unclean_interval);

        Self {
            rebalance_interval_ms,
            unclean_interval_ms,
            cluster: None,
            rebalance_at: now.saturating_add(rebalance_interval_ms.unwrap_or_default()),
            unclean_at: now.saturating_add(unclean_interval_ms),
        }
    }

    /// When the next task is due.
    pub(crate) fn next_due(&self, brokers: &BrokerSessions) -> i64 {
        let rebalance = self.rebalance_interval_ms.map(|_| self.rebalance_at);
        let due = [brokers.next_check_ms(), rebalance, Some(self.unclean_at)];
        due.into_iter().flatten().min().unwrap_or(i64::MAX)
    }

    /// Limits leader skew. If a broker fails just after another has recovered, elections skip the recovered
    /// broker, and a single broker may end up leading all partitions. In that case, schedules a preferred
    /// leader rebalance for when clients have reconnected to the recovered broker.
    pub(crate) fn limit_leader_skew(&mut self, image: &MetadataImage, uptimes: &BrokerUptimes, now: i64) {
        if self.cluster.as_ref().is_some_and(|seen| Arc::ptr_eq(seen, &image.cluster)) {
            return;
        }

        let is_inactive = |id: i32| image.active_broker(id).is_none();
        let has_lost_broker = match self.cluster.replace(Arc::clone(&image.cluster)) {
            Some(before) => {
                before.brokers.values().any(|broker| broker.is_active() && is_inactive(broker.id))
            }
            None => image.cluster.brokers.values().any(|broker| !broker.is_active()),
        };

        let active = image.cluster.brokers.values().filter(|broker| broker.is_active());
        let waits = active.map(|broker| uptimes.reconnect_remaining_ms(broker.id)).filter(|wait| *wait > 0);
        if let Some(wait) = waits.min().filter(|_| has_lost_broker) {
            self.rebalance_at = self.rebalance_at.min(now.saturating_add(wait));
        }
    }

    /// Returns the tasks that are due. Process pending heartbeats before calling this.
    pub(crate) fn due_tasks(&mut self, brokers: &mut BrokerSessions, now: i64) -> Vec<PeriodicTask> {
        let mut tasks: Vec<PeriodicTask> =
            brokers.expired(now).into_iter().map(|(id, epoch)| PeriodicTask::Fence { id, epoch }).collect();

        if let Some(interval) = self.rebalance_interval_ms.filter(|_| now >= self.rebalance_at) {
            self.rebalance_at = now.saturating_add(interval);
            tasks.push(PeriodicTask::Rebalance);
        }
        if now >= self.unclean_at {
            self.unclean_at = now.saturating_add(self.unclean_interval_ms);
            tasks.push(PeriodicTask::UncleanElection);
        }

        tasks
    }

    /// Called once a task's records are written. If work remains, the task is rescheduled before its usual
    /// interval.
    pub(crate) fn complete(
        &mut self,
        task: PeriodicTask,
        records: usize,
        view: &MetadataView<'_>,
        brokers: &mut BrokerSessions,
        now: i64,
    ) {
        let hit_limit = records >= elections::MAX_PERIODIC_ELECTIONS;
        match task {
            PeriodicTask::Fence { id, epoch } => {
                if records > 0 {
                    tracing::warn!(
                        broker = id,
                        epoch,
                        "fenced broker: its heartbeat session expired; \
                         it leads no partitions until it sends heartbeats again"
                    );
                }
                brokers.end_session(id);
            }
            PeriodicTask::Rebalance if hit_limit => self.rebalance_at = now,
            PeriodicTask::Rebalance => {
                if let Some(wait) = elections::next_rebalance_delay_ms(view) {
                    self.rebalance_at = self.rebalance_at.min(now.saturating_add(wait));
                }
            }
            PeriodicTask::UncleanElection if hit_limit => self.unclean_at = now,
            PeriodicTask::UncleanElection => {}
        }
    }
}

impl PeriodicTask {
    /// The records to write.
    pub(crate) fn records(self, view: &MetadataView<'_>) -> Vec<MetadataRecord> {
        match self {
            // Skip a broker that has since registered again or been unregistered.
            Self::Fence { id, epoch } => registration::fence_broker(view, id, epoch)
                .map_or_else(|_| Vec::new(), |fenced| fenced.records),
            Self::Rebalance => elections::rebalance(view),
            Self::UncleanElection => elections::elect_unclean_leaders(view),
        }
    }
}
