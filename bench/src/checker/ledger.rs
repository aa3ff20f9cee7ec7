//! Tracks the records that one producer sent and their outcomes, using 16 bytes per record.

/// A record's status according to the client's delivery report.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SendStatus {
    /// No delivery report yet.
    Pending,
    /// Acknowledged, with the offset if the broker returned one.
    Acked(Option<i64>),
    /// The client reported a delivery failure.
    Failed,
}

/// One sent record.
#[derive(Debug, Clone, Copy)]
pub struct SentRecord {
    /// The acknowledged offset, or one of the codes below.
    offset: i64,
    partition: i32,
    found: bool,
}

const ACKED_WITHOUT_OFFSET: i64 = -1;
const PENDING: i64 = -2;
const FAILED: i64 = -3;

impl SentRecord {
    /// The record's send status.
    #[must_use]
    pub fn status(&self) -> SendStatus {
        match self.offset {
            PENDING => SendStatus::Pending,
            FAILED => SendStatus::Failed,
            offset => SendStatus::Acked((offset >= 0).then_some(offset)),
        }
    }

    /// The partition that the record was sent to.
    #[must_use]
    pub fn partition(&self) -> i32 {
        self.partition
    }

    /// Whether the record was found in the log.
    #[must_use]
    pub fn is_found(&self) -> bool {
        self.found
    }

    /// Marks the record as found in the log. Returns whether it was already marked.
    pub(super) fn mark_found(&mut self) -> bool {
        std::mem::replace(&mut self.found, true)
    }
}

/// The records of one producer, by number.
#[derive(Debug)]
pub struct SendHistory {
    producer: u32,
    entries: Vec<SentRecord>,
}

impl SendHistory {
    /// Creates an empty history.
    #[must_use]
    pub fn new(producer: u32) -> Self {
        Self { producer, entries: Vec::new() }
    }

    /// The producer's index.
    #[must_use]
    pub fn producer(&self) -> u32 {
        self.producer
    }

    /// Adds a pending entry for the next record number. Call this before sending the record.
    pub fn record_send(&mut self, partition: i32) {
        self.entries.push(SentRecord { offset: PENDING, partition, found: false });
    }

    /// Marks a record as acknowledged. A negative offset means that the broker returned none.
    pub fn record_ack(&mut self, number: u64, offset: i64) {
        if let Some(entry) = self.get_mut(number) {
            entry.offset = offset.max(ACKED_WITHOUT_OFFSET);
        }
    }

    /// Marks a record as failed.
    pub fn record_failure(&mut self, number: u64) {
        if let Some(entry) = self.get_mut(number) {
            entry.offset = FAILED;
        }
    }

    pub(super) fn get_mut(&mut self, number: u64) -> Option<&mut SentRecord> {
        self.entries.get_mut(usize::try_from(number).ok()?)
    }

    /// How many records the broker has acknowledged.
    #[must_use]
    pub fn acked_count(&self) -> u64 {
        self.entries.iter().map(|entry| u64::from(matches!(entry.status(), SendStatus::Acked(_)))).sum()
    }

    /// All records by number.
    pub fn records(&self) -> impl Iterator<Item = (usize, &SentRecord)> {
        self.entries.iter().enumerate()
    }
}
