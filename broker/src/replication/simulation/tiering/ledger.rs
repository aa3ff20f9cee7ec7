//! The reference model of one partition: every batch that a leader has appended, and the checks against them.

use std::collections::BTreeMap;

use bytes::Bytes;
use ottla_log::{LeaderEpoch, LogAppendInfo, Offset};
use ottla_tiering::{RemoteLog, SegmentKeys};
use ottla_wire::batch::{Batch, batches};

use super::super::Failure;
use crate::partition::{LogRead, Partition};
use crate::replication::test_support::read_raw_batches;

/// The offset after a batch, and its leader epoch.
type BatchId = (Offset, LeaderEpoch);

pub(super) struct Entry {
    pub batch: Batch,
    is_abort: bool,
    previous: Option<BatchId>,
}

#[derive(Default)]
pub(super) struct LogModel {
    entries: BTreeMap<BatchId, Entry>,
    /// Retention or DeleteRecords may have removed the records below this offset.
    pub deletable_below: Offset,
}

fn ending_at(partition: &Partition, end: Offset) -> Option<BatchId> {
    Some((end, partition.epoch_at(end.plus(-1))?))
}

impl LogModel {
    pub(super) fn add(&mut self, leader: &Partition, appended: &LogAppendInfo, is_abort: bool) {
        let base = appended.base_offset;
        let end = appended.last_offset.plus(1);
        let batch = Batch::parse(&read_raw_batches(leader, base, end)[0]).unwrap();
        self.entries.insert(
            (end, appended.leader_epoch),
            Entry { batch, is_abort, previous: ending_at(leader, base) },
        );
    }

    pub(super) fn expire(&mut self, before: i64) {
        let old = self.entries.iter().rfind(|(_, entry)| entry.batch.header.max_timestamp < before);
        self.deletable_below = self.deletable_below.max(old.map_or(Offset::ZERO, |(id, _)| id.0));
    }

    /// The batches that a replica's log must contain, derived from its last batch. Newest first.
    pub(super) fn expected_log(&self, replica: &Partition) -> impl Iterator<Item = &Entry> + Clone {
        let last = ending_at(replica, replica.log_end_offset()).and_then(|id| self.entries.get(&id));
        std::iter::successors(last, |entry| self.entries.get(&entry.previous?))
    }

    /// The producers with a transaction that has no marker.
    pub(super) fn open_transactions(&self, replica: &Partition) -> Vec<i64> {
        let headers = self
            .expected_log(replica)
            .map(|entry| &entry.batch.header)
            .filter(|header| header.is_transactional());
        let ended: Vec<_> =
            headers.clone().filter(|header| header.is_control()).map(|header| header.producer_id).collect();
        headers.map(|header| header.producer_id).filter(|id| !ended.contains(id)).collect()
    }

    /// Checks that every retained batch that is no longer on the replica's disk is in a fully uploaded
    /// segment.
    pub(super) fn check_stored(
        &self,
        replica: &Partition,
        remote: &RemoteLog,
        objects: &BTreeMap<String, Bytes>,
    ) -> Result<(), Failure> {
        if replica.log_start_offset() > self.deletable_below {
            return Err(format!(
                "the log starts at {}, above {}",
                replica.log_start_offset(),
                self.deletable_below
            ));
        }

        let keys = remote.finished().map(|segment| SegmentKeys::of("", segment).unwrap());
        let complete_segments =
            keys.filter(|keys| objects.contains_key(&keys.indexes) && objects.contains_key(&keys.manifest));
        let stored: Vec<_> = complete_segments
            .filter_map(|keys| objects.get(&keys.log))
            .flat_map(batches)
            .flatten()
            .map(|batch| batch.bytes)
            .collect();

        let mut expected_batches = self.expected_log(replica).map(|entry| &entry.batch);
        let is_needed = |batch: &Batch| {
            (self.deletable_below.0..replica.local_start_offset().0).contains(&batch.header.last_offset())
        };
        let lost = expected_batches.find(|batch| is_needed(batch) && !stored.contains(&batch.bytes));
        lost.map_or(Ok(()), |batch| {
            Err(format!("offset {} is neither local nor remote", batch.header.base_offset))
        })
    }

    /// Checks that a `read_committed` read returns the replica's batches without a gap, and lists the aborted
    /// transactions. Returns the next offset.
    pub(super) fn check_read(
        &self,
        replica: &Partition,
        mut offset: Offset,
        read: &LogRead,
    ) -> Result<Offset, Failure> {
        let log = self.expected_log(replica);
        for batch in batches(&read.records.clone().read().unwrap()).map(Result::unwrap) {
            let header = batch.header;
            let at = std::mem::replace(&mut offset, Offset(batch.header.next_offset()));
            let expected =
                log.clone().map(|entry| &entry.batch).find(|batch| batch.header.base_offset <= at.0);
            match expected {
                None if at < self.deletable_below => continue,
                Some(expected) if expected.bytes == batch.bytes => {}
                _ => {
                    return Err(format!(
                        "offset {at} has {header:?}, not {:?}",
                        expected.map(|batch| batch.header)
                    ));
                }
            }

            let markers = log.clone().filter(|entry| entry.batch.header.is_control());
            let marker = markers.filter(|entry| entry.batch.header.producer_id == header.producer_id).last();
            let is_hidden = read.aborted.iter().any(|txn| txn.producer_id == header.producer_id);
            if header.is_transactional()
                && !header.is_control()
                && marker.map(|entry| entry.is_abort) != Some(is_hidden)
            {
                return Err(format!(
                    "offset {at}: hidden is {is_hidden}, aborted is {:?}",
                    marker.map(|entry| entry.is_abort)
                ));
            }
        }
        Ok(offset)
    }
}
