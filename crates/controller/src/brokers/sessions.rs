//! Broker sessions and controlled shutdowns, as the active controller tracks them from heartbeats. This state
//! is not persisted, so each new active controller starts with none.
//!
//! A broker is fenced after `broker.session.timeout.ms` without a heartbeat. It is fenced sooner if it misses
//! several of its usual heartbeat intervals (`docs/dev/decisions/0008`). Early fencing applies only while
//! most brokers send heartbeats: if all stop at once, the fault is probably the controller's.
//!
//! All times are in milliseconds on the controller's clock. A heartbeat counts from its arrival, before it is
//! queued. Time during which the controller stalled does not count, and neither does time during which the
//! response to a broker's heartbeat waits for a commit.

use std::collections::{BTreeMap, VecDeque};

use ottla_config::Config;
use ottla_quorum::MetadataImage;

use super::static_min_isr;

/// The number of heartbeat intervals needed to estimate a broker's usual interval.
const INTERVAL_SAMPLES: usize = 4;
/// Shorter intervals are left out of the estimate.
const MIN_SAMPLED_INTERVAL_MS: i64 = 200;
/// A heartbeat is overdue after this multiple of the longest recent interval.
const OVERDUE_FACTOR: i64 = 4;
/// The lower bound of the early fencing timeout.
const MIN_EARLY_TIMEOUT_MS: i64 = 2500;
/// The longest time between expiry checks. A much later check means that the controller stalled.
const CHECK_INTERVAL_MS: i64 = 250;

#[derive(Clone, Debug)]
pub(crate) struct BrokerSessions {
    session_timeout_ms: i64,
    sessions: BTreeMap<i32, Session>,
    last_check_ms: Option<i64>,
}

#[derive(Clone, Debug)]
struct Session {
    epoch: i64,
    last_contact_ms: i64,
    /// The log end offset that must be committed before the last heartbeat gets its response.
    awaits_commit: Option<i64>,
    /// The last time at which a heartbeat response was waiting for a commit.
    last_commit_wait_ms: i64,
    /// Whether the broker has contacted this controller. False for a session created on failover.
    has_contact: bool,
    /// Whether the broker fetches metadata from this controller, even if it has sent no heartbeat.
    is_fetching: bool,
    /// The most recent intervals between contacts.
    intervals: VecDeque<i64>,
    /// The broker's latest metadata offset, or -1 if it has not reported one.
    metadata_offset: i64,
    /// The offset of the registration record, if this controller wrote it.
    registration_offset: Option<i64>,
    /// During a controlled shutdown, the offset of the last record that moved leadership off the broker.
    shutdown_offset: Option<i64>,
    /// When the broker first requested a shutdown.
    shutdown_requested_ms: Option<i64>,
    /// The `min.insync.replicas` in the broker's file.
    static_min_isr: i32,
}

impl Session {
    fn new(epoch: i64, now: i64) -> Self {
        Self {
            epoch,
            last_contact_ms: now,
            awaits_commit: None,
            last_commit_wait_ms: now,
            has_contact: false,
            is_fetching: false,
            intervals: VecDeque::new(),
            metadata_offset: -1,
            registration_offset: None,
            shutdown_offset: None,
            shutdown_requested_ms: None,
            static_min_isr: static_min_isr::DEFAULT,
        }
    }

    /// Ignores short intervals: a broker that is waiting for something sends heartbeats faster than usual.
    fn record_interval(&mut self, interval: i64) {
        if interval < MIN_SAMPLED_INTERVAL_MS {
            return;
        }

        self.intervals.push_back(interval);
        if self.intervals.len() > INTERVAL_SAMPLES {
            self.intervals.pop_front();
        }
    }

    /// Whether the early fencing timeout has passed.
    fn is_overdue(&self, now: i64) -> bool {
        self.early_timeout_ms().is_some_and(|timeout| self.silence_ms(now) > timeout)
    }

    /// Uses half the timeout, so that when several brokers fall silent together, none of them still counts as
    /// responsive by the time the first is overdue.
    fn has_recent_contact(&self, now: i64) -> bool {
        self.early_timeout_ms().is_none_or(|timeout| self.silence_ms(now) <= timeout / 2)
    }

    fn silence_ms(&self, now: i64) -> i64 {
        now.saturating_sub(self.last_contact_ms.max(self.last_commit_wait_ms))
    }

    /// The early fencing timeout, or `None` until there are enough samples. A broker that has not even
    /// fetched from a new active controller counts as silent since the failover.
    fn early_timeout_ms(&self) -> Option<i64> {
        if !self.has_contact && !self.is_fetching {
            return Some(MIN_EARLY_TIMEOUT_MS);
        }

        let has_enough_samples = self.intervals.len() == INTERVAL_SAMPLES;
        let max_interval = self.intervals.iter().max().copied().filter(|_| has_enough_samples)?;
        Some(max_interval.saturating_mul(OVERDUE_FACTOR).max(MIN_EARLY_TIMEOUT_MS))
    }
}

impl BrokerSessions {
    pub(crate) fn new(session_timeout_ms: i64) -> Self {
        Self { session_timeout_ms, sessions: BTreeMap::new(), last_check_ms: None }
    }

    /// Starts a fresh session for every unfenced broker when this controller becomes active.
    pub(crate) fn activate(&mut self, image: &MetadataImage, now: i64) {
        let unfenced = image.cluster.brokers.values().filter(|broker| !broker.fenced);
        self.sessions = unfenced.map(|broker| (broker.id, Session::new(broker.epoch, now))).collect();
        self.last_check_ms = Some(now);
    }

    /// Records the arrival of a request with this broker ID and epoch. The sender has not been verified yet.
    pub(crate) fn record_contact(&mut self, id: i32, epoch: i64, now: i64) {
        if let Some(session) = self.sessions.get_mut(&id).filter(|session| session.epoch == epoch) {
            if session.has_contact {
                session.record_interval(now.saturating_sub(session.last_contact_ms));
            }
            session.has_contact = true;
            session.last_contact_ms = session.last_contact_ms.max(now);
        }
    }

    /// Whether the broker contacted this controller at or after `since`.
    pub(crate) fn had_contact_since(&self, id: i32, epoch: i64, since: i64) -> bool {
        self.sessions.get(&id).is_some_and(|session| {
            session.epoch == epoch && session.has_contact && session.last_contact_ms >= since
        })
    }

    /// Records that the node fetches metadata from this controller, which proves that its process is running.
    pub(crate) fn record_fetch(&mut self, id: i32) {
        if let Some(session) = self.sessions.get_mut(&id) {
            session.is_fetching = true;
        }
    }

    /// Records the broker's registration, which is at `offset` in the metadata log.
    pub(crate) fn register(&mut self, id: i32, epoch: i64, offset: i64, now: i64) {
        self.session(id, epoch, now).registration_offset = Some(offset);
        self.record_contact(id, epoch, now);
    }

    /// Records a heartbeat. `offset` is the broker's current metadata offset.
    pub(crate) fn heartbeat(&mut self, id: i32, epoch: i64, offset: i64, now: i64) {
        self.session(id, epoch, now).metadata_offset = offset;
        self.record_contact(id, epoch, now);
    }

    /// Records the `min.insync.replicas` in the file of a broker that has just sent a heartbeat.
    pub(crate) fn record_static_min_isr(&mut self, id: i32, value: i32) {
        self.sessions.entry(id).and_modify(|session| session.static_min_isr = value);
    }

    /// The highest `min.insync.replicas` in a running broker's file or in this controller's `config`.
    pub(crate) fn highest_static_min_isr(&self, config: &Config) -> i32 {
        let reported = self.sessions.values().map(|session| session.static_min_isr);
        reported.fold(static_min_isr::of(config), i32::max)
    }

    /// Pauses the broker's timeout until `end` is committed. Until then it gets no response, and so sends no
    /// further heartbeat.
    pub(crate) fn await_commit(&mut self, id: i32, end: i64) {
        self.sessions.entry(id).and_modify(|session| session.awaits_commit = Some(end));
    }

    /// Resumes the timeouts whose awaited offset is now committed. Call this before [`Self::expired`].
    pub(crate) fn update_high_watermark(&mut self, high_watermark: i64, now: i64) {
        for session in self.sessions.values_mut().filter(|session| session.awaits_commit.is_some()) {
            session.last_commit_wait_ms = now;
            session.awaits_commit.take_if(|end| *end <= high_watermark);
        }
    }

    /// Whether the broker has contacted this controller within the session timeout.
    pub(crate) fn is_live(&self, id: i32, epoch: i64, now: i64) -> bool {
        self.sessions.get(&id).is_some_and(|session| {
            session.epoch == epoch && session.has_contact && !self.is_expired(session, now)
        })
    }

    /// Ends the session of a broker that is down or may shut down. A new incarnation can then register
    /// immediately.
    pub(crate) fn end_session(&mut self, id: i32) {
        self.sessions.remove(&id);
    }

    /// The metadata offset that the broker must reach before it is unfenced. This is the offset of its
    /// registration record or, if that is unknown, its broker epoch.
    pub(crate) fn registration_offset(&self, id: i32, epoch: i64) -> i64 {
        let session = self.sessions.get(&id).filter(|session| session.epoch == epoch);
        session.and_then(|session| session.registration_offset).unwrap_or(epoch)
    }

    /// Returns the time of the broker's first shutdown request.
    pub(crate) fn record_shutdown_request(&mut self, id: i32, epoch: i64, now: i64) -> i64 {
        *self.session(id, epoch, now).shutdown_requested_ms.get_or_insert(now)
    }

    /// Whether all active brokers have requested a shutdown, in which case there is no availability to
    /// protect.
    pub(crate) fn all_shutting_down(&self, image: &MetadataImage) -> bool {
        let requested_shutdown =
            |id: &i32| self.sessions.get(id).is_some_and(|session| session.shutdown_requested_ms.is_some());
        image
            .cluster
            .brokers
            .values()
            .filter(|broker| broker.is_active())
            .all(|broker| requested_shutdown(&broker.id))
    }

    /// Records the start of a controlled shutdown. `offset` is the offset of the last record that moved
    /// leadership off the broker.
    pub(crate) fn begin_shutdown(&mut self, id: i32, epoch: i64, offset: i64, now: i64) {
        self.session(id, epoch, now).shutdown_offset = Some(offset);
    }

    /// Fencing ends any controlled shutdown.
    pub(crate) fn mark_fenced(&mut self, id: i32) {
        if let Some(session) = self.sessions.get_mut(&id) {
            session.shutdown_offset = None;
        }
    }

    /// The offset of the last record written for the broker's controlled shutdown, or `None` if this
    /// controller has not started one.
    pub(crate) fn shutdown_offset(&self, id: i32, epoch: i64) -> Option<i64> {
        self.sessions.get(&id).filter(|session| session.epoch == epoch)?.shutdown_offset
    }

    /// The lowest metadata offset among the active brokers, or `None` if there are none.
    pub(crate) fn lowest_active_offset(&self, image: &MetadataImage) -> Option<i64> {
        let active = image.cluster.brokers.values().filter(|broker| broker.is_active());
        active
            .map(|broker| {
                let session = self.sessions.get(&broker.id).filter(|session| session.epoch == broker.epoch);
                session.map_or(-1, |session| session.metadata_offset)
            })
            .min()
    }

    /// The IDs and epochs of brokers whose sessions have expired, oldest contact first. They are returned
    /// again until [`Self::end_session`] is called.
    pub(crate) fn expired(&mut self, now: i64) -> Vec<(i32, i64)> {
        self.discount_stall(now);

        let timed_out = |session: &Session| self.is_expired(session, now);
        let responsive = self
            .sessions
            .values()
            .filter(|session| !timed_out(session) && session.has_recent_contact(now))
            .count();
        let majority_responsive = responsive.saturating_mul(2) > self.sessions.len();

        let expired_sessions = self
            .sessions
            .iter()
            .filter(|(_, session)| timed_out(session) || (majority_responsive && session.is_overdue(now)));
        let mut expired: Vec<_> =
            expired_sessions.map(|(id, session)| (session.last_contact_ms, *id, session.epoch)).collect();
        expired.sort_unstable();
        expired.into_iter().map(|(_, id, epoch)| (id, epoch)).collect()
    }

    /// Restores the state `before` after a failed write, but keeps the contacts recorded since.
    pub(crate) fn roll_back(&mut self, before: Self) {
        for (id, newer_session) in std::mem::replace(&mut self.sessions, before.sessions) {
            if let Some(session) =
                self.sessions.get_mut(&id).filter(|session| session.epoch == newer_session.epoch)
            {
                session.last_contact_ms = session.last_contact_ms.max(newer_session.last_contact_ms);
                session.has_contact |= newer_session.has_contact;
            }
        }
    }

    /// When to check for expired sessions again; `None` if there are no sessions.
    pub(crate) fn next_check_ms(&self) -> Option<i64> {
        let last_check = self.last_check_ms.unwrap_or_default();
        (!self.sessions.is_empty())
            .then(|| last_check.saturating_add(CHECK_INTERVAL_MS.min((self.session_timeout_ms / 8).max(1))))
    }

    fn is_expired(&self, session: &Session, now: i64) -> bool {
        session.silence_ms(now) > self.session_timeout_ms
    }

    /// Excludes a controller stall from the session timeouts. A stall is a gap of more than twice the usual
    /// interval between checks. One interval still counts, so that even a consistently slow controller
    /// eventually fences silent brokers.
    fn discount_stall(&mut self, now: i64) {
        let elapsed = now.saturating_sub(self.last_check_ms.unwrap_or(now));
        self.last_check_ms = Some(now);
        let check_interval = CHECK_INTERVAL_MS.min((self.session_timeout_ms / 8).max(1));
        if elapsed <= check_interval * 2 {
            return;
        }

        for session in self.sessions.values_mut() {
            session.last_contact_ms =
                session.last_contact_ms.saturating_add(elapsed - check_interval).min(now);
            session.last_commit_wait_ms =
                session.last_commit_wait_ms.saturating_add(elapsed - check_interval).min(now);
        }
    }

    /// Gets or creates the session for this broker epoch, replacing any session with another epoch.
    fn session(&mut self, id: i32, epoch: i64, now: i64) -> &mut Session {
        let session = self.sessions.entry(id).or_insert_with(|| Session::new(epoch, now));
        if session.epoch != epoch {
            *session = Session::new(epoch, now);
        }
        session
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    /// Simulates 30 brokers with staggered heartbeats. Those with IDs below `silent` stop after 5 s.
    /// `commit_at` delays the responses to their last heartbeats. Returns how many are fenced by `end`.
    fn count_fenced(silent: i32, commit_at: Option<i64>, end: i64) -> usize {
        let mut brokers = BrokerSessions::new(9_000);
        let mut fenced = BTreeSet::new();
        for now in 0..end {
            for id in (0..30).filter(|id| now % 500 == i64::from(*id) * 16 && (*id >= silent || now < 5_000))
            {
                brokers.heartbeat(id, 1, 0, now);
                if id < silent && now >= 4_500 && commit_at.is_some() {
                    brokers.await_commit(id, 1);
                }
            }

            if now % 100 == 0 {
                brokers.update_high_watermark(commit_at.is_some_and(|at| at <= now).into(), now);
                fenced.extend(brokers.expired(now));
            }
        }
        fenced.len()
    }

    #[test]
    fn fences_a_minority_early_and_a_majority_at_the_session_timeout() {
        assert_eq!([1, 14, 20, 30].map(|silent| count_fenced(silent, None, 8_000)), [1, 14, 0, 0]);
        assert_eq!(count_fenced(30, None, 14_200), 30);
    }

    #[test]
    fn timeout_starts_at_the_last_heartbeat_response() {
        assert_eq!([10_000, 10_700].map(|end| count_fenced(5, Some(7_900), end)), [0, 5]);
    }
}
