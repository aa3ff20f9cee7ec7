//! Acquires available records for a member.

use super::partition::Delivery;
use super::{DeliverySettings, DeliveryState, OffsetRange, RecordState, SharePartition};
use crate::group::Str;

/// The offset range of a log batch. The value is `false` for markers and aborted batches, which have no
/// records to deliver.
pub type Batch = OffsetRange<bool>;

/// A member's request to acquire records.
#[derive(Debug, Clone)]
pub struct AcquireRequest {
    /// The member.
    pub member: Str,
    /// The approximate number of records to acquire.
    pub records: i64,
    /// Treat `records` as a strict limit, even if that splits a batch (KIP-1206).
    pub is_strict_limit: bool,
    /// Each acquired range ends with the first batch that brings it to this size.
    pub range_size: i64,
}

impl SharePartition {
    /// The first offset that can be acquired; `None` while too many records are in flight.
    pub fn next_offset(&self, settings: &DeliverySettings) -> Option<i64> {
        let first_available = self
            .records
            .subranges(self.start, i64::MAX)
            .find(|range| available_delivery_count(range.value).is_some())?;
        (first_available.first < self.end() || self.remaining_capacity(settings) > 0)
            .then_some(first_available.first)
    }

    /// The number of offsets to read, starting at `from`, to find `records` available records.
    pub fn offsets_to_read(&self, from: i64, records: i64) -> i64 {
        let unavailable = self
            .records
            .subranges(from, self.end())
            .filter(|range| available_delivery_count(range.value).is_none());
        unavailable.fold(records, |count, range| {
            if range.first - from < count { count.saturating_add(range.size()) } else { count }
        })
    }

    /// Acquires available records from `batches`, which were read starting at `from`. Returns the acquired
    /// ranges with their delivery counts.
    pub fn acquire(
        &mut self,
        request: &AcquireRequest,
        from: i64,
        batches: &[Batch],
        settings: &DeliverySettings,
        now: i64,
    ) -> Vec<OffsetRange<i16>> {
        self.archive_gaps(from, batches);

        let selected_ranges = self.select_records(request, batches, settings);
        for range in &selected_ranges {
            let delivery_state = DeliveryState { delivery_count: range.value, state: RecordState::Acquired };
            let lock = Some((request.member.clone(), now + i64::from(settings.lock_ms)));
            self.records.set(&range.with_value(Delivery { delivery_state, lock }));
        }

        self.archive_gaps(from, batches);
        selected_ranges
    }

    /// The offset after the last one that has a delivery state.
    pub(super) fn end(&self) -> i64 {
        self.records.all().last().map_or(self.start, |range| range.last.saturating_add(1))
    }

    /// How many more offsets may be in flight.
    fn remaining_capacity(&self, settings: &DeliverySettings) -> i64 {
        i64::from(settings.max_locks) - self.end().saturating_sub(self.start)
    }

    /// Archives markers, aborted batches and gaps left by compaction, so that members need not acknowledge
    /// them. Stops at the first record that was never delivered, since later offsets are not in flight yet.
    fn archive_gaps(&mut self, from: i64, batches: &[Batch]) {
        let mut next = from;
        for batch in batches {
            self.archive_available(next, if batch.value { batch.first - 1 } else { batch.last });
            if batch.value && batch.last >= self.end() {
                break;
            }
            next = next.max(batch.last.saturating_add(1));
        }

        self.advance_start();
    }

    fn archive_available(&mut self, first: i64, last: i64) {
        let available_ranges = self
            .records
            .subranges(first.max(self.start), last)
            .filter_map(|subrange| Some(subrange.with_value(available_delivery_count(subrange.value)?)));
        for range in available_ranges.collect::<Vec<_>>() {
            self.transition(
                range.with_value(DeliveryState { delivery_count: range.value, state: RecordState::Archived }),
            );
        }
    }

    fn select_records(
        &self,
        request: &AcquireRequest,
        batches: &[Batch],
        settings: &DeliverySettings,
    ) -> Vec<OffsetRange<i16>> {
        let end = self.end();
        let window_end = self.start.saturating_add(settings.max_locks.into());
        let mut selected_ranges = Vec::<OffsetRange<i16>>::new();
        let mut remaining = request.records;

        for batch in batches.iter().filter(|batch| batch.value) {
            if remaining <= 0 || batch.first >= end.max(window_end) {
                break;
            }

            for subrange in self.records.subranges(batch.first.max(self.start), batch.last) {
                let Some(delivery_count) = available_delivery_count(subrange.value) else { continue };
                let redelivery_limit = throttled_size(delivery_count, batch.size(), settings);
                let strict_limit =
                    request.is_strict_limit.then(|| remaining.min(end.max(window_end) - subrange.first));
                let size = redelivery_limit.into_iter().chain(strict_limit).fold(subrange.size(), i64::min);
                if size <= 0 || (redelivery_limit.is_some() && !selected_ranges.is_empty()) {
                    return selected_ranges;
                }

                let range = OffsetRange {
                    first: subrange.first,
                    last: subrange.first + size - 1,
                    value: delivery_count.saturating_add(1),
                };
                append(
                    &mut selected_ranges,
                    range,
                    if request.is_strict_limit { i64::MAX } else { request.range_size },
                );
                remaining -= size;
                if redelivery_limit.is_some() {
                    return selected_ranges;
                }
            }
        }
        selected_ranges
    }
}

/// The delivery count of an available record, or `None` if it is not available.
fn available_delivery_count(record: Option<&Delivery>) -> Option<i16> {
    record.map_or(Some(0), |delivery| {
        (delivery.delivery_state.state == RecordState::Available)
            .then_some(delivery.delivery_state.delivery_count)
    })
}

/// Records that have failed repeatedly are delivered separately, in ever smaller groups, so that one poison
/// record does not drive its whole batch to the delivery limit.
fn throttled_size(delivery_count: i16, batch_size: i64, settings: &DeliverySettings) -> Option<i64> {
    let halvings = u32::try_from(
        delivery_count.saturating_sub((settings.delivery_count_limit.saturating_add(1) / 2).max(2)),
    )
    .ok()?
        + 1;
    let is_last = delivery_count >= settings.delivery_count_limit - 1;
    Some(if is_last { 1 } else { batch_size.checked_shr(halvings).unwrap_or(0).max(1) })
}

fn append(ranges: &mut Vec<OffsetRange<i16>>, new_range: OffsetRange<i16>, range_size: i64) {
    let can_extend = |range: &&mut OffsetRange<i16>| {
        range.last + 1 == new_range.first && range.value == new_range.value && range.size() < range_size
    };
    match ranges.last_mut().filter(can_extend) {
        Some(range) => range.last = new_range.last,
        None => ranges.push(new_range),
    }
}
