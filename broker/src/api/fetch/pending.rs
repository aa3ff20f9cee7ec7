//! A fetch between its arrival and its response, in steps that neither wait nor read a clock. The handler and
//! the simulations drive the same steps.

use std::sync::Arc;
use std::time::Instant;

use ottla_wire::ErrorCode;
use ottla_wire::messages::fetch_response::PartitionData;

use super::reading::{FetchLimits, FetchResult};
use super::replica;
use crate::fetch_session::{
    FetchSessionCache, FetchSessionContext, FetchTarget, PartitionFetchParams, PartitionKey, has_records,
};
use crate::partition::{BrokerContext, Partition, Waiter, WakeupCount};

#[doc(alias = "DelayedFetch")]
pub(crate) struct PendingFetch {
    pub(crate) limits: FetchLimits,
    pub(crate) session: FetchSessionContext,
    /// The partitions to read: all of a full fetch, or those of the fetch session that are not idle (caught
    /// up and unchanged).
    pub(crate) targets: Vec<FetchTarget>,
    /// The session's count of change notifications (wakeups) before `targets` was computed. `None` unless the
    /// session tracks changes for this request.
    wakeups_before_read: Option<WakeupCount>,
    refetched_partitions: Vec<(PartitionKey, Arc<Partition>)>,
}

impl PendingFetch {
    /// Continues from [`FetchSessionCache::begin`]: finds the partitions to read, and records a follower's
    /// progress.
    pub(crate) fn new(
        (session, fetch_params): (FetchSessionContext, Vec<PartitionFetchParams>),
        limits: FetchLimits,
        acl_version: usize,
        context: &BrokerContext,
        mut resolve_partition: impl FnMut(&PartitionKey) -> Result<Arc<Partition>, ErrorCode>,
    ) -> Self {
        let target =
            |params: PartitionFetchParams| FetchTarget { partition: resolve_partition(&params.key), params };
        let targets = fetch_params.into_iter().map(target).collect();
        let mut fetch =
            Self { limits, session, targets, wakeups_before_read: None, refetched_partitions: Vec::new() };

        if let FetchSessionContext::Incremental(session) = &fetch.session {
            session.set_reader(fetch.limits.reader(acl_version), context);
            fetch.refresh(resolve_partition);
        }
        if let Some(replica) = fetch.limits.replica {
            fetch.session = fetch.session.for_follower();
            fetch.refetched_partitions = replica::record_progress(&fetch.targets, replica, context.now());
        }

        fetch
    }

    /// Updates `targets`. Call this before each read but the first.
    pub(crate) fn refresh(
        &mut self,
        mut resolve_partition: impl FnMut(&PartitionKey) -> Result<Arc<Partition>, ErrorCode>,
    ) {
        if let FetchSessionContext::Incremental(session) = &self.session
            && let Some((wakeup_count, targets)) =
                session.targets(self.limits.isolation, &mut resolve_partition)
        {
            (self.wakeups_before_read, self.targets) = (Some(wakeup_count), targets);
        } else {
            self.wakeups_before_read = None;
            self.targets
                .iter_mut()
                .for_each(|target| target.partition = resolve_partition(&target.params.key));
        }
    }

    /// Replaces [`Self::refresh`] for a consumer's full fetch. Returns the positions and targets of the
    /// partitions in `result` that must be read again. The other partitions are still empty and unchanged.
    pub(super) fn stale_targets(
        &self,
        result: &FetchResult,
        mut resolve_partition: impl FnMut(&PartitionKey) -> Result<Arc<Partition>, ErrorCode>,
    ) -> Option<(Vec<usize>, Vec<FetchTarget>)> {
        let entries = self.targets.iter().zip(&result.responses).zip(&result.wakeups).enumerate();
        let stale = entries.filter_map(
            |(index, ((FetchTarget { params, partition }, (_, data)), wakeups_before))| {
                // These offsets can change without a wakeup.
                let is_unchanged = |partition: &Arc<Partition>| {
                    (partition.high_watermark().0, partition.log_start_offset().0)
                        == (data.high_watermark, data.log_start_offset)
                        && Some(partition.wakeup_count(self.limits.isolation)) == *wakeups_before
                };
                let is_current = is_caught_up(params, data) && partition.as_ref().is_ok_and(is_unchanged);
                (!is_current).then(|| {
                    (index, FetchTarget { params: params.clone(), partition: resolve_partition(&params.key) })
                })
            },
        );

        let is_full = !matches!(self.session, FetchSessionContext::Incremental(_));
        (is_full && self.limits.replica.is_none()).then(|| stale.unzip())
    }

    /// Replaces the stale partitions of `result` with those of `newer`.
    pub(super) fn merge(
        &mut self,
        result: &mut FetchResult,
        (positions, targets): (Vec<usize>, Vec<FetchTarget>),
        newer: FetchResult,
    ) {
        (result.bytes, result.respond_immediately, result.remote_bytes) =
            (newer.bytes, newer.respond_immediately, newer.remote_bytes);
        replace_at(&mut self.targets, &positions, targets);
        replace_at(&mut result.responses, &positions, newer.responses);
        replace_at(&mut result.wakeups, &positions, newer.wakeups);
    }

    /// Whether to respond with `result` before the deadline.
    pub(crate) fn is_complete(&self, result: &FetchResult) -> bool {
        result.should_respond(&self.limits)
            || (self.wakeups_before_read.is_none() && self.targets.is_empty())
            || self
                .limits
                .replica
                .is_some_and(|follower| replica::needs_high_watermark(&self.targets, result, follower))
    }

    /// Returns a waiter for the bytes that `result` still needs to reach `min_bytes`, and whether no data has
    /// arrived since the read.
    pub(crate) fn watch(&self, result: &FetchResult) -> (Arc<Waiter>, bool) {
        let waiter = Arc::new(Waiter::new(self.limits.min_bytes.saturating_sub(result.bytes)));
        let mut is_current = true;
        if let (FetchSessionContext::Incremental(session), Some(wakeup_count)) =
            (&self.session, self.wakeups_before_read)
        {
            is_current = session.feed.watch(Arc::downgrade(&waiter), wakeup_count);
        } else {
            for (target, wakeup_count) in self.targets.iter().zip(&result.wakeups) {
                if let (Ok(partition), Some(wakeup_count)) = (&target.partition, wakeup_count) {
                    is_current &=
                        partition.watch(Arc::downgrade(&waiter), self.limits.isolation, *wakeup_count);
                }
            }
        }

        (waiter, is_current)
    }

    /// Returns the session ID and the partitions of the response. `result` must match the current `targets`.
    pub(crate) fn finish(
        self,
        sessions: &FetchSessionCache,
        result: FetchResult,
        context: &BrokerContext,
        now: Instant,
    ) -> (i32, Vec<(PartitionKey, PartitionData)>) {
        if let Some(replica) = self.limits.replica {
            replica::record_resent(&self.refetched_partitions, &result, replica);
            replica::record_high_watermarks(&self.targets, &result, replica);
        }

        if let FetchSessionContext::Incremental(session) = &self.session {
            let entries = self.targets.iter().zip(&result.responses);
            let at = context.now();
            let caught_up = entries
                .filter(|(target, (_, data))| is_caught_up(&target.params, data))
                .map(|(target, _)| target);
            session.set_idle(caught_up, |target, last_fetch| {
                match (self.limits.replica, &target.partition) {
                    (Some(replica), Ok(partition)) => {
                        partition.try_idle_follower(&replica.fetch(&target.params, at), last_fetch)
                    }
                    _ => true,
                }
            });
        }

        let fetch_params = match self.session {
            FetchSessionContext::Full { .. } => {
                self.targets.into_iter().map(|target| target.params).collect()
            }
            _ => Vec::new(),
        };
        sessions.finish(self.session, self.limits.uses_topic_ids, fetch_params, result.responses, now)
    }
}

/// Whether the client is at the high watermark and has nothing to do for this partition.
fn is_caught_up(params: &PartitionFetchParams, data: &PartitionData) -> bool {
    data.error_code == 0
        && data.high_watermark == params.offset
        && !has_records(data)
        && data.diverging_epoch.end_offset < 0
        && data.preferred_read_replica < 0
}

fn replace_at<T>(rows: &mut [T], positions: &[usize], values: Vec<T>) {
    for (position, value) in positions.iter().zip(values) {
        if let Some(row) = rows.get_mut(*position) {
            *row = value;
        }
    }
}
