//! The transaction coordinator (KIP-98, KIP-890): one partition of `__transaction_state` as a
//! [`StateMachine`].
//!
//! ```text
//!  InitProducerId ─▶ Empty ─add partitions─▶ Ongoing ─EndTxn, fence─▶ Prepare… ─all markers─▶ Complete…
//!                      ▲                        ▲                                               │
//!                      └──── InitProducerId ────┴─────────────── add partitions ────────────────┘
//! ```
//!
//! `state` has the rules for one transactional ID. Markers are sent only after the Prepare record is
//! replicated, so every later coordinator agrees with an outcome that a partition has seen.

mod completion;
mod config;
mod record;
mod state;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use bytes::Bytes;
use ottla_common::clock::Now;
use ottla_common::fault_injection::{Invariant, is_enforced};
use ottla_quorum::features::TRANSACTION_VERSION;
use ottla_wire::{EncodeError, ErrorCode, Str};

pub use completion::WriteMarkers;
pub use config::TransactionsConfig;
pub use record::TransactionRecord;
pub use state::{Producer, Refusal, Transaction, TransactionState, Version};

use crate::placement::TRANSACTIONS_TOPIC;
use crate::record::{KeyValue, RecordError};
use crate::runtime::{StateMachine, WriteContext};
use completion::PendingCompletion;

/// The transactional ids of one partition.
pub struct Transactions {
    config: TransactionsConfig,
    by_id: BTreeMap<Str, Transaction>,
    /// The IDs with an ongoing transaction, and the monotonic time at which this coordinator first saw it.
    ongoing: BTreeMap<Str, i64>,
    /// The IDs whose transaction is prepared but not complete.
    endings: BTreeMap<Str, PendingCompletion>,
    next_timeouts: i64,
    next_expiry: i64,
}

impl Transactions {
    /// Handles InitProducerId: fences the ID's previous producer, and gives the caller a new epoch. `fresh`
    /// is an unused producer ID.
    ///
    /// # Errors
    /// The caller is fenced, or must retry after the open transaction has been aborted.
    pub fn init(
        &mut self,
        id: &Str,
        timeout_ms: i32,
        known: Option<Producer>,
        fresh: Option<i64>,
        turn: &mut WriteContext<Self>,
    ) -> Result<Producer, Refusal> {
        let now = turn.now.wall_ms;
        let next = match self.by_id.get(id) {
            // The producer's application has state from after the restore point, so it must restart.
            None if known.is_some_and(|it| turn.image().configs.predates_restore(it.id)) => {
                return Err(ErrorCode::ProducerFenced.into());
            }
            None => Transaction::first(fresh.ok_or(Refusal::NeedsProducerId)?, timeout_ms, now),
            Some(current) => current.initialised(timeout_ms, known, fresh, level(turn), now)?,
        };

        let producer = next.producer;
        let is_fence = next.state.outcome().is_some();
        self.write(id, next, turn);
        if is_fence { Err(ErrorCode::ConcurrentTransactions.into()) } else { Ok(producer) }
    }

    /// Adds partitions to the producer's transaction, and starts the transaction if needed.
    ///
    /// # Errors
    /// The producer ID or epoch does not match, or the previous transaction is not complete.
    pub fn add(
        &mut self,
        id: &Str,
        producer: Producer,
        partitions: &[(Str, i32)],
        version: Version,
        turn: &mut WriteContext<Self>,
    ) -> Result<(), ErrorCode> {
        if let Some(next) = self.find(id)?.with_partitions(producer, partitions, version, turn.now.wall_ms)? {
            self.write(id, next, turn);
        }
        Ok(())
    }

    /// Returns whether each partition is part of the producer's transaction.
    ///
    /// # Errors
    /// As [`Transactions::add`].
    pub fn verify(
        &self,
        id: &Str,
        producer: Producer,
        partitions: &[(Str, i32)],
    ) -> Result<Vec<bool>, ErrorCode> {
        let current = self.find(id)?;
        current.check_writer(producer)?;
        Ok(partitions.iter().map(|partition| current.partitions.contains(partition)).collect())
    }

    /// Handles EndTxn. Returns the producer ID and epoch for the next transaction.
    ///
    /// # Errors
    /// The producer ID or epoch does not match, or the state transition is invalid.
    pub fn end(
        &mut self,
        id: &Str,
        producer: Producer,
        (commit, version): (bool, Version),
        fresh: Option<i64>,
        turn: &mut WriteContext<Self>,
    ) -> Result<Producer, Refusal> {
        let current = self.find(id)?;
        let Some(next) = current.ended(producer, commit, version, fresh, turn.now.wall_ms)? else {
            return Ok(current.producer);
        };

        let following = next.following_producer();
        self.write(id, next, turn);
        Ok(following)
    }

    /// Aborts the ongoing transactions that have written to a topic, as a timeout does. Returns their IDs.
    pub fn abort_writers_of(&mut self, topic: &str, turn: &mut WriteContext<Self>) -> Vec<Str> {
        let ongoing = self.ongoing.keys().filter_map(|id| self.by_id.get_key_value(id));
        let fenced: Vec<_> = ongoing
            .filter(|(_, it)| it.is_abortable_with(topic))
            .map(|(id, it)| (id.clone(), it.fenced(level(turn), turn.now.wall_ms)))
            .collect();

        let mut aborted = Vec::new();
        for (id, next) in fenced {
            self.write(&id, next, turn);
            turn.split();
            aborted.push(id);
        }
        aborted
    }

    /// The replicated state of an id.
    pub fn describe<'a>(&'a self, id: &Str, turn: &'a WriteContext<Self>) -> Option<&'a Transaction> {
        let earlier = turn.unreplicated().find(|(changed, _)| changed == id);
        earlier.map_or_else(|| self.by_id.get(id), |(_, previous)| previous.as_ref())
    }

    /// The replicated states of all ids.
    pub fn list<'a>(
        &'a self,
        turn: &'a WriteContext<Self>,
    ) -> impl Iterator<Item = (&'a Str, &'a Transaction)> {
        let earlier: BTreeMap<_, _> = turn.unreplicated().rev().map(|(id, it)| (id, it.as_ref())).collect();
        let changed: Vec<_> = earlier.iter().filter_map(|(id, it)| Some((*id, (*it)?))).collect();
        self.by_id.iter().filter(move |(id, _)| !earlier.contains_key(id)).chain(changed)
    }

    /// The transactions whose replicated state is `PrepareCommit`.
    pub fn committing<'a>(&'a self, turn: &'a WriteContext<Self>) -> Vec<&'a Transaction> {
        self.list(turn).map(|(_, it)| it).filter(|it| it.state == TransactionState::PrepareCommit).collect()
    }

    /// The number of ongoing and prepared transactions.
    pub fn open(&self) -> usize {
        self.ongoing.len() + self.endings.len()
    }

    fn find(&self, id: &Str) -> Result<&Transaction, ErrorCode> {
        self.by_id.get(id).ok_or(ErrorCode::InvalidProducerIdMapping)
    }

    fn write(&mut self, id: &Str, next: Transaction, turn: &mut WriteContext<Self>) {
        let is_decided = next.state.outcome().is_some();
        turn.write(
            self,
            TransactionRecord { id: id.clone(), transaction: Some(next), has_tags: level(turn) > 0 },
        );
        if is_decided {
            self.send_markers(id, turn);
        }
    }

    fn put(&mut self, id: Str, transaction: Option<Transaction>, now: Now) -> (Str, Option<Transaction>) {
        if transaction.as_ref().is_some_and(|it| it.state == TransactionState::Ongoing) {
            self.ongoing.entry(id.clone()).or_insert(now.monotonic_ms);
        } else {
            self.ongoing.remove(&id);
        }

        let previous = match transaction {
            Some(transaction) => self.by_id.insert(id.clone(), transaction),
            None => self.by_id.remove(&id),
        };
        (id, previous)
    }

    fn abort_overdue(&mut self, turn: &mut WriteContext<Self>) {
        let now = turn.now.wall_ms;
        let fenced = |(id, since): (&Str, &i64)| {
            let known_for = turn.now.monotonic_ms - since;
            let overdue = self
                .by_id
                .get(id)
                .filter(|it| it.is_overdue(now, known_for) && is_enforced(Invariant::AbortOverdue))?;
            Some((id.clone(), overdue.fenced(level(turn), now)))
        };

        for (id, next) in self.ongoing.iter().filter_map(fenced).collect::<Vec<_>>() {
            tracing::info!(transactional_id = %id, timeout_ms = next.timeout_ms, "aborting a transaction that timed out");
            self.write(&id, next, turn);
            turn.split();
        }
    }

    fn forget_unused(&mut self, turn: &mut WriteContext<Self>) {
        let before = turn.now.wall_ms.saturating_sub(self.config.id_expiration_ms);
        let unused = self.by_id.iter().filter(|(_, it)| !it.state.is_open() && it.updated_ms <= before);
        for id in unused.map(|(id, _)| id.clone()).collect::<Vec<_>>() {
            turn.write(self, TransactionRecord { id, transaction: None, has_tags: false });
            turn.split();
        }
    }
}

/// The cluster's `transaction.version`.
fn level(turn: &WriteContext<Transactions>) -> i16 {
    turn.image().features.level(TRANSACTION_VERSION)
}

impl StateMachine for Transactions {
    const TOPIC: &str = TRANSACTIONS_TOPIC;
    type Config = TransactionsConfig;
    type Record = TransactionRecord;
    type Undo = (Str, Option<Transaction>);
    type Command = WriteMarkers;

    fn new(config: TransactionsConfig, now: Now) -> Self {
        let (by_id, ongoing, endings) = Default::default();
        let next_timeouts = now.monotonic_ms + config.timeouts_interval_ms;
        let next_expiry = now.monotonic_ms + config.expiry_interval_ms;
        Self { config, by_id, ongoing, endings, next_timeouts, next_expiry }
    }

    fn encode(record: &TransactionRecord) -> Result<KeyValue, EncodeError> {
        record.encode()
    }

    fn decode(key: Bytes, value: Option<Bytes>) -> Result<Option<TransactionRecord>, RecordError> {
        TransactionRecord::decode(key, value)
    }

    fn apply(&mut self, record: TransactionRecord, _: Option<i64>, now: Now) -> Self::Undo {
        self.put(record.id, record.transaction, now)
    }

    fn undo(&mut self, (id, previous): Self::Undo, now: Now) {
        self.undo_ending(&id, previous.as_ref(), now);
        self.put(id, previous, now);
    }

    fn on_command_dropped(&mut self, command: WriteMarkers, now: Now) {
        self.retry_unsent(&command.id, now);
    }

    fn on_loaded(&mut self, turn: &mut WriteContext<Self>) {
        let decided = self
            .by_id
            .iter()
            .filter(|(_, it)| it.state.outcome().is_some() && is_enforced(Invariant::ResumeMarkers));
        for id in decided.map(|(id, _)| id.clone()).collect::<Vec<_>>() {
            self.resume_completion(&id, turn);
            turn.split();
        }
    }

    fn next_deadline(&self) -> i64 {
        self.endings
            .values()
            .map(PendingCompletion::deadline)
            .fold(self.next_timeouts.min(self.next_expiry), i64::min)
    }

    fn on_deadline(&mut self, turn: &mut WriteContext<Self>) {
        let now = turn.now.monotonic_ms;
        self.resume_endings(turn);

        if self.next_timeouts <= now {
            self.next_timeouts = now + self.config.timeouts_interval_ms;
            self.abort_overdue(turn);
        }

        if self.next_expiry <= now {
            self.next_expiry = now + self.config.expiry_interval_ms;
            self.forget_unused(turn);
        }
    }
}
