//! Tracks which transaction markers still have batches in the log.
//!
//! Compaction reads the log from its first segment. A marker is an *orphan* if no batch of its transaction
//! precedes it. Empty batches count too: without the marker, a replay would treat one as an open transaction.

use crate::producer::Marker;
use ottla_wire::batch::Batch;
use std::collections::HashSet;

/// The role of a batch with respect to transactions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum BatchKind {
    /// A data batch, transactional or not, or any batch without records.
    Data,
    /// A marker whose transaction still has batches in the log.
    Marker,
    /// A marker whose transaction has no batches left.
    OrphanMarker,
    /// A control batch of another kind.
    Control,
}

/// The producers that have a transactional batch after their last marker. One instance spans all segments of
/// a compaction run, and must see each batch exactly once.
#[derive(Debug, Default)]
pub(super) struct OngoingTransactions(HashSet<i64>);

impl OngoingTransactions {
    /// Classifies the log's next batch and updates the state.
    pub(super) fn classify(&mut self, batch: &Batch) -> BatchKind {
        let header = &batch.header;
        if !header.is_control() {
            if header.is_transactional() {
                self.0.insert(header.producer_id);
            }
            return BatchKind::Data;
        }

        match Marker::parse(header, batch.body()).filter(|_| header.has_producer_id()) {
            Some(_) if self.0.remove(&header.producer_id) => BatchKind::Marker,
            Some(_) => BatchKind::OrphanMarker,
            // Apache Kafka's cleaner leaves the headers of some markers.
            None if header.record_count == 0 => BatchKind::Data,
            None => BatchKind::Control,
        }
    }
}
