//! Aborted transactions in the model. A log that loses one exposes its records as committed.

use super::{LogHarness, NOW};
use crate::log::Log;
use crate::types::{AppendOrigin, LeaderEpoch, Offset};
use bytes::Bytes;
use ottla_wire::batch::{BatchBuilder, BatchHeader};

/// Each transaction uses a new producer ID, starting at this one.
pub(super) const FIRST_PRODUCER: i64 = 100;

impl LogHarness {
    pub(super) fn abort(&mut self, only_marker_fits: bool) {
        let producer = FIRST_PRODUCER + self.transactions;
        let epoch = LeaderEpoch(self.epoch);
        self.transactions += 1;

        let txn_batch = |sequence| BatchBuilder::new(0).producer(producer, 0, sequence).transactional(true);
        let mut data = txn_batch(0);
        let mut marker = txn_batch(-1).control(true);
        data.push_at(0, NOW.0, self.key().as_deref(), Some(b"aborted"), &[]);
        marker.push_at(0, NOW.0, Some(&[0; 4]), Some(&[0; 6]), &[]);
        let data = data.build();
        let marker = marker.build();
        let append =
            |log: &mut Log, raw: &Bytes, origin| log.append_as_leader(raw.clone(), epoch, origin, NOW);

        append(self.log_mut(), &data, AppendOrigin::Client).unwrap();
        self.record_append(&data);

        let free_bytes = if only_marker_fits { u16::try_from(marker.len()).unwrap() } else { u16::MAX };
        // The append fails if it rolls, which needs more space.
        if self.with_full_disk(free_bytes, |log| append(log, &marker, AppendOrigin::Coordinator)).is_err() {
            append(self.log_mut(), &marker, AppendOrigin::Coordinator).unwrap();
        }
        self.record_append(&marker);
    }

    /// Checks that the log lists exactly the aborted transactions whose markers it contains.
    pub(super) fn check_aborted(&self) {
        let start = self.log().start_offset();
        let end = self.log().end_offset();
        let headers = self.history.iter().map(|raw| BatchHeader::parse(raw).unwrap());
        let markers = headers.filter(BatchHeader::is_control).map(|marker| Offset(marker.base_offset));
        let expected: Vec<_> = markers.filter(|marker| *marker > start).collect();

        let listed = self.log().aborted_transactions(start, end.plus(1)).unwrap();
        let listed: Vec<_> =
            listed.iter().map(|txn| txn.last_offset).filter(|marker| *marker > start).collect();
        assert_eq!(listed, expected, "markers of aborted transactions");
    }
}
