//! Transaction queries: open transactions, the first unstable offset, and aborted transactions.

use super::{FileAccess, Log};
use crate::error::{AppendError, ReadError};
use crate::types::{AbortedTxn, Offset, TimestampMs};

impl Log {
    /// Whether the producer has an open transaction here under this epoch.
    ///
    /// # Errors
    /// [`AppendError::InvalidProducerEpoch`] if the producer already has a higher epoch.
    pub fn is_in_transaction(&self, producer_id: i64, epoch: i16) -> Result<bool, AppendError> {
        self.producers.is_in_transaction(producer_id, epoch)
    }

    /// The first offset of the earliest transaction that is open or whose marker is at or above the high
    /// watermark. Clamped to the log start offset, because retention and DeleteRecords can pass a
    /// transaction's first offset.
    #[must_use]
    pub fn first_unstable_offset(&self, high_watermark: Offset) -> Option<Offset> {
        self.producers.first_unstable_offset(high_watermark).map(|first| first.max(self.start))
    }

    /// First offset of a transaction that has no marker yet.
    #[must_use]
    pub fn first_open_txn_offset(&self) -> Option<Offset> {
        self.first_unstable_offset(Offset::MAX)
    }

    /// Offset of the last marker that ended a transaction, until [`Log::prune_replicated_txns`] passes it.
    #[must_use]
    pub fn last_marker(&self) -> Option<Offset> {
        self.producers.last_marker()
    }

    /// The last write time of the producer with the oldest open transaction.
    #[must_use]
    pub fn oldest_transaction_time(&self) -> Option<TimestampMs> {
        self.producers.oldest_transaction_time()
    }

    /// Drops the state of transactions whose marker is below the high watermark.
    pub fn prune_replicated_txns(&mut self, high_watermark: Offset) {
        self.producers.prune_replicated_txns(high_watermark);
    }

    /// Aborted transactions with records in `[from, up_to)`, in the order of their markers.
    ///
    /// # Errors
    /// When files cannot be read.
    pub fn aborted_transactions(&self, from: Offset, up_to: Offset) -> Result<Vec<AbortedTxn>, ReadError> {
        self.view().aborted_transactions(from, up_to, FileAccess::Allowed)
    }
}
