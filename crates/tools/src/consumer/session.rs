//! The consumer's incremental fetch session with one leader (KIP-227). A request lists only the partitions
//! that changed.

use std::collections::{BTreeMap, BTreeSet};
use std::mem::take;

use ottla_wire::messages::FetchRequest;
use ottla_wire::messages::fetch_request::{FetchPartition, FetchTopic, ForgottenTopic};

use crate::partition::{TopicPartition, by_topic, indexes_by_topic};

#[derive(Default)]
pub struct ConsumerSession {
    /// The session ID, or 0 if the leader has not created a session.
    id: i32,
    /// The session epoch. 0 makes the next request a full fetch, which replaces the session.
    epoch: i32,
    offsets: BTreeMap<TopicPartition, i64>,
    changed: BTreeSet<TopicPartition>,
    is_in_flight: bool,
    full_requests: usize,
}

impl ConsumerSession {
    /// Adds a partition, or moves its fetch offset.
    pub fn seek(&mut self, partition: &TopicPartition, offset: i64) {
        if self.offsets.insert(partition.clone(), offset) != Some(offset) {
            self.changed.insert(partition.clone());
        }
    }

    /// The fetch offset of a partition of this session.
    pub fn offset(&self, partition: &TopicPartition) -> Option<i64> {
        self.offsets.get(partition).copied()
    }

    pub fn remove(&mut self, partition: &TopicPartition) {
        self.offsets.remove(partition);
        self.changed.insert(partition.clone());
    }

    /// Abandons the request in flight, and removes and returns all partitions.
    pub fn clear(&mut self) -> impl Iterator<Item = TopicPartition> + use<> {
        self.restart();
        take(&mut self.offsets).into_keys()
    }

    /// Makes the next request a full fetch.
    pub fn restart(&mut self) {
        (self.epoch, self.is_in_flight) = (0, false);
    }

    /// Records a successful response with this session ID.
    pub fn advance(&mut self, id: i32) {
        self.epoch = if id == 0 { 0 } else { self.epoch.checked_add(1).unwrap_or(1) };
        (self.id, self.is_in_flight) = (id, false);
    }

    /// The next request, unless one is in flight or there is nothing to fetch.
    pub fn request(&mut self, template: &FetchRequest, partition_max_bytes: i32) -> Option<FetchRequest> {
        if self.is_in_flight || self.offsets.is_empty() {
            return None;
        }

        self.is_in_flight = true;
        let changed = take(&mut self.changed);
        let is_full = self.epoch == 0;
        let mut included: Vec<_> =
            if is_full { self.offsets.keys().collect() } else { changed.iter().collect() };

        // Without a session, a broker fills the response in request order. Rotate the order so that no
        // partition starves.
        self.full_requests += usize::from(is_full);
        let first = self.full_requests % included.len().max(1);
        included.rotate_left(first);

        let entries = included.iter().filter_map(|topic_partition| {
            let partition = topic_partition.partition;
            let fetch_offset = self.offset(topic_partition)?;
            Some((
                *topic_partition,
                FetchPartition { partition, fetch_offset, partition_max_bytes, ..Default::default() },
            ))
        });
        let mut topics =
            by_topic(entries, |topic, partitions| FetchTopic { topic, partitions, ..Default::default() });
        let first = self.full_requests % topics.len().max(1);
        topics.rotate_left(first);

        let removed = included.into_iter().filter(|partition| self.offset(partition).is_none());
        let forgotten_topics_data = indexes_by_topic(removed, |topic, partitions| ForgottenTopic {
            topic,
            partitions,
            ..Default::default()
        });

        let session_id = self.id;
        let session_epoch = self.epoch;
        Some(FetchRequest { session_id, session_epoch, topics, forgotten_topics_data, ..template.clone() })
    }

    /// The request that frees the session's slot on the leader.
    pub fn closing_request(&self) -> Option<FetchRequest> {
        (self.id != 0).then(|| FetchRequest { session_id: self.id, session_epoch: -1, ..Default::default() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn partition(index: i32) -> TopicPartition {
        TopicPartition { topic: "t".into(), partition: index }
    }

    fn with_three_partitions() -> ConsumerSession {
        let mut session = ConsumerSession::default();
        (0..3).for_each(|index| session.seek(&partition(index), 0));
        session
    }

    /// The next request's session ID, session epoch, requested partitions and forgotten partitions.
    fn next(session: &mut ConsumerSession) -> (i32, i32, Vec<i32>, Vec<i32>) {
        let request = session.request(&FetchRequest::default(), 1).unwrap();
        let requested =
            request.topics.into_iter().flat_map(|topic| topic.partitions).map(|entry| entry.partition);
        let forgotten = request.forgotten_topics_data.into_iter().flat_map(|topic| topic.partitions);
        (request.session_id, request.session_epoch, requested.collect(), forgotten.collect())
    }

    #[test]
    fn incremental_request_lists_only_changed_partitions() {
        let mut session = with_three_partitions();
        assert_eq!(next(&mut session), (0, 0, vec![1, 2, 0], vec![]));
        assert!(session.request(&FetchRequest::default(), 1).is_none(), "one is in flight");

        session.advance(7);
        session.seek(&partition(0), 0);
        session.seek(&partition(1), 5);
        session.remove(&partition(2));
        assert_eq!(next(&mut session), (7, 1, vec![1], vec![2]));

        session.advance(7);
        assert_eq!(next(&mut session), (7, 2, vec![], vec![]));

        session.restart();
        assert_eq!(next(&mut session), (7, 0, vec![0, 1], vec![]));
    }

    #[test]
    fn rotates_the_partition_order_without_a_session() {
        let mut session = with_three_partitions();
        for order in [[1, 2, 0], [2, 0, 1], [0, 1, 2]] {
            assert_eq!(next(&mut session), (0, 0, order.into(), vec![]));
            session.advance(0);
        }
        assert!(session.closing_request().is_none());
    }
}
