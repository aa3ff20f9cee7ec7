//! The leader's view of a follower's replication progress, derived from its fetches.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use ottla_common::clock::Millis;
use ottla_log::Offset;

use super::replicas::{FollowerFetch, NO_BROKER_EPOCH};

/// When a fetch session's latest request arrived. It counts as a fetch of every idle partition.
#[derive(Debug, Clone, Default)]
pub struct LastFetchTime(Arc<AtomicI64>);

impl LastFetchTime {
    /// Records a request.
    pub fn set(&self, now: Millis) {
        self.0.store(now.0, Ordering::Relaxed);
    }
}

#[derive(Debug, Clone, Default)]
pub(super) struct FollowerProgress {
    /// `None` until it has fetched from this leader.
    pub(super) end: Option<Offset>,
    pub(super) start: Option<Offset>,
    pub(super) broker_epoch: i64,
    /// The leader's log end offset and the time at the follower's last fetch.
    last_fetch: Option<(Offset, Millis)>,
    /// When it was last fully caught up, or `None` if it never was.
    pub(super) caught_up_at: Option<Millis>,
    pub(super) repeated_fetch: Option<RepeatedFetch>,
    /// The high watermark in its last response. Tracked only if consumers read from followers.
    pub(super) sent_high_watermark: Option<Offset>,
    /// The fetch session that skips this partition because the follower has the whole log.
    pub(super) idle_session: Option<LastFetchTime>,
}

/// A follower keeps fetching from the same offset, although records were available at its previous fetch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct RepeatedFetch {
    since: Millis,
    /// Number of times that the records were resent.
    pub(super) resends: u32,
}

/// The number of resends and the milliseconds after which a follower is considered unable to append.
const STUCK_THRESHOLD: (u32, i64) = (2, 1_000);

impl FollowerProgress {
    /// A follower in the ISR starts as caught up, so that it has time for its first fetch.
    pub(super) fn new(in_sync: bool, now: Millis) -> Self {
        Self { broker_epoch: NO_BROKER_EPOCH, caught_up_at: in_sync.then_some(now), ..Self::default() }
    }

    pub(super) fn is_caught_up(&self, leader_end: Offset, now: Millis, max_lag: i64) -> bool {
        self.end == Some(leader_end) || self.last_caught_up().is_some_and(|at| now.since(at) <= max_lag)
    }

    /// Records a fetch. A follower that fetches from the leader's log end is caught up now. One that fetches
    /// from the log end as of its previous fetch was caught up at that time.
    pub(super) fn record_fetch(&mut self, fetch: &FollowerFetch, leader_end: Offset) {
        self.mark_active();

        let is_repeated =
            self.end == Some(fetch.offset) && self.last_fetch.is_some_and(|(end, _)| end > fetch.offset);
        let first_repeat = RepeatedFetch { since: fetch.at, resends: 0 };
        self.repeated_fetch = is_repeated.then(|| self.repeated_fetch.unwrap_or(first_repeat));

        if fetch.offset >= leader_end {
            self.caught_up_at = self.caught_up_at.max(Some(fetch.at));
        } else if let Some((end, at)) = self.last_fetch
            && fetch.offset >= end
        {
            self.caught_up_at = self.caught_up_at.max(Some(at));
        }

        self.end = Some(fetch.offset);
        self.start = Some(fetch.log_start);
        self.broker_epoch = fetch.broker_epoch;
        self.last_fetch = Some((leader_end, fetch.at));
    }

    /// Like `caught_up_at`, but including the fetches that skipped the partition.
    pub(super) fn last_caught_up(&self) -> Option<Millis> {
        self.caught_up_at
            .max(self.idle_session.as_ref().map(|session| Millis(session.0.load(Ordering::Relaxed))))
    }

    pub(super) fn is_idle_in(&self, session: &LastFetchTime) -> bool {
        self.idle_session.as_ref().is_some_and(|idle_session| Arc::ptr_eq(&idle_session.0, &session.0))
    }

    /// From now on, only fetches that read the partition count.
    pub(super) fn mark_active(&mut self) {
        (self.caught_up_at, self.idle_session) = (self.last_caught_up(), None);
    }

    /// Resets a follower that left the ISR, so that the high watermark ignores it until it catches up again.
    /// A repeated fetch is remembered. Otherwise a stuck follower would flap in and out of the ISR and delay
    /// producers each time.
    pub(super) fn mark_out_of_sync(&mut self) {
        (self.caught_up_at, self.idle_session) = (None, None);
        if self.repeated_fetch.is_none() {
            self.last_fetch = None;
        }
    }

    /// Whether the follower fails to append the records it receives, because its disk is full or it finds
    /// them corrupt. Waiting for `replica.lag.time.max.ms` instead would block all producers.
    pub(super) fn is_stuck(&self, now: Millis) -> bool {
        let (min_resends, min_duration_ms) = STUCK_THRESHOLD;
        self.repeated_fetch.is_some_and(|repeated| {
            repeated.resends >= min_resends && now.since(repeated.since) >= min_duration_ms
        })
    }
}
