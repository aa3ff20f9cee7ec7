//! Detects hanging transactions from the partitions' producer state (KIP-664).

use std::time::Duration;

use ottla_client::admin::{LateTransaction, MAX_LIST_LEN};
use ottla_common::clock;
use ottla_log::{ActiveProducer, TimestampMs};

use super::broker::{GaugeSample, gauge_value};
use crate::broker::Broker;

/// The time that a coordinator has to end a transaction after its timeout.
const GRACE: Duration = Duration::from_secs(300);

/// Counts the local replicas, leaders or followers, whose oldest open transaction is hanging.
pub(super) fn late_partitions_gauge(broker: &Broker) -> GaugeSample {
    let now = clock::now();
    let max_timeout = max_transaction_timeout(broker);
    let all = broker.partitions.all();
    let oldest = all.iter().filter_map(|partition| partition.oldest_transaction_time());
    (
        "kafka_server_replicamanager_partitionswithlatetransactionscount",
        "Partitions with a transaction that has been open for longer than the maximum timeout",
        gauge_value(oldest.filter(|timestamp| is_late(*timestamp, now, max_timeout)).count()),
    )
}

/// Lists up to [`MAX_LIST_LEN`] late transactions in the partitions that this broker leads.
pub fn late_transactions(broker: &Broker) -> Vec<LateTransaction> {
    let now = clock::now();
    let max_timeout = max_transaction_timeout(broker);
    let all = broker.partitions.all();
    let is_late = |timestamp| is_late(timestamp, now, max_timeout);

    let affected = all.iter().filter(|partition| {
        partition.leadership().is_leader && partition.oldest_transaction_time().is_some_and(is_late)
    });
    let late = affected.filter(|partition| !partition.is_write_blocked()).flat_map(|partition| {
        let to_late_transaction = move |producer: ActiveProducer| {
            Some(LateTransaction {
                start_offset: producer.txn_start.filter(|_| is_late(producer.last_timestamp))?.0,
                topic: partition.name().topic.to_string(),
                partition: partition.name().partition,
                producer_id: producer.producer_id,
            })
        };
        partition.active_producers().unwrap_or_default().into_iter().filter_map(to_late_transaction)
    });
    late.take(MAX_LIST_LEN).collect()
}

fn max_transaction_timeout(broker: &Broker) -> Duration {
    Duration::from_millis(u64::try_from(broker.config.transaction_coordinator.max_timeout_ms).unwrap_or(0))
}

/// A record without a timestamp has an unknown age, so it never counts as late.
fn is_late(timestamp: TimestampMs, now: TimestampMs, max_timeout: Duration) -> bool {
    let age = u64::try_from(now.0.saturating_sub(timestamp.0)).map(Duration::from_millis);
    timestamp.0 > 0 && age.is_ok_and(|age| age > max_timeout + GRACE)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_transaction_is_late_five_minutes_after_the_maximum_timeout() {
        let late =
            |timestamp| is_late(TimestampMs(timestamp), TimestampMs(1_000_000), Duration::from_secs(100));
        assert_eq!([599_999, 600_000, 2_000_000, -1].map(late), [true, false, false, false]);
    }
}
