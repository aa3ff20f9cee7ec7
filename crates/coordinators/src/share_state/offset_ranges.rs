//! A map from offset ranges to values.

/// The offsets from `first` to `last`, with a value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct OffsetRange<V> {
    /// The first offset.
    pub first: i64,
    /// The last offset.
    pub last: i64,
    /// The value for all offsets in the range.
    pub value: V,
}

impl<V> OffsetRange<V> {
    /// The number of offsets.
    pub fn size(&self) -> i64 {
        self.last.saturating_sub(self.first).saturating_add(1)
    }

    /// The same offsets with another value.
    pub fn with_value<W>(&self, value: W) -> OffsetRange<W> {
        OffsetRange { first: self.first, last: self.last, value }
    }
}

/// Sorted ranges that do not overlap. Adjacent ranges have different values.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OffsetRangeMap<V>(Vec<OffsetRange<V>>);

impl<V: Clone + PartialEq> OffsetRangeMap<V> {
    pub fn all(&self) -> &[OffsetRange<V>] {
        &self.0
    }

    /// Splits `first..=last` into ranges, including the gaps that have no value.
    pub fn subranges(&self, first: i64, last: i64) -> impl Iterator<Item = OffsetRange<Option<&V>>> {
        let mut spans = self.0.iter().skip(self.0.partition_point(|span| span.last < first)).peekable();
        let mut next = Some(first);
        std::iter::from_fn(move || {
            let first = next.filter(|first| *first <= last)?;
            let (end, value) = match spans.next_if(|span| span.first <= first) {
                Some(span) => (span.last, Some(&span.value)),
                None => (spans.peek().map_or(last, |span| span.first - 1), None),
            };
            next = end.checked_add(1);
            Some(OffsetRange { first, last: end.min(last), value })
        })
    }

    /// Replaces the value of each offset in `first..=last` with the result of `change`.
    pub fn update_range(&mut self, first: i64, last: i64, mut change: impl FnMut(Option<&V>) -> Option<V>) {
        if first > last {
            return;
        }

        // Include the adjacent spans, which may merge.
        let from = self.0.partition_point(|span| span.last < first.saturating_sub(1));
        let to = self.0.partition_point(|span| span.first <= last.saturating_add(1));
        let touched = self.0.get(from..to).unwrap_or_default();
        let head = touched
            .first()
            .filter(|span| span.first < first)
            .map(|span| OffsetRange { last: first - 1, ..span.clone() });
        let tail = touched
            .last()
            .filter(|span| span.last > last)
            .map(|span| OffsetRange { first: last + 1, ..span.clone() });
        let changed =
            self.subranges(first, last).filter_map(|piece| Some(piece.with_value(change(piece.value)?)));

        let mut merged: Vec<OffsetRange<V>> = Vec::new();
        for span in head.into_iter().chain(changed).chain(tail) {
            match merged
                .last_mut()
                .filter(|previous| previous.last + 1 == span.first && previous.value == span.value)
            {
                Some(before) => before.last = span.last,
                None => merged.push(span),
            }
        }
        self.0.splice(from..to, merged);
    }

    /// Sets the value for the range's offsets.
    pub fn set(&mut self, range: &OffsetRange<V>) {
        self.update_range(range.first, range.last, |_| Some(range.value.clone()));
    }

    /// Removes the offsets below `start`.
    pub fn drop_below(&mut self, start: i64) {
        self.0.drain(..self.0.partition_point(|span| span.last < start));
        match self.0.first_mut() {
            Some(span) => span.first = span.first.max(start),
            // Free the allocation, since most partitions are idle.
            None => self.0 = Vec::new(),
        }
    }
}

impl<V> Default for OffsetRangeMap<V> {
    fn default() -> Self {
        Self(Vec::new())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn spans_behave_like_a_map_of_individual_offsets(
            base in prop::sample::select(vec![0, i64::MIN, i64::MAX - 19]),
            changes in prop::collection::vec((0..20_i64, 0..20_i64, 0..4_u8), 0..20),
        ) {
            let (mut spans, mut map) = (OffsetRangeMap::default(), BTreeMap::new());
            for (first, last, value) in changes {
                let change = |old: Option<&u8>| (value > 0).then(|| old.map_or(value, |old| value.max(*old)));
                spans.update_range(base + first, base + last, change);
                for offset in base + first..=base + last {
                    match change(map.get(&offset)) {
                        Some(new) => map.insert(offset, new),
                        None => map.remove(&offset),
                    };
                }

                let each = spans.all().iter().flat_map(|span| (span.first..=span.last).map(|offset| (offset, span.value)));
                prop_assert_eq!(Vec::from_iter(each), Vec::from_iter(map.clone()));
                prop_assert!(spans.all().windows(2).all(|pair| pair[0].last + 1 < pair[1].first || pair[0].value != pair[1].value));
            }
        }
    }
}
