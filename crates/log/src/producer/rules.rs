//! The leader's checks of producer epochs, sequence numbers and transaction state before an append (KIP-98,
//! KIP-890).

use super::{BatchCheck, Marker, ProducerEntry};
use crate::error::AppendError;
use crate::types::AppendOrigin;
use ottla_wire::batch::{BatchHeader, NO_PRODUCER_EPOCH, NO_SEQUENCE};

/// The transaction verification state of a batch (KIP-890), which the leader supplies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TxnVerification {
    /// No verification: a batch may start a transaction, and a marker may have the same epoch as its data.
    Trusted,
    /// The batch may only continue a transaction that is open on this partition with the same epoch.
    Unverified,
    /// The coordinator confirmed that the partition is in the transaction, so the batch may start it here.
    Verified {
        /// The lowest base sequence among the batches that waited for verification.
        lowest_sequence: i32,
        /// Whether each transaction has its own epoch (transaction version 2), so that sequences start at 0.
        bumps_epoch: bool,
    },
    /// A marker of transaction version 2, whose epoch must exceed the epoch of the transaction's data.
    BumpingMarker,
}

/// Validates a batch that has a producer ID. `entry` is that producer's current state.
pub(super) fn check(
    entry: Option<&ProducerEntry>,
    batch: &BatchHeader,
    marker: Option<Marker>,
    origin: AppendOrigin,
    verification: TxnVerification,
) -> Result<BatchCheck, AppendError> {
    let has_sequences = origin == AppendOrigin::Client;
    if let Some(entry) = entry {
        if has_sequences && batch.is_transactional() {
            check_not_repeated(entry, batch)?;
        }
        if has_sequences && let Some(duplicate) = entry.find_duplicate(batch) {
            return Ok(BatchCheck::Duplicate(duplicate));
        }
        // Checked first, because this is the only one of these errors that clients recover from.
        check_epoch(entry, batch.producer_epoch)?;
    }

    if batch.is_control() {
        if let (Some(entry), Some(marker)) = (entry, marker) {
            check_bump(entry, batch, verification)?;
            check_coordinator(entry, marker)?;
        }
        return Ok(BatchCheck::New);
    }

    if batch.is_transactional() {
        check_verification(entry, batch, has_sequences, verification)?;
    }
    if let Some(entry) = entry {
        if has_sequences {
            check_sequence(entry, batch)?;
        }
        check_transaction(entry, batch)?;
    }
    Ok(BatchCheck::New)
}

/// Rejects a batch that reuses the sequence numbers of an ended transaction. librdkafka does that if it
/// aborts with a response outstanding. As a duplicate, the batch would be acknowledged but never stored.
fn check_not_repeated(entry: &ProducerEntry, batch: &BatchHeader) -> Result<(), AppendError> {
    if !entry.repeats_ended_transaction(batch) {
        return Ok(());
    }

    Err(AppendError::SequenceOfEndedTransaction(format!(
        "producer {} has already used sequence {} in a transaction that has ended, so the batch was not \
         written: abort the transaction and repeat it",
        batch.producer_id, batch.base_sequence
    )))
}

/// Rejects a marker with the open transaction's epoch, which is a delayed retry of the previous transaction's
/// marker. It is harmless if no transaction is open, and allowed at the maximum epoch, which cannot be
/// bumped.
fn check_bump(
    entry: &ProducerEntry,
    marker: &BatchHeader,
    verification: TxnVerification,
) -> Result<(), AppendError> {
    let epoch = marker.producer_epoch;
    if verification != TxnVerification::BumpingMarker || !entry.is_in_transaction(epoch) || epoch == i16::MAX
    {
        return Ok(());
    }

    Err(AppendError::InvalidProducerEpoch(format!(
        "a transaction marker for producer {} needs an epoch above {epoch}, the epoch of its open transaction",
        marker.producer_id
    )))
}

fn check_verification(
    entry: Option<&ProducerEntry>,
    batch: &BatchHeader,
    has_sequences: bool,
    verification: TxnVerification,
) -> Result<(), AppendError> {
    let producer = batch.producer_id;
    let first = batch.base_sequence;
    match verification {
        TxnVerification::Unverified
            if !entry.is_some_and(|entry| entry.is_in_transaction(batch.producer_epoch)) =>
        {
            Err(AppendError::InvalidTxnState(format!(
                "producer {producer} has no open transaction on this partition, so its transactional \
                 write was rejected"
            )))
        }
        TxnVerification::Verified { lowest_sequence, bumps_epoch } if has_sequences => {
            let is_new = entry.and_then(ProducerEntry::last_batch).is_none();
            let highest = if bumps_epoch && is_new { 0 } else { lowest_sequence };
            if first <= highest {
                return Ok(());
            }
            Err(AppendError::OutOfOrderSequence(format!(
                "the transaction of producer {producer} must begin on this partition with sequence {highest}, not {first}"
            )))
        }
        _ => Ok(()),
    }
}

pub(super) fn check_epoch(entry: &ProducerEntry, epoch: i16) -> Result<(), AppendError> {
    if epoch >= entry.epoch {
        return Ok(());
    }
    Err(AppendError::InvalidProducerEpoch(format!(
        "epoch of producer {} is {epoch}, which is smaller than the last seen epoch {}: a newer producer \
         instance or a transaction timeout has fenced it",
        entry.producer_id, entry.epoch
    )))
}

fn check_sequence(entry: &ProducerEntry, batch: &BatchHeader) -> Result<(), AppendError> {
    let first = batch.base_sequence;
    if entry.epoch == NO_PRODUCER_EPOCH {
        return Ok(());
    }

    let last = entry.last_batch().map_or(NO_SEQUENCE, |last| last.last_sequence);
    let in_order = if batch.producer_epoch == entry.epoch { follows(last, first) } else { first == 0 };
    if in_order {
        return Ok(());
    }

    Err(AppendError::OutOfOrderSequence(format!(
        "out of order sequence number for producer {}: {first} (incoming), {last} (current end), epoch {} (incoming), {} (current)",
        batch.producer_id, batch.producer_epoch, entry.epoch
    )))
}

/// Whether `next` directly follows `last`. Sequences wrap from `i32::MAX` to 0.
fn follows(last: i32, next: i32) -> bool {
    last.checked_add(1).map_or(next == 0, |expected| next == expected)
}

fn check_transaction(entry: &ProducerEntry, batch: &BatchHeader) -> Result<(), AppendError> {
    if entry.current_txn_first_offset.is_none() || batch.is_transactional() {
        return Ok(());
    }
    Err(AppendError::InvalidTxnState(format!(
        "expected transactional write from producer {} while its transaction is open, but got a \
         non-transactional batch",
        batch.producer_id
    )))
}

fn check_coordinator(entry: &ProducerEntry, marker: Marker) -> Result<(), AppendError> {
    if marker.coordinator_epoch >= entry.coordinator_epoch {
        return Ok(());
    }
    Err(AppendError::CoordinatorFenced(format!(
        "coordinator epoch {} of a marker for producer {} is smaller than {}: a newer transaction \
         coordinator has taken over",
        marker.coordinator_epoch, entry.producer_id, entry.coordinator_epoch
    )))
}
