//! The segments of a log, and a cached snapshot of the rolled segments that log views share.

use crate::segment::Segment;
use crate::types::Offset;
use std::collections::BTreeMap;
use std::ops::{Deref, DerefMut};
use std::sync::{Arc, OnceLock};

/// Segments by base offset. Mutable access to the map discards the snapshot. Appends and flushes have
/// methods that keep it, so that their cost does not grow with the number of segments.
#[derive(Debug, Default)]
pub(super) struct Segments {
    by_base: BTreeMap<Offset, Box<Segment>>,
    rolled_segments: OnceLock<Arc<[Segment]>>,
}

impl Segments {
    /// Snapshots of all segments but the active one.
    pub(super) fn rolled_segments(&self) -> Arc<[Segment]> {
        let rolled_segments = self.by_base.values().take(self.by_base.len().saturating_sub(1));
        Arc::clone(
            self.rolled_segments.get_or_init(|| rolled_segments.map(|segment| segment.snapshot()).collect()),
        )
    }

    pub(super) fn active_mut(&mut self) -> Option<&mut Segment> {
        self.by_base.values_mut().next_back().map(|active| &mut **active)
    }

    /// The segments from `first` on, for a caller that only syncs them.
    pub(super) fn for_flush(&mut self, first: Offset) -> impl Iterator<Item = (&Offset, &mut Box<Segment>)> {
        self.by_base.range_mut(first..)
    }
}

impl Deref for Segments {
    type Target = BTreeMap<Offset, Box<Segment>>;

    fn deref(&self) -> &Self::Target {
        &self.by_base
    }
}

impl DerefMut for Segments {
    fn deref_mut(&mut self) -> &mut Self::Target {
        self.rolled_segments.take();
        &mut self.by_base
    }
}
