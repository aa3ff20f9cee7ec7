//! The follower's side of a fetch session (KIP-227). An incremental fetch lists only the changed partitions.

use std::collections::{BTreeMap, BTreeSet};

use ottla_wire::{ErrorCode, Uuid};

use crate::partition::FollowerPosition;

/// Identifies a partition in a fetch request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct TopicIdPartition {
    /// The topic's id.
    pub topic_id: Uuid,
    /// The partition index.
    pub partition: i32,
}

/// One partition's parameters in a fetch request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct FetchParams {
    pub(super) leader_epoch: i32,
    pub(super) position: FollowerPosition,
}

/// The next request's session ID and epoch, and the parameters that the leader has cached. Epoch 0 closes the
/// session with that ID and opens a new one.
#[derive(Debug, Default)]
pub(super) struct FollowerSession {
    id: i32,
    epoch: i32,
    sent: BTreeMap<TopicIdPartition, FetchParams>,
    /// Partitions whose response was discarded. An incremental fetch would not repeat it.
    discarded: BTreeSet<TopicIdPartition>,
}

/// The session-related fields of one fetch request.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct SessionRequest {
    pub(super) id: i32,
    pub(super) epoch: i32,
    pub(super) partitions: Vec<(TopicIdPartition, FetchParams)>,
    pub(super) forgotten: Vec<TopicIdPartition>,
}

impl FollowerSession {
    /// The next request. `changes` has, in order, the partitions that may have changed since the last one,
    /// with `None` for those that are not to be fetched.
    pub(super) fn next_request(
        &mut self,
        changes: impl IntoIterator<Item = (TopicIdPartition, Option<FetchParams>)>,
    ) -> SessionRequest {
        let mut partitions = Vec::new();
        let mut forgotten = Vec::new();
        for (key, params) in changes {
            match params {
                Some(params) => partitions
                    .extend((self.sent.insert(key, params) != Some(params)).then_some((key, params))),
                None => forgotten.extend(self.sent.remove(&key).map(|_| key)),
            }
        }

        if std::mem::take(&mut self.discarded).iter().any(|key| self.sent.contains_key(key)) {
            self.epoch = 0;
        }
        if self.epoch == 0 {
            partitions = self.sent.iter().map(|(key, params)| (*key, *params)).collect();
            forgotten.clear();
        }

        SessionRequest { id: self.id, epoch: self.epoch, partitions, forgotten }
    }

    /// Records that the partition's response was discarded. If the next request includes the partition, it
    /// starts a new session, so that the leader sends that data again.
    pub(super) fn mark_discarded(&mut self, key: TopicIdPartition) {
        self.discarded.insert(key);
    }

    /// The parameters last sent for the partition.
    pub(super) fn last_sent(&self, key: &TopicIdPartition) -> Option<FetchParams> {
        self.sent.get(key).copied()
    }

    /// Updates the session from a response. Returns whether its partition data is usable.
    pub(super) fn handle_response(&mut self, error: ErrorCode, id: i32) -> bool {
        match error {
            ErrorCode::None => {
                (self.id, self.epoch) = match (id, self.epoch) {
                    (0, _) => (0, 0),
                    (id, i32::MAX) => (id, 1),
                    (id, epoch) => (id, epoch + 1),
                };
                true
            }
            ErrorCode::FetchSessionIdNotFound => {
                (self.id, self.epoch) = (0, 0);
                false
            }
            _ => {
                self.epoch = 0;
                false
            }
        }
    }

    /// Forces a full fetch, because the leader may or may not have received the last request.
    pub(super) fn reset(&mut self) {
        self.epoch = 0;
    }
}

#[cfg(test)]
mod tests {
    use ottla_log::{LeaderEpoch, Offset};

    use super::*;

    fn key(partition: i32) -> TopicIdPartition {
        TopicIdPartition { topic_id: Uuid::from_bytes([1; 16]), partition }
    }

    fn params(offset: i64) -> FetchParams {
        let position = FollowerPosition {
            offset: Offset(offset),
            last_epoch: LeaderEpoch(0),
            log_start: Offset(0),
            has_unverified_gap: false,
        };
        FetchParams { leader_epoch: 3, position }
    }

    /// The changes for partitions 0 to 2, given the index and offset of each partition to fetch.
    fn fetch_changes(all: &[(i32, i64)]) -> [(TopicIdPartition, Option<FetchParams>); 3] {
        [0, 1, 2]
            .map(|index| (key(index), all.iter().find(|entry| entry.0 == index).map(|entry| params(entry.1))))
    }

    #[test]
    fn an_incremental_fetch_lists_only_changes() {
        let mut session = FollowerSession::default();
        let full = session.next_request(fetch_changes(&[(0, 10), (1, 20)]));
        assert_eq!((full.id, full.epoch, full.partitions.len()), (0, 0, 2));

        assert!(session.handle_response(ErrorCode::None, 7));
        let next = session.next_request(fetch_changes(&[(0, 11), (1, 20)]));
        let expected =
            SessionRequest { id: 7, epoch: 1, partitions: vec![(key(0), params(11))], forgotten: vec![] };
        assert_eq!(next, expected);

        assert!(session.handle_response(ErrorCode::None, 7));
        let next = session.next_request(fetch_changes(&[(1, 20), (2, 0)]));
        let expected = SessionRequest {
            id: 7,
            epoch: 2,
            partitions: vec![(key(2), params(0))],
            forgotten: vec![key(0)],
        };
        assert_eq!(next, expected);
    }

    #[test]
    fn a_lost_session_restarts_with_a_full_fetch() {
        let mut session = FollowerSession::default();
        session.next_request(fetch_changes(&[(0, 10)]));
        session.handle_response(ErrorCode::None, 7);

        session.reset();
        let full = session.next_request(fetch_changes(&[(0, 10)]));
        assert_eq!((full.id, full.epoch, full.partitions.len()), (7, 0, 1), "the old one is closed");

        session.handle_response(ErrorCode::None, 8);
        session.next_request(fetch_changes(&[(0, 10)]));
        assert!(!session.handle_response(ErrorCode::FetchSessionIdNotFound, 0));
        let full = session.next_request(fetch_changes(&[(0, 10)]));
        assert_eq!((full.id, full.epoch, full.partitions.len()), (0, 0, 1));

        assert!(session.handle_response(ErrorCode::None, 0), "no slot for a session");
        assert_eq!(session.next_request(fetch_changes(&[(0, 10)])).partitions.len(), 1);
    }

    #[test]
    fn a_discarded_response_causes_a_full_fetch() {
        let mut session = FollowerSession::default();
        session.next_request(fetch_changes(&[(0, 10), (1, 20)]));
        session.handle_response(ErrorCode::None, 7);

        session.mark_discarded(key(0));
        let full = session.next_request(fetch_changes(&[(0, 5), (1, 20)]));
        assert_eq!((full.id, full.epoch, full.partitions.len()), (7, 0, 2));

        session.handle_response(ErrorCode::None, 8);
        session.mark_discarded(key(0));
        let without = session.next_request(fetch_changes(&[(1, 20)]));
        assert_eq!((without.epoch, without.forgotten), (1, vec![key(0)]));

        session.handle_response(ErrorCode::None, 8);
        assert_eq!(session.next_request(fetch_changes(&[(0, 5), (1, 20)])).partitions, [(key(0), params(5))]);
    }

    #[test]
    fn epochs_of_a_session_wrap_to_one() {
        let mut session = FollowerSession { id: 7, epoch: i32::MAX, ..FollowerSession::default() };
        session.handle_response(ErrorCode::None, 7);
        assert_eq!(session.next_request([]).epoch, 1);
    }
}
