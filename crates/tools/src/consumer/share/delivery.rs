//! The records that a share consumer has acquired, and their acknowledgments.

use std::collections::VecDeque;
use std::ops::RangeInclusive;

use bytes::Bytes;
use ottla_wire::batch::BatchError;
use ottla_wire::messages::share_fetch_response::AcquiredRecords;

use crate::consumer::batches::{ConsumerRecord, FetchedPartition};
use crate::partition::TopicPartition;

/// The acknowledge type of an offset. The discriminants are the protocol's codes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AcknowledgeType {
    /// The offset has no record.
    Gap = 0,
    /// The record was processed.
    Accept = 1,
    /// The record should be redelivered.
    Release = 2,
    /// The record must not be redelivered.
    Reject = 3,
    /// The consumer needs more time, and renews the acquisition lock.
    Renew = 4,
}

/// The acknowledgments for one partition, as offset ranges.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Acknowledgments(pub Vec<(RangeInclusive<i64>, AcknowledgeType)>);

impl Acknowledgments {
    /// Adds offsets that have not been acknowledged yet.
    pub fn add(&mut self, offsets: RangeInclusive<i64>, ack_type: AcknowledgeType) {
        match self.0.last_mut() {
            _ if offsets.is_empty() => {}
            Some((range, last_type))
                if *last_type == ack_type && range.end().checked_add(1) == Some(*offsets.start()) =>
            {
                *range = *range.start()..=*offsets.end();
            }
            _ => self.0.push((offsets, ack_type)),
        }
    }
}

/// One partition's data from a ShareFetch response. The batches may include records acquired by other
/// members.
pub struct Delivery {
    fetched: FetchedPartition,
    /// The acquired ranges that have not been consumed yet.
    ranges: VecDeque<AcquiredRecords>,
}

impl Delivery {
    pub fn new(
        partition: TopicPartition,
        bytes: &Bytes,
        mut ranges: Vec<AcquiredRecords>,
    ) -> Result<Self, BatchError> {
        ranges.sort_by_key(|range| range.first_offset);
        let first = ranges.first().map_or(0, |range| range.first_offset);
        // The broker archives aborted records if the group's isolation level requires it.
        Ok(Self {
            fetched: FetchedPartition::new(partition, first, bytes, Vec::new())?,
            ranges: ranges.into(),
        })
    }

    pub fn partition(&self) -> &TopicPartition {
        &self.fetched.partition
    }

    /// Returns the next acquired record. Adds acknowledgments for acquired offsets that have no record.
    pub fn next(
        &mut self,
        checks_crc: bool,
        acks: &mut Acknowledgments,
    ) -> anyhow::Result<Option<ConsumerRecord>> {
        while !self.ranges.is_empty() {
            let Some(consumed) = self.fetched.next(checks_crc)? else {
                self.acknowledge_below(self.fetched.position, AcknowledgeType::Gap, acks);
                // Offsets beyond the received batches may have records, so they are not gaps.
                self.acknowledge_below(i64::MAX, AcknowledgeType::Release, acks);
                break;
            };

            let offset = consumed.record.offset;
            self.acknowledge_below(offset, AcknowledgeType::Gap, acks);
            if let Some(range) = self.ranges.front_mut().filter(|range| range.first_offset == offset) {
                range.first_offset = offset.saturating_add(1);
                return Ok(Some(ConsumerRecord { delivery_count: Some(range.delivery_count), ..consumed }));
            }
        }
        Ok(None)
    }

    /// Acknowledges all remaining acquired offsets below `offset`.
    fn acknowledge_below(&mut self, offset: i64, ack_type: AcknowledgeType, acks: &mut Acknowledgments) {
        while let Some(range) = self.ranges.front_mut() {
            acks.add(range.first_offset..=range.last_offset.min(offset.saturating_sub(1)), ack_type);
            range.first_offset = range.first_offset.max(offset);
            if range.first_offset <= range.last_offset {
                break;
            }
            self.ranges.pop_front();
        }
    }
}

#[cfg(test)]
mod tests {
    use ottla_wire::batch::{BatchBuilder, Record};

    use super::AcknowledgeType::{Accept, Gap, Release};
    use super::*;

    /// Builds a batch of three records.
    fn batch(offset: i64, is_marker: bool) -> Bytes {
        let mut builder = BatchBuilder::new(offset).control(is_marker);
        (0..3).for_each(|_| builder.push(Record::default()));
        builder.build()
    }

    #[test]
    fn acknowledges_exactly_the_acquired_offsets_once() {
        let bytes = [batch(0, false), batch(3, true), batch(8, false), batch(11, true)].concat();
        let ranges =
            [(1, 1, 2), (2, 8, 1), (10, 15, 3)].map(|(first_offset, last_offset, delivery_count)| {
                AcquiredRecords { first_offset, last_offset, delivery_count, ..Default::default() }
            });
        let mut delivery =
            Delivery::new(TopicPartition::new(&"t".into(), 0), &bytes.into(), ranges.into()).unwrap();

        let mut acks = Acknowledgments::default();
        let mut delivered = Vec::new();
        while let Some(ConsumerRecord { record, delivery_count, .. }) =
            delivery.next(true, &mut acks).unwrap()
        {
            acks.add(record.offset..=record.offset, Accept);
            delivered.push((record.offset, delivery_count.unwrap()));
        }

        assert_eq!(delivered, [(1, 2), (2, 1), (8, 1), (10, 3)]);
        let expected = [
            (1..=2, Accept),
            (3..=7, Gap),
            (8..=8, Accept),
            (10..=10, Accept),
            (11..=13, Gap),
            (14..=15, Release),
        ];
        assert_eq!(acks.0, expected);
    }
}
