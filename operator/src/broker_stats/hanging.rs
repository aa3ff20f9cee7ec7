//! Detects hanging transactions (KIP-664) among the transactions that partition leaders report as late. Users
//! are advised to abort them, so there must be no false positives.
//!
//! A transaction is hanging if three consecutive checks find it open, unknown to every coordinator, and still
//! open. The third check excludes a transaction that completed between the first two.

use crate::kafka::transactions::TransactionPartition;
use ottla_client::admin::LateTransaction;
use ottla_quorum::MetadataImage;
use std::collections::BTreeSet;

const STATE_TOPIC: &str = "__transaction_state";

type Transactions = BTreeSet<LateTransaction>;

/// The late transactions that were unknown to all coordinators in the previous poll.
#[derive(Debug, Default)]
pub struct HangingDetector(Transactions);

impl HangingDetector {
    /// Returns the hanging transactions, or `None` if this poll is inconclusive.
    ///
    /// `orphans` is the subset of `late` that is unknown to the coordinators, or `None` if one did not
    /// respond. `is_complete` is true if all brokers reported their late transactions.
    pub fn detect(
        &mut self,
        late: &Transactions,
        orphans: Option<Transactions>,
        is_complete: bool,
    ) -> Option<Transactions> {
        let hanging: Transactions = self.0.intersection(late).cloned().collect();
        let is_clear = is_complete && orphans.as_ref().is_some_and(BTreeSet::is_empty);
        self.0 = orphans.unwrap_or_else(|| hanging.clone());
        (is_clear || !hanging.is_empty()).then_some(hanging)
    }
}

/// The late transactions for which no coordinator lists the producer and partition.
pub fn orphans(late: &Transactions, enlisted: &[TransactionPartition]) -> Transactions {
    let is_known = |transaction: &LateTransaction| {
        enlisted.contains(&(transaction.producer_id, transaction.topic.clone(), transaction.partition))
    };
    late.iter().filter(|transaction| !is_known(transaction)).cloned().collect()
}

/// The IDs of the transaction coordinators. Includes -1 while a state partition has no leader.
pub fn coordinators(image: &MetadataImage) -> BTreeSet<i32> {
    let topic = image.topics.by_name(STATE_TOPIC);
    topic.iter().flat_map(|topic| topic.partitions.iter()).map(|(_, partition)| partition.leader).collect()
}

/// Whether no transaction coordinator has moved between the two images.
pub fn have_same_coordinators(before: &MetadataImage, after: &MetadataImage) -> bool {
    before.topics.by_name(STATE_TOPIC) == after.topics.by_name(STATE_TOPIC)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Transactions of producer 7 in `orders-0`, by their first offsets.
    fn transactions_at(offsets: &[i64]) -> Transactions {
        let transaction = |start_offset: &i64| LateTransaction {
            topic: "orders".to_owned(),
            partition: 0,
            start_offset: *start_offset,
            producer_id: 7,
        };
        offsets.iter().map(transaction).collect()
    }

    #[test]
    fn reports_a_transaction_from_the_second_poll_until_it_ends() {
        let mut detector = HangingDetector::default();
        assert_eq!(detector.detect(&transactions_at(&[5]), Some(transactions_at(&[5])), true), None);
        assert_eq!(
            detector.detect(&transactions_at(&[5]), Some(transactions_at(&[5])), true),
            Some(transactions_at(&[5]))
        );
        assert_eq!(
            detector.detect(&transactions_at(&[5]), None, true),
            Some(transactions_at(&[5])),
            "a coordinator is down"
        );
        assert_eq!(
            detector.detect(&transactions_at(&[]), Some(transactions_at(&[])), false),
            None,
            "the leader does not respond"
        );
        assert_eq!(
            detector.detect(&transactions_at(&[]), Some(transactions_at(&[])), true),
            Some(transactions_at(&[]))
        );
    }

    #[test]
    fn does_not_report_healthy_transactions_with_old_timestamps() {
        let mut detector = HangingDetector::default();
        for offset in [1, 2, 3] {
            assert_eq!(
                detector.detect(&transactions_at(&[offset]), Some(transactions_at(&[offset])), true),
                None,
                "each ends in time"
            );
        }

        for _ in 0..2 {
            assert_eq!(detector.detect(&transactions_at(&[4]), None, true), None, "its coordinator is down");
        }

        for _ in 0..2 {
            assert_eq!(
                detector.detect(&transactions_at(&[4]), Some(transactions_at(&[])), true),
                Some(transactions_at(&[])),
                "the coordinator lists it"
            );
        }
    }

    #[test]
    fn coordinator_must_list_the_same_producer_and_partition() {
        let enlisted = |producer, topic: &str, partition| (producer, topic.to_owned(), partition);
        let others = [enlisted(8, "orders", 0), enlisted(7, "bills", 0), enlisted(7, "orders", 1)];
        assert_eq!(orphans(&transactions_at(&[5]), &others), transactions_at(&[5]));
        assert_eq!(orphans(&transactions_at(&[5]), &[enlisted(7, "orders", 0)]), transactions_at(&[]));
    }
}
