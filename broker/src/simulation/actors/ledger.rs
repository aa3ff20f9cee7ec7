//! Records each transaction and the outcome that its producer saw, and checks the logs against that record.

use std::collections::{BTreeMap, BTreeSet};

use ottla_coordinators::placement::{OFFSETS_TOPIC, TRANSACTIONS_TOPIC};
use ottla_coordinators::transaction::Producer;
use ottla_wire::Str;
use ottla_wire::batch::{BatchHeader, batches};

use crate::partition::{Isolation, Partition};
use crate::replication::test_support::read_raw_batches;
use crate::simulation::checker::{Checker, Violation, ensure};
use crate::simulation::topics::{TXN_DATA_PARTITIONS, TXN_DATA_TOPIC};
use crate::simulation::world::SimulatedCluster;

/// The outcome of a transaction, as its producer knows it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum TransactionOutcome {
    /// The producer has not requested a commit.
    Open,
    /// The producer requested a commit, but got no confirmation.
    Unknown,
    Committed,
    Aborted,
}

/// A transaction. Its number is both the value of its records and the offset that it commits.
#[derive(Debug)]
pub(super) struct ModeledTransaction {
    transactional_id: Str,
    pub(super) outcome: TransactionOutcome,
    pub(super) partitions: BTreeSet<i32>,
    pub(super) has_offset: bool,
}

#[derive(Default)]
pub(super) struct TransactionModel {
    /// The number of producers that are still running.
    pub(super) running_producers: usize,
    transactions: Vec<ModeledTransaction>,
    last_producer_id: i64,
    issued_producers: BTreeSet<Producer>,
    issued_twice: Option<Producer>,
}

impl TransactionModel {
    pub(super) fn fresh_producer_id(&mut self) -> i64 {
        self.last_producer_id += 1;
        self.last_producer_id
    }

    pub(super) fn record_issued(&mut self, producer: Producer) -> Producer {
        if !self.issued_producers.insert(producer) {
            self.issued_twice = Some(producer);
        }
        producer
    }

    pub(super) fn begin(&mut self, id: &Str) -> i64 {
        self.transactions.push(ModeledTransaction {
            transactional_id: id.clone(),
            outcome: TransactionOutcome::Open,
            partitions: BTreeSet::new(),
            has_offset: false,
        });
        i64::try_from(self.transactions.len()).unwrap() - 1
    }

    pub(super) fn transaction_mut(&mut self, number: i64) -> &mut ModeledTransaction {
        &mut self.transactions[usize::try_from(number).unwrap()]
    }

    pub(super) fn report(&self, checker: &mut Checker) -> Result<(), Violation> {
        let count =
            |outcome| self.transactions.iter().filter(|entry| entry.outcome == outcome).count() as u64;
        let counters = &mut checker.counters;
        (counters.committed_transactions, counters.aborted_transactions) =
            (count(TransactionOutcome::Committed), count(TransactionOutcome::Aborted));
        counters.abandoned_transactions =
            count(TransactionOutcome::Open) + count(TransactionOutcome::Unknown);

        let duplicate = self.issued_twice.filter(|_| !are_transactions_exempt(checker));
        ensure(duplicate.is_none(), || format!("{duplicate:?} is given to two producers"))
    }

    /// The transactions whose commit was acknowledged.
    pub(super) fn committed(&self) -> Vec<i64> {
        (0..)
            .zip(&self.transactions)
            .filter(|(_, entry)| entry.outcome == TransactionOutcome::Committed)
            .map(|(number, _)| number)
            .collect()
    }

    /// Checks that each transaction is either fully visible or not at all, consistent with the outcome that
    /// its producer saw. Returns the expected committed offset of each group.
    fn check(&self, visible: &BTreeMap<i32, Vec<i64>>) -> Result<BTreeMap<Str, Option<i64>>, Violation> {
        self.check_prefix(visible, &self.committed())
    }

    /// Like `check`, for an earlier point in time when only the `required` transactions were known to be
    /// committed.
    pub(super) fn check_prefix(
        &self,
        visible: &BTreeMap<i32, Vec<i64>>,
        required: &[i64],
    ) -> Result<BTreeMap<Str, Option<i64>>, Violation> {
        let mut offsets = BTreeMap::new();
        for (number, entry) in (0..).zip(&self.transactions) {
            let found_in = visible
                .iter()
                .flat_map(|(index, all)| all.iter().filter(|value| **value == number).map(|_| *index));
            let found_in: Vec<i32> = found_in.collect();
            let is_complete = found_in.iter().eq(&entry.partitions);
            let is_consistent = match entry.outcome {
                TransactionOutcome::Committed if required.contains(&number) => is_complete,
                TransactionOutcome::Committed | TransactionOutcome::Unknown => {
                    is_complete || found_in.is_empty()
                }
                TransactionOutcome::Open | TransactionOutcome::Aborted => found_in.is_empty(),
            };
            ensure(is_consistent, || format!("transaction {number} shows in {found_in:?}: {entry:?}"))?;

            let offset = offsets.entry(entry.transactional_id.clone()).or_insert(None);
            if entry.has_offset && !found_in.is_empty() {
                *offset = Some(number);
            }
        }
        Ok(offsets)
    }
}

/// Whether a partition that transactions depend on may have lost acknowledged records. In that case the
/// transaction guarantees are not checked.
pub(super) fn are_transactions_exempt(checker: &Checker) -> bool {
    let has_lost_records =
        (0..TXN_DATA_PARTITIONS).any(|index| checker.is_partition_exempt(TXN_DATA_TOPIC, index));
    has_lost_records || checker.is_exempt(OFFSETS_TOPIC) || checker.is_exempt(TRANSACTIONS_TOPIC)
}

impl SimulatedCluster {
    /// Returns the reason if transactions have not all completed after the faults have ended.
    pub(in crate::simulation) fn transactions_unconverged(&self) -> Option<String> {
        let sim = self.client.actors.sim.as_ref().filter(|_| !are_transactions_exempt(&self.checker))?;
        if sim.0.transaction_model.borrow().running_producers > 0 || !sim.0.requests.borrow().is_empty() {
            return Some("producers still run".to_owned());
        }

        for partition in self.brokers().flat_map(|broker| broker.partitions.all()) {
            let last_stable = partition.last_stable_offset();
            let end = partition.log_end_offset();
            if last_stable < end
                && [TXN_DATA_TOPIC, OFFSETS_TOPIC].contains(&&*partition.name().topic)
                && partition.oldest_transaction_time().is_some()
            {
                let after = read_raw_batches(&partition, last_stable, end)
                    .into_iter()
                    .map(|batch| BatchHeader::parse(&batch).unwrap());
                let summarize = |header: BatchHeader| {
                    (header.base_offset, header.producer_id, header.producer_epoch, header.is_control())
                };
                let after: Vec<_> =
                    after.filter(BatchHeader::is_transactional).map(summarize).take(8).collect();
                return Some(format!("a transaction hangs in {}: {after:?}", partition.name()));
            }
            if last_stable < end && *partition.name().topic == *TXN_DATA_TOPIC {
                return Some(format!("{} is stable up to {last_stable} of {end}", partition.name()));
            }
        }

        match self.brokers().find_map(|broker| broker.transactions.state_machine("")) {
            None => Some("there is no transaction coordinator".to_owned()),
            Some(coordinator) => {
                (coordinator.open_count() > 0).then(|| "the coordinator has an open transaction".to_owned())
            }
        }
    }

    /// Compares every replica and the committed offsets with the outcomes that the producers saw.
    pub(in crate::simulation) fn check_transactions(&mut self) -> Result<(), Violation> {
        let Some(sim) = self.client.actors.sim.as_ref().filter(|_| !are_transactions_exempt(&self.checker))
        else {
            return Ok(());
        };

        self.checker.counters.compared_ledgers += 1;
        let mut visible = BTreeMap::new();
        for index in 0..TXN_DATA_PARTITIONS {
            for replica in self.brokers().filter_map(|broker| broker.partitions.find(TXN_DATA_TOPIC, index)) {
                let replica_visible = read_committed(&replica)?;
                let first = visible.entry(index).or_insert_with(|| replica_visible.clone());
                ensure(*first == replica_visible, || {
                    format!("replicas of {TXN_DATA_TOPIC}-{index} show {first:?} and {replica_visible:?}")
                })?;
            }
        }

        for (group, expected) in sim.0.transaction_model.borrow().check(&visible)? {
            let actual = self
                .brokers()
                .find_map(|broker| broker.groups.committed_offset(&group, &TXN_DATA_TOPIC.into(), 0));
            ensure(actual.is_none_or(|actual| actual == expected), || {
                format!("{group} has the offset {actual:?}, not {expected:?}")
            })?;
        }
        Ok(())
    }
}

/// Returns the transaction numbers that a `read_committed` consumer sees. Also checks that no producer's
/// epoch decreases along the log.
fn read_committed(partition: &Partition) -> Result<Vec<i64>, Violation> {
    let mut visible = Vec::new();
    let mut epochs = BTreeMap::new();
    let mut next = partition.log_start_offset();

    while next < partition.last_stable_offset() {
        let read =
            partition.read(next, 700, Isolation::ReadCommitted, true).map_err(|error| error.to_string())?;
        let records = read.records.read().unwrap();
        if records.is_empty() {
            break;
        }

        for batch in batches(&records).map(Result::unwrap) {
            let header = &batch.header;
            next = ottla_log::Offset(header.next_offset());
            let before = epochs.insert(header.producer_id, header.producer_epoch);
            ensure(before <= Some(header.producer_epoch), || {
                format!("a producer epoch decreases before {next} in {}", partition.name())
            })?;

            let covers = |txn: &ottla_log::AbortedTxn| {
                (txn.first_offset.0..=txn.last_offset.0).contains(&header.base_offset)
            };
            if !header.is_control()
                && header.record_count > 0
                && !read.aborted.iter().any(|txn| txn.producer_id == header.producer_id && covers(txn))
            {
                let value = batch.records().unwrap().next().unwrap().unwrap().value.unwrap();
                visible.push(std::str::from_utf8(&value).unwrap().parse().unwrap());
            }
        }
    }
    Ok(visible)
}
