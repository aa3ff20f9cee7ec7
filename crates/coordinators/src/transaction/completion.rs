//! Completes a transaction after its commit or abort is decided: sends the markers, and holds the requests
//! that wait for them.

use ottla_common::clock::Now;
use ottla_common::transaction::Marker;
use ottla_wire::Str;

use super::{Transaction, Transactions, Version};
use crate::runtime::{Job, WriteContext};

/// How long after a commit or abort the next request for the same ID waits for the markers. A client that
/// gets CONCURRENT_TRANSACTIONS backs off for at least 20 ms, much longer than markers take. The wait is
/// short because a broker's requests for other producers queue behind it.
const COMPLETION_TIMEOUT_MS: i64 = 100;
/// The pause before a record that the log has refused is written again, in ms.
const WRITE_AGAIN_MS: i64 = 200;
/// The pause before markers are sent again that a partition has refused, in ms.
const SEND_AGAIN_MS: i64 = 5_000;

/// Markers to write. [`Transactions::on_markers`] takes the result.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WriteMarkers {
    /// The transactional id.
    pub id: Str,
    /// What to write.
    pub marker: Marker,
    /// Where.
    pub partitions: Vec<(Str, i32)>,
}

/// A transaction whose outcome is decided but not yet complete. Times are on the monotonic clock.
pub(super) enum PendingCompletion {
    /// The log has refused a record that the markers waited for; the completion is resumed then.
    Unsent(i64),
    /// Its markers are on their way. Requests wait for them until then.
    Sending { waiting: Vec<Job<Transactions>>, until: i64 },
    /// A partition has refused its marker; all are sent again then.
    Refused(i64),
    /// The log has refused its Complete record; that is written again then.
    Marked(i64),
}

impl PendingCompletion {
    pub(super) fn deadline(&self) -> i64 {
        match self {
            Self::Sending { waiting, .. } if waiting.is_empty() => i64::MAX,
            Self::Unsent(at) | Self::Sending { until: at, .. } | Self::Refused(at) | Self::Marked(at) => *at,
        }
    }
}

impl Transactions {
    /// Decides a request now; or, if the id's transaction has just been decided, when that is complete.
    pub fn when_complete(
        &mut self,
        id: &Str,
        turn: &mut WriteContext<Self>,
        request: impl FnOnce(&mut Self, &mut WriteContext<Self>) + Send + 'static,
    ) {
        match self.endings.get_mut(id) {
            Some(PendingCompletion::Sending { waiting, until }) if turn.now.monotonic_ms < *until => {
                waiting.push(Box::new(request));
            }
            _ => request(self, turn),
        }
    }

    /// Takes the result of [`WriteMarkers`]: every partition has its marker, or one has refused it for an
    /// epoch. That is final only if a newer coordinator exists, which then ends this one.
    pub fn on_markers(&mut self, id: &Str, are_written: bool, turn: &mut WriteContext<Self>) {
        let Some(ending) = self.endings.remove(id) else { return };
        if !are_written {
            tracing::warn!(transactional_id = %id, "a partition rejected the transaction marker because it \
                knows a newer coordinator or producer epoch; retrying until it is accepted or another \
                coordinator takes over");
            self.endings
                .insert(id.clone(), PendingCompletion::Refused(turn.now.monotonic_ms + SEND_AGAIN_MS));
        } else if let Some(decided) = self.by_id.get(id) {
            self.write(id, decided.completed(turn.now.wall_ms), turn);
        }
        self.let_go(ending, turn);
    }

    /// Continues a completion that an earlier coordinator began.
    ///
    /// In version 1, only a higher coordinator epoch keeps this coordinator's markers from ending the next
    /// transaction once it is replaced. Its successor must therefore send markers too. It would send none if
    /// it still had an unreplicated Complete record from an earlier term. Replicating the Prepare record
    /// again removes such a record from every replica that can lead.
    pub(super) fn resume_completion(&mut self, id: &Str, turn: &mut WriteContext<Self>) {
        match self.by_id.get(id) {
            Some(decided) if decided.version == Version::One => self.write(id, decided.clone(), turn),
            _ => self.send_markers(id, turn),
        }
    }

    pub(super) fn send_markers(&mut self, id: &Str, turn: &mut WriteContext<Self>) {
        let Some((decided, commit)) = self.by_id.get(id).and_then(|it| Some((it, it.state.outcome()?)))
        else {
            return;
        };
        let marker = Marker {
            producer_id: decided.producer.id,
            producer_epoch: decided.producer.epoch,
            coordinator_epoch: turn.epoch,
            commit,
            transaction_version: decided.version.level(),
        };
        turn.command(WriteMarkers {
            id: id.clone(),
            marker,
            partitions: decided.partitions.iter().cloned().collect(),
        });
        let until = turn.now.monotonic_ms + COMPLETION_TIMEOUT_MS;
        self.endings.insert(id.clone(), PendingCompletion::Sending { waiting: Vec::new(), until });
    }

    pub(super) fn resume_endings(&mut self, turn: &mut WriteContext<Self>) {
        let due = self.endings.iter().filter(|(_, ending)| ending.deadline() <= turn.now.monotonic_ms);
        for id in due.map(|(id, _)| id.clone()).collect::<Vec<_>>() {
            match self.endings.get_mut(&id) {
                Some(PendingCompletion::Sending { waiting, .. }) => {
                    std::mem::take(waiting).into_iter().for_each(|request| request(self, turn));
                }
                Some(PendingCompletion::Unsent(_)) => self.resume_completion(&id, turn),
                Some(PendingCompletion::Refused(_)) => self.send_markers(&id, turn),
                Some(PendingCompletion::Marked(_)) => self.on_markers(&id, true, turn),
                None => {}
            }
            turn.split();
        }
    }

    /// The id goes back to `previous`. If that is decided, the refused record repeated or completed it.
    pub(super) fn undo_ending(&mut self, id: &Str, previous: Option<&Transaction>, now: Now) {
        let is_decided = |it: Option<&Transaction>| it.is_some_and(|it| it.state.outcome().is_some());
        let retry_at = now.monotonic_ms + WRITE_AGAIN_MS;
        match (is_decided(previous), is_decided(self.by_id.get(id))) {
            (true, true) => self.endings.insert(id.clone(), PendingCompletion::Unsent(retry_at)),
            (true, false) => self.endings.insert(id.clone(), PendingCompletion::Marked(retry_at)),
            (false, _) => self.endings.remove(id),
        };
    }

    /// The markers of `id` were dropped before they left.
    pub(super) fn retry_unsent(&mut self, id: &Str, now: Now) {
        if let Some(ending @ PendingCompletion::Sending { .. }) = self.endings.get_mut(id) {
            *ending = PendingCompletion::Unsent(now.monotonic_ms + WRITE_AGAIN_MS);
        }
    }

    fn let_go(&mut self, ending: PendingCompletion, turn: &mut WriteContext<Self>) {
        if let PendingCompletion::Sending { waiting, .. } = ending {
            waiting.into_iter().for_each(|request| request(self, turn));
        }
    }
}
