//! The state of one transactional ID, and its transitions.

use std::collections::BTreeSet;

use ottla_wire::{ErrorCode, Str};

/// The highest epoch that is given to a client. The next is reserved for the markers that fence the client.
const MAX_CLIENT_EPOCH: i16 = i16::MAX - 1;
/// The timeout value that identifies a two-phase commit transaction (KIP-939), which the coordinator never
/// aborts on its own.
const TWO_PHASE_TIMEOUT_MS: i32 = i32::MAX;

/// A producer ID with an epoch.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Producer {
    /// The ID.
    pub id: i64,
    /// The epoch.
    pub epoch: i16,
}

/// The transaction protocol version of a client.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TransactionProtocol {
    /// The epoch stays the same across transactions.
    One,
    /// Each commit or abort bumps the epoch, so that late requests cannot affect the next transaction
    /// (KIP-890).
    Two,
}

impl TransactionProtocol {
    /// The protocol for a `transaction.version` feature level.
    pub fn of_level(level: i16) -> Self {
        if level >= 2 { Self::Two } else { Self::One }
    }

    /// The level that records and markers carry.
    pub fn level(self) -> i8 {
        if self == Self::Two { 2 } else { 0 }
    }
}

/// The state of a transaction, named and numbered as in Kafka.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TransactionState {
    /// No transaction has started yet.
    Empty = 0,
    /// Partitions have been added.
    Ongoing = 1,
    /// The commit is decided, and the markers are being written.
    PrepareCommit = 2,
    /// The abort is decided, and the markers are being written.
    PrepareAbort = 3,
    /// All commit markers are written.
    CompleteCommit = 4,
    /// All abort markers are written.
    CompleteAbort = 5,
}

use TransactionState::{CompleteAbort, CompleteCommit, Empty, Ongoing, PrepareAbort, PrepareCommit};

impl TransactionState {
    /// All states, indexed by number.
    pub const ALL: [Self; 6] = [Empty, Ongoing, PrepareCommit, PrepareAbort, CompleteCommit, CompleteAbort];

    /// The name in Kafka's protocol.
    pub fn name(self) -> &'static str {
        match self {
            Empty => "Empty",
            Ongoing => "Ongoing",
            PrepareCommit => "PrepareCommit",
            PrepareAbort => "PrepareAbort",
            CompleteCommit => "CompleteCommit",
            CompleteAbort => "CompleteAbort",
        }
    }

    /// `Some(true)` for a prepared commit, `Some(false)` for a prepared abort, and `None` otherwise.
    pub(super) fn outcome(self) -> Option<bool> {
        matches!(self, PrepareCommit | PrepareAbort).then_some(self == PrepareCommit)
    }

    pub(super) fn is_open(self) -> bool {
        matches!(self, Ongoing | PrepareCommit | PrepareAbort)
    }
}

/// The reason why a request was not applied.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TransactionRejection {
    /// The client gets this error.
    Error(ErrorCode),
    /// The caller must get a new producer ID from the controller, and retry.
    NeedsProducerId,
}

impl From<ErrorCode> for TransactionRejection {
    fn from(error: ErrorCode) -> Self {
        Self::Error(error)
    }
}

/// A transactional ID's producer and its newest transaction.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Transaction {
    /// The current producer ID and epoch.
    pub producer: Producer,
    /// The producer ID before the last change.
    pub previous_id: Option<i64>,
    /// The producer ID that takes over when this transaction is complete.
    pub next_id: Option<i64>,
    /// The epoch with which a client may retry the request that bumped the epoch. It is not persisted.
    pub last_epoch: Option<i16>,
    /// Milliseconds.
    pub timeout_ms: i32,
    /// The state.
    pub state: TransactionState,
    /// The partitions that get a marker.
    pub partitions: BTreeSet<(Str, i32)>,
    /// The start time in milliseconds since the Unix epoch, or −1 if no transaction has started.
    pub started_ms: i64,
    /// The time of the last update.
    pub updated_ms: i64,
    /// The protocol version of the latest transaction.
    pub version: TransactionProtocol,
}

impl Transaction {
    /// The initial state of a new transactional ID.
    pub(super) fn first(producer_id: i64, timeout_ms: i32, now: i64) -> Self {
        Self {
            producer: Producer { id: producer_id, epoch: 0 },
            previous_id: Some(producer_id),
            next_id: None,
            last_epoch: None,
            timeout_ms,
            state: Empty,
            partitions: BTreeSet::new(),
            started_ms: -1,
            updated_ms: now,
            version: TransactionProtocol::One,
        }
    }

    /// Returns the state after InitProducerId. `expected_producer` is the producer ID and epoch in the
    /// request, if any. An ongoing transaction is aborted first.
    pub(super) fn after_init(
        &self,
        timeout_ms: i32,
        expected_producer: Option<Producer>,
        unused_producer_id: Option<i64>,
        level: i16,
        now: i64,
    ) -> Result<Self, TransactionRejection> {
        self.check_complete()?;
        let has_matching_id =
            |candidate: Producer| candidate.id == self.producer.id || self.has_replaced(candidate);
        if !expected_producer.is_none_or(has_matching_id) {
            return Err(ErrorCode::ProducerFenced.into());
        }

        let epoch = self.producer.epoch;
        let request_epoch = expected_producer.map(|expected_producer| expected_producer.epoch);
        let is_retry = request_epoch.is_some() && request_epoch == self.last_epoch;
        let (producer, last_epoch) = match self.state {
            Ongoing => {
                let next_id = self.next_id(TransactionProtocol::of_level(level), unused_producer_id)?;
                return Ok(Self { next_id, ..self.fenced(level, now) });
            }
            _ if is_retry && epoch <= MAX_CLIENT_EPOCH => (self.producer, self.last_epoch),
            _ if !is_retry && request_epoch.is_some_and(|request_epoch| request_epoch != epoch) => {
                return Err(ErrorCode::ProducerFenced.into());
            }
            _ if epoch >= MAX_CLIENT_EPOCH => (
                Producer { id: unused_producer_id.ok_or(TransactionRejection::NeedsProducerId)?, epoch: 0 },
                request_epoch,
            ),
            _ => (Producer { epoch: epoch + 1, ..self.producer }, request_epoch),
        };

        Ok(Self { producer, last_epoch, timeout_ms, started_ms: -1, next_id: None, ..self.next(Empty, now) })
    }

    /// Returns the state with these partitions added, or `None` if the transaction already has them.
    pub(super) fn with_partitions(
        &self,
        producer: Producer,
        partitions: &[(Str, i32)],
        version: TransactionProtocol,
        now: i64,
    ) -> Result<Option<Self>, ErrorCode> {
        self.check_complete()?;
        self.check_producer(producer)?;
        if self.state == Ongoing && partitions.iter().all(|partition| self.partitions.contains(partition)) {
            return Ok(None);
        }

        let started_ms = if self.state == Ongoing { self.started_ms } else { now };
        let mut next = Self { started_ms, version, ..self.next(Ongoing, now) };
        next.partitions.extend(partitions.iter().cloned());
        Ok(Some(next))
    }

    /// Whether the producer may write in a transaction now.
    pub(super) fn check_writer(&self, producer: Producer) -> Result<(), ErrorCode> {
        self.check_producer(producer)?;
        self.check_complete()
    }

    /// Rejects requests while markers are being written.
    fn check_complete(&self) -> Result<(), ErrorCode> {
        if self.state.outcome().is_some() { Err(ErrorCode::ConcurrentTransactions) } else { Ok(()) }
    }

    /// Returns the state after EndTxn, or `None` for a retry of a request that has succeeded.
    pub(super) fn after_end_txn(
        &self,
        producer: Producer,
        commit: bool,
        version: TransactionProtocol,
        unused_producer_id: Option<i64>,
        now: i64,
    ) -> Result<Option<Self>, TransactionRejection> {
        let is_retry = match version {
            TransactionProtocol::One => self.check_writer(producer).map(|()| self.state != Ongoing)?,
            TransactionProtocol::Two => {
                self.check_complete().and_then(|()| self.is_end_txn_retry(producer))?
            }
        };

        match (self.state, commit, is_retry) {
            (CompleteCommit, true, true) | (CompleteAbort, false, true) => Ok(None),
            // A client that is unsure whether it has added a partition may abort anyway, which only bumps the
            // epoch.
            (Ongoing, _, _) | (Empty | CompleteCommit | CompleteAbort, false, false) => {
                let next_id = self.next_id(version, unused_producer_id)?;
                Ok(Some(Self { next_id, ..self.prepare(commit, version, now) }))
            }
            _ => Err(ErrorCode::InvalidTxnState.into()),
        }
    }

    /// Prepares an abort with a bumped epoch, which fences the producer.
    pub(super) fn fenced(&self, level: i16, now: i64) -> Self {
        let version = TransactionProtocol::of_level(level);
        let last_epoch = (version == TransactionProtocol::Two).then_some(self.producer.epoch);
        Self { version, last_epoch, ..self.prepare(false, TransactionProtocol::Two, now) }
    }

    /// Returns the state after all markers are written.
    pub(super) fn completed(&self, now: i64) -> Self {
        let state = if self.state == PrepareCommit { CompleteCommit } else { CompleteAbort };
        Self { producer: self.next_producer(), next_id: None, ..self.next(state, now) }
    }

    /// The producer ID and epoch for the next transaction.
    pub(super) fn next_producer(&self) -> Producer {
        self.next_id.map_or(self.producer, |id| Producer { id, epoch: 0 })
    }

    /// Whether the transaction has timed out. `min_age_ms` is a lower bound for its age, because the start
    /// timestamp may come from a clock that was ahead.
    pub(super) fn has_timed_out(&self, now: i64, min_age_ms: i64) -> bool {
        let age = now.saturating_sub(self.started_ms).max(min_age_ms);
        self.timeout_ms != TWO_PHASE_TIMEOUT_MS && age > self.timeout_ms.into()
    }

    /// Whether the transaction includes this topic, and the coordinator may abort it.
    pub(super) fn is_abortable_with(&self, topic: &str) -> bool {
        self.timeout_ms != TWO_PHASE_TIMEOUT_MS && self.partitions.iter().any(|(name, _)| &**name == topic)
    }

    /// The new producer ID for the next transaction, if ending this one exhausts the epochs.
    fn next_id(
        &self,
        version: TransactionProtocol,
        unused_producer_id: Option<i64>,
    ) -> Result<Option<i64>, TransactionRejection> {
        let rotates = version == TransactionProtocol::Two && self.producer.epoch >= MAX_CLIENT_EPOCH;
        rotates.then(|| unused_producer_id.ok_or(TransactionRejection::NeedsProducerId)).transpose()
    }

    fn prepare(&self, commit: bool, version: TransactionProtocol, now: i64) -> Self {
        let started_ms = if self.state == Ongoing { self.started_ms } else { now };
        let mut next = self.next(if commit { PrepareCommit } else { PrepareAbort }, now);
        if version == TransactionProtocol::Two {
            next.last_epoch = Some(self.producer.epoch);
            next.producer.epoch = self.producer.epoch.saturating_add(1);
        }
        Self { started_ms, version, ..next }
    }

    fn next(&self, state: TransactionState, now: i64) -> Self {
        let partitions = if state.is_open() { self.partitions.clone() } else { BTreeSet::new() };
        Self { state, partitions, updated_ms: now, previous_id: Some(self.producer.id), ..*self }
    }

    fn check_producer(&self, producer: Producer) -> Result<(), ErrorCode> {
        if producer.id != self.producer.id {
            Err(ErrorCode::InvalidProducerIdMapping)
        } else if producer.epoch != self.producer.epoch || producer.epoch > MAX_CLIENT_EPOCH {
            Err(ErrorCode::ProducerFenced)
        } else {
            Ok(())
        }
    }

    /// Whether a version 2 EndTxn is a retry by the producer of the last completed transaction.
    fn is_end_txn_retry(&self, producer: Producer) -> Result<bool, ErrorCode> {
        let is_rotated = self.has_replaced(producer) && self.producer.epoch == 0;
        let is_bumped =
            producer.id == self.producer.id && producer.epoch.checked_add(1) == Some(self.producer.epoch);

        match self.state {
            // If a timeout has exhausted the epochs, only InitProducerId can provide a usable epoch.
            CompleteCommit | CompleteAbort
                if is_rotated || (is_bumped && self.producer.epoch <= MAX_CLIENT_EPOCH) =>
            {
                Ok(true)
            }
            _ if is_rotated => Err(ErrorCode::ProducerFenced),
            _ => self.check_producer(producer).map(|()| false),
        }
    }

    /// Whether the current producer ID replaced that of `producer` after its epochs were exhausted.
    fn has_replaced(&self, producer: Producer) -> bool {
        self.previous_id == Some(producer.id)
            && producer.id != self.producer.id
            && producer.epoch >= MAX_CLIENT_EPOCH
    }
}
