//! The partition leader's side of transactions: verifying first batches and appending markers.

use std::sync::Arc;

use bytes::Bytes;
use ottla_common::transaction::{Guard, Marker};
use ottla_log::{AppendOrigin, LogAppendInfo, TimestampMs, TxnVerification};
use ottla_wire::batch::BatchHeader;

use super::appending::{AppendMode, LeaderAppend, TransactionCheck, Verification};
use super::guards::FirstBatch;
use super::{Partition, RequiredAcks};
use crate::partition::ProduceError;

impl Partition {
    /// Appends a marker with acks=all. The caller then awaits [`Partition::wait_committed_in_epoch`]. Markers
    /// may use the disk space reserved for coordinators.
    ///
    /// # Errors
    /// As [`Partition::append`]; also if the producer's or the coordinator's epoch is outdated.
    pub fn append_marker(
        self: &Arc<Self>,
        marker: Marker,
        now: TimestampMs,
    ) -> Result<LogAppendInfo, ProduceError> {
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
    ) -> Result<LogAppendInfo, ProduceError> {
        let status =
            if marker.bumps_epoch() { TxnVerification::BumpingMarker } else { TxnVerification::Trusted };
        let txn_check = TransactionCheck::Marker { status, is_current };
        let records = marker.batch(now);
        let origin = AppendOrigin::Coordinator;
        let acks = RequiredAcks::All;
        self.append_as_leader(&LeaderAppend { records, origin, acks, txn_check, now }, AppendMode::MayBlock)
    }

    /// Starts verifying a transactional batch. If it returns a guard, the caller checks with the coordinator
    /// and then passes the guard to [`Partition::append_verified`]. `None` means that the transaction is
    /// already open in this partition. `bumps_epoch` is true for transaction version 2.
    ///
    /// It waits for the log's lock, so requests call it through [`Partition::run_when_unlocked`].
    ///
    /// # Errors
    /// This broker is not the leader, or the producer epoch is stale.
    pub fn begin_verification(
        &self,
        producer_id: i64,
        producer_epoch: i16,
        first_sequence: i32,
        bumps_epoch: bool,
    ) -> Result<Option<Guard>, ProduceError> {
        // Also check before locking, because a follower's truncation can hold the lock for a long time.
        self.check_may_append(&self.leadership_state.leadership(), RequiredAcks::Leader)?;

        let log = self.log.read().map_err(|_| ProduceError::NotLeader)?;
        let leadership = self.leadership_state.leadership();
        self.check_may_append(&leadership, RequiredAcks::Leader)?;
        if log.is_in_transaction(producer_id, producer_epoch).map_err(ProduceError::Append)? {
            return Ok(None);
        }

        // The log checks the order of a producer that it knows. Otherwise the sequence of a late retry would
        // count as the start of the next transaction, whose real first batch would be out of order.
        let sequence = if log.has_producer(producer_id) { i32::MAX } else { first_sequence };
        let batch = FirstBatch { producer_id, producer_epoch, sequence, bumps_epoch };
        Ok(Some(self.guards.lock().issue(batch, leadership.epoch, self.context.now())))
    }

    /// Like [`Partition::append`], but a batch needs a valid guard to begin a transaction.
    ///
    /// # Errors
    /// As [`Partition::append`]; also if the transaction is neither open here nor verified.
    pub fn append_verified(
        self: &Arc<Self>,
        records: Bytes,
        origin: AppendOrigin,
        acks: RequiredAcks,
        guard: Option<Guard>,
        now: TimestampMs,
    ) -> Result<LogAppendInfo, ProduceError> {
        let txn_check = Verification::Passed(guard).into();
        self.append_as_leader(&LeaderAppend { records, origin, acks, txn_check, now }, AppendMode::MayBlock)
    }

    /// Records that no coordinator was available to verify this batch. Until the producer resends it, its
    /// later batches also get a retriable error instead of an out-of-order error.
    pub fn record_unverified(&self, batch: &BatchHeader) {
        let outcome = Err::<(), _>(ProduceError::Unverified);
        self.rejected_batches.lock().record(
            batch,
            &outcome,
            self.leadership_state.leadership().epoch,
            self.context.now(),
        );
    }

    /// When the producer of the oldest open transaction last wrote.
    pub fn oldest_transaction_time(&self) -> Option<TimestampMs> {
        self.log.view().ok()?.oldest_transaction_time()
    }
}
