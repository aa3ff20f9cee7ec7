//! What a leader asks of a producer's batch before it appends it: epochs, sequences, and the rules of
//! transactions (KIP-98, KIP-890).

use super::{Checked, Marker, ProducerEntry};
use crate::error::AppendError;
use crate::types::Origin;
use ottla_wire::batch::{BatchHeader, NO_PRODUCER_EPOCH, NO_SEQUENCE};

/// What the leader knows about the transaction of a batch, beyond what is in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Standing {
    /// Nothing is verified: a batch may begin a transaction, and a marker may have the epoch of its data.
    Trusted,
    /// The batch may only continue a transaction that is open here under its epoch.
    Unverified,
    /// The coordinator has the partition in the transaction, so the batch may begin it here.
    Verified {
        /// The least first sequence of the batches that have waited for the coordinator.
        lowest_sequence: i32,
        /// Each transaction has an epoch of its own (version 2), so its sequences begin at 0.
        bumps_epoch: bool,
    },
    /// A marker of version 2: its epoch is above that of its transaction's data.
    BumpingMarker,
}

/// Judges a batch that has a producer id. `entry` is what the log knows of that producer.
pub(super) fn check(
    entry: Option<&ProducerEntry>,
    batch: &BatchHeader,
    marker: Option<Marker>,
    origin: Origin,
    standing: Standing,
) -> Result<Checked, AppendError> {
    let has_sequences = origin == Origin::Client;
    if let Some(entry) = entry {
        if has_sequences && let Some(duplicate) = entry.find_duplicate(batch) {
            return Ok(Checked::Duplicate(duplicate));
        }
        // Before the rest: of these errors it is the only one from which clients recover.
        check_epoch(entry, batch.producer_epoch)?;
    }
    if batch.is_control() {
        if let (Some(entry), Some(marker)) = (entry, marker) {
            check_bump(entry, batch, standing)?;
            check_coordinator(entry, marker)?;
        }
        return Ok(Checked::New);
    }
    if batch.is_transactional() {
        check_standing(entry, batch, has_sequences, standing)?;
    }
    if let Some(entry) = entry {
        if has_sequences {
            check_sequence(entry, batch)?;
        }
        check_transaction(entry, batch)?;
    }
    Ok(Checked::New)
}

/// A marker with the epoch of an open transaction is a late copy of the one that ended the transaction
/// before. Without an open transaction it does no harm, and after the last epoch there is no higher one.
fn check_bump(entry: &ProducerEntry, marker: &BatchHeader, standing: Standing) -> Result<(), AppendError> {
    let epoch = marker.producer_epoch;
    if standing != Standing::BumpingMarker || !entry.is_in_transaction(epoch) || epoch == i16::MAX {
        return Ok(());
    }
    Err(AppendError::InvalidProducerEpoch(format!(
        "a transaction marker for producer {} needs an epoch above {epoch}, the epoch of its open transaction",
        marker.producer_id
    )))
}

fn check_standing(
    entry: Option<&ProducerEntry>,
    batch: &BatchHeader,
    has_sequences: bool,
    standing: Standing,
) -> Result<(), AppendError> {
    let producer = batch.producer_id;
    let first = batch.base_sequence;
    match standing {
        Standing::Unverified if !entry.is_some_and(|entry| entry.is_in_transaction(batch.producer_epoch)) => {
            Err(AppendError::InvalidTxnState(format!(
                "producer {producer} has no open transaction on this partition, so its transactional \
                 write was rejected"
            )))
        }
        Standing::Verified { lowest_sequence, bumps_epoch } if has_sequences => {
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

/// Whether a sequence follows another; after `i32::MAX` comes 0.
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
