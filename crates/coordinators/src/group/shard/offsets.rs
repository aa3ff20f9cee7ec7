//! OffsetCommit and OffsetFetch.

use std::collections::{BTreeMap, BTreeSet};

use ottla_wire::{ErrorCode, Uuid};

use super::{
    CommitOffsets, CommitPartition, FetchOffsets, FetchOffsetsTopic, FetchedOffset, FetchedTopic,
    GroupProgress, GroupUndo, Shard,
};
use crate::group::Str;
use crate::group::classic::MemberRef;
use crate::group::modern::{Group, ModernGroupType};
use crate::group::offsets::{CommittedOffset, TopicNamePartition};
use crate::group::record::GroupRecord;
use crate::runtime::{Reply, WriteContext};

/// Each record's key repeats the group ID, so a small commit could otherwise be encoded into gigabytes before
/// the log rejects its batch.
const MAX_GROUP_ID_BYTES_PER_COMMIT: usize = 16 << 20;

/// The last replicated values of a group's offsets that have unreplicated changes.
type ReplicatedOffsets<'a> = BTreeMap<&'a TopicNamePartition, Option<&'a CommittedOffset>>;

impl Shard {
    /// Handles OffsetCommit and TxnOffsetCommit. Returns the outcome for each partition.
    ///
    /// # Errors
    /// The client may not commit for the group, or the commit is too large.
    pub fn commit(
        &mut self,
        commit: CommitOffsets,
        context: &mut WriteContext<Self>,
    ) -> Result<Vec<ErrorCode>, ErrorCode> {
        check_size(&commit.group, &commit.partitions)?;
        self.check_commit(&commit, context)?;
        Ok(self.write_offsets(&commit.group, commit.partitions, commit.retention_ms, context))
    }

    /// Sets the offsets for a topic that was restored from a backup. The group's members may go on with its
    /// other topics. Returns the outcome for each partition.
    ///
    /// # Errors
    /// It is a share group, or the commit is too large.
    pub fn restore_offsets(
        &mut self,
        group: &Str,
        partitions: Vec<CommitPartition>,
        context: &mut WriteContext<Self>,
    ) -> Result<Vec<ErrorCode>, ErrorCode> {
        check_size(group, &partitions)?;
        if self.shares.get(group).is_some() {
            return Err(ErrorCode::GroupIdNotFound);
        }
        Ok(self.write_offsets(group, partitions, None, context))
    }

    /// Whether a member of the group, which can be of any type, subscribes to the topic.
    pub fn has_subscriber(&self, group: &Str, topic: &Str) -> bool {
        let classic = self.classic_groups.get(group).filter(|group| !group.members().is_empty());
        let modern = self.consumer_or_streams_group(group).or_else(|| self.shares.get_dyn(group));
        classic.is_some_and(|group| group.may_consume(topic))
            || modern.is_some_and(|group| group.size() > 0 && group.may_consume(topic))
    }

    fn write_offsets(
        &mut self,
        group: &Str,
        partitions: Vec<CommitPartition>,
        retention_ms: Option<i64>,
        context: &mut WriteContext<Self>,
    ) -> Vec<ErrorCode> {
        context.set_oversize_error(ErrorCode::InvalidCommitOffsetSize);

        let now = context.now.wall_ms;
        let mut results = Vec::with_capacity(partitions.len());
        for partition in partitions {
            // Kafka counts UTF-16 characters.
            if partition.metadata.encode_utf16().count() > self.config.offset_metadata_max_bytes {
                results.push(ErrorCode::OffsetMetadataTooLarge);
                continue;
            }

            let offset = Some(CommittedOffset {
                offset: partition.offset,
                leader_epoch: partition.leader_epoch,
                metadata: partition.metadata,
                commit_timestamp_ms: now,
                expire_timestamp_ms: retention_ms.map(|retention| now.saturating_add(retention)),
                topic_id: partition.topic_id,
                sequence: 0,
            });
            let index = (partition.topic, partition.partition);
            context.write(self, GroupRecord::Offset { group: group.clone(), index, offset });
            results.push(ErrorCode::None);
        }
        results
    }

    /// Handles OffsetFetch from the replicated state. With `require_stable`, waits for earlier commits to be
    /// replicated.
    pub fn fetch(
        &self,
        fetch: &FetchOffsets,
        reply: Reply<Vec<FetchedTopic>>,
        context: &mut WriteContext<Self>,
    ) {
        if !fetch.require_stable {
            return reply.send(self.fetch_replicated(fetch, context));
        }
        if let Err(error) = self.check_fetch(fetch) {
            return reply.send(Err(error));
        }

        let latest = self.read(fetch, &ReplicatedOffsets::new());
        if replicated_offsets(&fetch.group, context).is_empty() {
            reply.send(Ok(latest));
        } else {
            context.respond(reply, Ok(latest));
        }
    }

    /// Handles OffsetFetch without `require_stable`, which never waits.
    ///
    /// # Errors
    /// The member is unknown, or its epoch is stale.
    pub fn fetch_replicated(
        &self,
        fetch: &FetchOffsets,
        context: &WriteContext<Self>,
    ) -> Result<Vec<FetchedTopic>, ErrorCode> {
        self.check_fetch(fetch)?;
        Ok(self.read(fetch, &replicated_offsets(&fetch.group, context)))
    }

    /// The members and offsets of all groups, for metrics.
    pub fn progress(&self) -> Vec<GroupProgress> {
        let progress = |(id, members): (&Str, usize)| GroupProgress {
            id: id.clone(),
            members,
            offsets: self
                .offsets
                .of_group(id)
                .map(|(index, committed)| (index.clone(), committed.offset))
                .collect(),
        };

        let classic = self.classic_groups.iter().map(|(id, group)| (id, group.members().len()));
        let consumer_and_streams = self.consumer_and_streams_groups().map(|group| (group.id(), group.size()));
        let shares = self.shares.by_id.iter().map(|(id, group)| (id, group.members().len()));
        classic.chain(consumer_and_streams).chain(shares).map(progress).collect()
    }

    fn check_fetch(&self, fetch: &FetchOffsets) -> Result<(), ErrorCode> {
        let Some(group) = self.consumer_or_streams_group(&fetch.group) else { return Ok(()) };
        group.check_fetch(fetch.member_id.as_ref(), fetch.member_epoch)
    }

    fn read(&self, fetch: &FetchOffsets, replicated: &ReplicatedOffsets<'_>) -> Vec<FetchedTopic> {
        let read = |topic: &FetchOffsetsTopic| {
            let fetched =
                |partition: &i32| (*partition, self.read_partition(fetch, replicated, topic, *partition));
            FetchedTopic {
                name: topic.name.clone(),
                partitions: topic.partitions.iter().map(fetched).collect(),
            }
        };

        match &fetch.topics {
            Some(topics) => topics.iter().map(read).collect(),
            None => self.committed_topics(&fetch.group, replicated).iter().map(read).collect(),
        }
    }

    fn read_partition(
        &self,
        fetch: &FetchOffsets,
        replicated: &ReplicatedOffsets<'_>,
        topic: &FetchOffsetsTopic,
        partition: i32,
    ) -> FetchedOffset {
        let index = (topic.name.clone(), partition);
        if fetch.require_stable && self.offsets.is_unstable(&fetch.group, &index) {
            return FetchedOffset::Unstable;
        }

        let offset = replicated
            .get(&index)
            .copied()
            .unwrap_or_else(|| self.committed(&fetch.group, &index.0, partition));
        let offset = offset.filter(|offset| !offset.is_of_another_topic(topic.topic_id));
        offset.cloned().map_or(FetchedOffset::Absent, FetchedOffset::Committed)
    }

    fn committed_topics(&self, group: &Str, replicated: &ReplicatedOffsets<'_>) -> Vec<FetchOffsetsTopic> {
        let all = self.offsets.of_group(group).map(|(index, _)| index).chain(replicated.keys().copied());
        let all: BTreeSet<_> =
            all.filter(|index| replicated.get(index).is_none_or(Option::is_some)).collect();

        let mut topics = BTreeMap::<&Str, Vec<i32>>::new();
        for (name, partition) in all {
            topics.entry(name).or_default().push(*partition);
        }

        let topic = |(name, partitions): (&Str, _)| FetchOffsetsTopic {
            name: name.clone(),
            topic_id: Uuid::ZERO,
            partitions,
        };
        topics.into_iter().map(topic).collect()
    }

    fn check_commit(
        &mut self,
        commit: &CommitOffsets,
        context: &mut WriteContext<Self>,
    ) -> Result<(), ErrorCode> {
        let from = MemberRef { member_id: &commit.member_id, instance_id: commit.instance_id.as_ref() };
        let now = context.now;
        let is_transactional = context.transaction().is_some();

        if let Some(group) = self.consumers.get(&commit.group) {
            return check_member(group, commit, is_transactional, |entry| {
                Some((entry.topic_id, entry.partition))
            });
        } else if let Some(group) = self.streams.get(&commit.group) {
            return check_member(group, commit, is_transactional, |entry| {
                group.task_of(&entry.topic, entry.partition)
            });
        } else if self.shares.get(&commit.group).is_some() {
            return Err(ErrorCode::GroupIdNotFound);
        }

        let result = self.with_classic_group(&commit.group, context, |group, _| {
            if is_transactional {
                group.check_transactional_commit(from, commit.generation)
            } else {
                group.check_commit(from, commit.generation, now)
            }
        });
        match result {
            Some(result) => result,
            // The first offset commit creates the group.
            None if commit.generation < 0 => Ok(()),
            None if context.image().configs.is_restored() => Err(ErrorCode::UnknownMemberId),
            None if commit.supports_member_epochs => Err(ErrorCode::GroupIdNotFound),
            None => Err(ErrorCode::IllegalGeneration),
        }
    }
}

fn replicated_offsets<'a>(group: &Str, context: &'a WriteContext<Shard>) -> ReplicatedOffsets<'a> {
    let mut replicated = ReplicatedOffsets::new();
    for change in context.unreplicated().flatten() {
        if let GroupUndo::Offset(replaced) = change
            && replaced.group == *group
            && replaced.transaction.is_none()
        {
            replicated.entry(&replaced.partition).or_insert(replaced.offset.as_ref());
        }
    }
    replicated
}

fn check_size(group: &Str, partitions: &[CommitPartition]) -> Result<(), ErrorCode> {
    let is_too_large = group.len().saturating_mul(partitions.len()) > MAX_GROUP_ID_BYTES_PER_COMMIT;
    if is_too_large { Err(ErrorCode::InvalidCommitOffsetSize) } else { Ok(()) }
}

/// `unit_of` maps a partition to the partition or task that a member must own to commit for it.
fn check_member<K: ModernGroupType>(
    group: &Group<K>,
    commit: &CommitOffsets,
    is_transactional: bool,
    unit_of: impl Fn(&CommitPartition) -> Option<K::Unit>,
) -> Result<(), ErrorCode> {
    let CommitOffsets { member_id, generation: epoch, supports_member_epochs, .. } = commit;
    if is_transactional && *epoch == -1 && member_id.is_empty() && commit.instance_id.is_none() {
        return Ok(());
    }

    let is_modern = group.members().get(member_id).is_some_and(|member| !K::member_info(member).is_classic());
    if is_modern && !is_transactional && !supports_member_epochs {
        return Err(ErrorCode::UnsupportedVersion);
    }

    match group.check_commit(member_id, *epoch, commit.partitions.iter().map(unit_of)) {
        Err(ErrorCode::StaleMemberEpoch) if !supports_member_epochs => Err(ErrorCode::IllegalGeneration),
        result => result,
    }
}
