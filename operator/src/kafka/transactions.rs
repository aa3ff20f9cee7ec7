//! Queries transaction coordinators for ongoing transactions (KIP-664).

use super::{admin::Admin, error::KafkaError};
use ottla_wire::messages::{DescribeTransactionsRequest, ListTransactionsRequest};

/// A producer ID, and a topic and partition in its transaction.
pub type TransactionPartition = (i64, String, i32);

impl Admin {
    /// The partitions to which the connected coordinator has yet to write a marker for one of these
    /// producers.
    ///
    /// # Errors
    /// The request failed, or the coordinator is still loading.
    pub async fn transaction_partitions(
        &self,
        producers: &[i64],
    ) -> Result<Vec<TransactionPartition>, KafkaError> {
        // An empty filter would match all transactions.
        if producers.is_empty() {
            return Ok(Vec::new());
        }

        let request =
            ListTransactionsRequest { producer_id_filters: producers.to_vec(), ..Default::default() };
        let listed = self.send(&request).await?;
        KafkaError::check(listed.error_code, None)?;

        let transactional_ids =
            listed.transaction_states.into_iter().map(|state| state.transactional_id).collect();
        let request = DescribeTransactionsRequest { transactional_ids, ..Default::default() };
        let mut partitions = Vec::new();
        for transaction in self.send(&request).await?.transaction_states {
            KafkaError::check(transaction.error_code, None)?;
            for topic in transaction.topics {
                let enlisted =
                    |partition: &i32| (transaction.producer_id, topic.topic.to_string(), *partition);
                partitions.extend(topic.partitions.iter().map(enlisted));
            }
        }
        Ok(partitions)
    }
}
