//! A model of a source cluster. A hook can change it before and after each request.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

use ottla_common::clock::Millis;
use ottla_log::{LeaderEpoch, Offset, TimestampMs};
use ottla_wire::{Str, Uuid};

use super::log::ModelLog;
use crate::import::{
    EpochEnd, FetchLimits, FetchedRecords, OffsetKind, PartitionLeader, SourceAccess, SourceCluster,
    SourceFuture, SourceGroups, SourceOffset, SourcePartition, SourceTopic, SourceTopicConfig,
    SourceTransactions,
};
use crate::tests::store::yield_once;
use crate::{BackupError, PartitionKey};

pub const START_MS: i64 = 1_800_000_000_000;

type Results<K, T> = BTreeMap<K, Result<T, BackupError>>;
/// Gets the request's name. Its error fails the request.
pub type RequestHook = Box<dyn FnMut(&mut ModelCluster, &str) -> Result<(), BackupError>>;

#[derive(Default)]
pub struct ModelSource {
    pub cluster: RefCell<ModelCluster>,
    pub hook: RefCell<Option<RequestHook>>,
}

#[derive(Default)]
pub struct ModelCluster {
    pub elapsed_ms: i64,
    pub topics: BTreeMap<Str, ModelTopic>,
    pub deleted_topics: Vec<ModelTopic>,
    /// By group, topic and partition.
    pub offsets: BTreeMap<(Str, Str, i32), i64>,
    pub unstable_groups: Vec<Str>,
    pub access: SourceAccess,
    pub transactions: SourceTransactions,
    pub hides_log_sizes: bool,
    /// As in Kafka 2.8 to 3.0.
    pub lacks_delete_horizons: bool,
    pub fetched_bytes: usize,
    counter: u64,
}

pub struct ModelTopic {
    pub id: Uuid,
    /// `None` unless the topic is compacted.
    pub delete_retention_ms: Option<i64>,
    pub logs: Vec<ModelLog>,
    pub is_denied: bool,
}

impl ModelCluster {
    pub fn create_topic(&mut self, name: &str, partitions: usize, delete_retention_ms: Option<i64>) {
        self.delete_topic(name);
        self.counter += 1;
        let id = Uuid::from_bytes(u128::from(self.counter).to_be_bytes());
        let logs = vec![ModelLog::default(); partitions];
        self.topics.insert(name.into(), ModelTopic { id, delete_retention_ms, logs, is_denied: false });
    }

    pub fn delete_topic(&mut self, name: &str) {
        self.deleted_topics.extend(self.topics.remove(name));
        self.offsets.retain(|(_, topic, _), _| topic != name);
    }

    pub fn topic(&mut self, name: &str) -> &mut ModelTopic {
        self.topics.get_mut(name).unwrap()
    }

    /// The log of `t-0`.
    pub fn log(&mut self) -> &mut ModelLog {
        &mut self.topic("t").logs[0]
    }

    /// Compacts `t-0` on its leader.
    pub fn compact(&mut self) {
        let now = self.elapsed_ms;
        let delete_retention_ms = self.topic("t").delete_retention_ms.unwrap();
        let log = self.log();
        log.compact(log.leader, now, delete_retention_ms);
    }

    pub fn commit(&mut self, group: &str, topic: &str, partition: i32, offset: i64) {
        self.offsets.insert((group.into(), topic.into(), partition), offset);
    }

    /// Like a broker, it finds the topic by its name.
    fn led(&self, partition: &SourcePartition) -> Result<&ModelLog, BackupError> {
        let topic = self.topics.get(&partition.topic);
        let log = topic.and_then(|topic| topic.logs.get(usize::try_from(partition.key.index).unwrap()));
        log.filter(|log| leader_of(log) == Some(partition.leader))
            .ok_or_else(|| BackupError::unavailable("its leader has changed"))
    }

    fn fetch(
        &mut self,
        positions: &[(SourcePartition, Offset)],
        max_bytes: u64,
    ) -> Results<PartitionKey, FetchedRecords> {
        let max_bytes = usize::try_from(max_bytes).unwrap();
        let mut used = 0;
        let mut is_used_up = false;
        let mut results = BTreeMap::new();
        for (partition, offset) in positions {
            let result = self.led(partition).and_then(|log| {
                if !(log.start..=log.end()).contains(&offset.0) {
                    return Err(BackupError::unavailable("the offset is out of range"));
                }
                // Like a read from tiered storage, a slow one uses up the response.
                is_used_up |= log.max_timely_bytes.is_some_and(|limit| max_bytes > limit);
                let batches = if is_used_up {
                    bytes::Bytes::new()
                } else {
                    log.read(offset.0, max_bytes.saturating_sub(used), used == 0)
                };
                used += batches.len();
                let has_delete_horizons = !self.lacks_delete_horizons;
                Ok(FetchedRecords { batches, high_watermark: Offset(log.end()), has_delete_horizons })
            });
            results.insert(partition.key, result);
        }
        self.fetched_bytes += used;
        results
    }
}

impl ModelTopic {
    fn config(&self) -> Result<SourceTopicConfig, BackupError> {
        if self.is_denied {
            return Err(BackupError::Refused("access is denied".to_owned()));
        }
        let policy = if self.delete_retention_ms.is_some() { "compact" } else { "delete" };
        let retention = self.delete_retention_ms.unwrap_or(86_400_000).to_string();
        let values = [("cleanup.policy".into(), policy.into()), ("delete.retention.ms".into(), retention)];
        Ok(SourceTopicConfig { values: values.into(), left_out: Vec::new() })
    }
}

fn leader_of(log: &ModelLog) -> Option<PartitionLeader> {
    let broker = i32::try_from(log.leader).unwrap();
    (!log.is_offline).then_some(PartitionLeader { broker, epoch: LeaderEpoch(log.epoch) })
}

impl ModelSource {
    fn request<'a, T: 'a>(
        &'a self,
        name: &'static str,
        respond: impl FnOnce(&mut ModelCluster) -> T + 'a,
    ) -> SourceFuture<'a, T> {
        Box::pin(async move {
            self.run_hook(name)?;
            let response = respond(&mut self.cluster.borrow_mut());
            yield_once().await;
            self.run_hook("response").map(|()| response)
        })
    }

    fn run_hook(&self, name: &str) -> Result<(), BackupError> {
        let mut cluster = self.cluster.borrow_mut();
        cluster.elapsed_ms += 1;
        self.hook.borrow_mut().as_mut().map_or(Ok(()), |hook| hook(&mut cluster, name))
    }
}

impl SourceCluster for ModelSource {
    fn now(&self) -> TimestampMs {
        TimestampMs(START_MS + self.cluster.borrow().elapsed_ms)
    }

    fn monotonic(&self) -> Millis {
        Millis(self.cluster.borrow().elapsed_ms)
    }

    fn nonce(&self) -> u64 {
        let mut cluster = self.cluster.borrow_mut();
        cluster.counter += 1;
        // Leave a gap, because a nonce is incremented for each pack.
        cluster.counter << 16
    }

    fn topics<'a>(&'a self, _: &'a BTreeSet<Str>) -> SourceFuture<'a, Results<Str, SourceTopic>> {
        let describe = |topic: &ModelTopic| SourceTopic {
            id: topic.id,
            replicas: 2,
            leaders: topic.logs.iter().map(leader_of).collect(),
        };
        self.request("topics", move |cluster| {
            cluster.topics.iter().map(|(name, topic)| (name.clone(), Ok(describe(topic)))).collect()
        })
    }

    fn configs<'a>(&'a self, topics: &'a [Str]) -> SourceFuture<'a, Results<Str, SourceTopicConfig>> {
        self.request("configs", move |cluster| {
            let unknown = || Err(BackupError::unavailable("it does not exist"));
            let config = |name| cluster.topics.get(name).map_or_else(unknown, ModelTopic::config);
            topics.iter().map(|name| (name.clone(), config(name))).collect()
        })
    }

    fn access(&self) -> SourceFuture<'_, SourceAccess> {
        self.request("access", |cluster| cluster.access.clone())
    }

    fn groups<'a>(&'a self, _: &'a BTreeSet<Str>) -> SourceFuture<'a, SourceGroups> {
        let committed = |((group, topic, partition), offset): (&(Str, Str, i32), &i64)| SourceOffset {
            group: group.clone(),
            topic: topic.clone(),
            partition: *partition,
            offset: Offset(*offset),
            leader_epoch: LeaderEpoch(0),
            metadata: "note".into(),
        };
        self.request("groups", move |cluster| SourceGroups {
            offsets: cluster.offsets.iter().map(committed).collect(),
            unstable: cluster.unstable_groups.clone(),
            ..SourceGroups::default()
        })
    }

    fn transactions(&self) -> SourceFuture<'_, SourceTransactions> {
        self.request("transactions", |cluster| cluster.transactions.clone())
    }

    fn producers<'a>(
        &'a self,
        _: i32,
        partitions: &'a [SourcePartition],
    ) -> SourceFuture<'a, Results<PartitionKey, Vec<i64>>> {
        let producers = |log: &ModelLog| log.history.iter().filter_map(|batch| batch.producer).collect();
        self.request("producers", move |cluster| {
            partitions
                .iter()
                .map(|partition| (partition.key, cluster.led(partition).map(producers)))
                .collect()
        })
    }

    fn offsets<'a>(
        &'a self,
        _: i32,
        partitions: &'a [SourcePartition],
        kind: OffsetKind,
    ) -> SourceFuture<'a, Results<PartitionKey, Offset>> {
        let offset = move |log: &ModelLog| match kind {
            OffsetKind::Start => Offset(log.start),
            OffsetKind::End => Offset(log.end()),
            OffsetKind::LogEnd => Offset(log.end() + log.unreplicated),
            OffsetKind::Stable => Offset(log.stable_end()),
            OffsetKind::FirstSince(timestamp) => log.first_since(timestamp),
        };
        self.request("offsets", move |cluster| {
            partitions.iter().map(|partition| (partition.key, cluster.led(partition).map(offset))).collect()
        })
    }

    fn epoch_ends<'a>(
        &'a self,
        _: i32,
        epochs: &'a [(SourcePartition, LeaderEpoch)],
    ) -> SourceFuture<'a, Results<PartitionKey, EpochEnd>> {
        self.request("epochs", move |cluster| {
            let end = |(partition, epoch): &(SourcePartition, LeaderEpoch)| {
                (partition.key, cluster.led(partition).map(|log| log.epoch_end(*epoch)))
            };
            epochs.iter().map(end).collect()
        })
    }

    fn log_sizes<'a>(
        &'a self,
        _: i32,
        partitions: &'a [SourcePartition],
    ) -> SourceFuture<'a, BTreeMap<PartitionKey, u64>> {
        self.request("sizes", move |cluster| {
            let visible = partitions.iter().filter(|_| !cluster.hides_log_sizes);
            visible
                .filter_map(|partition| Some((partition.key, cluster.led(partition).ok()?.size())))
                .collect()
        })
    }

    fn fetch<'a>(
        &'a self,
        _: i32,
        positions: &'a [(SourcePartition, Offset)],
        limits: FetchLimits,
    ) -> SourceFuture<'a, Results<PartitionKey, FetchedRecords>> {
        self.request("fetch", move |cluster| cluster.fetch(positions, limits.max_bytes))
    }
}
