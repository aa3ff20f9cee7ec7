//! Removes expired offsets, offsets of deleted topics, and groups without members or offsets.

use ottla_common::clock::Now;
use ottla_quorum::MetadataImage;
use ottla_wire::Uuid;

use super::Shard;
use crate::group::Str;
use crate::group::consumer::ConsumerGroup;
use crate::group::offsets::{CommittedOffset, TopicNamePartition};
use crate::group::record::GroupRecord;
use crate::group::share::ShareGroup;
use crate::group::streams::StreamsGroup;
use crate::runtime::WriteContext;

/// The topics that are in `old` but not in `new`.
pub fn deleted_topics(old: &MetadataImage, new: &MetadataImage) -> Vec<(Str, Uuid)> {
    new.topics.deleted_since(&old.topics).map(|topic| (topic.name.clone(), topic.id)).collect()
}

impl Shard {
    /// Removes the offsets and share group metadata of deleted topics.
    pub fn on_topics_deleted(&mut self, topics: &[(Str, Uuid)], context: &mut WriteContext<Self>) {
        self.for_each_group(context, ShareGroup::forget_deleted_topics);
        for (topic, topic_id) in topics {
            for (group, index) in self.offsets.of_topic(topic, *topic_id) {
                self.remove_offsets(&group, [index], context);
            }
        }
    }

    /// Removes expired offsets and unused groups. If the append fails, the next sweep retries.
    pub(super) fn expire_offsets_and_groups(&mut self, context: &mut WriteContext<Self>) {
        let classic = self.classic_groups.values().map(|group| {
            let start = |topic: &Str, committed_at| {
                group.retention_start(committed_at).filter(|_| !group.may_consume(topic))
            };
            (group.id().clone(), group.is_unused(), self.expired_offsets(group.id(), start, context.now))
        });
        let modern = self.consumer_and_streams_groups().map(|group| {
            let start = |topic: &Str, committed_at| (!group.may_consume(topic)).then_some(committed_at);
            (group.id().clone(), group.size() == 0, self.expired_offsets(group.id(), start, context.now))
        });

        for (id, is_unused, offsets) in classic.chain(modern).collect::<Vec<_>>() {
            self.remove_offsets(&id, offsets, context);
            if is_unused && !self.offsets.has_any(&id) {
                self.remove_group(id, context);
            }
        }
    }

    /// Writes offset tombstones, which may span several batches.
    pub(super) fn remove_offsets(
        &mut self,
        group: &Str,
        offsets: impl IntoIterator<Item = TopicNamePartition>,
        context: &mut WriteContext<Self>,
    ) {
        for index in offsets {
            context.write(self, GroupRecord::Offset { group: group.clone(), index, offset: None });
            context.allow_batch_split();
        }
    }

    pub(super) fn remove_group(&mut self, group: Str, context: &mut WriteContext<Self>) {
        tracing::info!(%group, "removed group");
        let removed = self.with_modern_group(&group, context, ConsumerGroup::write_tombstones);
        let removed =
            removed.or_else(|| self.with_modern_group(&group, context, StreamsGroup::write_tombstones));
        if removed.or_else(|| self.with_modern_group(&group, context, ShareGroup::write_tombstones)).is_none()
        {
            context.write(self, GroupRecord::Group { group, snapshot: None });
        }
        context.allow_batch_split();
    }

    /// `start` maps an offset's topic and commit time to the start of its retention period.
    fn expired_offsets(
        &self,
        id: &Str,
        start: impl Fn(&Str, i64) -> Option<i64>,
        now: Now,
    ) -> Vec<TopicNamePartition> {
        let is_expired = |(index, offset): &(&TopicNamePartition, &CommittedOffset)| {
            let expiry_time = |start: i64| start.saturating_add(self.config.offsets_retention_ms);
            let start = start(&index.0, offset.commit_timestamp_ms);
            start.is_some_and(|start| now.wall_ms >= offset.expire_timestamp_ms.unwrap_or(expiry_time(start)))
                && !self.offsets.is_unstable(id, index)
        };
        self.offsets.of_group(id).filter(is_expired).map(|(index, _)| index.clone()).collect()
    }
}
