//! Detects duplicate batches after a restart.
//!
//! In Kafka's format, a producer snapshot has only each producer's last batch. A client that had five batches
//! in flight when all brokers stopped resends all five. Apache Kafka rejects the first with
//! `OUT_OF_ORDER_SEQUENCE_NUMBER`, after which some clients fail and others write duplicates.
//!
//! Before it rejects such a batch, the log therefore searches its segments, once for each producer that was
//! loaded from a snapshot.

use super::Log;
use crate::error::{AppendError, LogError};
use crate::producer::{BatchCheck, Marker, ProducerEntry, TxnVerification};
use crate::types::AppendOrigin;
use ottla_wire::batch::BatchHeader;

/// The number of bytes searched at the log end. This exceeds a client's in-flight data, including the
/// interleaved batches of other producers.
const DUPLICATE_SEARCH_BYTES: u64 = 16 << 20;

impl Log {
    /// Checks the producer's epoch and sequence numbers of a batch that a leader is about to append.
    pub(super) fn check_producer(
        &mut self,
        batch: &BatchHeader,
        marker: Option<Marker>,
        origin: AppendOrigin,
        verification: TxnVerification,
    ) -> Result<BatchCheck, AppendError> {
        let checked = self.producers.check(batch, marker, origin, verification);
        let is_out_of_order = matches!(checked, Err(AppendError::OutOfOrderSequence(_)));
        if !is_out_of_order || !self.producers.has_partial_history(batch.producer_id) {
            return checked;
        }

        match self.last_batches(batch) {
            Ok(entry) => self.producers.restore_batches(&entry),
            Err(error @ LogError::Corrupt { .. }) => {
                tracing::warn!(
                    producer = batch.producer_id, %error,
                    "failed to search the log for a duplicate batch; the producer gets \
                     OUT_OF_ORDER_SEQUENCE_NUMBER (see docs/operations/disks.md#damaged-records)"
                );
                return checked;
            }
            Err(error) => return Err(error.into()),
        }

        self.producers.check(batch, marker, origin, verification)
    }

    /// Whether [`Self::check_producer`] may search the segments for this batch.
    pub(super) fn needs_duplicate_search(&self, batch: &BatchHeader, origin: AppendOrigin) -> bool {
        self.producers.has_partial_history(batch.producer_id)
            && matches!(
                self.producers.check(batch, None, origin, TxnVerification::Trusted),
                Err(AppendError::OutOfOrderSequence(_))
            )
    }

    /// The last batches of a batch's producer, read from the end of the log.
    fn last_batches(&self, batch: &BatchHeader) -> Result<ProducerEntry, LogError> {
        let mut entry = ProducerEntry::new(batch.producer_id, batch.producer_epoch);
        let is_same_producer =
            |header: &BatchHeader| header.producer_id == batch.producer_id && !header.is_control();

        for segment in self.segments.values().skip(self.segments.len() - self.recent_segments()) {
            let view = segment.view()?;
            let Some(first) = view.find_by_position(view.size().saturating_sub(DUPLICATE_SEARCH_BYTES))?
            else {
                continue;
            };
            let mut walk = segment.walk_from(first.position)?;
            while let Some(matching) = walk.find(|other| is_same_producer(&other.header))? {
                entry.add_batch(&matching.header);
            }
        }
        Ok(entry)
    }

    /// The number of segments that contain the last `DUPLICATE_SEARCH_BYTES` bytes.
    fn recent_segments(&self) -> usize {
        let mut bytes = 0;
        let mut count = 0;
        for segment in self.segments.values().rev() {
            if bytes >= DUPLICATE_SEARCH_BYTES {
                break;
            }
            (bytes, count) = (bytes + segment.size(), count + 1);
        }
        count
    }
}
