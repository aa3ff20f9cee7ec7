//! A broker's fetch session cache. Every request increments its session's epoch. IDs are derived from a seed.
//!
//! A session keeps no partition that its client may not read, and a consumer's keeps none that is unknown.
//! A client that loses its session continues with full requests.

use std::sync::Arc;
use std::time::Instant;

use ottla_wire::ErrorCode;
use ottla_wire::messages::fetch_response::PartitionData;
use parking_lot::{Mutex, MutexGuard};

use super::partitions::{FetchTarget, PartitionFetchParams, PartitionKey, SessionPartitions, SessionReader};
use super::table::{SessionRank, SessionTable};
use crate::partition::{BrokerContext, ChangeFeed, Isolation, LastFetchTime, Partition, WakeupCount};
use crate::request::ConnectionState;

/// The epoch of a request that opens a session.
const INITIAL_EPOCH: i32 = 0;
/// The epoch of a sessionless request. It closes the session whose ID it carries.
const FINAL_EPOCH: i32 = -1;

/// One client's session.
#[derive(Debug)]
struct Session {
    uses_topic_ids: bool,
    epoch: i32,
    partitions: SessionPartitions,
}

/// One request of an existing session.
#[derive(Debug)]
pub struct IncrementalFetch {
    id: i32,
    /// The session's epoch until its next request arrives.
    epoch: i32,
    is_follower: bool,
    session: Arc<Mutex<Session>>,
    /// Wakes the long poll.
    pub feed: Arc<ChangeFeed>,
}

impl IncrementalFetch {
    /// Locks the session, unless a later request has arrived. Only one request at a time may track changes.
    fn session(&self) -> Option<MutexGuard<'_, Session>> {
        Some(self.session.lock()).filter(|session| session.epoch == self.epoch)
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

/// All sessions of this broker.
#[derive(Debug)]
pub struct FetchSessionCache {
    table: Mutex<SessionTable<Arc<Mutex<Session>>>>,
}

impl FetchSessionCache {
    /// A cache of `slots` sessions (`max.incremental.fetch.session.cache.slots`). `seed` determines the ids.
    pub fn new(slots: usize, seed: u64) -> Self {
        Self { table: Mutex::new(SessionTable::new(slots, seed)) }
    }

    /// Limits the partitions of each session (`max.partitions.per.fetch.session`), and of all together.
    #[must_use]
    pub fn with_partition_limits(mut self, per_session: usize, total: usize) -> Self {
        self.table.get_mut().limit_partitions(per_session, total);
        self
    }

    /// Number of open sessions.
    pub fn len(&self) -> usize {
        self.table.lock().len()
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
    /// The session is unknown, has another epoch, or differs from the request in its use of topic IDs. Or it
    /// is closed, because its new partitions do not fit.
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
                self.close(id);
            }
            let context = if is_cacheable {
                FetchSessionContext::Full { is_follower: false }
            } else {
                FetchSessionContext::Sessionless
            };
            return Ok((context, requested));
        }

        let (shared, rank) = self.table.lock().get(id, now).ok_or(ErrorCode::FetchSessionIdNotFound)?;
        let mut session = shared.lock();
        if session.epoch != epoch {
            return Err(ErrorCode::InvalidFetchSessionEpoch);
        }
        if session.uses_topic_ids != uses_topic_ids {
            return Err(ErrorCode::FetchSessionTopicIdError);
        }
        if !is_cacheable {
            // The client continues with full requests, which report the unknown topic.
            self.close(id);
            return Err(ErrorCode::FetchSessionIdNotFound);
        }

        session.partitions.update(requested, forgotten);
        let size = session.partitions.len();
        if size == 0 {
            self.close(id);
            return Ok((FetchSessionContext::Sessionless, Vec::new()));
        }
        if size != rank.partitions && !self.table.lock().resize(id, size, now) {
            return Err(ErrorCode::FetchSessionIdNotFound);
        }

        session.epoch = if epoch == i32::MAX { 1 } else { epoch + 1 };
        let epoch = session.epoch;
        let feed = Arc::clone(&session.partitions.feed);
        drop(session);

        let fetch = IncrementalFetch { id, epoch, is_follower: rank.is_follower, session: shared, feed };
        Ok((FetchSessionContext::Incremental(fetch), Vec::new()))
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
                let rank = SessionRank { is_follower, partitions: requested.len() };
                if has_refusal(&results, is_follower) || !self.table.lock().make_room(rank, now) {
                    return (0, results);
                }

                let mut partitions = SessionPartitions::default();
                partitions.update(requested, &[]);
                for (key, data) in &results {
                    partitions.record_response(key, data);
                }

                let session = Arc::new(Mutex::new(Session { uses_topic_ids, epoch: 1, partitions }));
                (self.table.lock().open(session, rank, now).unwrap_or(0), results)
            }
            FetchSessionContext::Incremental(fetch) => {
                let id = self.close_if_refused(&fetch, &results);
                if let Some(mut session) = fetch.session() {
                    results.retain(|(key, data)| session.partitions.record_response(key, data));
                }
                (id, results)
            }
        }
    }

    /// Ends a fetch whose `results` a quota withholds. Returns the session ID.
    pub fn finish_throttled(
        &self,
        context: &FetchSessionContext,
        results: &[(PartitionKey, PartitionData)],
    ) -> i32 {
        match context {
            FetchSessionContext::Incremental(fetch) => self.close_if_refused(fetch, results),
            FetchSessionContext::Sessionless | FetchSessionContext::Full { .. } => 0,
        }
    }

    /// Records the connection that opened a session. Once that has closed, the session is the first to be
    /// evicted.
    pub fn attach(&self, id: i32, connection: &Arc<ConnectionState>) {
        self.table.lock().attach(id, Arc::downgrade(connection));
    }

    /// Closes the sessions that have not been used for some minutes.
    pub fn expire(&self, now: Instant) {
        // They are freed after the lock is released.
        let _expired = self.table.lock().expire(now);
    }

    /// Returns the session's ID, or 0 if it is closed.
    fn close_if_refused(&self, fetch: &IncrementalFetch, results: &[(PartitionKey, PartitionData)]) -> i32 {
        if has_refusal(results, fetch.is_follower) {
            self.close(fetch.id);
            return 0;
        }
        fetch.id
    }

    fn close(&self, id: i32) {
        // It is freed after the lock is released.
        let _session = self.table.lock().remove(id);
    }
}

/// Whether a result rules out a session. A follower can learn of a partition before its leader does.
fn has_refusal(results: &[(PartitionKey, PartitionData)], is_follower: bool) -> bool {
    let unknown = [ErrorCode::UnknownTopicOrPartition.code(), ErrorCode::UnknownTopicId.code()];
    results.iter().any(|(_, data)| {
        data.error_code == ErrorCode::TopicAuthorizationFailed.code()
            || (!is_follower && unknown.contains(&data.error_code))
    })
}
