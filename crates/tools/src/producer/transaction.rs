//! Transactions in their second version (KIP-890): a partition's leader adds it, and each end brings a new
//! epoch. One that fails ends the producer, and the coordinator aborts it when its time is up.

use std::time::Duration;

use anyhow::ensure;
use ottla_wire::{ErrorCode, Str};
use tokio::time::Instant;

use super::Producer;
use super::queues::Identity;
use crate::client::Refusal;

/// What a producer knows of its transactions.
pub struct Transaction {
    pub id: Str,
    /// Why a batch was given up.
    pub failure: Option<String>,
    identity: Identity,
    /// When the open one got its first record.
    pub began: Option<Instant>,
}

impl Transaction {
    /// Why it cannot be committed.
    pub fn broken(&self) -> Refusal {
        let reason = self.failure.as_deref().unwrap_or("a broker lost the producer's state");
        Refusal::saying(
            ErrorCode::TransactionAbortable,
            format!("a transaction of {} has failed: {reason}", self.id),
        )
    }
}

impl<T> Producer<T> {
    /// Takes a transactional id over. Call it before the first record.
    pub async fn init_transactions(&mut self, id: &str, timeout_ms: i32) -> anyhow::Result<()> {
        ensure!(
            self.queues.settings.is_idempotent,
            "transactions need an idempotent producer: set enable.idempotence=true and acks=all"
        );
        let id = Str::from(id);
        let identity = self.client.take_over(&id, timeout_ms).await?;
        self.queues.settings.is_transactional = true;
        self.queues.set_identity(identity);
        self.transaction = Some(Transaction { id, failure: None, identity, began: None });
        Ok(())
    }

    /// Commits the open transaction, if it has lasted so long.
    pub async fn commit_after(&mut self, duration: Duration, now: Instant) -> anyhow::Result<()> {
        let Some(transaction) = &mut self.transaction else { return Ok(()) };
        if transaction.began.take_if(|began| now - *began >= duration).is_none() {
            return Ok(());
        }
        self.flush().await?;
        let Some(transaction) = &mut self.transaction else { return Ok(()) };
        ensure!(transaction.failure.is_none(), transaction.broken());
        transaction.identity = self.client.commit_transaction(&transaction.id, transaction.identity).await?;
        self.queues.set_identity(transaction.identity);
        Ok(())
    }
}
