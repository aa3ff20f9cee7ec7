//! Removes expired offsets, offsets of deleted topics, and groups without members or offsets.

use ottla_common::clock::Now;
use ottla_quorum::MetadataImage;
use ottla_wire::Uuid;

use super::Shard;
use crate::group::Str;
use crate::group::consumer::ConsumerGroup;
use crate::group::offsets::{CommittedOffset, TopicIndex};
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
    pub fn on_topics_deleted(&mut self, topics: &[(Str, Uuid)], turn: &mut WriteContext<Self>) {
        self.with_each(turn, ShareGroup::forget_deleted_topics);
        for (topic, topic_id) in topics {
            for (group, index) in self.offsets.of_topic(topic, *topic_id) {
                self.remove_offsets(&group, [index], turn);
            }
        }
    }

    /// Removes expired offsets and unused groups. If the append fails, the next sweep retries.
    pub(super) fn sweep(&mut self, turn: &mut WriteContext<Self>) {
        let classic = self.groups.values().map(|group| {
            let start = |topic: &Str, at| group.retention_start(at).filter(|_| !group.may_consume(topic));
            (group.id().clone(), group.is_vacant(), self.expired_offsets(group.id(), start, turn.now))
        });
        let modern = self.all_committing().map(|group| {
            let start = |topic: &Str, at| Some(at).filter(|_| !group.may_consume(topic));
            (group.id().clone(), group.size() == 0, self.expired_offsets(group.id(), start, turn.now))
        });

        for (id, is_vacant, offsets) in classic.chain(modern).collect::<Vec<_>>() {
            self.remove_offsets(&id, offsets, turn);
            if is_vacant && !self.offsets.has_any(&id) {
                self.remove_group(id, turn);
            }
        }
    }

    /// Writes offset tombstones, which may span several batches.
    pub(super) fn remove_offsets(
        &mut self,
        group: &Str,
        offsets: impl IntoIterator<Item = TopicIndex>,
        turn: &mut WriteContext<Self>,
    ) {
        for index in offsets {
            turn.write(self, GroupRecord::Offset { group: group.clone(), index, offset: None });
            turn.split();
        }
    }

    pub(super) fn remove_group(&mut self, group: Str, turn: &mut WriteContext<Self>) {
        tracing::info!(%group, "removed group");
        let dissolved = self.with(&group, turn, ConsumerGroup::dissolve);
        let dissolved = dissolved.or_else(|| self.with(&group, turn, StreamsGroup::dissolve));
        if dissolved.or_else(|| self.with(&group, turn, ShareGroup::dissolve)).is_none() {
            turn.write(self, GroupRecord::Group { group, snapshot: None });
        }
        turn.split();
    }

    /// `start` maps an offset's topic and commit time to the start of its retention period.
    fn expired_offsets(
        &self,
        id: &Str,
        start: impl Fn(&Str, i64) -> Option<i64>,
        now: Now,
    ) -> Vec<TopicIndex> {
        let is_expired = |(index, offset): &(&TopicIndex, &CommittedOffset)| {
            let retained = |start: i64| start.saturating_add(self.config.offsets_retention_ms);
            let start = start(&index.0, offset.commit_timestamp_ms);
            start.is_some_and(|start| now.wall_ms >= offset.expire_timestamp_ms.unwrap_or(retained(start)))
                && !self.offsets.is_unstable(id, index)
        };
        self.offsets.of_group(id).filter(is_expired).map(|(index, _)| index.clone()).collect()
    }
}
