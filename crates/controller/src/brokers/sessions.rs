//! Broker sessions and controlled shutdowns, as the active controller tracks them from heartbeats. This state
//! is not persisted, so each new active controller starts with none.
//!
//! A broker is fenced after `broker.session.timeout.ms` without a heartbeat. It is fenced sooner if it misses
//! several of its usual heartbeat intervals (`docs/decisions/0008`). Early fencing applies only while most
//! brokers send heartbeats: if all stop at once, the fault is probably the controller's.
//!
//! All times are in milliseconds on the controller's clock. A heartbeat counts from its arrival, before it is
//! queued. Time during which the controller stalled does not count, and neither does time during which the
//! response to a broker's heartbeat waits for a commit.

use std::collections::{BTreeMap, VecDeque};

use ottla_quorum::MetadataImage;

/// How many intervals must be known to tell a broker's habit.
const HABIT: usize = 4;
/// Shorter intervals say nothing about a broker's habit.
const SHORTEST_HABIT_MS: i64 = 200;
/// A silence is strange if it is so many times as long as the longest usual interval.
const STRANGE: i64 = 4;
/// No shorter silence is strange.
const SHORTEST_SILENCE_MS: i64 = 2500;
/// The sessions are checked at least so often. If a check comes much later, the controller stood still.
const LOOK_MS: i64 = 250;

/// The sessions of brokers.
#[derive(Clone, Debug)]
pub(crate) struct Brokers {
    session_timeout_ms: i64,
    sessions: BTreeMap<i32, Session>,
    looked_ms: Option<i64>,
}

#[derive(Clone, Debug)]
struct Session {
    epoch: i64,
    contact_ms: i64,
    /// The log end that must be committed before the last heartbeat is answered.
    awaits_commit: Option<i64>,
    /// When a heartbeat last waited for that.
    waited_ms: i64,
    /// Whether this controller has heard from the broker itself.
    heard: bool,
    /// Whether the broker fetches metadata from this controller, even if it has sent no heartbeat.
    fetches: bool,
    /// The last intervals between two contacts.
    gaps: VecDeque<i64>,
    /// The offset of the newest metadata that the broker has; -1 if it has not said.
    metadata_offset: i64,
    /// The offset of its registration, if this controller has written that.
    registered_at: Option<i64>,
    /// The offset of the last change that took its leadership away, during a controlled shutdown.
    shutdown_offset: Option<i64>,
    /// Since when the broker wants to stop.
    told_to_stop_ms: Option<i64>,
}

impl Session {
    fn new(epoch: i64, now: i64) -> Self {
        Self {
            epoch,
            contact_ms: now,
            awaits_commit: None,
            waited_ms: now,
            heard: false,
            fetches: false,
            gaps: VecDeque::new(),
            metadata_offset: -1,
            registered_at: None,
            shutdown_offset: None,
            told_to_stop_ms: None,
        }
    }

    /// Notes an interval between two contacts. Short ones say nothing about the broker's habit: it may be
    /// waiting for something, and then sends heartbeats quickly.
    fn note_gap(&mut self, gap: i64) {
        if gap < SHORTEST_HABIT_MS {
            return;
        }
        self.gaps.push_back(gap);
        if self.gaps.len() > HABIT {
            self.gaps.pop_front();
        }
    }

    /// Whether the broker has been silent for longer than is normal for it.
    fn is_strange(&self, now: i64) -> bool {
        self.patience().is_some_and(|patience| self.silence(now) > patience)
    }

    /// Brokers that fall silent together have left this state before the first of them is strange.
    fn is_heard_lately(&self, now: i64) -> bool {
        self.patience().is_none_or(|patience| self.silence(now) <= patience / 2)
    }

    fn silence(&self, now: i64) -> i64 {
        now.saturating_sub(self.contact_ms.max(self.waited_ms))
    }

    /// How long a silence is normal; `None` while the broker's habit is unknown. A broker that does not even
    /// fetch from a new controller has been silent since that became active.
    fn patience(&self) -> Option<i64> {
        if !self.heard && !self.fetches {
            return Some(SHORTEST_SILENCE_MS);
        }
        let known = self.gaps.len() == HABIT;
        let longest = self.gaps.iter().max().copied().filter(|_| known)?;
        Some(longest.saturating_mul(STRANGE).max(SHORTEST_SILENCE_MS))
    }
}

impl Brokers {
    /// No broker is known yet.
    pub(crate) fn new(session_timeout_ms: i64) -> Self {
        Self { session_timeout_ms, sessions: BTreeMap::new(), looked_ms: None }
    }

    /// This controller has become active. All unfenced brokers have a whole session to be heard.
    pub(crate) fn activate(&mut self, image: &MetadataImage, now: i64) {
        let unfenced = image.cluster.brokers.values().filter(|broker| !broker.fenced);
        self.sessions = unfenced.map(|broker| (broker.id, Session::new(broker.epoch, now))).collect();
        self.looked_ms = Some(now);
    }

    /// Notes that a request of the broker has arrived. Nobody has checked yet whether the broker has sent it.
    pub(crate) fn contact(&mut self, id: i32, epoch: i64, now: i64) {
        if let Some(session) = self.sessions.get_mut(&id).filter(|session| session.epoch == epoch) {
            if session.heard {
                session.note_gap(now.saturating_sub(session.contact_ms));
            }
            session.heard = true;
            session.contact_ms = session.contact_ms.max(now);
        }
    }

    /// Whether the broker was heard at that time or later.
    pub(crate) fn was_heard(&self, id: i32, epoch: i64, since: i64) -> bool {
        self.sessions.get(&id).is_some_and(|it| it.epoch == epoch && it.heard && it.contact_ms >= since)
    }

    /// Notes that the node fetches metadata from this controller. So its process lives.
    pub(crate) fn fetches(&mut self, id: i32) {
        if let Some(session) = self.sessions.get_mut(&id) {
            session.fetches = true;
        }
    }

    /// Notes that the record at `offset` registered the broker.
    pub(crate) fn register(&mut self, id: i32, epoch: i64, offset: i64, now: i64) {
        self.session(id, epoch, now).registered_at = Some(offset);
        self.contact(id, epoch, now);
    }

    /// Notes a heartbeat. `offset` is that of the metadata which the broker has.
    pub(crate) fn heartbeat(&mut self, id: i32, epoch: i64, offset: i64, now: i64) {
        self.session(id, epoch, now).metadata_offset = offset;
        self.contact(id, epoch, now);
    }

    /// Notes that the broker gets no response, and so sends no heartbeat, until `end` is committed.
    pub(crate) fn await_commit(&mut self, id: i32, end: i64) {
        self.sessions.entry(id).and_modify(|session| session.awaits_commit = Some(end));
    }

    /// Notes the high watermark. Call this before [`Brokers::expired`].
    pub(crate) fn committed(&mut self, high_watermark: i64, now: i64) {
        for session in self.sessions.values_mut().filter(|session| session.awaits_commit.is_some()) {
            session.waited_ms = now;
            session.awaits_commit.take_if(|end| *end <= high_watermark);
        }
    }

    /// Whether the broker lives: this controller has heard from it, and not too long ago.
    pub(crate) fn is_live(&self, id: i32, epoch: i64, now: i64) -> bool {
        self.sessions.get(&id).is_some_and(|it| it.epoch == epoch && it.heard && !self.is_expired(it, now))
    }

    /// Ends the session of a broker that is gone or may stop. Another one with its id can then register at
    /// once.
    pub(crate) fn end(&mut self, id: i32) {
        self.sessions.remove(&id);
    }

    /// The metadata offset that the broker must have before it is unfenced: that of its registration, or its
    /// epoch if that is unknown.
    pub(crate) fn registered_at(&self, id: i32, epoch: i64) -> i64 {
        let session = self.sessions.get(&id).filter(|session| session.epoch == epoch);
        session.and_then(|session| session.registered_at).unwrap_or(epoch)
    }

    /// Notes that the broker wants to stop. Returns since when it does.
    pub(crate) fn told_to_stop(&mut self, id: i32, epoch: i64, now: i64) -> i64 {
        *self.session(id, epoch, now).told_to_stop_ms.get_or_insert(now)
    }

    /// Whether all brokers that serve want to stop, so that none is left that would miss another.
    pub(crate) fn all_stop(&self, image: &MetadataImage) -> bool {
        let stops = |id: &i32| self.sessions.get(id).is_some_and(|session| session.told_to_stop_ms.is_some());
        image.cluster.brokers.values().filter(|broker| broker.is_active()).all(|broker| stops(&broker.id))
    }

    /// Notes that a controlled shutdown has begun. The last change that took the broker's leadership away is
    /// at `offset`.
    pub(crate) fn begin_shutdown(&mut self, id: i32, epoch: i64, offset: i64, now: i64) {
        self.session(id, epoch, now).shutdown_offset = Some(offset);
    }

    /// Notes that the broker is fenced, which ends a controlled shutdown.
    pub(crate) fn fenced(&mut self, id: i32) {
        if let Some(session) = self.sessions.get_mut(&id) {
            session.shutdown_offset = None;
        }
    }

    /// The offset of the last change that the broker's controlled shutdown has led to. `None` if this
    /// controller has granted none.
    pub(crate) fn shutdown_offset(&self, id: i32, epoch: i64) -> Option<i64> {
        self.sessions.get(&id).filter(|session| session.epoch == epoch)?.shutdown_offset
    }

    /// The oldest metadata offset of all active brokers; `None` if there are none.
    pub(crate) fn lowest_active_offset(&self, image: &MetadataImage) -> Option<i64> {
        let active = image.cluster.brokers.values().filter(|broker| broker.is_active());
        active
            .map(|broker| {
                let session = self.sessions.get(&broker.id).filter(|session| session.epoch == broker.epoch);
                session.map_or(-1, |session| session.metadata_offset)
            })
            .min()
    }

    /// The brokers whose sessions are over, the longest silent first. They are returned again until
    /// [`Brokers::end`] is called.
    pub(crate) fn expired(&mut self, now: i64) -> Vec<(i32, i64)> {
        self.forgive_stall(now);
        let over = |session: &Session| self.is_expired(session, now);
        let heard = self.sessions.values().filter(|it| !over(it) && it.is_heard_lately(now)).count();
        let most_are_heard = heard.saturating_mul(2) > self.sessions.len();
        let ended = self.sessions.iter().filter(|(_, it)| over(it) || (most_are_heard && it.is_strange(now)));
        let mut expired: Vec<_> =
            ended.map(|(id, session)| (session.contact_ms, *id, session.epoch)).collect();
        expired.sort_unstable();
        expired.into_iter().map(|(_, id, epoch)| (id, epoch)).collect()
    }

    /// Undoes what was decided since `before`, because it could not be written. Contacts since then still
    /// count.
    pub(crate) fn take_back(&mut self, before: Self) {
        for (id, later) in std::mem::replace(&mut self.sessions, before.sessions) {
            if let Some(session) = self.sessions.get_mut(&id).filter(|session| session.epoch == later.epoch) {
                session.contact_ms = session.contact_ms.max(later.contact_ms);
                session.heard |= later.heard;
            }
        }
    }

    /// When to check for expired sessions again; `None` if there are no sessions.
    pub(crate) fn next_look(&self) -> Option<i64> {
        let looked = self.looked_ms.unwrap_or_default();
        (!self.sessions.is_empty())
            .then(|| looked.saturating_add(LOOK_MS.min((self.session_timeout_ms / 8).max(1))))
    }

    fn is_expired(&self, session: &Session, now: i64) -> bool {
        session.silence(now) > self.session_timeout_ms
    }

    /// Takes out the time in which the controller stood still: more than twice the usual time has passed
    /// between two checks. The usual time still counts, so that even a controller that is always slow fences
    /// silent brokers in the end.
    fn forgive_stall(&mut self, now: i64) {
        let since = now.saturating_sub(self.looked_ms.unwrap_or(now));
        self.looked_ms = Some(now);
        let usual = LOOK_MS.min((self.session_timeout_ms / 8).max(1));
        if since <= usual * 2 {
            return;
        }
        for session in self.sessions.values_mut() {
            session.contact_ms = session.contact_ms.saturating_add(since - usual).min(now);
            session.waited_ms = session.waited_ms.saturating_add(since - usual).min(now);
        }
    }

    /// The session of this registration. It replaces the session of an older one.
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

    /// Thirty brokers with staggered heartbeats. Those below `silent` send none from 5 s on. With
    /// `commit_at`, the responses to their last ones wait until then. Returns how many are fenced by `end`.
    fn fenced(silent: i32, commit_at: Option<i64>, end: i64) -> usize {
        let mut brokers = Brokers::new(9_000);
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
                brokers.committed(commit_at.is_some_and(|at| at <= now).into(), now);
                fenced.extend(brokers.expired(now));
            }
        }
        fenced.len()
    }

    #[test]
    fn a_minority_is_fenced_early_and_a_majority_at_the_end_of_its_sessions() {
        assert_eq!([1, 14, 20, 30].map(|silent| fenced(silent, None, 8_000)), [1, 14, 0, 0]);
        assert_eq!(fenced(30, None, 14_200), 30);
    }

    #[test]
    fn silence_begins_when_the_last_heartbeat_is_answered() {
        assert_eq!([10_000, 10_700].map(|end| fenced(5, Some(7_900), end)), [0, 5]);
    }
}
