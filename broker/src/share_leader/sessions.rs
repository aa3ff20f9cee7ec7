//! Share sessions: which partitions a member fetches from here, and in which it holds records. A session ends
//! when the member closes it or loses its connection. Its records are released then.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use ottla_common::clock::{self, Millis};
use ottla_coordinators::group::modern::TopicPartition;
use ottla_wire::{ErrorCode, Str};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use super::{Hosted, Sharing};
use crate::request::Lifetime;
use crate::timer::left_until;

/// The epoch that opens a session.
pub const OPENING_EPOCH: i32 = 0;
/// The epoch that closes it.
pub const CLOSING_EPOCH: i32 = -1;

/// Locks that end one after the other are looked at together.
const SHORTEST_SLEEP: Duration = Duration::from_millis(500);

/// The sessions on this broker, by group and member.
#[derive(Debug)]
pub struct Sessions {
    most: usize,
    all: Mutex<HashMap<(Str, Str), Arc<Session>>>,
    closed: Notify,
}

/// One member's session.
#[derive(Debug)]
pub struct Session {
    /// The group's id.
    pub group: Str,
    /// The member's id.
    pub member: Str,
    /// Cancelled when it is closed, or when the member opens another.
    pub ended: CancellationToken,
    /// The epoch of the next request.
    epoch: Mutex<i32>,
    slots: Mutex<BTreeMap<TopicPartition, Slot>>,
}

#[derive(Debug, Default)]
struct Slot {
    hosted: Option<Arc<Hosted>>,
    /// A partition that the member has forgotten stays while it holds records there.
    is_fetched: bool,
    /// The error code of the last answer that had this partition.
    told: Option<ErrorCode>,
}

impl Sessions {
    pub(super) fn new(most: usize) -> Self {
        Self { most, all: Mutex::default(), closed: Notify::new() }
    }

    /// Returns when there are fewer sessions than the limit.
    pub async fn has_room(&self) {
        loop {
            // Created before the check, so that no wakeup is lost.
            let closed = self.closed.notified();
            if self.all.lock().len() < self.most {
                return;
            }
            closed.await;
        }
    }

    /// Finds the session of a request that does not open one.
    ///
    /// # Errors
    /// There is none, or it expects another epoch.
    pub fn resume(&self, group: &Str, member: &Str, epoch: i32) -> Result<Arc<Session>, ErrorCode> {
        let session = self.all.lock().get(&(group.clone(), member.clone())).cloned();
        let session = session.ok_or(ErrorCode::ShareSessionNotFound)?;
        if epoch != CLOSING_EPOCH {
            let mut expected = session.epoch.lock();
            if *expected != epoch {
                return Err(ErrorCode::InvalidShareSessionEpoch);
            }
            *expected = epoch.checked_add(1).unwrap_or(1);
        }
        Ok(session)
    }
}

impl Sharing {
    /// Opens a session that lasts as long as the `connection`. The member keeps the records that it holds.
    ///
    /// # Errors
    /// There are `group.share.max.share.sessions` already.
    pub fn open(
        self: &Arc<Self>,
        group: Str,
        member: Str,
        connection: Arc<Lifetime>,
    ) -> Result<Arc<Session>, ErrorCode> {
        let (key, (ended, slots)) = ((group.clone(), member.clone()), Default::default());
        let session = Arc::new(Session { group, member, ended, epoch: Mutex::new(1), slots });
        let mut all = self.sessions.all.lock();
        if all.len() >= self.sessions.most && !all.contains_key(&key) {
            return Err(ErrorCode::ShareSessionLimitReached);
        }
        if let Some(former) = all.insert(key, Arc::clone(&session)) {
            former.ended.cancel();
            let held = std::mem::take(&mut *former.slots.lock()).into_iter();
            session
                .slots
                .lock()
                .extend(held.map(|(at, slot)| (at, Slot { hosted: slot.hosted, ..Slot::default() })));
        }
        let (home, watched) = (Arc::clone(self), Arc::clone(&session));
        tokio::spawn(async move {
            tokio::select! {
              () = watched.ended.cancelled() => {}
              () = connection.ended() => home.close(&watched),
              () = home.end_locks(&watched) => {}
            }
        });
        Ok(session)
    }

    /// Ends locks on time, also where nobody fetches any more: the last one may make a dead letter.
    async fn end_locks(&self, session: &Session) {
        loop {
            let limits = self.limits(&session.group);
            let all: Vec<_> = session.slots.lock().values().filter_map(|slot| slot.hosted.clone()).collect();
            // No lock that begins now ends sooner, whatever the group's configs become.
            let latest =
                clock::monotonic_ms() + i64::from(self.config.group.share.lock_ms.1.0.min(limits.lock_ms));
            let next = all.into_iter().filter_map(|hosted| hosted.expire(&limits)).fold(latest, i64::min);
            tokio::time::sleep(left_until(Millis(next)).max(SHORTEST_SLEEP)).await;
        }
    }

    /// Ends all sessions: this broker stops, or the cluster serves share groups no more.
    pub fn close_all(&self) {
        let all: Vec<_> = self.sessions.all.lock().values().cloned().collect();
        all.iter().for_each(|session| self.close(session));
    }

    /// Ends a session, and releases its records.
    pub fn close(&self, session: &Arc<Session>) {
        let (key, mut all) = ((session.group.clone(), session.member.clone()), self.sessions.all.lock());
        if all.get(&key).is_some_and(|it| Arc::ptr_eq(it, session)) {
            all.remove(&key);
            self.sessions.closed.notify_waiters();
        }
        drop(all);
        session.ended.cancel();
        let (slots, limits) = (std::mem::take(&mut *session.slots.lock()), self.limits(&session.group));
        slots
            .into_values()
            .filter_map(|slot| slot.hosted)
            .filter(|it| it.is_valid())
            .for_each(|it| it.release(&session.member, &limits));
    }
}

impl Session {
    /// Adds partitions, and forgets others. Returns how many of those that are fetched are not `known`.
    pub fn change(
        &self,
        added: &[TopicPartition],
        forgotten: &[TopicPartition],
        known: impl Fn(&TopicPartition) -> bool,
    ) -> usize {
        let mut slots = self.slots.lock();
        added.iter().for_each(|at| slots.entry(*at).or_default().is_fetched = true);
        for at in forgotten {
            if let Some(slot) = slots.get_mut(at) {
                (slot.is_fetched, slot.told) = (false, None);
            }
        }
        slots.retain(|_, slot| {
            slot.is_fetched || slot.hosted.as_ref().is_some_and(|it| it.is_held_by(&self.member))
        });
        slots.iter().filter(|(at, slot)| slot.hosted.is_none() && !known(at)).count()
    }

    /// The partitions that are fetched. `find` gets the one that the session has, if that is still valid.
    pub fn partitions(
        &self,
        mut find: impl FnMut(TopicPartition, Option<Arc<Hosted>>) -> Result<Arc<Hosted>, ErrorCode>,
    ) -> Vec<(TopicPartition, Result<Arc<Hosted>, ErrorCode>)> {
        let resolve = |(at, slot): (&TopicPartition, &mut Slot)| {
            let refusal = slot.hosted.take_if(|it| !it.is_valid()).and_then(|it| it.refusal());
            let found = refusal.map_or_else(|| find(*at, slot.hosted.clone()), Err);
            // A member that may not read for a moment keeps its records.
            slot.hosted = found.as_ref().ok().cloned().or(slot.hosted.take());
            (*at, found)
        };
        self.slots.lock().iter_mut().filter(|(_, slot)| slot.is_fetched).map(resolve).collect()
    }

    /// Whether the last answer about a partition had another error code than this.
    pub fn is_news(&self, at: &TopicPartition, error: ErrorCode) -> bool {
        self.slots.lock().get(at).is_some_and(|slot| slot.told != Some(error))
    }

    /// Notes an answer about a partition.
    pub fn tell(&self, at: &TopicPartition, error: ErrorCode) {
        if let Some(slot) = self.slots.lock().get_mut(at) {
            slot.told = Some(error);
        }
    }
}
