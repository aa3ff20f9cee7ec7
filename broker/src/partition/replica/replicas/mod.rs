//! The leader's replication state: follower progress, the ISR and the resulting high watermark (KIP-966). It
//! is a pure state machine that consumes events and returns ISR proposals.
//!
//! - The high watermark is the lowest log end offset among the *maximal* ISR and the caught-up replicas
//!   outside it, which may join at any moment. The maximal ISR is the confirmed ISR plus any replica whose
//!   addition is pending. The high watermark does not advance while the ISR is below its minimum.
//! - A follower's log end is its fetch offset. With durable acknowledgments, followers fetch from their
//!   flushed offset, and the leader also uses its own flushed offset.
//! - Only one proposal is in flight at a time. The controller's response or a metadata update resolves it,
//!   whichever comes first. Until then, the larger set applies.
//! - A removed replica limits the high watermark until the metadata shows its removal. An earlier change,
//!   such as a new `min.insync.replicas`, may have made the controller keep it eligible, and the leader
//!   learns that only from the metadata.

use std::collections::BTreeMap;

use ottla_common::clock::Millis;
use ottla_log::Offset;
use ottla_quorum::image::ClusterImage;

use super::Leadership;
use super::follower::{FollowerProgress, LastFetchTime};
use crate::partition::{IsrProposal, ProposalOutcome};

/// The broker epoch of a replica that has not reported one.
pub const NO_BROKER_EPOCH: i64 = -1;

/// A follower's fetch, which acknowledges all records below `offset`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FollowerFetch {
    /// Its node id.
    pub replica: i32,
    /// Its broker epoch, or [`NO_BROKER_EPOCH`] if the request has none.
    pub broker_epoch: i64,
    /// The fetch offset.
    pub offset: Offset,
    /// Its log start offset.
    pub log_start: Offset,
    /// The time at which the fetch arrived.
    pub at: Millis,
}

/// The end offsets of the leader's own log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LeaderEnd {
    /// Offset of the next record.
    pub log: Offset,
    /// The end offset that the leader acknowledges: the log end, or the end of the flushed data.
    pub acked: Offset,
}

/// The reason for rejecting a follower's fetch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FollowerError {
    /// It is not a replica according to this broker's metadata.
    Unknown,
    /// The same broker has already fetched with a newer broker epoch.
    StaleBrokerEpoch,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct PendingProposal {
    version: u64,
    added: Option<i32>,
    isr: Vec<i32>,
}

/// The replicas of a partition that this broker leads, for one leader epoch.
#[derive(Debug)]
pub struct Replicas {
    node_id: i32,
    leader_epoch: i32,
    partition_epoch: i32,
    /// The log's end at the election.
    epoch_start: Offset,
    min_isr: usize,
    isr: Vec<i32>,
    /// Replicas that the controller has removed from the ISR, until the metadata shows it.
    leaving: Vec<i32>,
    pending: Option<PendingProposal>,
    last_version: u64,
    followers: BTreeMap<i32, FollowerProgress>,
}

impl Replicas {
    /// Creates the state of a newly elected leader, whose log ended at `epoch_start` at the election.
    pub fn new(node_id: i32, leadership: &Leadership, epoch_start: Offset, now: Millis) -> Self {
        let mut replicas = Self {
            node_id,
            leader_epoch: leadership.epoch,
            partition_epoch: leadership.partition_epoch,
            epoch_start,
            min_isr: 0,
            isr: leadership.isr.clone(),
            leaving: Vec::new(),
            pending: None,
            // Versions are unique across leader epochs, so a late response from an earlier epoch is ignored.
            last_version: u64::try_from(leadership.epoch).unwrap_or(0) << 32,
            followers: BTreeMap::new(),
        };
        replicas.assign(leadership, now);
        replicas
    }

    /// Applies a metadata update within the same leader epoch. Stale metadata does not revert an ISR from a
    /// controller response.
    pub fn update(&mut self, leadership: &Leadership, now: Millis) {
        if leadership.partition_epoch > self.partition_epoch {
            self.partition_epoch = leadership.partition_epoch;
            self.set_isr(leadership.isr.clone());
            self.pending = None;
        }

        if leadership.partition_epoch == self.partition_epoch {
            self.leaving.clear();
        }

        self.assign(leadership, now);
    }

    fn set_isr(&mut self, isr: Vec<i32>) {
        for removed in self.isr.iter().filter(|id| !isr.contains(id)) {
            self.followers.entry(*removed).and_modify(FollowerProgress::mark_out_of_sync);
        }
        self.isr = isr;
    }

    fn assign(&mut self, leadership: &Leadership, now: Millis) {
        self.min_isr = leadership.effective_min_isr();

        let others = || leadership.replicas.iter().copied().filter(|id| *id != self.node_id);
        self.followers.retain(|id, _| leadership.replicas.contains(id));
        for id in others() {
            let in_sync = self.isr.contains(&id);
            self.followers.entry(id).or_insert_with(|| FollowerProgress::new(in_sync, now));
        }
    }

    /// The epoch under which this broker leads.
    pub fn leader_epoch(&self) -> i32 {
        self.leader_epoch
    }

    /// The ISR that the controller has confirmed.
    pub fn isr(&self) -> &[i32] {
        &self.isr
    }

    /// Whether the ISR is smaller than its minimum.
    pub fn is_under_min_isr(&self) -> bool {
        self.isr.len() < self.min_isr
    }

    /// `min.insync.replicas`, capped at the number of replicas.
    pub fn min_isr(&self) -> usize {
        self.min_isr
    }

    /// The ISR's size, including a pending addition.
    pub fn maximal_isr_len(&self) -> usize {
        self.isr.len() + usize::from(self.pending.as_ref().is_some_and(|pending| pending.added.is_some()))
    }

    /// The other replicas that are in sync or about to be. The controller may elect any of them.
    pub fn leader_candidates(&self) -> Vec<i32> {
        let added = self.pending.as_ref().and_then(|pending| pending.added);
        self.isr.iter().copied().chain(added).filter(|id| *id != self.node_id).collect()
    }

    /// Checks that the replica may fetch.
    ///
    /// # Errors
    /// The replica is unknown, or its broker epoch is stale.
    pub fn check(&self, replica: i32, broker_epoch: i64) -> Result<(), FollowerError> {
        let follower = self.followers.get(&replica).ok_or(FollowerError::Unknown)?;
        let stale = broker_epoch != NO_BROKER_EPOCH && broker_epoch < follower.broker_epoch;
        if stale { Err(FollowerError::StaleBrokerEpoch) } else { Ok(()) }
    }

    /// Records an in-range fetch from a follower whose log has not diverged. Returns a proposal if the
    /// follower should join or leave the ISR.
    ///
    /// # Errors
    /// As [`Replicas::check`].
    pub fn record_fetch(
        &mut self,
        fetch: &FollowerFetch,
        leader_end: Offset,
        high_watermark: Offset,
        cluster: &ClusterImage,
    ) -> Result<Option<IsrProposal>, FollowerError> {
        self.check(fetch.replica, fetch.broker_epoch)?;
        let follower = self.followers.get_mut(&fetch.replica).ok_or(FollowerError::Unknown)?;
        follower.record_fetch(fetch, leader_end);

        if follower.is_stuck(fetch.at) {
            follower.caught_up_at = None;
            let leaves = self.pending.is_none() && self.isr.contains(&fetch.replica);
            let others = self.isr.iter().copied().filter(|id| *id != fetch.replica).collect();
            return Ok(leaves.then(|| self.propose(others, None)));
        }

        if self.isr.contains(&fetch.replica) {
            return Ok(None);
        }
        if !is_isr_eligible(cluster, fetch.replica, fetch.broker_epoch) {
            // It may be shutting down, and its log may be different after a restart.
            follower.mark_out_of_sync();
            return Ok(None);
        }

        let caught_up = fetch.offset >= high_watermark && fetch.offset >= self.epoch_start;
        if self.pending.is_some() || !caught_up {
            return Ok(None);
        }

        let mut isr = self.isr.clone();
        isr.push(fetch.replica);
        Ok(Some(self.propose(isr, Some(fetch.replica))))
    }

    /// Marks the follower as idle if repeating this fetch would change nothing but the time: it is in the
    /// ISR, has the whole log, and the fetch is already recorded.
    pub fn try_idle(&mut self, fetch: &FollowerFetch, session: &LastFetchTime, leader_end: Offset) -> bool {
        let Some(follower) = self.followers.get_mut(&fetch.replica) else { return false };
        let is_idle = fetch.offset == leader_end
            && self.isr.contains(&fetch.replica)
            && (follower.end, follower.start) == (Some(fetch.offset), Some(fetch.log_start))
            && follower.broker_epoch == fetch.broker_epoch;

        if is_idle {
            follower.idle_session = Some(session.clone());
        }
        is_idle
    }

    /// The leader has appended, so no follower is idle any more.
    pub fn on_append(&mut self) {
        self.followers.values_mut().for_each(FollowerProgress::mark_active);
    }

    /// Stops counting the requests of `session` as fetches of this partition.
    pub fn detach_session(&mut self, session: &LastFetchTime) {
        self.followers
            .values_mut()
            .filter(|follower| follower.is_idle_in(session))
            .for_each(FollowerProgress::mark_active);
    }

    /// Whether a follower lacks records. If none does, time changes neither the ISR nor the high watermark.
    pub fn has_follower_behind(&self, leader_end: Offset) -> bool {
        self.followers.values().any(|follower| follower.end != Some(leader_end))
    }

    /// Whether the follower's latest fetch repeated its previous offset although records were available.
    pub fn is_repeating_fetch(&self, replica: i32) -> bool {
        self.followers.get(&replica).is_some_and(|follower| follower.repeated_fetch.is_some())
    }

    /// Counts a resend in response to a [repeated fetch](Self::is_repeating_fetch).
    pub fn record_resend(&mut self, replica: i32) {
        let follower = self.followers.get_mut(&replica);
        if let Some(repeated) = follower.and_then(|follower| follower.repeated_fetch.as_mut()) {
            repeated.resends += 1;
        }
    }

    /// Whether `high_watermark` commits records that the follower has, but does not know to be committed.
    pub fn needs_high_watermark(&self, replica: i32, high_watermark: Offset) -> bool {
        self.followers.get(&replica).is_some_and(|follower| {
            let sent = follower.sent_high_watermark.unwrap_or(Offset::ZERO);
            follower.end.is_some_and(|end| sent < high_watermark.min(end))
        })
    }

    /// Records the high watermark in a response to the follower.
    pub fn record_sent_high_watermark(&mut self, replica: i32, high_watermark: Offset) {
        if let Some(follower) = self.followers.get_mut(&replica) {
            follower.sent_high_watermark = Some(high_watermark);
        }
    }

    /// Proposes removing the followers that have not been caught up for more than `max_lag` ms.
    pub fn shrink(&mut self, leader_end: Offset, now: Millis, max_lag: i64) -> Option<IsrProposal> {
        if self.pending.is_some() {
            return None;
        }

        let stays = |id: &i32| {
            let follower = self.followers.get(id);
            *id == self.node_id
                || follower.is_some_and(|progress| progress.is_caught_up(leader_end, now, max_lag))
        };
        let isr: Vec<i32> = self.isr.iter().copied().filter(stays).collect();
        (isr.len() < self.isr.len()).then(|| self.propose(isr, None))
    }

    fn propose(&mut self, isr: Vec<i32>, added: Option<i32>) -> IsrProposal {
        self.last_version += 1;
        let pending = PendingProposal { version: self.last_version, added, isr };
        let proposal = self.proposal(&pending);
        self.pending = Some(pending);
        proposal
    }

    fn proposal(&self, pending: &PendingProposal) -> IsrProposal {
        let epoch =
            |id: &i32| self.followers.get(id).map_or(NO_BROKER_EPOCH, |follower| follower.broker_epoch);
        IsrProposal {
            version: pending.version,
            leader_epoch: self.leader_epoch,
            partition_epoch: self.partition_epoch,
            isr: pending.isr.iter().map(|id| (*id, epoch(id))).collect(),
            is_expansion: pending.added.is_some(),
        }
    }

    /// Applies the controller's response to proposal `version`, and ignores it unless that proposal is
    /// pending. Returns the proposal if it must be resent.
    pub fn complete_proposal(&mut self, version: u64, outcome: ProposalOutcome) -> Option<IsrProposal> {
        let pending = self.pending.clone().filter(|pending| pending.version == version)?;

        match outcome {
            ProposalOutcome::Accepted { leader_epoch, partition_epoch, isr } => {
                // If the leader epoch differs or the state is stale, wait for the metadata update instead.
                if leader_epoch == self.leader_epoch && partition_epoch >= self.partition_epoch {
                    self.leaving.extend(self.isr.iter().filter(|id| !isr.contains(id)));
                    self.set_isr(isr);
                    self.partition_epoch = partition_epoch;
                    self.pending = None;
                }
                None
            }
            ProposalOutcome::Rejected => {
                self.pending = None;
                None
            }
            ProposalOutcome::Stale => None,
            ProposalOutcome::Retry => Some(self.proposal(&pending)),
        }
    }

    /// The candidate high watermark, or `None` while it must not advance. The caller never lowers it.
    pub fn high_watermark(
        &self,
        leader_end: LeaderEnd,
        now: Millis,
        max_lag: i64,
        cluster: &ClusterImage,
    ) -> Option<Offset> {
        if self.is_under_min_isr() {
            return None;
        }

        let added = self.pending.as_ref().and_then(|pending| pending.added);
        let is_required = |(id, follower): &(&i32, &FollowerProgress)| {
            self.isr.contains(id)
                || self.leaving.contains(id)
                || added == Some(**id)
                || (follower.is_caught_up(leader_end.log, now, max_lag)
                    && is_isr_eligible(cluster, **id, follower.broker_epoch))
        };

        let ends = self
            .followers
            .iter()
            .filter(is_required)
            .map(|(_, follower)| follower.end.unwrap_or(Offset::ZERO));
        Some(ends.fold(leader_end.acked, Offset::min))
    }

    /// The lowest log start offset of all live replicas. `None` until all of them have fetched.
    pub fn low_watermark(&self, leader_start: Offset, cluster: &ClusterImage) -> Option<Offset> {
        let is_live = |id: &i32| cluster.brokers.get(id).is_some_and(|broker| !broker.fenced);
        let mut live_followers = self.followers.iter().filter(|(id, _)| is_live(id));
        live_followers.try_fold(leader_start, |lowest, (_, follower)| Some(lowest.min(follower.start?)))
    }

    /// Whether the high watermark has reached this epoch's start offset. Until then, it may be below one that
    /// an earlier leader returned to clients.
    pub fn is_high_watermark_current(&self, high_watermark: Offset) -> bool {
        high_watermark >= self.epoch_start
    }

    /// The in-sync followers that can serve `offset` to a consumer (KIP-392), each with its log end offset
    /// and the milliseconds since it was last caught up.
    pub fn readable_at(&self, offset: Offset, now: Millis) -> Vec<(i32, Offset, i64)> {
        let readable = |(id, follower): (&i32, &FollowerProgress)| {
            let end = follower.end?;
            let start = follower.start?;
            let readable = self.isr.contains(id) && start <= offset && offset <= end;
            let behind = follower.last_caught_up().map_or(i64::MAX, |at| now.since(at));
            readable.then_some((*id, end, behind))
        };
        self.followers.iter().filter_map(readable).collect()
    }
}

/// Whether the controller would admit the broker to an ISR: it is unfenced, is not shutting down, and is
/// registered with the broker epoch in its fetch.
fn is_isr_eligible(cluster: &ClusterImage, id: i32, broker_epoch: i64) -> bool {
    let matches_epoch = |epoch: i64| broker_epoch == NO_BROKER_EPOCH || broker_epoch == epoch;
    cluster.brokers.get(&id).is_some_and(|broker| broker.is_active() && matches_epoch(broker.epoch))
}

#[cfg(test)]
mod tests;
