//! Briefly delays some responses to followers, so that under load there are fewer and larger ones.
//!
//! An incremental fetch lists the partitions for which the follower has just received records. If other
//! partitions have records and the response is small, it lingers for more. This delays neither producers that
//! write to a single partition, nor any producer under light load. The follower's progress is recorded when
//! its fetch arrives, not when the response is sent.

use std::time::Duration;

use ottla_wire::messages::fetch_response::PartitionData;
use tokio::time::Instant;

use super::reading::FetchResult;
use crate::fetch_session::{PartitionFetchParams, PartitionKey, has_records};

/// The approximate delay. Timers have millisecond resolution.
const LINGER: Duration = Duration::from_millis(1);
/// A response of at least this size is sent immediately.
const FULL_RESPONSE_BYTES: usize = 64 * 1024;

/// The linger state of a follower's fetch.
#[derive(Debug)]
pub(super) struct FollowerLinger {
    until: Instant,
    /// The partitions that the request lists, for which the follower has just received records.
    listed: Vec<PartitionKey>,
}

impl FollowerLinger {
    /// Creates the state for an incremental fetch that arrives `now` and lists `partitions`.
    pub(super) fn new(partitions: &[PartitionFetchParams], now: Instant) -> Option<Self> {
        let listed: Vec<_> = partitions.iter().map(|partition| partition.key.clone()).collect();
        (!listed.is_empty()).then(|| Self { until: now + LINGER, listed })
    }

    /// The time until which to delay this response, if at all.
    pub(super) fn until(&self, result: &FetchResult, now: Instant) -> Option<Instant> {
        let is_unlisted_with_records =
            |(key, data): &(PartitionKey, PartitionData)| has_records(data) && !self.listed.contains(key);
        let may_linger =
            now < self.until && !result.respond_immediately && result.bytes < FULL_RESPONSE_BYTES;
        (may_linger && result.responses.iter().any(is_unlisted_with_records)).then_some(self.until)
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use ottla_wire::{Records, Str, Uuid};

    use super::*;

    fn key(partition: i32) -> PartitionKey {
        PartitionKey { topic: Str::default(), topic_id: Uuid::from_bytes([7; 16]), partition }
    }

    fn requested(partition: i32) -> PartitionFetchParams {
        let offset = 0;
        let log_start = 0;
        let max_bytes = 1 << 20;
        PartitionFetchParams {
            key: key(partition),
            leader_epoch: 0,
            offset,
            last_fetched_epoch: 0,
            log_start,
            max_bytes,
        }
    }

    /// Builds a read result from pairs of a partition and its record bytes.
    fn read_result(rows: &[(i32, usize)]) -> FetchResult {
        let response = |&(partition, bytes): &(i32, usize)| {
            let records = Some(Records::Bytes(Bytes::from(vec![0; bytes])));
            (key(partition), PartitionData { partition_index: partition, records, ..Default::default() })
        };

        let mut result = FetchResult::default();
        result.responses.extend(rows.iter().map(response));
        result.bytes = rows.iter().map(|(_, bytes)| bytes).sum();
        result
    }

    #[test]
    fn lingers_for_records_of_an_unlisted_partition() {
        let now = Instant::now();
        let linger = FollowerLinger::new(&[requested(1)], now).unwrap();
        assert_eq!(linger.until(&read_result(&[(1, 0), (2, 100)]), now), Some(now + LINGER));
        assert_eq!(linger.until(&read_result(&[(1, 100), (2, 100)]), now), Some(now + LINGER));
        assert_eq!(linger.until(&read_result(&[(2, 100)]), now + LINGER), None, "the delay has passed");
    }

    #[test]
    fn does_not_linger_for_records_of_listed_partitions() {
        let now = Instant::now();
        let linger = FollowerLinger::new(&[requested(1), requested(3)], now).unwrap();
        assert_eq!(linger.until(&read_result(&[(1, 100), (2, 0), (3, 100)]), now), None);
    }

    #[test]
    fn does_not_linger_if_the_fetch_lists_no_partition() {
        assert!(FollowerLinger::new(&[], Instant::now()).is_none());
    }

    #[test]
    fn does_not_linger_for_full_or_urgent_responses() {
        let now = Instant::now();
        let linger = FollowerLinger::new(&[requested(1)], now).unwrap();
        assert_eq!(linger.until(&read_result(&[(2, FULL_RESPONSE_BYTES)]), now), None);

        let mut failed = read_result(&[(2, 100)]);
        failed.respond_immediately = true;
        assert_eq!(linger.until(&failed, now), None);
    }
}
