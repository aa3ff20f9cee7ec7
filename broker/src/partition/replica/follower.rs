//! How far a follower is, as its leader knows from its fetches.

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

/// How far a follower is.
#[derive(Debug, Clone, Default)]
pub(super) struct Follower {
    /// `None` until it has fetched from this leader.
    pub(super) end: Option<Offset>,
    pub(super) start: Option<Offset>,
    pub(super) broker_epoch: i64,
    /// The leader's end at its last fetch, and when that was.
    last: Option<(Offset, Millis)>,
    /// When it last had all that the leader had; `None` is never.
    pub(super) caught_up: Option<Millis>,
    pub(super) asks_again: Option<AsksAgain>,
    /// The high watermark in its last response. Tracked only if consumers read from followers.
    pub(super) sent_high_watermark: Option<Offset>,
    /// It has the whole log, and this session skips the partition.
    pub(super) idle_in: Option<LastFetchTime>,
}

/// A follower fetches from the same offset again, although there was something for it the last time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct AsksAgain {
    since: Millis,
    /// How often it was sent records since.
    pub(super) sent: u32,
}

/// A follower that was sent the same records so often, for so many ms, cannot take them.
const SENT_IN_VAIN: (u32, i64) = (2, 1_000);

impl Follower {
    /// A follower in the ISR is not judged by its lag until it has had time to fetch once.
    pub(super) fn new(in_sync: bool, now: Millis) -> Self {
        Self { broker_epoch: NO_BROKER_EPOCH, caught_up: in_sync.then_some(now), ..Self::default() }
    }

    pub(super) fn is_caught_up(&self, leader_end: Offset, now: Millis, max_lag: i64) -> bool {
        self.end == Some(leader_end) || self.last_caught_up().is_some_and(|at| now.since(at) <= max_lag)
    }

    /// Takes in a fetch. A follower that fetches from where the leader's log ends has everything now; one
    /// that fetches from where the log ended at its last fetch had everything then.
    pub(super) fn fetched(&mut self, fetch: &FollowerFetch, leader_end: Offset) {
        self.end_idleness();
        let asks_again =
            self.end == Some(fetch.offset) && self.last.is_some_and(|(end, _)| end > fetch.offset);
        let begun = AsksAgain { since: fetch.at, sent: 0 };
        self.asks_again = asks_again.then(|| self.asks_again.unwrap_or(begun));
        if fetch.offset >= leader_end {
            self.caught_up = self.caught_up.max(Some(fetch.at));
        } else if let Some((end, at)) = self.last
            && fetch.offset >= end
        {
            self.caught_up = self.caught_up.max(Some(at));
        }
        self.end = Some(fetch.offset);
        self.start = Some(fetch.log_start);
        self.broker_epoch = fetch.broker_epoch;
        self.last = Some((leader_end, fetch.at));
    }

    /// As `caught_up`, but including the fetches that skipped the partition.
    pub(super) fn last_caught_up(&self) -> Option<Millis> {
        self.caught_up.max(self.idle_in.as_ref().map(|session| Millis(session.0.load(Ordering::Relaxed))))
    }

    pub(super) fn is_idle_in(&self, session: &LastFetchTime) -> bool {
        self.idle_in.as_ref().is_some_and(|own| Arc::ptr_eq(&own.0, &session.0))
    }

    /// From now on, only fetches that read the partition count.
    pub(super) fn end_idleness(&mut self) {
        (self.caught_up, self.idle_in) = (self.last_caught_up(), None);
    }

    /// The follower left the ISR: nobody waits for it until it has had everything once more. It is remembered
    /// that it cannot take what it is sent: otherwise it would join and leave again and again, and hold up
    /// producers each time.
    pub(super) fn is_left_behind(&mut self) {
        (self.caught_up, self.idle_in) = (None, None);
        if self.asks_again.is_none() {
            self.last = None;
        }
    }

    /// Whether the follower cannot take what it is sent: its disk is full, or it finds the records damaged.
    /// To wait until it has lagged for `replica.lag.time.max.ms` would hold up all producers.
    pub(super) fn is_refusing(&self, now: Millis) -> bool {
        let (sent, ms) = SENT_IN_VAIN;
        self.asks_again.is_some_and(|again| again.sent >= sent && now.since(again.since) >= ms)
    }
}
