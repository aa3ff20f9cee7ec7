//! Assigns follower partitions to fetchers. The supervisor sends assignment changes to running fetchers, and
//! returns new fetchers for its caller to drive.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use ottla_quorum::image::{MetadataImage, PartitionImage, TopicImage};
use ottla_wire::Uuid;

use super::fetch_loop::{FetchLoop, FetcherInbox};
use super::fetcher::{FetchSettings, FollowerAssignment};
use super::session::TopicIdPartition;
use crate::config::Config;
use crate::memory;
use crate::partition::{LogDirectory, ReplicaManager, TopicPartition};

/// A leader's ID, a connection index and a local log directory. Directories never share a fetcher, so a
/// stalled disk does not delay the others.
type FetcherId = (i32, usize, Uuid);

/// Keeps a broker's fetchers consistent with the metadata.
#[derive(Debug)]
pub(crate) struct FetcherSupervisor {
    settings: FetchSettings,
    fetchers_per_leader: usize,
    /// The memory for one response of each fetcher. Unlimited if `replica.fetch.response.max.bytes` is set.
    response_memory: usize,
    partitions: Arc<ReplicaManager>,
    followed: HashMap<TopicIdPartition, (FetcherId, FollowerAssignment)>,
    running: BTreeMap<FetcherId, RunningFetcher>,
}

#[derive(Debug)]
struct RunningFetcher {
    inbox: Arc<FetcherInbox>,
    partitions: usize,
}

impl FetcherSupervisor {
    pub(crate) fn new(config: &Config, partitions: Arc<ReplicaManager>) -> Self {
        let replication = &config.replication;
        let has_fixed_responses = config.settings.is_set("replica.fetch.response.max.bytes");
        Self {
            settings: FetchSettings {
                node_id: config.node_id,
                max_wait_ms: i32::try_from(replication.fetch_max_wait.as_millis()).unwrap_or(i32::MAX),
                min_bytes: replication.fetch_min_bytes,
                max_bytes: replication.response_max_bytes,
                partition_max_bytes: replication.fetch_max_bytes,
                backoff_ms: i64::try_from(replication.fetch_backoff.as_millis()).unwrap_or(i64::MAX),
            },
            fetchers_per_leader: replication.fetchers,
            response_memory: if has_fixed_responses {
                usize::MAX
            } else {
                memory::plan().replica_fetch_bytes
            },
            partitions,
            followed: HashMap::new(),
            running: BTreeMap::new(),
        }
    }

    /// Changes `num.replica.fetchers`, and redistributes the partitions of `image` among the fetchers.
    pub(super) fn set_fetchers(&mut self, fetchers: usize, image: &MetadataImage) -> Vec<FetchLoop> {
        if std::mem::replace(&mut self.fetchers_per_leader, fetchers) == fetchers {
            return Vec::new();
        }
        self.apply(&MetadataImage::default(), image)
    }

    /// Applies the differences between `old` and `new`. Returns the fetchers to start.
    pub(crate) fn apply(&mut self, old: &MetadataImage, new: &MetadataImage) -> Vec<FetchLoop> {
        let mut started = Vec::new();
        for topic in new.topics.deleted_since(&old.topics) {
            for index in topic.partitions.keys() {
                self.forget(TopicIdPartition { topic_id: topic.id, partition: *index });
            }
        }

        for topic in new.topics.changed_since(&old.topics) {
            for (index, partition) in &topic.partitions {
                let key = TopicIdPartition { topic_id: topic.id, partition: *index };
                match self.desired_assignment(topic, *index, partition) {
                    Some((id, assignment)) => started.extend(self.follow(key, id, assignment)),
                    None => self.forget(key),
                }
            }
        }

        self.divide_response_memory();
        started
    }

    fn divide_response_memory(&self) {
        let max_bytes = response_max_bytes(self.settings.max_bytes, self.response_memory, self.running.len());
        for running in self.running.values() {
            running.inbox.response_max_bytes.store(max_bytes, Ordering::Relaxed);
        }
    }

    /// Stops all fetchers.
    pub(super) fn stop(&mut self) {
        self.followed.clear();
        for running in std::mem::take(&mut self.running).into_values() {
            running.inbox.stop.cancel();
        }
    }

    /// The fetcher and assignment for a partition, if this broker hosts it and should follow another leader.
    fn desired_assignment(
        &self,
        topic: &TopicImage,
        index: i32,
        partition: &PartitionImage,
    ) -> Option<(FetcherId, FollowerAssignment)> {
        let (leader, assignment) =
            FollowerAssignment::for_broker(self.settings.node_id, &topic.name, index, partition)?;
        let hosted = self.partitions.get(&assignment.name).filter(|hosted| hosted.topic_id() == topic.id)?;
        if hosted.directory().is_offline() || self.partitions.has_deferred_update(&assignment.name) {
            return None;
        }

        // Prefer the directory in the metadata. During a log directory move, the metadata changes just before
        // the log is swapped, and no later update would reassign the fetcher.
        let assigned = partition.directory_of(self.settings.node_id);
        let directory =
            assigned.filter(|id| self.directory(*id).is_some()).unwrap_or(hosted.directory().id());
        Some(((leader, fetcher_index(&assignment.name, self.fetchers_per_leader), directory), assignment))
    }

    fn directory(&self, id: Uuid) -> Option<Arc<LogDirectory>> {
        self.partitions
            .directories()
            .iter()
            .find(|directory| directory.id() == id && !directory.is_offline())
            .cloned()
    }

    /// Assigns the partition to a fetcher, and returns that fetcher if it had to be created.
    fn follow(
        &mut self,
        key: TopicIdPartition,
        id: FetcherId,
        assignment: FollowerAssignment,
    ) -> Option<FetchLoop> {
        let mut started = None;
        match self.followed.get(&key) {
            Some((current_id, current)) if *current_id == id && *current == assignment => return None,
            // The same fetcher continues with the new leader epoch.
            Some((current_id, _)) if *current_id == id => {}
            _ => {
                self.forget(key);
                let directory = self.directory(id.2);
                let start = || {
                    let fetch_loop =
                        FetchLoop::new(id.0, self.settings.clone(), Arc::clone(&self.partitions))
                            .writing_to(directory);
                    RunningFetcher { inbox: Arc::clone(&started.insert(fetch_loop).inbox), partitions: 0 }
                };
                self.running.entry(id).or_insert_with(start).partitions += 1;
            }
        }

        if let Some(running) = self.running.get(&id) {
            running.inbox.push(key, Some(assignment.clone()));
        }
        self.followed.insert(key, (id, assignment));
        started
    }

    fn forget(&mut self, key: TopicIdPartition) {
        let Some((id, _)) = self.followed.remove(&key) else { return };
        let Some(running) = self.running.get_mut(&id) else { return };

        running.partitions -= 1;
        if running.partitions == 0 {
            running.inbox.stop.cancel();
            self.running.remove(&id);
        } else {
            running.inbox.push(key, None);
        }
    }
}

/// The size limit of each response, if `fetchers` share `memory_bytes`.
fn response_max_bytes(configured: i32, memory_bytes: usize, fetchers: usize) -> i32 {
    i32::try_from(memory_bytes / fetchers.max(1)).unwrap_or(i32::MAX).min(configured)
}

/// Hashes a partition to one of `fetchers`, distributing each topic's partitions evenly.
fn fetcher_index(name: &TopicPartition, fetchers: usize) -> usize {
    let hash =
        name.topic.bytes().fold(0_u64, |hash, byte| hash.wrapping_mul(31).wrapping_add(u64::from(byte)));
    let at = hash.wrapping_add(u64::try_from(name.partition).unwrap_or(0));
    usize::try_from(at % u64::try_from(fetchers.max(1)).unwrap_or(1)).unwrap_or(0)
}
