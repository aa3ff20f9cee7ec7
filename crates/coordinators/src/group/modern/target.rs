//! Decides when to bump the group epoch and when the assignor may run.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};

use ottla_quorum::MetadataImage;
use ottla_quorum::image::TopicsImage;

use super::{Entry, Group, GroupEpoch, Kind, Step, TargetEpoch, metadata_hash};
use crate::group::Str;

impl<K: Kind> Group<K> {
    /// Whether the metadata of the group's topics has changed since the last epoch bump.
    pub(in crate::group) fn has_other_topics(&mut self, image: &MetadataImage) -> bool {
        if self.hashed.is(image) {
            return false;
        }

        let written = self.epoch.as_ref().map_or(0, |it| it.metadata_hash);
        let differs = metadata_hash(K::topics(&self.own), image) != written;
        if !differs {
            self.hashed = image.into();
        }
        differs
    }

    pub(in crate::group) fn raise_epoch(&mut self, step: &mut Step<'_, K>) {
        self.raise_epoch_on(self.epoch.as_ref().map(|it| it.basis.clone()).unwrap_or_default(), step);
    }

    pub(in crate::group) fn raise_epoch_on(&mut self, basis: K::Basis, step: &mut Step<'_, K>) {
        K::tidy(self, step);

        let metadata_hash = metadata_hash(K::topics(&self.own), step.image);
        let epoch = GroupEpoch { epoch: self.epoch().saturating_add(1), metadata_hash, basis };
        self.write(Entry::Epoch(Some(epoch)), step);
        self.hashed = step.image.into();
    }

    /// Whether the target assignment is stale and `assignment.interval.ms` has elapsed since the last run.
    pub(in crate::group) fn is_assignor_due(&self, step: &Step<'_, K>) -> bool {
        // The last run's timestamp may come from a clock that is ahead.
        let waited_ms = step.now.wall_ms.abs_diff(self.target_epoch.map_or(0, |it| it.timestamp_ms));
        self.target_epoch() < self.epoch()
            && waited_ms >= step.limits.assignment_interval_ms.unsigned_abs().into()
    }

    pub(in crate::group) fn set_target(
        &mut self,
        epoch: i32,
        targets: BTreeMap<Str, BTreeSet<K::Unit>>,
        step: &mut Step<'_, K>,
    ) {
        for (id, target) in targets {
            if self.members.contains_key(&id) && self.targets.get(&id).is_none_or(|old| **old != target) {
                self.write(Entry::Target(id, Some(Arc::new(target))), step);
            }
        }

        self.write(Entry::TargetEpoch(Some(TargetEpoch { epoch, timestamp_ms: step.now.wall_ms })), step);
    }
}

/// Identifies a topics image by pointer, without keeping it alive.
#[derive(Debug, Clone, Default)]
pub(in crate::group) struct Seen(Weak<TopicsImage>);

impl Seen {
    pub(in crate::group) fn is(&self, image: &MetadataImage) -> bool {
        self.0.as_ptr() == Arc::as_ptr(&image.topics)
    }
}

impl From<&MetadataImage> for Seen {
    fn from(image: &MetadataImage) -> Self {
        Self(Arc::downgrade(&image.topics))
    }
}
