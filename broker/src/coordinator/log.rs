//! Adapts a partition for use as a coordinator's log, and maps its errors to client error codes.

use std::fmt::Display;
use std::sync::Arc;

use bytes::Bytes;
use ottla_common::clock;
use ottla_common::transaction::{Guard, Marker};
use ottla_coordinators::runtime::StateLog;
use ottla_log::{AppendOrigin, LeaderEpoch, LogAppendInfo, Offset};
use ottla_wire::ErrorCode;

use crate::partition::{Isolation, Partition, ProduceError, RequiredAcks};

/// A local partition that stores a coordinator's state.
#[derive(Debug)]
pub(crate) struct PartitionLog {
    pub(crate) partition: Arc<Partition>,
    /// The leader epoch in which the coordinator started. As long as this broker has led without
    /// interruption, only this coordinator has written to the log.
    pub(crate) start_epoch: LeaderEpoch,
}

impl PartitionLog {
    /// Waits until everything below `end` is replicated. Returns false if that will not happen.
    pub(crate) async fn wait_committed(&self, end: i64) -> bool {
        let result = self.partition.wait_committed_in_epoch(self.start_epoch, Offset(end)).await;
        // The whole ISR had the records. It does not matter that the ISR has shrunk since.
        matches!(result, Ok(()) | Err(ProduceError::NotEnoughReplicasAfterAppend))
    }

    fn write(&self, append: impl FnOnce() -> Result<LogAppendInfo, ProduceError>) -> Result<i64, ErrorCode> {
        // If another broker has led in between, the log may lack records that this write depends on.
        self.committed().ok_or(ErrorCode::NotCoordinator)?;
        let appended = self.partition.context().run_coordinator_appends(append);
        Ok(appended.map_err(|error| self.client_error(&error))?.last_offset.0 + 1)
    }

    fn client_error(&self, error: &ProduceError) -> ErrorCode {
        // NOT_COORDINATOR would make clients stop their heartbeats, so a full disk would evict members from
        // their groups. The log directory already logs a full disk once.
        if error.is_no_space() {
            return ErrorCode::CoordinatorLoadInProgress;
        }

        let mapped = match error.code() {
            // These errors concern the producer and do not indicate a problem with the log.
            code @ (ErrorCode::InvalidProducerEpoch
            | ErrorCode::InvalidTxnState
            | ErrorCode::TransactionCoordinatorFenced) => return code,
            ErrorCode::NotLeaderOrFollower | ErrorCode::KafkaStorageError => ErrorCode::NotCoordinator,
            ErrorCode::NotEnoughReplicas => ErrorCode::CoordinatorNotAvailable,
            ErrorCode::MessageTooLarge | ErrorCode::RecordListTooLarge => ErrorCode::MessageTooLarge,
            _ => ErrorCode::UnknownServerError,
        };

        tracing::warn!(partition = %self.partition.name(), %error, "failed to write coordinator records; \
             the group or transaction requests that needed this write get an error");
        mapped
    }
}

impl StateLog for PartitionLog {
    fn append(&self, batch: Bytes, guard: Option<Guard>) -> Result<i64, ErrorCode> {
        self.write(|| {
            self.partition.append_verified(
                batch,
                AppendOrigin::Coordinator,
                RequiredAcks::All,
                guard,
                clock::now(),
            )
        })
    }

    fn append_marker(&self, marker: Marker) -> Result<i64, ErrorCode> {
        self.write(|| self.partition.append_marker(marker, clock::now()))
    }

    fn committed(&self) -> Option<i64> {
        self.partition.high_watermark_in_epoch(self.start_epoch).map(|committed| committed.0)
    }

    fn is_under_min_isr(&self) -> bool {
        self.partition.is_under_min_isr()
    }

    fn delete_before(&self, offset: i64) {
        if self.partition.is_disk_paused() {
            return;
        }

        let delete = || self.partition.delete_records(Some(Offset(offset)));
        if let Err(error) = self.partition.context().run_coordinator_appends(delete) {
            tracing::warn!(
                partition = %self.partition.name(), %error,
                "failed to delete old coordinator records; they keep using disk space until a later cleanup \
                 succeeds"
            );
        }
    }

    fn bounds(&self) -> (i64, i64) {
        (self.partition.log_start_offset().0, self.partition.log_end_offset().0)
    }

    fn read(&self, offset: i64, max_bytes: usize) -> std::io::Result<Bytes> {
        self.partition.check_offsets(Offset(offset), max_bytes);
        let read = self.partition.read(Offset(offset), max_bytes, Isolation::LogEnd, true);
        let records = read.map_err(std::io::Error::other)?.records;
        records
            .read()
            .map_err(std::io::Error::other)
            .inspect_err(|error| self.report_corruption(offset, 0, error))
    }

    fn report_corruption(&self, offset: i64, skipped: usize, error: &dyn Display) {
        // Under another leader, the log may have been truncated during the read.
        if self.committed().is_none() {
            return;
        }

        let location = match self.partition.position_of(Offset(offset)) {
            Some((path, position)) => {
                format!("{}: at position {}", path.display(), position + skipped as u64)
            }
            None => format!("at offset {offset}"),
        };
        self.partition.report_corruption(&format_args!("{location}: {error}"));
    }
}
