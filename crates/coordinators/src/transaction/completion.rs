//! Completes a transaction after its commit or abort is decided: sends the markers, and holds the requests
//! that wait for them.

use ottla_common::clock::Now;
use ottla_common::transaction::Marker;
use ottla_wire::Str;

use super::{Transaction, TransactionProtocol, Transactions};
use crate::runtime::{Job, WriteContext};

/// How long after a commit or abort the next request for the same ID waits for the markers. A client that
/// gets CONCURRENT_TRANSACTIONS backs off for at least 20 ms, much longer than markers take. The wait is
/// short because a broker's requests for other producers queue behind it.
const COMPLETION_TIMEOUT_MS: i64 = 100;
/// The backoff before retrying a failed append.
const APPEND_RETRY_BACKOFF_MS: i64 = 200;
/// The backoff before resending markers that a partition has rejected.
const MARKER_RETRY_BACKOFF_MS: i64 = 5_000;

/// A command to write markers. Its result is passed to [`Transactions::on_markers`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WriteMarkers {
    /// The transactional ID.
    pub id: Str,
    /// The marker.
    pub marker: Marker,
    /// The partitions to write the marker to.
    pub partitions: Vec<(Str, i32)>,
}

/// A transaction whose outcome is decided but not yet complete. Times are on the monotonic clock.
pub(super) enum PendingCompletion {
    /// Appending a record that the markers depend on failed. The completion resumes at this time.
    Unsent(i64),
    /// The markers are in flight. Requests in `waiting` are parked until `until` at the latest.
    Sending { waiting: Vec<Job<Transactions>>, until: i64 },
    /// A partition rejected its marker. All markers are resent at this time.
    Rejected(i64),
    /// The markers are written, but appending the Complete record failed. It is retried at this time.
    MarkersWritten(i64),
}

impl PendingCompletion {
    pub(super) fn deadline(&self) -> i64 {
        match self {
            Self::Sending { waiting, .. } if waiting.is_empty() => i64::MAX,
            Self::Unsent(at)
            | Self::Sending { until: at, .. }
            | Self::Rejected(at)
            | Self::MarkersWritten(at) => *at,
        }
    }
}

impl Transactions {
    /// Runs a request immediately, or parks it if the ID's markers have just been sent.
    pub fn when_complete(
        &mut self,
        id: &Str,
        context: &mut WriteContext<Self>,
        request: impl FnOnce(&mut Self, &mut WriteContext<Self>) + Send + 'static,
    ) {
        match self.completions.get_mut(id) {
            Some(PendingCompletion::Sending { waiting, until }) if context.now.monotonic_ms < *until => {
                waiting.push(Box::new(request));
            }
            _ => request(self, context),
        }
    }

    /// Handles the result of [`WriteMarkers`]: either all markers are written, or a partition rejected one
    /// because of a stale epoch. A rejection is retried. It is permanent only if a newer coordinator exists,
    /// and then this coordinator gets unloaded.
    pub fn on_markers(&mut self, id: &Str, are_written: bool, context: &mut WriteContext<Self>) {
        let Some(completion) = self.completions.remove(id) else { return };

        if !are_written {
            tracing::warn!(transactional_id = %id, "a partition rejected the transaction marker because it \
                knows a newer coordinator or producer epoch; retrying until it is accepted or another \
                coordinator takes over");
            self.completions.insert(
                id.clone(),
                PendingCompletion::Rejected(context.now.monotonic_ms + MARKER_RETRY_BACKOFF_MS),
            );
        } else if let Some(prepared) = self.by_id.get(id) {
            self.write(id, prepared.completed(context.now.wall_ms), context);
        }

        self.run_parked_requests(completion, context);
    }

    /// Continues a completion that an earlier coordinator began.
    ///
    /// In transaction version 1, only a higher coordinator epoch prevents this coordinator's late markers
    /// from ending the next transaction after a failover. The next coordinator must therefore send markers
    /// too, but it would send none if its log still had an unreplicated Complete record from an earlier
    /// leader epoch. Replicating the Prepare record again truncates such a record on every replica that can
    /// become leader.
    pub(super) fn resume_completion(&mut self, id: &Str, context: &mut WriteContext<Self>) {
        match self.by_id.get(id) {
            Some(prepared) if prepared.version == TransactionProtocol::One => {
                self.write(id, prepared.clone(), context);
            }
            _ => self.send_markers(id, context),
        }
    }

    pub(super) fn send_markers(&mut self, id: &Str, context: &mut WriteContext<Self>) {
        let Some((prepared, commit)) = self.by_id.get(id).and_then(|txn| Some((txn, txn.state.outcome()?)))
        else {
            return;
        };

        let marker = Marker {
            producer_id: prepared.producer.id,
            producer_epoch: prepared.producer.epoch,
            coordinator_epoch: context.epoch,
            commit,
            transaction_version: prepared.version.level(),
        };
        context.schedule_command(WriteMarkers {
            id: id.clone(),
            marker,
            partitions: prepared.partitions.iter().cloned().collect(),
        });

        let until = context.now.monotonic_ms + COMPLETION_TIMEOUT_MS;
        self.completions.insert(id.clone(), PendingCompletion::Sending { waiting: Vec::new(), until });
    }

    pub(super) fn resume_due_completions(&mut self, context: &mut WriteContext<Self>) {
        let due = self
            .completions
            .iter()
            .filter(|(_, completion)| completion.deadline() <= context.now.monotonic_ms);
        for id in due.map(|(id, _)| id.clone()).collect::<Vec<_>>() {
            match self.completions.get_mut(&id) {
                Some(PendingCompletion::Sending { waiting, .. }) => {
                    for request in std::mem::take(waiting) {
                        request(self, context);
                    }
                }
                Some(PendingCompletion::Unsent(_)) => self.resume_completion(&id, context),
                Some(PendingCompletion::Rejected(_)) => self.send_markers(&id, context),
                Some(PendingCompletion::MarkersWritten(_)) => self.on_markers(&id, true, context),
                None => {}
            }
            context.allow_batch_split();
        }
    }

    /// Updates the pending completion for a rollback to `previous`. If that is a Prepare state, the failed
    /// record was either a repeated Prepare record or the Complete record.
    pub(super) fn undo_completion(&mut self, id: &Str, previous: Option<&Transaction>, now: Now) {
        let is_decided = |txn: Option<&Transaction>| txn.is_some_and(|txn| txn.state.outcome().is_some());
        let retry_at = now.monotonic_ms + APPEND_RETRY_BACKOFF_MS;
        match (is_decided(previous), is_decided(self.by_id.get(id))) {
            (true, true) => self.completions.insert(id.clone(), PendingCompletion::Unsent(retry_at)),
            (true, false) => self.completions.insert(id.clone(), PendingCompletion::MarkersWritten(retry_at)),
            (false, _) => self.completions.remove(id),
        };
    }

    /// Schedules a retry for markers that were dropped before they were sent.
    pub(super) fn retry_unsent(&mut self, id: &Str, now: Now) {
        if let Some(completion @ PendingCompletion::Sending { .. }) = self.completions.get_mut(id) {
            *completion = PendingCompletion::Unsent(now.monotonic_ms + APPEND_RETRY_BACKOFF_MS);
        }
    }

    fn run_parked_requests(&mut self, completion: PendingCompletion, context: &mut WriteContext<Self>) {
        if let PendingCompletion::Sending { waiting, .. } = completion {
            for request in waiting {
                request(self, context);
            }
        }
    }
}
