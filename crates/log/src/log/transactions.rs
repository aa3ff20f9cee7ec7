//! What a log tells of transactions: which are open, which hold back readers, which were aborted.

use super::{FileAccess, Log};
use crate::error::{AppendError, ReadError};
use crate::types::{AbortedTxn, Offset, TimestampMs};

impl Log {
    /// Whether the producer has an open transaction here under this epoch.
    ///
    /// # Errors
    /// [`AppendError::InvalidProducerEpoch`] if the log knows a higher epoch.
    pub fn is_in_transaction(&self, producer_id: i64, epoch: i16) -> Result<bool, AppendError> {
        self.producers.is_in_transaction(producer_id, epoch)
    }

    /// First offset of an open transaction, or of one whose marker is not below the high watermark. Never
    /// below the log's start: retention and DeleteRecords may pass the begin of a transaction.
    #[must_use]
    pub fn first_unstable_offset(&self, high_watermark: Offset) -> Option<Offset> {
        self.producers.first_unstable_offset(high_watermark).map(|first| first.max(self.start))
    }

    /// First offset of a transaction that has no marker yet.
    #[must_use]
    pub fn first_open_offset(&self) -> Option<Offset> {
        self.first_unstable_offset(Offset::MAX)
    }

    /// Offset of the last marker that ended a transaction, until [`Log::forget_replicated`] passes it.
    #[must_use]
    pub fn last_marker(&self) -> Option<Offset> {
        self.producers.last_marker()
    }

    /// When the producer of the oldest open transaction last wrote.
    #[must_use]
    pub fn oldest_transaction_time(&self) -> Option<TimestampMs> {
        self.producers.oldest_transaction_time()
    }

    /// Frees what is kept of transactions whose marker is below the high watermark.
    pub fn forget_replicated(&mut self, high_watermark: Offset) {
        self.producers.forget_replicated(high_watermark);
    }

    /// Aborted transactions with records in `[from, up_to)`, in the order of their markers.
    ///
    /// # Errors
    /// When files cannot be read.
    pub fn aborted_transactions(&self, from: Offset, up_to: Offset) -> Result<Vec<AbortedTxn>, ReadError> {
        self.view().aborted_transactions(from, up_to, FileAccess::Allowed)
    }
}
