//! Transactional producers for transaction versions 1 and 2, and the broker-side handling of their requests.

use std::future::ready;

use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::LocalBoxFuture;
use ottla_common::clock;
use ottla_common::transaction::Guard;
use ottla_coordinators::group::shard::{CommitOffsets, CommitPartition};
use ottla_coordinators::placement::{OFFSETS_TOPIC, TRANSACTIONS_TOPIC};
use ottla_coordinators::runtime::{Reply, TransactionalWriter, WriteContext};
use ottla_coordinators::transaction::{Producer, TransactionProtocol, TransactionRejection, Transactions};
use ottla_log::{AppendOrigin, LogAppendInfo};
use ottla_wire::batch::{BatchBuilder, NO_SEQUENCE, Record};
use ottla_wire::{ErrorCode, Str, Uuid};

use super::ledger::TransactionOutcome;
use super::{Destination, SimHandle, links};
use crate::partition::{Partition, ProduceError, RequiredAcks};
use crate::simulation::Scenario;
use crate::simulation::broker::Broker;
use crate::simulation::coordinator::single_result;
use crate::simulation::topics::{DELETED_TOPIC, TXN_DATA_PARTITIONS, TXN_DATA_TOPIC};

const TIMEOUT_MS: i32 = 6_000;

/// Starts two producers with distinct transactional IDs, and a third that occasionally fences one of them by
/// reusing its ID.
pub(super) fn start(sim: &SimHandle) {
    for (id, version, max_pause_ms) in [
        ("one", TransactionProtocol::One, 300),
        ("two", TransactionProtocol::Two, 300),
        ("two", TransactionProtocol::Two, 9_000),
    ] {
        let sim = sim.clone();
        let id = Str::from(id);
        sim.0.transaction_model.borrow_mut().running_producers += 1;

        sim.clone().spawn(async move {
            while sim.0.faults_enabled.get() {
                sim.sleep(50 + sim.random_below(max_pause_ms)).await;
                let _ = ProducerSession::run(&sim, &id, version).await;
            }
            sim.0.transaction_model.borrow_mut().running_producers -= 1;
        });
    }
}

/// A producer session, which starts with InitProducerId.
#[derive(Clone)]
struct ProducerSession {
    sim: SimHandle,
    id: Str,
    version: TransactionProtocol,
    producer: Producer,
}

impl ProducerSession {
    /// Writes transactions until the producer is fenced, cannot determine an outcome, or crashes.
    async fn run(sim: &SimHandle, id: &Str, version: TransactionProtocol) -> Result<(), ErrorCode> {
        let new_producer_id = sim.0.transaction_model.borrow_mut().fresh_producer_id();
        let init = move |state: &mut Transactions, id: &Str, context: &mut _| {
            state.init_producer_id(id, TIMEOUT_MS, None, Some(new_producer_id), context)
        };
        let producer = call_coordinator(sim, id, false, init).await?;

        let mut this = Self { sim: sim.clone(), id: id.clone(), version, producer };
        let mut sequences = [0; 2];
        sim.0.transaction_model.borrow_mut().record_issued(producer);

        while sim.0.faults_enabled.get() {
            sim.sleep(sim.random_below(200)).await;
            let number = sim.0.transaction_model.borrow_mut().begin(id);
            let written = this.write(number, &mut sequences).await;
            tracing::info!(at = sim.0.now.get(), %id, number, ?written, "a transaction is written");

            if version == TransactionProtocol::One {
                links::deliver_delayed_markers(sim).await;
            }
            if sim.fault_one_in(15) || !sim.0.faults_enabled.get() {
                return Ok(());
            }

            let next = this.end(number, written.is_ok() && !sim.fault_one_in(4)).await?;
            match version {
                // Only an epoch bump keeps a delayed batch out of the next transaction.
                TransactionProtocol::One => written?,
                TransactionProtocol::Two => {
                    (this.producer, sequences) =
                        (sim.0.transaction_model.borrow_mut().record_issued(next), [0; 2]);
                }
            }
        }
        Ok(())
    }

    async fn write(&self, number: i64, sequences: &mut [i32; 2]) -> Result<(), ErrorCode> {
        let first = i32::try_from(self.sim.random_below(2)).unwrap();
        for (index, sequence) in
            (0..TXN_DATA_PARTITIONS).zip(sequences).skip_while(|(index, _)| *index < first)
        {
            if self.sim.fault_one_in(40) {
                self.sim.sleep(i64::from(TIMEOUT_MS) + 2_000).await;
            }

            let mut batch = BatchBuilder::new(0)
                .producer(self.producer.id, self.producer.epoch, *sequence)
                .transactional(true);
            let value = Some(Bytes::from(number.to_string()));
            batch.push(Record { timestamp: clock::now().0, key: value.clone(), value, ..Record::default() });

            self.send((TXN_DATA_TOPIC.into(), index), *sequence, Payload::Batch(batch.build())).await?;
            self.sim.0.transaction_model.borrow_mut().transaction_mut(number).partitions.insert(index);
            *sequence += 1;
        }

        if self.sim.fault_one_in(10) {
            self.add_partition((DELETED_TOPIC.into(), 0)).await?;
        }

        if self.sim.random_below(2) == 0 {
            self.send((OFFSETS_TOPIC.into(), 0), NO_SEQUENCE, Payload::Offset(number)).await?;
            self.sim.0.transaction_model.borrow_mut().transaction_mut(number).has_offset = true;
        }
        Ok(())
    }

    async fn end(&self, number: i64, commit: bool) -> Result<Producer, ErrorCode> {
        let set_outcome =
            |outcome| self.sim.0.transaction_model.borrow_mut().transaction_mut(number).outcome = outcome;
        set_outcome(if commit { TransactionOutcome::Unknown } else { TransactionOutcome::Open });

        let producer = self.producer;
        let end_kind = (commit, self.version);
        // In version 1, a delayed EndTxn is indistinguishable from the next transaction's EndTxn.
        let may_be_late =
            self.version == TransactionProtocol::Two || self.sim.0.scenario == Scenario::LateEndTxn;
        let end = move |state: &mut Transactions, id: &Str, context: &mut _| {
            state.end_txn(id, producer, end_kind, None, context)
        };
        let next = call_coordinator(&self.sim, &self.id, may_be_late, end).await?;

        set_outcome(if commit { TransactionOutcome::Committed } else { TransactionOutcome::Aborted });
        Ok(next)
    }

    /// Sends Produce or TxnOffsetCommit. In version 1, the client first adds the partition to the
    /// transaction.
    async fn send(&self, partition: (Str, i32), sequence: i32, payload: Payload) -> Result<(), ErrorCode> {
        if self.version == TransactionProtocol::One {
            self.add_partition(partition.clone()).await?;
        }

        // Offset commits have no sequence number. In version 1, a delayed first attempt would become part of
        // a later transaction.
        let may_retry = self.version == TransactionProtocol::Two || matches!(payload, Payload::Batch(_));
        for _ in 0..if may_retry { 8 } else { 1 } {
            match self.attempt(partition.clone(), sequence, payload.clone()).await {
                Err(error) if error.is_retriable() || error == ErrorCode::ConcurrentTransactions => {
                    self.sim.sleep(100).await;
                }
                result => return result,
            }
        }
        Err(ErrorCode::RequestTimedOut)
    }

    async fn attempt(&self, partition: (Str, i32), sequence: i32, payload: Payload) -> Result<(), ErrorCode> {
        let this = self.clone();
        let to = Destination::Leader(partition.0.clone(), partition.1);
        let serve = move |broker: &mut Broker, this_node: Destination| {
            let Producer { id, epoch } = this.producer;
            let adds_partition = this.version == TransactionProtocol::Two;
            let local_replica =
                broker.partitions.find(&partition.0, partition.1).ok_or(ErrorCode::NotLeaderOrFollower);
            let guard = local_replica.and_then(|replica| {
                replica.begin_verification(id, epoch, sequence, adds_partition).map_err(|error| error.code())
            });

            let verifier = std::sync::Arc::clone(&broker.senders.verifier);
            async move {
                let guard = guard?;
                if guard.is_some() && (adds_partition || this.sim.0.scenario != Scenario::NoVerification) {
                    single_result(Ok(verifier
                        .verify(&this.id, id, epoch, !adds_partition, vec![partition.clone()])
                        .await))?;
                }
                let sim = this.sim.clone();
                sim.call(this_node, true, move |broker, _| this.append(broker, partition.1, guard, payload))
                    .await
            }
        };

        self.sim.call(to, true, serve).await
    }

    async fn add_partition(&self, partition: (Str, i32)) -> Result<(), ErrorCode> {
        let producer = self.producer;
        let version = self.version;
        let add = move |state: &mut Transactions, id: &Str, context: &mut WriteContext<Transactions>| {
            Ok(state.add_partitions(id, producer, std::slice::from_ref(&partition), version, context)?)
        };
        call_coordinator(&self.sim, &self.id, true, add).await
    }

    fn append(
        &self,
        broker: &mut Broker,
        index: i32,
        guard: Option<Guard>,
        payload: Payload,
    ) -> AppendFuture {
        let offset = match payload {
            Payload::Batch(batch) => {
                let append = |replica: &std::sync::Arc<Partition>| {
                    replica.append_verified(
                        batch,
                        AppendOrigin::Client,
                        RequiredAcks::All,
                        guard,
                        clock::now(),
                    )
                };
                return append_and_replicate(broker, TXN_DATA_TOPIC, index, append);
            }
            Payload::Offset(offset) => offset,
        };

        let partition = CommitPartition {
            topic: TXN_DATA_TOPIC.into(),
            topic_id: Uuid::ZERO,
            partition: 0,
            offset,
            leader_epoch: -1,
            metadata: Str::default(),
        };
        let commit = CommitOffsets {
            group: self.id.clone(),
            member_id: Str::default(),
            instance_id: None,
            generation: -1,
            retention_ms: None,
            supports_member_epochs: false,
            partitions: vec![partition],
        };

        let writer =
            TransactionalWriter { producer_id: self.producer.id, producer_epoch: self.producer.epoch, guard };
        let results = broker.groups.submit(&self.id, move |shard, context, reply| {
            context.in_transaction(writer);
            let results = shard.commit(commit, context);
            context.respond(reply, results);
        });
        results.map(single_result).boxed_local()
    }
}

#[derive(Clone)]
enum Payload {
    Batch(Bytes),
    Offset(i64),
}

type AppendFuture = LocalBoxFuture<'static, Result<(), ErrorCode>>;

/// Runs an operation on the transaction coordinator, and retries on the same errors as real clients.
async fn call_coordinator<T: Send + 'static>(
    sim: &SimHandle,
    id: &Str,
    may_be_late: bool,
    operation: impl FnOnce(
        &mut Transactions,
        &Str,
        &mut WriteContext<Transactions>,
    ) -> Result<T, TransactionRejection>
    + Clone
    + Send
    + 'static,
) -> Result<T, ErrorCode> {
    for _ in 0..8 {
        let id = id.clone();
        let operation = operation.clone();
        let job =
            move |state: &mut Transactions, context: &mut WriteContext<Transactions>, reply: Reply<T>| {
                state.when_complete(&id.clone(), context, move |state, context| {
                    let error_code = |rejection| {
                        if let TransactionRejection::Error(error) = rejection {
                            error
                        } else {
                            ErrorCode::UnknownServerError
                        }
                    };
                    let result = operation(state, &id, context).map_err(error_code);
                    context.respond(reply, result);
                });
            };

        let to = Destination::Leader(TRANSACTIONS_TOPIC.into(), 0);
        match sim.call(to, may_be_late, |broker, _| broker.transactions.submit("", job)).await {
            Err(error) if error.is_retriable() || error == ErrorCode::ConcurrentTransactions => {
                sim.sleep(100).await;
            }
            result => return result,
        }
    }
    Err(ErrorCode::RequestTimedOut)
}

fn append_and_replicate(
    broker: &Broker,
    topic: &str,
    index: i32,
    append: impl FnOnce(&std::sync::Arc<Partition>) -> Result<LogAppendInfo, ProduceError>,
) -> AppendFuture {
    let Some(partition) = broker.partitions.find(topic, index) else {
        return ready(Err(ErrorCode::NotLeaderOrFollower)).boxed_local();
    };

    let appended = append(&partition);
    let wait = async move {
        let appended = appended?;
        partition.wait_committed_in_epoch(appended.leader_epoch, appended.last_offset.plus(1)).await
    };
    wait.map(|waited| waited.map_err(|error| error.code())).boxed_local()
}
