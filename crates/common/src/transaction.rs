//! Transaction markers and verification guards, which both partitions and coordinators use.

use bytes::Bytes;
use ottla_log::TimestampMs;
use ottla_wire::batch::{BatchBuilder, NO_SEQUENCE};

/// From this transaction version on, a marker has a higher producer epoch than its data (KIP-890).
const EPOCH_BUMP_VERSION: i8 = 2;

/// The control record that commits or aborts a transaction in one partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Marker {
    /// The transaction's producer.
    pub producer_id: i64,
    /// The epoch of the transaction's data, or a higher one.
    pub producer_epoch: i16,
    /// The leader epoch of the coordinator's partition.
    pub coordinator_epoch: i32,
    /// Whether the transaction is committed; otherwise it is aborted.
    pub commit: bool,
    /// The transaction version that the marker is validated under (KIP-1228). It is not stored in the log.
    pub transaction_version: i8,
}

impl Marker {
    /// Whether its epoch is higher than that of the transaction's data.
    #[inline]
    pub fn bumps_epoch(&self) -> bool {
        self.transaction_version >= EPOCH_BUMP_VERSION
    }

    /// Encodes the control batch. The key has a version and the marker type, and the value has a version and
    /// the coordinator epoch.
    pub fn batch(&self, now: TimestampMs) -> Bytes {
        let [a, b, c, d] = self.coordinator_epoch.to_be_bytes();
        let batch = BatchBuilder::new(0).producer(self.producer_id, self.producer_epoch, NO_SEQUENCE);
        let mut batch = batch.transactional(true).control(true);
        batch.push_at(0, now.0, Some(&[0, 0, 0, u8::from(self.commit)]), Some(&[0, 0, a, b, c, d]), &[]);
        batch.build()
    }
}

/// Proof that no marker has ended the producer's transaction since its verification began (KIP-890).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[doc(alias = "VerificationGuard")]
pub struct Guard {
    serial: u64,
    /// The partition's leader epoch when the guard was issued.
    pub leader_epoch: i32,
}

impl Guard {
    /// Creates a guard. `serial` must be unique within the partition.
    #[inline]
    pub fn new(serial: u64, leader_epoch: i32) -> Self {
        Self { serial, leader_epoch }
    }
}
