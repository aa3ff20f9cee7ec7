//! Appending as the leader, and deleting records.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use ottla_common::transaction::Guard;
use ottla_log::{
    AppendError, AppendOrigin, LeaderEpoch, Log, LogAppendInfo, Offset, TimestampMs, TxnVerification,
    ValidatedBatch,
};
use ottla_wire::batch::BatchHeader;

use super::{Leadership, Partition, ProducerSequence, RequestedTopic};
use crate::partition::{BrokerContext, PartitionError, ProduceError, has_tiering_state};
use crate::storage::Writer;

/// `acks` of a produce request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RequiredAcks {
    /// 0: no response.
    None,
    /// 1: the leader's log.
    Leader,
    /// -1: all replicas in sync.
    All,
}

/// Whether an append may wait for the disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AppendMode {
    /// It only writes to the page cache. If the log is locked for long or must roll, it fails with
    /// [`ProduceError::WouldBlock`], and the caller repeats it with [`Partition::run_queued`].
    NonBlocking,
    /// It waits for the log's lock and for syncs.
    MayBlock,
}

/// The result of verifying a batch's transaction.
#[derive(Debug, Clone, Copy)]
pub enum Verification {
    /// The batch is not transactional, or verification is disabled.
    Skipped,
    /// The coordinator confirmed the transaction under this guard. `None` means that the transaction was
    /// already open in the partition.
    Passed(Option<Guard>),
}

/// The arguments of an append on the leader.
pub(super) struct LeaderAppend<'a> {
    pub(super) records: Bytes,
    pub(super) origin: AppendOrigin,
    pub(super) acks: RequiredAcks,
    pub(super) txn_check: TransactionCheck<'a>,
    pub(super) now: TimestampMs,
}

/// The basis on which a batch may begin or end a transaction.
#[derive(Clone, Copy)]
pub(super) enum TransactionCheck<'a> {
    /// The caller has already determined the verification status.
    Resolved(TxnVerification),
    /// A verification guard, which must still be valid once the log is locked.
    Guard(Guard),
    /// A marker. `is_current` must accept the leader epoch once the log is locked.
    Marker { status: TxnVerification, is_current: &'a dyn Fn(i32) -> bool },
}

impl From<Verification> for TransactionCheck<'_> {
    fn from(verification: Verification) -> Self {
        match verification {
            Verification::Skipped => Self::Resolved(TxnVerification::Trusted),
            Verification::Passed(None) => Self::Resolved(TxnVerification::Unverified),
            Verification::Passed(Some(guard)) => Self::Guard(guard),
        }
    }
}

impl Partition {
    /// Appends one produce request's records as the leader. With [`RequiredAcks::All`], the caller then
    /// awaits [`Partition::wait_committed_in_epoch`]. The write goes to the page cache, so it is fast but can
    /// block. Transactions are not verified: see [`Partition::append_verified`].
    ///
    /// # Errors
    /// On any error, nothing was written.
    pub fn append(
        self: &Arc<Self>,
        records: Bytes,
        origin: AppendOrigin,
        acks: RequiredAcks,
        now: TimestampMs,
    ) -> Result<LogAppendInfo, ProduceError> {
        let txn_check = Verification::Skipped.into();
        self.append_as_leader(&LeaderAppend { records, origin, acks, txn_check, now }, AppendMode::MayBlock)
    }

    /// As [`Self::append`] or [`Self::append_verified`], for a produce request. The write may block until
    /// another broker has taken over, so with acks=1 the caller checks [`Self::is_acknowledgeable`].
    ///
    /// # Errors
    /// The same as those methods, or [`ProduceError::WouldBlock`].
    pub fn append_from_client(
        self: &Arc<Self>,
        records: Bytes,
        acks: RequiredAcks,
        verification: Verification,
        mode: AppendMode,
        now: TimestampMs,
    ) -> Result<LogAppendInfo, ProduceError> {
        let origin = AppendOrigin::Client;
        let txn_check = verification.into();
        self.append_as_leader(&LeaderAppend { records, origin, acks, txn_check, now }, mode)
    }

    pub(super) fn append_as_leader(
        self: &Arc<Self>,
        append: &LeaderAppend<'_>,
        mode: AppendMode,
    ) -> Result<LogAppendInfo, ProduceError> {
        // Also check before locking, because a follower's truncation can hold the lock for a long time.
        let leadership = self.leadership_state.leadership();
        self.check_may_append(&leadership, RequiredAcks::Leader)?;

        // Fail before validating, because the queued attempt would validate again.
        if mode == AppendMode::NonBlocking && self.has_slow_writes() && self.log.is_locked() {
            return Err(ProduceError::WouldBlock);
        }

        let view = self.log.view().map_err(|_| ProduceError::NotLeader)?;
        let epoch = LeaderEpoch(leadership.epoch);
        let mut batch = ValidatedBatch::new(&append.records, view.config(), epoch, append.origin, append.now);

        let mut locked = match mode {
            AppendMode::NonBlocking => self.lock_briefly().ok_or(ProduceError::WouldBlock)?,
            AppendMode::MayBlock => self.log.write(),
        };
        let log = locked.as_mut().ok_or(ProduceError::NotLeader)?;
        if let Ok(batch) = &mut batch {
            batch.stamp_append_time(BrokerContext::append_time);
        }

        let is_slow = batch.as_ref().is_ok_and(|batch| log.is_slow_append(batch, append.now));
        if is_slow && mode == AppendMode::NonBlocking {
            return Err(ProduceError::WouldBlock);
        }

        self.slow_writes.track(is_slow, || self.append_in_order(log, append, batch))
    }

    /// Appends unless an earlier batch of the producer must come first, and records the outcome.
    fn append_in_order(
        self: &Arc<Self>,
        log: &mut Log,
        append: &LeaderAppend<'_>,
        batch: Result<ValidatedBatch, AppendError>,
    ) -> Result<LogAppendInfo, ProduceError> {
        let header = BatchHeader::parse(&append.records).ok();
        let txn_status = self.resolve_txn_check(append.txn_check, header.as_ref())?;
        let client_header = header.filter(|_| append.origin == AppendOrigin::Client);
        let leader_epoch = self.leadership_state.leadership().epoch;
        let now = self.context.now();
        if let Some(header) = &client_header {
            self.rejected_batches.lock().check(header, leader_epoch, now)?;
        }

        let first_batch = client_header.filter(|header| !log.has_producer(header.producer_id));
        let outcome = match first_batch.as_ref().and_then(ProducerSequence::of) {
            Some(first) => self.write_first_batch(first, || self.write_batch(log, append, batch, txn_status)),
            None => self.write_batch(log, append, batch, txn_status),
        };

        if let Some(header) = header.filter(BatchHeader::is_transactional)
            && let Ok(LogAppendInfo { duplicate: false, .. }) = outcome
        {
            self.guards.lock().on_append(&header);
            log.prune_replicated_txns(self.high_watermark());
        }

        if let Some(header) = &client_header {
            let mut rejected_batches = self.rejected_batches.lock();
            if outcome.is_err() || !rejected_batches.is_empty() {
                rejected_batches.record(header, &outcome, leader_epoch, now);
            }
        }

        outcome
    }

    /// Runs `write` for a producer that the log does not know, unless an earlier batch of that producer
    /// arrived before this broker led.
    fn write_first_batch(
        &self,
        batch: ProducerSequence,
        write: impl FnOnce() -> Result<LogAppendInfo, ProduceError>,
    ) -> Result<LogAppendInfo, ProduceError> {
        let rejections = &self.context.not_leader_rejections;
        let topics = [RequestedTopic::Id(self.topic_id), RequestedTopic::named(&self.name.topic)];
        let now = self.context.now();
        if topics.iter().any(|topic| rejections.lock().blocks(*topic, self.name.partition, batch, now)) {
            return Err(ProduceError::EarlierBatchMissing);
        }

        let appended = write()?;

        for topic in topics {
            rejections.lock().forget(topic, self.name.partition, batch);
        }
        Ok(appended)
    }

    /// Runs an append that a broker retries, such as a marker. It fails instead of waiting for a blocked log,
    /// because its sender's connection also carries the appends for all other partitions.
    ///
    /// # Errors
    /// The append failed, or the log is blocked.
    pub async fn append_unless_blocked(
        self: &Arc<Self>,
        append: impl FnOnce(&Arc<Self>) -> Result<LogAppendInfo, ProduceError> + Send + 'static,
    ) -> Result<LogAppendInfo, ProduceError> {
        let is_blocked = || self.is_disk_paused() || self.is_write_blocked();
        let blocked =
            || if self.leadership().is_leader { ProduceError::Stalled } else { ProduceError::NotLeader };

        // With several disks, the calling task may be a coordinator whose own log is on another one.
        if self.context.has_several_disks() || self.lock_briefly().is_none() {
            return self.run_queued(is_blocked, append).await.ok_or_else(blocked)?;
        }

        if is_blocked() {
            return Err(blocked());
        }
        // Skip the write permit: holding it during a segment roll would starve producers. Only brokers send
        // these appends, so few run at once.
        self.context.run_coordinator_appends(|| append(self))
    }

    /// Rejects a client's batch that gave up waiting for the disk. The producer's later batches are rejected
    /// too, until it resends this one.
    pub fn reject(&self, records: &Bytes, error: ProduceError) -> ProduceError {
        let leadership = self.leadership_state.leadership();
        if !leadership.is_leader {
            return ProduceError::NotLeader;
        }

        if let Ok(batch) = BatchHeader::parse(records) {
            self.rejected_batches.lock().record(
                &batch,
                &Err::<(), _>(ProduceError::Stalled),
                leadership.epoch,
                self.context.now(),
            );
        }
        error
    }

    fn resolve_txn_check(
        &self,
        txn_check: TransactionCheck,
        batch: Option<&BatchHeader>,
    ) -> Result<TxnVerification, ProduceError> {
        match (txn_check, batch) {
            (TransactionCheck::Resolved(status), _) => Ok(status),
            (TransactionCheck::Marker { status, is_current }, _) => {
                is_current(self.leadership_state.leadership().epoch)
                    .then_some(status)
                    .ok_or(ProduceError::NotLeader)
            }
            // Another broker has led since the verification, so return an error that the producer retries.
            (TransactionCheck::Guard(guard), _)
                if !self.leadership_state.epochs_led().contains(guard.leader_epoch) =>
            {
                Err(ProduceError::NotLeader)
            }
            (TransactionCheck::Guard(guard), Some(batch)) => {
                Ok(self.guards.lock().status(batch.producer_id, guard))
            }
            (TransactionCheck::Guard(_), None) => Ok(TxnVerification::Unverified),
        }
    }

    /// An invalid batch is reported only here, because Kafka checks the leadership and the ISR first.
    fn write_batch(
        self: &Arc<Self>,
        log: &mut Log,
        append: &LeaderAppend<'_>,
        batch: Result<ValidatedBatch, AppendError>,
        txn_status: TxnVerification,
    ) -> Result<LogAppendInfo, ProduceError> {
        let leadership = self.leadership_state.leadership();
        self.check_may_append(&leadership, append.acks)?;
        if append.origin == AppendOrigin::Client && self.context.refuses_writes.load(Ordering::Acquire) {
            return Err(ProduceError::ClusterStopping);
        }
        self.reserve_space(append.records.len(), append.origin)?;

        let epoch = LeaderEpoch(leadership.epoch);
        let now = append.now;
        let mut appended = batch
            .and_then(|batch| log.append_validated(batch, epoch, txn_status, now))
            .inspect_err(|error| self.handle_append_error(error))
            .map_err(ProduceError::Append)?;

        if appended.duplicate {
            // The batch is in the log, so acknowledge it under this epoch even if another leader appended it.
            appended.leader_epoch = epoch;
        } else {
            self.publish_log_state(log, appended.size);
            if log.should_flush(now) {
                self.flush_soon();
            }
        }
        Ok(appended)
    }

    pub(super) fn check_may_append(
        &self,
        leadership: &Leadership,
        acks: RequiredAcks,
    ) -> Result<(), ProduceError> {
        if self.log.is_offline() {
            return Err(ProduceError::Offline);
        }
        if !leadership.is_leader {
            return Err(ProduceError::NotLeader);
        }

        if acks == RequiredAcks::All {
            let (isr, min) = self.isr_size_and_min(leadership);
            if isr < min {
                return Err(ProduceError::NotEnoughReplicas { isr, min });
            }
        }

        Ok(())
    }

    /// Reserves `bytes` of disk space. Always fails while a truncation is not yet checkpointed.
    fn reserve_space(&self, bytes: usize, origin: AppendOrigin) -> Result<(), ProduceError> {
        let is_client = origin == AppendOrigin::Client && !has_tiering_state(&self.name.topic);
        let writer = if is_client { Writer::Client } else { Writer::Coordinator };
        let directory = self.log.directory();
        let file_system = directory.file_system();

        if self.pending_truncation.uncheckpointed().is_some() || !file_system.try_consume(bytes, writer) {
            return Err(ProduceError::NoSpace { reserve: file_system.reserve() });
        }
        Ok(())
    }

    pub(super) fn handle_append_error(&self, error: &AppendError) {
        if let AppendError::Log(error) = error {
            self.handle_log_error(error);
        }
    }

    /// Advances the log start offset to `before`, or to the high watermark, and returns the new log start
    /// offset. The caller must then checkpoint it.
    ///
    /// # Errors
    /// This broker does not lead, the topic is only compacted, or the offset is not in `0..=` the high
    /// watermark.
    pub fn delete_records(&self, before: Option<Offset>) -> Result<Offset, PartitionError> {
        let mut guard = self.log.write();
        self.check_leader(-1)?;
        let log = guard.as_mut().ok_or(PartitionError::NotLeader)?;
        let config = log.config();
        if config.compact && !config.delete {
            return Err(PartitionError::Compacted);
        }

        let high_watermark = self.high_watermark();
        let before = before.unwrap_or(high_watermark);
        if before < Offset::ZERO || before > high_watermark {
            return Err(PartitionError::OffsetOutOfRange(before));
        }

        log.advance_start_offset(before).inspect_err(|error| self.handle_log_error(error))?;
        self.publish_log_state(log, 0);
        Ok(log.start_offset())
    }
}
