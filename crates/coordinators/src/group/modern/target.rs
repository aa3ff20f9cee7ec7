//! Decides when to bump the group epoch and when the assignor may run.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};

use ottla_quorum::MetadataImage;
use ottla_quorum::image::TopicsImage;

use super::{Entry, Group, GroupContext, GroupEpoch, ModernGroupType, TargetEpoch, metadata_hash};
use crate::group::Str;

impl<K: ModernGroupType> Group<K> {
    /// Whether the metadata of the group's topics has changed since the last epoch bump.
    pub(in crate::group) fn topic_metadata_changed(&mut self, image: &MetadataImage) -> bool {
        if self.hashed_topics.matches(image) {
            return false;
        }

        let stored_hash = self.epoch.as_ref().map_or(0, |epoch| epoch.metadata_hash);
        let differs = metadata_hash(K::topics(&self.type_specific), image) != stored_hash;
        if !differs {
            self.hashed_topics = image.into();
        }
        differs
    }

    pub(in crate::group) fn bump_epoch(&mut self, context: &mut GroupContext<'_, K>) {
        self.bump_epoch_with(
            self.epoch.as_ref().map(|epoch| epoch.inputs.clone()).unwrap_or_default(),
            context,
        );
    }

    pub(in crate::group) fn bump_epoch_with(
        &mut self,
        inputs: K::EpochInputs,
        context: &mut GroupContext<'_, K>,
    ) {
        K::remove_unused_entries(self, context);

        let metadata_hash = metadata_hash(K::topics(&self.type_specific), context.image);
        let epoch = GroupEpoch { epoch: self.epoch().saturating_add(1), metadata_hash, inputs };
        self.write(Entry::Epoch(Some(epoch)), context);
        self.hashed_topics = context.image.into();
    }

    /// Whether the target assignment is stale and `assignment.interval.ms` has elapsed since the last run.
    pub(in crate::group) fn is_assignor_due(&self, context: &GroupContext<'_, K>) -> bool {
        // The last run's timestamp may come from a clock that is ahead.
        let waited_ms =
            context.now.wall_ms.abs_diff(self.target_epoch.map_or(0, |target| target.timestamp_ms));
        self.target_epoch() < self.epoch()
            && waited_ms >= context.settings.assignment_interval_ms.unsigned_abs().into()
    }

    pub(in crate::group) fn set_target(
        &mut self,
        epoch: i32,
        targets: BTreeMap<Str, BTreeSet<K::Unit>>,
        context: &mut GroupContext<'_, K>,
    ) {
        for (id, target) in targets {
            if self.members.contains_key(&id) && self.targets.get(&id).is_none_or(|old| **old != target) {
                self.write(Entry::TargetAssignment(id, Some(Arc::new(target))), context);
            }
        }

        self.write(
            Entry::TargetEpoch(Some(TargetEpoch { epoch, timestamp_ms: context.now.wall_ms })),
            context,
        );
    }
}

/// Identifies a topics image by pointer, without keeping it alive.
#[derive(Debug, Clone, Default)]
pub(in crate::group) struct TopicsImageRef(Weak<TopicsImage>);

impl TopicsImageRef {
    pub(in crate::group) fn matches(&self, image: &MetadataImage) -> bool {
        self.0.as_ptr() == Arc::as_ptr(&image.topics)
    }
}

impl From<&MetadataImage> for TopicsImageRef {
    fn from(image: &MetadataImage) -> Self {
        Self(Arc::downgrade(&image.topics))
    }
}
