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
use crate::brokers::sessions::Brokers;
use crate::metadata::leader_preference::ServingTimes;
use crate::metadata::view::View;
use crate::partitions::elections;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Duty {
    /// Fence a broker whose session has expired.
    Fence { id: i32, epoch: i64 },
    /// Move leadership back to the preferred replicas.
    Rebalance,
    /// Elect any live replica for partitions without a leader.
    ElectUncleanly,
}

/// Tracks when each periodic task is next due.
#[derive(Debug)]
pub(crate) struct Upkeep {
    rebalance_every_ms: Option<i64>,
    unclean_every_ms: i64,
    rebalance_at: i64,
    unclean_at: i64,
    /// The brokers as of the last [`Self::limit_skew`].
    cluster: Option<Arc<ClusterImage>>,
}

impl Upkeep {
    /// Each task first runs after one full interval.
    pub(crate) fn new(elections: &Elections, now: i64) -> Self {
        let millis = |interval: Duration| i64::try_from(interval.as_millis()).unwrap_or(i64::MAX);
        let rebalance_interval_ms = elections.auto_rebalance.then(|| millis(elections.rebalance_interval));
        let unclean_interval_ms = millis(elections.unclean_interval);

        Self {
            rebalance_every_ms: rebalance_interval_ms,
            unclean_every_ms: unclean_interval_ms,
            cluster: None,
            rebalance_at: now.saturating_add(rebalance_interval_ms.unwrap_or_default()),
            unclean_at: now.saturating_add(unclean_interval_ms),
        }
    }

    /// When the next task is due.
    pub(crate) fn next_due(&self, brokers: &Brokers) -> i64 {
        let rebalance = self.rebalance_every_ms.map(|_| self.rebalance_at);
        let due = [brokers.next_look(), rebalance, Some(self.unclean_at)];
        due.into_iter().flatten().min().unwrap_or(i64::MAX)
    }

    /// If a broker fails just after another has recovered, elections skip the recovered one, and a single
    /// broker may end up leading everything. This schedules a rebalance for as soon as clients have
    /// reconnected to the recovered broker.
    pub(crate) fn limit_skew(&mut self, image: &MetadataImage, uptimes: &ServingTimes, now: i64) {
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
        let waits = active.map(|broker| uptimes.until_found(broker.id)).filter(|wait| *wait > 0);
        if let Some(wait) = waits.min().filter(|_| has_lost_broker) {
            self.rebalance_at = self.rebalance_at.min(now.saturating_add(wait));
        }
    }

    /// Returns the tasks that are due. Process pending heartbeats before calling this.
    pub(crate) fn due(&mut self, brokers: &mut Brokers, now: i64) -> Vec<Duty> {
        let mut tasks: Vec<Duty> =
            brokers.expired(now).into_iter().map(|(id, epoch)| Duty::Fence { id, epoch }).collect();

        if let Some(interval) = self.rebalance_every_ms.filter(|_| now >= self.rebalance_at) {
            self.rebalance_at = now.saturating_add(interval);
            tasks.push(Duty::Rebalance);
        }
        if now >= self.unclean_at {
            self.unclean_at = now.saturating_add(self.unclean_every_ms);
            tasks.push(Duty::ElectUncleanly);
        }

        tasks
    }

    /// Called once a task's records are written. If work remains, the task is rescheduled before its usual
    /// interval.
    pub(crate) fn done(
        &mut self,
        task: Duty,
        records: usize,
        view: &View<'_>,
        brokers: &mut Brokers,
        now: i64,
    ) {
        let hit_limit = records >= elections::MAX_AT_ONCE;
        match task {
            Duty::Fence { id, epoch } => {
                if records > 0 {
                    tracing::warn!(
                        broker = id,
                        epoch,
                        "fenced broker: its heartbeat session expired; \
                         it leads no partitions until it sends heartbeats again"
                    );
                }
                brokers.end(id);
            }
            Duty::Rebalance if hit_limit => self.rebalance_at = now,
            Duty::Rebalance => {
                if let Some(wait) = elections::until_balanced(view) {
                    self.rebalance_at = self.rebalance_at.min(now.saturating_add(wait));
                }
            }
            Duty::ElectUncleanly if hit_limit => self.unclean_at = now,
            Duty::ElectUncleanly => {}
        }
    }
}

impl Duty {
    /// The records to write.
    pub(crate) fn records(self, view: &View<'_>) -> Vec<MetadataRecord> {
        match self {
            // Skip a broker that has since registered again or been unregistered.
            Self::Fence { id, epoch } => registration::fence_broker(view, id, epoch)
                .map_or_else(|_| Vec::new(), |fenced| fenced.records),
            Self::Rebalance => elections::rebalance(view),
            Self::ElectUncleanly => elections::elect_uncleanly(view),
        }
    }
}
