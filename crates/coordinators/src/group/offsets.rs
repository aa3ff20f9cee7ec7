//! The committed offsets of all groups in a shard. Offsets in open transactions are stored separately
//! (KIP-98).

use std::collections::{BTreeMap, BTreeSet};

use ottla_wire::Uuid;

use super::Str;

/// Topic and partition.
pub type TopicNamePartition = (Str, i32);

/// The offset that a group has committed for a partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CommittedOffset {
    /// The next offset to consume.
    pub offset: i64,
    /// The leader epoch of the last consumed record, or −1 if unknown.
    pub leader_epoch: i32,
    /// Metadata that the client stores with the offset.
    pub metadata: Str,
    /// Milliseconds since the epoch.
    pub commit_timestamp_ms: i64,
    /// When the offset expires, if an old client has set that.
    pub expire_timestamp_ms: Option<i64>,
    /// The topic's ID; zero when the client did not know it.
    pub topic_id: Uuid,
    /// Orders commits by their position in the log. Set by [`OffsetStore::put`].
    pub sequence: u64,
}

impl CommittedOffset {
    /// Whether the offset was committed for an earlier topic with the same name.
    pub fn is_of_another_topic(&self, topic_id: Uuid) -> bool {
        self.topic_id != Uuid::ZERO && topic_id != Uuid::ZERO && self.topic_id != topic_id
    }
}

/// A key of the store with its new or previous value. Used to apply and to undo changes.
#[derive(Debug, Clone)]
pub struct OffsetUpdate {
    /// The group.
    pub group: Str,
    /// Topic and partition.
    pub partition: TopicNamePartition,
    /// The producer ID, if the offset is part of an open transaction.
    pub transaction: Option<i64>,
    /// The offset.
    pub offset: Option<CommittedOffset>,
}

type ByGroup = BTreeMap<Str, BTreeMap<TopicNamePartition, CommittedOffset>>;

/// Offsets by group, topic and partition. Each update returns the previous value, so that it can be undone.
#[derive(Debug, Clone, Default)]
pub struct OffsetStore {
    committed: ByGroup,
    /// Offsets in open transactions, by producer ID. They become visible when the transaction commits.
    pending: BTreeMap<i64, ByGroup>,
    commits: u64,
}

impl OffsetStore {
    /// The offset that a group has committed.
    pub fn get(&self, group: &Str, topic: &Str, partition: i32) -> Option<&CommittedOffset> {
        self.committed.get(group)?.get(&(topic.clone(), partition))
    }

    /// All offsets that a group has committed.
    pub fn of_group(&self, group: &Str) -> impl Iterator<Item = (&TopicNamePartition, &CommittedOffset)> {
        self.committed.get(group).into_iter().flatten()
    }

    /// The partitions for which a group has offsets, including pending transactional offsets.
    pub fn partitions_of(&self, group: &Str) -> BTreeSet<TopicNamePartition> {
        self.all().filter_map(|groups| groups.get(group)).flat_map(BTreeMap::keys).cloned().collect()
    }

    /// Whether a group has any offsets, including pending transactional offsets.
    pub fn has_any(&self, group: &Str) -> bool {
        self.all().any(|groups| groups.contains_key(group))
    }

    /// The groups that have offsets, including pending transactional offsets.
    pub fn groups(&self) -> impl Iterator<Item = &Str> {
        self.all().flat_map(BTreeMap::keys)
    }

    /// The groups and partitions with offsets for a topic, including pending transactional offsets.
    pub fn of_topic(&self, topic: &Str, topic_id: Uuid) -> BTreeSet<(Str, TopicNamePartition)> {
        let partitions = (topic.clone(), i32::MIN)..=(topic.clone(), i32::MAX);
        let mut keys = BTreeSet::new();
        for (group, offsets) in self.all().flatten() {
            let matching =
                offsets.range(partitions.clone()).filter(|(_, offset)| !offset.is_of_another_topic(topic_id));
            keys.extend(matching.map(|(partition, _)| (group.clone(), partition.clone())));
        }
        keys
    }

    /// Whether an open transaction has an offset for this partition.
    pub fn is_unstable(&self, group: &Str, partition: &TopicNamePartition) -> bool {
        self.transactions_with(group, partition).next().is_some()
    }

    /// Applies an offset commit record. `transaction` is the producer ID of a transactional commit.
    pub fn put(
        &mut self,
        group: Str,
        partition: TopicNamePartition,
        offset: CommittedOffset,
        transaction: Option<i64>,
    ) -> OffsetUpdate {
        self.commits += 1;
        let offset = Some(CommittedOffset { sequence: self.commits, ..offset });
        self.set(OffsetUpdate { group, partition, transaction, offset })
    }

    /// Applies an offset tombstone, which also removes the offset from open transactions.
    pub fn remove(&mut self, group: Str, partition: TopicNamePartition) -> Vec<OffsetUpdate> {
        let transactions: Vec<_> =
            self.transactions_with(&group, &partition).map(Some).chain([None]).collect();
        let empty = OffsetUpdate { group, partition, transaction: None, offset: None };
        transactions
            .into_iter()
            .map(|transaction| self.set(OffsetUpdate { transaction, ..empty.clone() }))
            .collect()
    }

    /// Applies a transaction marker. On commit, the transaction's offsets take effect unless newer offsets
    /// exist.
    pub fn end_transaction(&mut self, producer_id: i64, commit: bool) -> Vec<OffsetUpdate> {
        let mut replaced = Vec::new();
        for (group, offsets) in self.pending.remove(&producer_id).unwrap_or_default() {
            for (partition, offset) in offsets {
                let is_newest = self
                    .get(&group, &partition.0, partition.1)
                    .is_none_or(|current| current.sequence < offset.sequence);
                let pending = OffsetUpdate {
                    group: group.clone(),
                    partition,
                    transaction: Some(producer_id),
                    offset: Some(offset),
                };
                replaced.extend(
                    (commit && is_newest)
                        .then(|| self.set(OffsetUpdate { transaction: None, ..pending.clone() })),
                );
                replaced.push(pending);
            }
        }
        replaced
    }

    /// Sets or removes one offset, and returns the previous value.
    pub fn set(&mut self, new: OffsetUpdate) -> OffsetUpdate {
        let groups = match new.transaction {
            Some(producer_id) => self.pending.entry(producer_id).or_default(),
            None => &mut self.committed,
        };

        let offsets = groups.entry(new.group.clone()).or_default();
        let offset = match new.offset {
            Some(offset) => offsets.insert(new.partition.clone(), offset),
            None => offsets.remove(&new.partition),
        };

        if offsets.is_empty() {
            groups.remove(&new.group);
            self.pending.retain(|_, groups| !groups.is_empty());
        }
        OffsetUpdate { offset, ..new }
    }

    fn all(&self) -> impl Iterator<Item = &ByGroup> {
        self.pending.values().chain([&self.committed])
    }

    fn transactions_with(&self, group: &Str, partition: &TopicNamePartition) -> impl Iterator<Item = i64> {
        let has_offset =
            |groups: &ByGroup| groups.get(group).is_some_and(|offsets| offsets.contains_key(partition));
        self.pending.iter().filter(move |(_, groups)| has_offset(groups)).map(|(producer_id, _)| *producer_id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn put(store: &mut OffsetStore, partition: i32, offset: i64, transaction: Option<i64>) {
        let offset = CommittedOffset {
            offset,
            leader_epoch: -1,
            metadata: Str::default(),
            commit_timestamp_ms: 0,
            expire_timestamp_ms: None,
            topic_id: Uuid::ZERO,
            sequence: 0,
        };
        store.put("g".into(), ("t".into(), partition), offset, transaction);
    }

    /// Returns each partition's offset, and whether it is unstable.
    fn read_offsets(store: &OffsetStore) -> [(Option<i64>, bool); 3] {
        let group = Str::from("g");
        let topic = Str::from("t");
        let offset = |partition| store.get(&group, &topic, partition).map(|committed| committed.offset);
        [0, 1, 2].map(|partition| (offset(partition), store.is_unstable(&group, &(topic.clone(), partition))))
    }

    #[test]
    fn transactional_offsets_are_visible_only_after_commit_and_the_newest_wins() {
        let mut store = OffsetStore::default();
        put(&mut store, 0, 1, Some(7));
        put(&mut store, 1, 1, Some(7));
        put(&mut store, 2, 5, Some(8));
        put(&mut store, 1, 9, None);
        let before_markers = [(None, true), (Some(9), true), (None, true)];
        assert_eq!(read_offsets(&store), before_markers);

        let mut replaced = store.end_transaction(7, true);
        replaced.extend(store.end_transaction(8, false));
        assert_eq!(read_offsets(&store), [(Some(1), false), (Some(9), false), (None, false)]);

        replaced.into_iter().rev().for_each(|replaced| drop(store.set(replaced)));
        assert_eq!(read_offsets(&store), before_markers, "restoring the previous values undoes the markers");
    }

    #[test]
    fn a_tombstone_removes_pending_offsets_too() {
        let mut store = OffsetStore::default();
        put(&mut store, 0, 1, None);
        put(&mut store, 0, 2, Some(3));

        store.remove("g".into(), ("t".into(), 0));
        store.end_transaction(3, true);
        assert!(store.groups().next().is_none() && store.pending.is_empty());
    }
}
