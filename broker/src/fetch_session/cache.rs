//! A broker's fetch session cache. Every request increments its session's epoch. IDs are derived from a seed.
//!
//! The cache holds at most `slots` sessions. When it is full, a new session evicts one that has been unused
//! for two minutes, or a smaller one that is older than that. A follower's session can evict a consumer's at
//! any age.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ottla_wire::ErrorCode;
use ottla_wire::messages::fetch_response::PartitionData;
use parking_lot::{Mutex, MutexGuard};

use super::partitions::{FetchTarget, PartitionFetchParams, PartitionKey, SessionPartitions, SessionReader};
use crate::partition::{BrokerContext, ChangeFeed, Isolation, LastFetchTime, Partition, WakeupCount};

/// A session can be evicted once it has been unused for this long, or is this old and smaller than the new
/// one.
pub(super) const MIN_EVICTION_AGE: Duration = Duration::from_secs(120);
/// The backoff after a failed search for a session to evict. Clients without a session request one in every
/// fetch.
const SEARCH_BACKOFF: Duration = Duration::from_secs(1);
/// The epoch of a request that opens a session.
const INITIAL_EPOCH: i32 = 0;
/// The epoch of a sessionless request. It closes the session whose ID it carries.
const FINAL_EPOCH: i32 = -1;

/// One client's session.
#[derive(Debug)]
struct Session {
    uses_topic_ids: bool,
    is_follower: bool,
    epoch: i32,
    partitions: SessionPartitions,
    created: Instant,
    last_used: Instant,
}

/// Whether a session is a follower's, and its number of partitions. A higher rank can evict a lower one.
type Rank = (bool, usize);

/// One request of an existing session.
#[derive(Debug)]
pub struct IncrementalFetch {
    id: i32,
    /// The session's epoch until its next request arrives.
    epoch: i32,
    slot: Arc<Slot>,
    /// Wakes the long poll.
    pub feed: Arc<ChangeFeed>,
}

impl IncrementalFetch {
    /// Locks the session, unless a later request has arrived. Only one request at a time may track changes.
    fn session(&self) -> Option<MutexGuard<'_, Session>> {
        Some(self.slot.0.lock()).filter(|session| session.epoch == self.epoch)
    }

    /// Call this once, before [`Self::targets`].
    pub fn set_reader(&self, reader: SessionReader, context: &BrokerContext) {
        if let Some(mut session) = self.session() {
            session.partitions.set_reader(reader, context.now(), context.recheck_interval_ms());
        }
    }

    /// The partitions that may have changed, in read order, and the wakeup count to pass to
    /// [`ChangeFeed::watch`]. `None` if the client has sent a later request.
    pub fn targets(
        &self,
        isolation: Isolation,
        find: impl FnMut(&PartitionKey) -> Result<Arc<Partition>, ErrorCode>,
    ) -> Option<(WakeupCount, Vec<FetchTarget>)> {
        Some(self.session()?.partitions.targets(isolation, find))
    }

    /// Marks the `targets` for which `may_idle` returns true as idle, so that fetches skip them until they
    /// change. They must have been read after the last call of [`Self::targets`].
    pub fn set_idle<'a>(
        &self,
        targets: impl Iterator<Item = &'a FetchTarget>,
        may_idle: impl Fn(&FetchTarget, &LastFetchTime) -> bool,
    ) {
        let Some(mut session) = self.session() else { return };
        for target in targets {
            if may_idle(target, &session.partitions.last_fetch) {
                session.partitions.set_idle(&target.params.key);
            }
        }
    }

    /// See [`SessionPartitions::idle`]. `None` if the client has sent a later request.
    #[cfg(test)]
    pub(crate) fn idle(&self) -> Option<Vec<(PartitionFetchParams, i64)>> {
        Some(self.session()?.partitions.idle())
    }
}

/// The relation of a fetch request to a session.
#[derive(Debug)]
pub enum FetchSessionContext {
    /// Without a session.
    Sessionless,
    /// A full request that may open a session.
    Full {
        /// Whether a follower sent it.
        is_follower: bool,
    },
    /// The next request of a session.
    Incremental(IncrementalFetch),
}

impl FetchSessionContext {
    /// The session's id, 0 while there is none.
    pub(crate) fn id(&self) -> i32 {
        match self {
            Self::Sessionless | Self::Full { .. } => 0,
            Self::Incremental(fetch) => fetch.id,
        }
    }

    /// Marks the request as coming from a follower.
    pub(crate) fn for_follower(self) -> Self {
        if matches!(self, Self::Full { .. }) { Self::Full { is_follower: true } } else { self }
    }
}

/// A session in the cache.
#[derive(Debug)]
struct Slot(Mutex<Session>);

/// All sessions of this broker.
#[derive(Debug)]
pub struct FetchSessionCache {
    slots: usize,
    cache: Mutex<Cache>,
}

#[derive(Debug)]
struct Cache {
    sessions: HashMap<i32, Arc<Slot>>,
    seed: u64,
    /// Set after a failed eviction: until this time, new sessions of up to this rank attempt no eviction.
    backoff: Option<(Instant, Rank)>,
}

impl FetchSessionCache {
    /// A cache of `slots` sessions (`max.incremental.fetch.session.cache.slots`). `seed` determines the ids.
    pub fn new(slots: usize, seed: u64) -> Self {
        Self { slots, cache: Mutex::new(Cache { sessions: HashMap::new(), seed, backoff: None }) }
    }

    /// Number of open sessions.
    pub fn len(&self) -> usize {
        self.cache.lock().sessions.len()
    }

    /// Whether no session is open.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Begins a fetch. Returns its session context, and the partitions of a full request. The partitions of
    /// an incremental request come from [`IncrementalFetch::targets`].
    ///
    /// A request with a name that is too long for a topic gets no session, and closes the one that it has.
    ///
    /// # Errors
    /// The session is unknown, has another epoch, or differs from the request in its use of topic IDs.
    pub fn begin(
        &self,
        (id, epoch): (i32, i32),
        uses_topic_ids: bool,
        requested: Vec<PartitionFetchParams>,
        forgotten: &[PartitionKey],
        now: Instant,
    ) -> Result<(FetchSessionContext, Vec<PartitionFetchParams>), ErrorCode> {
        let mut keys = requested.iter().map(|params| &params.key).chain(forgotten);
        let is_cacheable = epoch != FINAL_EPOCH && keys.all(PartitionKey::is_cacheable);

        if epoch == INITIAL_EPOCH || epoch == FINAL_EPOCH {
            if id != 0 {
                self.cache.lock().sessions.remove(&id);
            }
            let context = if is_cacheable {
                FetchSessionContext::Full { is_follower: false }
            } else {
                FetchSessionContext::Sessionless
            };
            return Ok((context, requested));
        }

        let slot = self.cache.lock().sessions.get(&id).cloned().ok_or(ErrorCode::FetchSessionIdNotFound)?;
        let mut session = slot.0.lock();
        if session.epoch != epoch {
            return Err(ErrorCode::InvalidFetchSessionEpoch);
        }
        if session.uses_topic_ids != uses_topic_ids {
            return Err(ErrorCode::FetchSessionTopicIdError);
        }
        if !is_cacheable {
            // The client continues with full requests, which report the unknown topic.
            drop(session);
            self.cache.lock().sessions.remove(&id);
            return Err(ErrorCode::FetchSessionIdNotFound);
        }

        session.partitions.update(requested, forgotten);
        if session.partitions.len() == 0 {
            self.cache.lock().sessions.remove(&id);
            return Ok((FetchSessionContext::Sessionless, Vec::new()));
        }

        session.epoch = if epoch == i32::MAX { 1 } else { epoch + 1 };
        session.last_used = now;
        let epoch = session.epoch;
        let feed = Arc::clone(&session.partitions.feed);
        drop(session);
        Ok((FetchSessionContext::Incremental(IncrementalFetch { id, epoch, slot, feed }), Vec::new()))
    }

    /// Ends a fetch. Returns the session ID and the `results` that the response must include.
    pub fn finish(
        &self,
        context: FetchSessionContext,
        uses_topic_ids: bool,
        requested: Vec<PartitionFetchParams>,
        mut results: Vec<(PartitionKey, PartitionData)>,
        now: Instant,
    ) -> (i32, Vec<(PartitionKey, PartitionData)>) {
        match context {
            FetchSessionContext::Sessionless => (0, results),
            FetchSessionContext::Full { is_follower } => {
                if !self.cache.lock().ensure_free_slot(self.slots, (is_follower, requested.len()), now) {
                    return (0, results);
                }

                let mut partitions = SessionPartitions::default();
                partitions.update(requested, &[]);
                for (key, data) in &results {
                    partitions.record_response(key, data);
                }

                let session = Session {
                    uses_topic_ids,
                    is_follower,
                    epoch: 1,
                    partitions,
                    created: now,
                    last_used: now,
                };
                (self.open(session, now), results)
            }
            FetchSessionContext::Incremental(fetch) => {
                if let Some(mut session) = fetch.session() {
                    results.retain(|(key, data)| session.partitions.record_response(key, data));
                }
                (fetch.id, results)
            }
        }
    }

    /// Inserts the session and returns its ID, or 0 if no slot is available.
    fn open(&self, session: Session, now: Instant) -> i32 {
        let mut cache = self.cache.lock();
        let rank = (session.is_follower, session.partitions.len());
        if !cache.ensure_free_slot(self.slots, rank, now) {
            return 0;
        }

        let id = cache.fresh_id();
        cache.sessions.insert(id, Arc::new(Slot(Mutex::new(session))));
        id
    }
}

impl Cache {
    /// Whether one of the `slots` is free for a new session, if necessary after an eviction.
    fn ensure_free_slot(&mut self, slots: usize, rank: Rank, now: Instant) -> bool {
        if self.sessions.len() < slots {
            return true;
        }
        if self.backoff.is_some_and(|(until, failed)| now < until && rank <= failed) {
            return false;
        }

        self.backoff = (!self.evict(rank, now)).then(|| (now + SEARCH_BACKOFF, rank));
        self.backoff.is_none()
    }

    /// Evicts a session to make room for one of `rank`. Returns false if none is evictable.
    fn evict(&mut self, rank: Rank, now: Instant) -> bool {
        let is_old = |since: Instant| now.saturating_duration_since(since) > MIN_EVICTION_AGE;
        let rows = self.sessions.iter().filter_map(|(id, slot)| {
            // A locked session is in use, so it is not stale.
            let session = slot.0.try_lock()?;
            let displaceable = is_old(session.created) || (rank.0 && !session.is_follower);
            Some((*id, session.last_used, displaceable, (session.is_follower, session.partitions.len())))
        });
        let rows: Vec<_> = rows.collect();

        let stale = rows.iter().filter(|row| is_old(row.1)).min_by_key(|row| row.1);
        let smaller = rows.iter().filter(|row| row.2 && row.3 < rank).min_by_key(|row| row.3);
        let Some((id, ..)) = stale.or(smaller) else { return false };
        self.sessions.remove(id);
        true
    }

    /// A positive ID that is not in use. SplitMix64 suffices, because IDs must be unique but not secret.
    fn fresh_id(&mut self) -> i32 {
        loop {
            self.seed = self.seed.wrapping_add(0x9e37_79b9_7f4a_7c15);
            let mut z = self.seed;
            z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
            z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
            let id = i32::try_from((z ^ (z >> 31)) >> 33).unwrap_or(0);
            if id > 0 && !self.sessions.contains_key(&id) {
                return id;
            }
        }
    }
}
