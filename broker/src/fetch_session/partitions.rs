//! The partitions of one fetch session. A fetch reads only the *active* ones (decision 32).
//!
//! A partition becomes idle once its client has caught up. It becomes active again when a request lists it or
//! its subscription reports a change. It is subscribed before the read that makes it idle, so no change is
//! missed.

use std::collections::{BTreeMap, HashMap};
use std::hash::{Hash, Hasher};
use std::sync::{Arc, Weak};

use ottla_common::clock::Millis;
use ottla_controller::MAX_TOPIC_NAME_LENGTH;
use ottla_wire::messages::fetch_response::PartitionData;
use ottla_wire::{ErrorCode, Str, Uuid};

use crate::partition::{ChangeFeed, Isolation, LastFetchTime, Partition, Subscription, WakeupCount};

/// The number of partitions that a session rereads per interval even though they reported no change.
pub(super) const RECHECK_BATCH_SIZE: usize = 128;

/// Identifies a partition in a fetch request: by topic name up to version 12, by topic ID from version 13.
#[derive(Debug, Clone, Eq)]
pub struct PartitionKey {
    /// The topic name, or empty if the request uses IDs.
    pub topic: Str,
    /// The topic ID, or zero if the request uses names.
    pub topic_id: Uuid,
    /// The partition index.
    pub partition: i32,
}

impl PartialEq for PartitionKey {
    fn eq(&self, other: &Self) -> bool {
        self.partition == other.partition && self.is_in_topic(other.topic_id, &other.topic)
    }
}

impl Hash for PartitionKey {
    fn hash<H: Hasher>(&self, state: &mut H) {
        (&self.topic, self.topic_id, self.partition).hash(state);
    }
}

impl PartitionKey {
    /// Whether the key has this topic ID and this name.
    pub fn is_in_topic(&self, id: Uuid, name: &str) -> bool {
        // An empty string points to unmapped memory, for which glibc's AVX-512 `memcmp` is very slow.
        self.topic_id == id && self.topic.len() == name.len() && (name.is_empty() || *self.topic == *name)
    }

    /// Whether a session may hold this key. It copies and hashes the name for each partition, so the name
    /// must be short enough for a topic.
    pub(super) fn is_cacheable(&self) -> bool {
        self.topic.len() <= MAX_TOPIC_NAME_LENGTH
    }

    /// A copy that does not keep the request's buffer alive.
    fn owned(&self) -> Self {
        Self { topic: Str::from(&*self.topic), ..*self }
    }
}

/// The fetch parameters of one partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PartitionFetchParams {
    /// The partition.
    pub key: PartitionKey,
    /// The leader epoch that the client knows, -1 for none.
    pub leader_epoch: i32,
    /// The fetch offset.
    pub offset: i64,
    /// The leader epoch of the client's last record, or -1 if not provided.
    pub last_fetched_epoch: i32,
    /// The follower's log start offset, or -1 for consumers.
    pub log_start: i64,
    /// The response size limit for this partition.
    pub max_bytes: i32,
}

/// A partition to read, after its lookup and authorization.
#[derive(Debug, Clone)]
pub struct FetchTarget {
    /// The client's fetch parameters.
    pub params: PartitionFetchParams,
    /// The replica on this broker.
    pub partition: Result<Arc<Partition>, ErrorCode>,
}

/// The parts of a request that affect the result for every partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SessionReader {
    /// Determines the offset up to which the client may read.
    pub isolation: Isolation,
    /// The node ID and broker epoch of a follower.
    pub follower: Option<(i32, i64)>,
    /// Whether the request's limits are valid.
    pub is_valid: bool,
    /// Changes with the ACLs.
    pub acl_version: usize,
}

/// A partition of a session, with the offsets last sent to the client.
#[derive(Debug)]
struct CachedPartition {
    params: PartitionFetchParams,
    /// The position in the read order.
    position: u64,
    high_watermark: i64,
    log_start_offset: i64,
    subscription: Option<(Weak<Partition>, Arc<Subscription>)>,
}

impl CachedPartition {
    fn new(params: PartitionFetchParams, position: u64) -> Self {
        Self { params, position, high_watermark: -1, log_start_offset: -1, subscription: None }
    }

    fn is_subscribed_to(&self, partition: &Arc<Partition>) -> bool {
        self.subscription.as_ref().is_some_and(|(known, _)| known.as_ptr() == Arc::as_ptr(partition))
    }

    /// Caches the offsets in `data`, and returns whether an incremental response must include it.
    fn update_response(&mut self, data: &PartitionData) -> bool {
        let moved =
            self.high_watermark != data.high_watermark || self.log_start_offset != data.log_start_offset;
        let failed = data.error_code != 0;
        let diverges = data.diverging_epoch.end_offset >= 0;

        // A client that gets an error or has to truncate ignores the high watermark, so it is resent next
        // time.
        self.high_watermark = if failed || diverges { -1 } else { data.high_watermark };
        self.log_start_offset = data.log_start_offset;

        let is_redirected = data.preferred_read_replica >= 0;
        has_records(data) || moved || failed || is_redirected || diverges
    }
}

/// Partitions are read in order of their position. One that returned records moves to the end, so that the
/// others are not starved.
#[derive(Debug, Default)]
pub(super) struct SessionPartitions {
    /// A partition's ID is its initial position.
    ids: HashMap<PartitionKey, u64>,
    by_id: BTreeMap<u64, CachedPartition>,
    /// The IDs of the active partitions, by position.
    active: BTreeMap<u64, u64>,
    next_position: u64,
    pub(super) feed: Arc<ChangeFeed>,
    reader: Option<SessionReader>,
    pub(super) last_fetch: LastFetchTime,
    next_recheck: Millis,
    /// The ID at which the next recheck begins.
    recheck_from: u64,
}

impl SessionPartitions {
    pub(super) fn len(&self) -> usize {
        self.ids.len()
    }

    /// Applies the changes of a request.
    pub(super) fn update(&mut self, requested: Vec<PartitionFetchParams>, forgotten: &[PartitionKey]) {
        for params in requested {
            if let Some((id, cached)) = self.get(&params.key) {
                cached.params = PartitionFetchParams { key: cached.params.key.clone(), ..params };
                let position = cached.position;
                self.active.insert(position, id);
            } else {
                let id = self.next_position;
                let params = PartitionFetchParams { key: params.key.owned(), ..params };
                self.ids.insert(params.key.clone(), id);
                self.by_id.insert(id, CachedPartition::new(params, id));
                self.active.insert(id, id);
                self.next_position += 1;
            }
        }

        for key in forgotten {
            if let Some(cached) = self.ids.remove(key).and_then(|id| self.by_id.remove(&id)) {
                self.active.remove(&cached.position);
                if let Some(partition) = cached.subscription.and_then(|(partition, _)| partition.upgrade()) {
                    partition.detach_session(&self.last_fetch);
                }
            }
        }

        // The cache counts a session's memory by its current partitions.
        if self.ids.capacity() > 4 * self.ids.len() {
            self.ids.shrink_to_fit();
        }
    }

    /// Begins a request. Activates all partitions if the reader has changed, and otherwise a few every
    /// `interval_ms`. The recheck picks up changes that no partition reports, such as a new preferred read
    /// replica.
    pub(super) fn set_reader(&mut self, reader: SessionReader, now: Millis, interval_ms: i64) {
        self.last_fetch.set(now);
        let previous = self.reader.replace(reader);
        if previous == Some(reader) && now < self.next_recheck {
            return;
        }

        self.next_recheck = now.plus(interval_ms);
        if previous == Some(reader) {
            let round_robin =
                self.by_id.range(self.recheck_from..).chain(self.by_id.range(..self.recheck_from));
            for (id, cached) in round_robin.take(RECHECK_BATCH_SIZE) {
                self.active.insert(cached.position, *id);
                self.recheck_from = id + 1;
            }
            return;
        }

        if previous.is_some_and(|old| old.isolation != reader.isolation) {
            self.by_id.values_mut().for_each(|cached| cached.subscription = None);
        }
        self.active = self.by_id.iter().map(|(id, cached)| (cached.position, *id)).collect();
    }

    /// Activates the partitions that have changed, and returns all active ones, subscribed.
    pub(super) fn targets(
        &mut self,
        isolation: Isolation,
        mut find: impl FnMut(&PartitionKey) -> Result<Arc<Partition>, ErrorCode>,
    ) -> (WakeupCount, Vec<FetchTarget>) {
        let (since, changed) = self.feed.take();
        for id in changed {
            let Some(cached) = self.by_id.get_mut(&id) else { continue };
            cached.subscription.take_if(|(_, subscription)| !subscription.rearm());
            self.active.insert(cached.position, id);
        }

        let mut targets = Vec::with_capacity(self.active.len());
        for id in self.active.values() {
            let Some(cached) = self.by_id.get_mut(id) else { continue };
            let partition = find(&cached.params.key);
            if !partition.as_ref().is_ok_and(|replica| cached.is_subscribed_to(replica)) {
                let subscribe = |replica: &Arc<Partition>| {
                    (Arc::downgrade(replica), replica.subscribe(&self.feed, *id, isolation))
                };
                cached.subscription = partition.as_ref().ok().map(subscribe);
            }
            targets.push(FetchTarget { params: cached.params.clone(), partition });
        }
        (since, targets)
    }

    /// Skips the partition until it changes.
    pub(super) fn set_idle(&mut self, key: &PartitionKey) {
        if let Some(position) = self.get(key).map(|(_, cached)| cached.position) {
            self.active.remove(&position);
        }
    }

    /// Records a partition's result, and returns whether an incremental response must include it. A partition
    /// with records moves to the end of the read order.
    pub(super) fn record_response(&mut self, key: &PartitionKey, data: &PartitionData) -> bool {
        let end = self.next_position;
        let Some((id, cached)) = self.get(key) else { return true };

        let must_respond = cached.update_response(data);
        if has_records(data) {
            let position = std::mem::replace(&mut cached.position, end);
            self.active.remove(&position);
            self.active.insert(end, id);
            self.next_position += 1;
        }
        must_respond
    }

    /// The idle partitions, each with the log start offset that its client knows.
    #[cfg(test)]
    pub(super) fn idle(&self) -> Vec<(PartitionFetchParams, i64)> {
        let idle = self.by_id.values().filter(|cached| !self.active.contains_key(&cached.position));
        idle.map(|cached| (cached.params.clone(), cached.log_start_offset)).collect()
    }

    fn get(&mut self, key: &PartitionKey) -> Option<(u64, &mut CachedPartition)> {
        let id = *self.ids.get(key)?;
        Some((id, self.by_id.get_mut(&id)?))
    }
}

/// Whether a partition's response has any records.
pub fn has_records(data: &PartitionData) -> bool {
    data.records.as_ref().is_some_and(|records| !records.is_empty())
}
