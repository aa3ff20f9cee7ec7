//! A leader's part in transactions: it has their first batches verified, and appends their markers.

use std::sync::Arc;

use bytes::Bytes;
use ottla_common::transaction::{Guard, Marker};
use ottla_log::{Appended, Origin, Standing, TimestampMs};
use ottla_wire::batch::BatchHeader;

use super::appending::{AppendMode, Claim, LeaderAppend, Verification};
use super::guards::FirstBatch;
use super::{Partition, RequiredAcks};
use crate::partition::ProduceError;

impl Partition {
    /// Appends a marker as with acks=all; the caller waits with [`Partition::wait_committed_under`]. It may
    /// use the room that a full disk keeps for coordinators.
    ///
    /// # Errors
    /// As [`Partition::append`]; also if the producer's or the coordinator's epoch is outdated.
    pub fn append_marker(
        self: &Arc<Self>,
        marker: Marker,
        now: TimestampMs,
    ) -> Result<Appended, ProduceError> {
        self.append_marker_if(marker, &|_| true, now)
    }

    /// As [`Partition::append_marker`], if `is_current` accepts the leader epoch while the log is locked.
    ///
    /// # Errors
    /// As [`Partition::append_marker`]; [`ProduceError::NotLeader`] if `is_current` does not accept it.
    pub fn append_marker_if(
        self: &Arc<Self>,
        marker: Marker,
        is_current: &dyn Fn(i32) -> bool,
        now: TimestampMs,
    ) -> Result<Appended, ProduceError> {
        let standing = if marker.has_own_epoch() { Standing::BumpingMarker } else { Standing::Trusted };
        let claim = Claim::Marker { standing, is_current };
        let records = marker.batch(now);
        let origin = Origin::Coordinator;
        let acks = RequiredAcks::All;
        self.append_as_leader(&LeaderAppend { records, origin, acks, claim, now }, AppendMode::MayBlock)
    }

    /// To be called before a batch of a transaction is appended. With a guard, the caller asks the
    /// coordinator and then presents the guard to [`Partition::append_verified`]. `None`: the transaction is
    /// open here already. `bumps_epoch` says that the request follows version 2 of transactions.
    /// It waits for the log's lock, so requests call it through [`Partition::run_when_unlocked`].
    ///
    /// # Errors
    /// This broker does not lead, or the log knows a higher epoch of the producer.
    pub fn begin_verification(
        &self,
        producer_id: i64,
        producer_epoch: i16,
        first_sequence: i32,
        bumps_epoch: bool,
        now: TimestampMs,
    ) -> Result<Option<Guard>, ProduceError> {
        // Before the lock, too: a follower that cuts the log holds it for long.
        self.check_may_append(&self.leadership_state.leadership(), RequiredAcks::Leader)?;
        let log = self.log.read().map_err(|_| ProduceError::NotLeader)?;
        let leadership = self.leadership_state.leadership();
        self.check_may_append(&leadership, RequiredAcks::Leader)?;
        if log.is_in_transaction(producer_id, producer_epoch).map_err(ProduceError::Append)? {
            return Ok(None);
        }
        let batch = FirstBatch { producer_id, producer_epoch, sequence: first_sequence, bumps_epoch };
        Ok(Some(self.guards.lock().issue(batch, leadership.epoch, now)))
    }

    /// As [`Partition::append`], but a batch begins a transaction only with a guard that still holds.
    ///
    /// # Errors
    /// As [`Partition::append`]; also if the transaction is neither open here nor verified.
    pub fn append_verified(
        self: &Arc<Self>,
        records: Bytes,
        origin: Origin,
        acks: RequiredAcks,
        guard: Option<Guard>,
        now: TimestampMs,
    ) -> Result<Appended, ProduceError> {
        let claim = Verification::Passed(guard).into();
        self.append_as_leader(&LeaderAppend { records, origin, acks, claim, now }, AppendMode::MayBlock)
    }

    /// No coordinator could be asked about this batch, and its producer will send it again. Until then its
    /// later batches are told to try again, too, instead of being out of order.
    pub fn note_unverified(&self, batch: &BatchHeader, now: TimestampMs) {
        let outcome = Err::<(), _>(ProduceError::Unverified);
        self.refusals.lock().note(batch, &outcome, self.leadership_state.leadership().epoch, now);
    }

    /// When the producer of the oldest open transaction last wrote.
    pub fn oldest_transaction_time(&self) -> Option<TimestampMs> {
        self.log.view().ok()?.oldest_transaction_time()
    }
}
