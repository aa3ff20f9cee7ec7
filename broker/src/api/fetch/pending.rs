//! A fetch between its arrival and its response, in steps that neither wait nor read a clock. The handler and
//! the simulations drive the same steps.

use std::sync::Arc;
use std::time::Instant;

use ottla_wire::ErrorCode;
use ottla_wire::messages::fetch_response::PartitionData;

use super::reading::{Limits, Reading};
use super::replica;
use crate::fetch_session::{Context, FetchTarget, PartitionKey, Sessions, Wanted, has_records};
use crate::partition::{BrokerContext, Partition, Waiter, WakeupCount};

#[doc(alias = "DelayedFetch")]
pub(crate) struct PendingFetch {
    pub(crate) limits: Limits,
    pub(crate) session: Context,
    /// The partitions to read: all of a full request, or the active ones of the session.
    pub(crate) targets: Vec<FetchTarget>,
    /// The session's wakeups before `targets` was computed. `None` unless the session tracks changes for this
    /// request.
    since: Option<WakeupCount>,
    asked_again: Vec<(PartitionKey, Arc<Partition>)>,
}

impl PendingFetch {
    /// Continues from [`Sessions::begin`]: finds the partitions to read, and records a follower's progress.
    pub(crate) fn new(
        (session, wanted): (Context, Vec<Wanted>),
        limits: Limits,
        acl_version: usize,
        context: &BrokerContext,
        mut find: impl FnMut(&PartitionKey) -> Result<Arc<Partition>, ErrorCode>,
    ) -> Self {
        let target = |wanted: Wanted| FetchTarget { partition: find(&wanted.key), wanted };
        let targets = wanted.into_iter().map(target).collect();
        let mut fetch = Self { limits, session, targets, since: None, asked_again: Vec::new() };

        if let Context::Incremental(session) = &fetch.session {
            session.set_reader(fetch.limits.reader(acl_version), context);
            fetch.refresh(find);
        }
        if let Some(replica) = fetch.limits.replica {
            fetch.session = fetch.session.of_replica();
            fetch.asked_again = replica::note(&fetch.targets, replica, context.now());
        }

        fetch
    }

    /// Updates `targets`. Call this before each read but the first.
    pub(crate) fn refresh(
        &mut self,
        mut find: impl FnMut(&PartitionKey) -> Result<Arc<Partition>, ErrorCode>,
    ) {
        if let Context::Incremental(session) = &self.session
            && let Some((since, targets)) = session.targets(self.limits.isolation, &mut find)
        {
            (self.since, self.targets) = (Some(since), targets);
        } else {
            self.since = None;
            self.targets.iter_mut().for_each(|target| target.partition = find(&target.wanted.key));
        }
    }

    /// For a consumer's full request, in place of [`Self::refresh`]: the targets whose rows of `reading` must
    /// be read again, and their positions. The other rows are empty and still true.
    pub(super) fn outdated(
        &self,
        reading: &Reading,
        mut find: impl FnMut(&PartitionKey) -> Result<Arc<Partition>, ErrorCode>,
    ) -> Option<(Vec<usize>, Vec<FetchTarget>)> {
        let rows = self.targets.iter().zip(&reading.answers).zip(&reading.wakeups).enumerate();
        let outdated = rows.filter_map(|(index, ((FetchTarget { wanted, partition }, (_, data)), since))| {
            // These offsets can change without a wakeup.
            let is_unchanged = |partition: &Arc<Partition>| {
                (partition.high_watermark().0, partition.log_start_offset().0)
                    == (data.high_watermark, data.log_start_offset)
                    && Some(partition.told(self.limits.isolation)) == *since
            };
            let is_current = is_caught_up(wanted, data) && partition.as_ref().is_ok_and(is_unchanged);
            (!is_current)
                .then(|| (index, FetchTarget { wanted: wanted.clone(), partition: find(&wanted.key) }))
        });

        let is_full = !matches!(self.session, Context::Incremental(_));
        (is_full && self.limits.replica.is_none()).then(|| outdated.unzip())
    }

    /// Replaces the [outdated](Self::outdated) rows of `reading` with `newer`.
    pub(super) fn merge(
        &mut self,
        reading: &mut Reading,
        (positions, targets): (Vec<usize>, Vec<FetchTarget>),
        newer: Reading,
    ) {
        (reading.bytes, reading.urgent, reading.remote_bytes) =
            (newer.bytes, newer.urgent, newer.remote_bytes);
        replace_at(&mut self.targets, &positions, targets);
        replace_at(&mut reading.answers, &positions, newer.answers);
        replace_at(&mut reading.wakeups, &positions, newer.wakeups);
    }

    /// Whether to respond with `reading` before the deadline.
    pub(crate) fn is_complete(&self, reading: &Reading) -> bool {
        reading.is_enough(&self.limits)
            || (self.since.is_none() && self.targets.is_empty())
            || self
                .limits
                .replica
                .is_some_and(|follower| replica::needs_high_watermark(&self.targets, reading, follower))
    }

    /// Returns a waiter for the bytes that `reading` lacks, and whether nothing has arrived since that read.
    pub(crate) fn watch(&self, reading: &Reading) -> (Arc<Waiter>, bool) {
        let waiter = Arc::new(Waiter::new(self.limits.min_bytes.saturating_sub(reading.bytes)));
        let mut is_current = true;
        if let (Context::Incremental(session), Some(since)) = (&self.session, self.since) {
            is_current = session.feed.watch(Arc::downgrade(&waiter), since);
        } else {
            for (target, since) in self.targets.iter().zip(&reading.wakeups) {
                if let (Ok(partition), Some(since)) = (&target.partition, since) {
                    is_current &= partition.watch(Arc::downgrade(&waiter), self.limits.isolation, *since);
                }
            }
        }

        (waiter, is_current)
    }

    /// Returns the session ID and the partitions of the response. `reading` must be of the current `targets`.
    pub(crate) fn finish(
        self,
        sessions: &Sessions,
        reading: Reading,
        context: &BrokerContext,
        now: Instant,
    ) -> (i32, Vec<(PartitionKey, PartitionData)>) {
        if let Some(replica) = self.limits.replica {
            replica::note_sent(&self.asked_again, &reading, replica);
            replica::note_high_watermarks(&self.targets, &reading, replica);
        }

        if let Context::Incremental(session) = &self.session {
            let rows = self.targets.iter().zip(&reading.answers);
            let at = context.now();
            let caught_up = rows
                .filter(|(target, (_, data))| is_caught_up(&target.wanted, data))
                .map(|(target, _)| target);
            session.set_idle(caught_up, |target, last_fetch| {
                match (self.limits.replica, &target.partition) {
                    (Some(replica), Ok(partition)) => {
                        partition.try_idle_follower(&replica.fetch(&target.wanted, at), last_fetch)
                    }
                    _ => true,
                }
            });
        }

        let wanted = match self.session {
            Context::Full { .. } => self.targets.into_iter().map(|target| target.wanted).collect(),
            _ => Vec::new(),
        };
        sessions.finish(self.session, self.limits.by_id, wanted, reading.answers, now)
    }
}

/// Whether the client is at the high watermark and has nothing to do for this partition.
fn is_caught_up(wanted: &Wanted, data: &PartitionData) -> bool {
    data.error_code == 0
        && data.high_watermark == wanted.offset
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
