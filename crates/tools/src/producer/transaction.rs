//! Transactions with protocol version 2 (KIP-890): leaders add their partitions implicitly, and each
//! transaction bumps the epoch. A failed transaction is fatal for the producer, and the coordinator aborts it
//! on timeout.

use std::time::Duration;

use anyhow::ensure;
use ottla_wire::{ErrorCode, Str};
use tokio::time::Instant;

use super::Producer;
use super::queues::ProducerIdAndEpoch;
use crate::client::ServerError;

/// The state of a transactional producer.
pub struct Transaction {
    pub id: Str,
    /// The error of the first batch that failed.
    pub failure: Option<String>,
    producer_id_and_epoch: ProducerIdAndEpoch,
    /// When the first record of the open transaction was sent.
    pub started_at: Option<Instant>,
}

impl Transaction {
    /// The error that prevents the commit.
    pub fn error(&self) -> ServerError {
        let reason = self.failure.as_deref().unwrap_or("a broker lost the producer's state");
        ServerError::with_message(
            ErrorCode::TransactionAbortable,
            format!("a transaction of {} has failed: {reason}", self.id),
        )
    }
}

impl<T> Producer<T> {
    /// Initializes the transactional ID, fencing its previous producer. Call this before the first record.
    pub async fn init_transactions(&mut self, id: &str, timeout_ms: i32) -> anyhow::Result<()> {
        ensure!(
            self.accumulator.settings.is_idempotent,
            "transactions need an idempotent producer: set enable.idempotence=true and acks=all"
        );

        let id = Str::from(id);
        let producer_id_and_epoch = self.client.init_producer_id(&id, timeout_ms).await?;
        self.accumulator.settings.is_transactional = true;
        self.accumulator.set_producer_id_and_epoch(producer_id_and_epoch);
        self.transaction = Some(Transaction { id, failure: None, producer_id_and_epoch, started_at: None });
        Ok(())
    }

    /// Commits the open transaction if it is at least `duration` old.
    pub async fn commit_after(&mut self, duration: Duration, now: Instant) -> anyhow::Result<()> {
        let Some(transaction) = &mut self.transaction else { return Ok(()) };
        if transaction.started_at.take_if(|started_at| now - *started_at >= duration).is_none() {
            return Ok(());
        }

        self.flush().await?;
        let Some(transaction) = &mut self.transaction else { return Ok(()) };
        ensure!(transaction.failure.is_none(), transaction.error());

        transaction.producer_id_and_epoch =
            self.client.commit_transaction(&transaction.id, transaction.producer_id_and_epoch).await?;
        self.accumulator.set_producer_id_and_epoch(transaction.producer_id_and_epoch);
        Ok(())
    }
}
