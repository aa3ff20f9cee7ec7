//! Decides which fetch sessions stay, within a number of slots and a total number of partitions.
//!
//! When either is full, a new session evicts those whose client has left or has not used them for two
//! minutes, and then smaller ones that are older than that. A follower's session evicts those of consumers at
//! any age.

use std::collections::HashMap;
use std::sync::Weak;
use std::time::{Duration, Instant};

use tracing::warn;

use crate::request::ConnectionState;

/// A session can be evicted once it has been unused for this long, or is this old and smaller than the new
/// one.
pub(super) const MIN_EVICTION_AGE: Duration = Duration::from_secs(120);
/// A session expires once it has been unused for this long, the default of `max.poll.interval.ms`.
pub(super) const MAX_UNUSED_TIME: Duration = Duration::from_secs(300);
/// The backoff after a failed search for sessions to evict. Clients without a session request one in every
/// fetch.
const SEARCH_BACKOFF: Duration = Duration::from_secs(1);
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// A session of a higher rank can evict one of a lower rank.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct SessionRank {
    pub(super) is_follower: bool,
    pub(super) partitions: usize,
}

#[derive(Debug)]
struct Entry<S> {
    session: S,
    rank: SessionRank,
    created: Instant,
    last_used: Instant,
    connection: Option<Weak<ConnectionState>>,
}

/// Why a session may be evicted. The lowest goes first.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Eviction {
    Abandoned { last_used: Instant },
    Outranked(SessionRank),
}

impl<S> Entry<S> {
    fn eviction_for(&self, rank: SessionRank, now: Instant) -> Option<Eviction> {
        let is_old = |since: Instant| now.saturating_duration_since(since) > MIN_EVICTION_AGE;
        let has_left = self.connection.as_ref().is_some_and(|connection| connection.strong_count() == 0);
        if has_left || is_old(self.last_used) {
            return Some(Eviction::Abandoned { last_used: self.last_used });
        }

        let is_displaceable = is_old(self.created) || (rank.is_follower && !self.rank.is_follower);
        (is_displaceable && self.rank < rank).then_some(Eviction::Outranked(self.rank))
    }
}

/// The sessions by their IDs.
#[derive(Debug)]
pub(super) struct SessionTable<S> {
    entries: HashMap<i32, Entry<S>>,
    slots: usize,
    max_session_partitions: usize,
    max_partitions: usize,
    /// The partitions of all entries.
    partitions: usize,
    seed: u64,
    /// Set after a failed eviction: until this time, new sessions of this rank or a lower one attempt none.
    backoff: Option<(Instant, SessionRank)>,
    warned_at: Option<Instant>,
}

impl<S: Clone> SessionTable<S> {
    pub(super) fn new(slots: usize, seed: u64) -> Self {
        Self {
            entries: HashMap::new(),
            slots,
            max_session_partitions: usize::MAX,
            max_partitions: usize::MAX,
            partitions: 0,
            seed,
            backoff: None,
            warned_at: None,
        }
    }

    pub(super) fn limit_partitions(&mut self, per_session: usize, total: usize) {
        self.max_session_partitions = per_session;
        self.max_partitions = total;
    }

    pub(super) fn len(&self) -> usize {
        self.entries.len()
    }

    /// Returns a session, and records its use.
    pub(super) fn get(&mut self, id: i32, now: Instant) -> Option<(S, SessionRank)> {
        let entry = self.entries.get_mut(&id)?;
        entry.last_used = now;
        Some((entry.session.clone(), entry.rank))
    }

    /// Inserts a session and returns its ID, unless there is no room.
    pub(super) fn open(&mut self, session: S, rank: SessionRank, now: Instant) -> Option<i32> {
        if !self.make_room(rank, now) {
            return None;
        }

        let id = self.fresh_id();
        self.insert(id, Entry { session, rank, created: now, last_used: now, connection: None });
        Some(id)
    }

    pub(super) fn attach(&mut self, id: i32, connection: Weak<ConnectionState>) {
        if let Some(entry) = self.entries.get_mut(&id) {
            entry.connection = Some(connection);
        }
    }

    /// Changes a session's number of partitions. Removes the session and returns false if they do not fit.
    pub(super) fn resize(&mut self, id: i32, partitions: usize, now: Instant) -> bool {
        let Some(mut entry) = self.take(id) else { return false };
        entry.rank.partitions = partitions;

        let fits = self.make_room(entry.rank, now);
        if fits {
            self.insert(id, entry);
        }
        fits
    }

    pub(super) fn remove(&mut self, id: i32) -> Option<S> {
        self.take(id).map(|entry| entry.session)
    }

    /// Removes and returns the sessions that have been unused for too long.
    pub(super) fn expire(&mut self, now: Instant) -> Vec<S> {
        let is_expired = |entry: &Entry<S>| now.saturating_duration_since(entry.last_used) > MAX_UNUSED_TIME;
        let expired = self.entries.iter().filter(|(_, entry)| is_expired(entry));
        let ids: Vec<_> = expired.map(|(id, _)| *id).collect();
        ids.into_iter().filter_map(|id| self.remove(id)).collect()
    }

    /// Whether there is room for a session of `rank`, if necessary after evictions.
    pub(super) fn make_room(&mut self, rank: SessionRank, now: Instant) -> bool {
        if rank.partitions > self.max_session_partitions {
            return false;
        }
        if self.has_room(rank, 0, 0) {
            return true;
        }
        if self.backoff.is_some_and(|(until, failed)| now < until && rank <= failed) {
            return false;
        }

        let Some(evicted) = self.find_evictions(rank, now) else {
            self.backoff = Some((now + SEARCH_BACKOFF, rank));
            self.warn_if_memory_is_full(rank, now);
            return false;
        };
        for id in evicted {
            self.take(id);
        }
        true
    }

    /// Whether a session of `rank` fits once this many sessions and partitions are evicted.
    fn has_room(&self, rank: SessionRank, sessions: usize, partitions: usize) -> bool {
        self.entries.len() - sessions < self.slots
            && self.partitions - partitions + rank.partitions <= self.max_partitions
    }

    /// The sessions whose eviction makes room for one of `rank`. `None` if all evictable ones do not suffice.
    fn find_evictions(&self, rank: SessionRank, now: Instant) -> Option<Vec<i32>> {
        let mut candidates = Vec::new();
        for (id, entry) in &self.entries {
            if let Some(eviction) = entry.eviction_for(rank, now) {
                candidates.push((eviction, *id, entry.rank.partitions));
            }
        }
        candidates.sort_unstable();

        let mut evicted = Vec::new();
        let mut freed = 0;
        for (_, id, partitions) in candidates {
            evicted.push(id);
            freed += partitions;
            if self.has_room(rank, evicted.len(), freed) {
                return Some(evicted);
            }
        }
        None
    }

    fn warn_if_memory_is_full(&mut self, rank: SessionRank, now: Instant) {
        let is_due = self.warned_at.is_none_or(|at| now.saturating_duration_since(at) >= WARNING_INTERVAL);
        if is_due && self.partitions + rank.partitions > self.max_partitions {
            self.warned_at = Some(now);
            warn!(
                partitions = self.partitions,
                limit = self.max_partitions,
                "serving fetches without a session, which costs more CPU, because the memory for fetch \
                sessions is full. If this persists, raise the memory limit"
            );
        }
    }

    fn insert(&mut self, id: i32, entry: Entry<S>) {
        self.partitions += entry.rank.partitions;
        self.entries.insert(id, entry);
    }

    fn take(&mut self, id: i32) -> Option<Entry<S>> {
        let entry = self.entries.remove(&id)?;
        self.partitions -= entry.rank.partitions;
        Some(entry)
    }

    /// A positive ID that is not in use. SplitMix64 suffices, because IDs must be unique but not secret.
    fn fresh_id(&mut self) -> i32 {
        loop {
            self.seed = self.seed.wrapping_add(0x9e37_79b9_7f4a_7c15);
            let mut z = self.seed;
            z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
            z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
            let id = i32::try_from((z ^ (z >> 31)) >> 33).unwrap_or(0);
            if id > 0 && !self.entries.contains_key(&id) {
                return id;
            }
        }
    }
}
