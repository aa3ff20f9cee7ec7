//! The sparse indexes of a segment: files of fixed-size big-endian entries, sorted, relative to the base
//! offset.
//!
//! Kafka memory-maps preallocated index files. Ottla's files are exactly as long as their entries. New
//! entries are buffered and written a few hundred at a time, which is safe because recovery rebuilds the
//! index.

mod entry;
mod file;
pub(crate) mod txn;

pub(crate) use entry::{Entry, OffsetEntry, TimeEntry};
pub(crate) use file::{IndexFile, IndexView};
pub(crate) use txn::TxnIndex;
