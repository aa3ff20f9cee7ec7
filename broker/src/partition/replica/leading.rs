//! The leader side of a replicated partition. Follower fetches and AlterPartition responses update the ISR
//! and the high watermark, and wake waiting requests.

use std::sync::Arc;

use ottla_log::{LeaderEpoch, Log, Offset};
use parking_lot::MutexGuard;
use tracing::{info, warn};

use super::replicas::{FollowerError, FollowerFetch, LeaderEnd, Replicas};
use super::role::Role;
use super::uncommitted_bytes::UncommittedBytes;
use super::waiters::WakeUp;
use super::{LastFetchTime, Leadership, Partition};
use crate::partition::due::PeriodicTask;
use crate::partition::{IsrProposal, PartitionError, ProposalOutcome};

/// A replica that a consumer may read from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ReadableReplica {
    /// Its node id.
    pub id: i32,
    /// Its log end.
    pub end: Offset,
    /// Milliseconds since it was last caught up.
    pub behind_ms: i64,
}

impl Partition {
    /// Becomes leader or follower according to the metadata. The caller holds the log's lock.
    pub(super) fn apply_role(&self, log: &Log, leadership: &Leadership) {
        let mut role = self.role.lock();
        if !leadership.is_leader {
            if !matches!(*role, Role::Following(_)) {
                *role = Role::Following(UncommittedBytes::default());
            }
            return;
        }
        if leadership.is_sole_replica() {
            *role = Role::SoleReplica;
            return;
        }

        let now = self.context.now();
        match &mut *role {
            Role::Leading(replicas, _) if replicas.leader_epoch() == leadership.epoch => {
                replicas.update(leadership, now);
            }
            other => {
                let epoch_start = log.epoch_start_offset(LeaderEpoch(leadership.epoch));
                let epoch_start = epoch_start.unwrap_or(log.end_offset());
                let replicas = Replicas::new(self.context.node_id, leadership, epoch_start, now);
                *other = Role::Leading(replicas, UncommittedBytes::default());
            }
        }
    }

    /// The ISR's size and its required minimum.
    pub(super) fn isr_size_and_min(&self, leadership: &Leadership) -> (usize, usize) {
        let from_leader_state = || {
            let role = self.role.lock();
            role.replicas().map(|replicas| (replicas.isr().len(), replicas.min_isr()))
        };
        let from_metadata = (leadership.isr.len(), leadership.effective_min_isr());
        if leadership.is_sole_replica() {
            from_metadata
        } else {
            from_leader_state().unwrap_or(from_metadata)
        }
    }

    /// Whether the ISR is below `min.insync.replicas`, so that the high watermark cannot advance.
    pub fn is_under_min_isr(&self) -> bool {
        self.role.lock().replicas().is_some_and(Replicas::is_under_min_isr)
    }

    /// The current ISR. After an AlterPartition response it may be newer than the metadata.
    pub fn isr(&self) -> Vec<i32> {
        let from_leader_state = self.role.lock().replicas().map(|replicas| replicas.isr().to_vec());
        from_leader_state.unwrap_or_else(|| self.leadership_state.leadership().isr.clone())
    }

    /// The in-sync replicas that the controller may elect in this leader's place; none unless it leads.
    pub fn leader_candidates(&self) -> Vec<i32> {
        self.role.lock().replicas().map(Replicas::leader_candidates).unwrap_or_default()
    }

    /// The [leader candidates](Self::leader_candidates) in the ISR and the eligible leader replicas.
    pub fn electable_replicas(&self) -> Vec<i32> {
        let mut replicas = self.leader_candidates();
        let leadership = self.leadership_state.leadership();
        if !leadership.is_leader {
            return replicas;
        }

        // The metadata's ISR counts too: a replica that has just left it may be eligible already.
        for id in leadership.isr.iter().chain(&leadership.elr) {
            if *id != leadership.leader && !replicas.contains(id) {
                replicas.push(*id);
            }
        }
        replicas
    }

    /// Whether the maximal ISR meets `min.insync.replicas`. Checked before an append is acknowledged.
    pub(super) fn has_enough_in_sync(&self) -> bool {
        let role = self.role.lock();
        role.replicas().is_none_or(|replicas| replicas.maximal_isr_len() >= replicas.min_isr())
    }

    /// Checks that the replica may fetch from this leader.
    ///
    /// # Errors
    /// It is not an assigned replica, or its broker epoch is stale.
    pub fn check_follower(
        &self,
        replica: i32,
        broker_epoch: i64,
        has_leader_epoch: bool,
    ) -> Result<(), PartitionError> {
        let checked = match self.role.lock().replicas() {
            Some(replicas) => replicas.check(replica, broker_epoch),
            None => Err(FollowerError::Unknown),
        };

        checked.map_err(|error| match error {
            // The follower may have seen a reassignment that has not reached this broker yet.
            FollowerError::Unknown if has_leader_epoch => {
                PartitionError::UnknownLeaderEpoch(self.leadership_state.leadership().epoch)
            }
            _ => PartitionError::NotLeader,
        })
    }

    /// Records that a follower has all records below its fetch offset. Call it once per fetch, before
    /// responding, unless the follower's log has diverged. A fetch that is out of range or has another leader
    /// epoch is ignored.
    ///
    /// Returns whether the follower repeats its previous fetch. If the caller then resends records, it must
    /// call [`Self::record_follower_resend`].
    pub fn record_follower_fetch(self: &Arc<Self>, fetch: &FollowerFetch, leader_epoch: i32) -> bool {
        let end = self.log_end_offset();
        if fetch.offset < self.log_start_offset() || fetch.offset > end {
            return false;
        }

        let leadership = self.leadership_state.leadership();
        if !leadership.is_leader || (leader_epoch >= 0 && leadership.epoch != leader_epoch) {
            return false;
        }

        let mut role = self.role.lock();
        let Role::Leading(replicas, _) = &mut *role else { return false };
        if replicas.leader_epoch() != leadership.epoch {
            return false;
        }

        let cluster = self.context.cluster();
        let Ok(proposal) = replicas.record_fetch(fetch, end, self.high_watermark(), &cluster) else {
            return false;
        };

        let is_repeated = replicas.is_repeating_fetch(fetch.replica);
        if let Some(proposal) = proposal.as_ref().filter(|proposal| !proposal.is_expansion) {
            info!(
                partition = %self.name(), follower = fetch.replica, isr = ?replicas.isr(),
                proposed_isr = ?proposal.members(),
                "proposing to remove a follower from the ISR: it is behind and its fetch offset is not \
                 advancing; check its disk and its error messages"
            );
        }

        self.propose(proposal);
        self.update_watermarks(role);
        is_repeated
    }

    /// Whether the follower's session may skip this partition until it changes. See [`Replicas::try_idle`].
    pub fn try_idle_follower(&self, fetch: &FollowerFetch, session: &LastFetchTime) -> bool {
        match &mut *self.role.lock() {
            Role::Leading(replicas, _) => replicas.try_idle(fetch, session, self.log_end_offset()),
            _ => false,
        }
    }

    /// A session no longer has this partition, so its requests stop counting for an idle follower.
    pub fn detach_session(&self, session: &LastFetchTime) {
        if let Role::Leading(replicas, _) = &mut *self.role.lock() {
            replicas.detach_session(session);
        }
    }

    /// Records that a repeated fetch was served the same records again.
    pub fn record_follower_resend(&self, replica: i32) {
        if let Role::Leading(replicas, _) = &mut *self.role.lock() {
            replicas.record_resend(replica);
        }
    }

    /// Whether the follower's consumers may be waiting for it to learn `high_watermark`.
    pub fn follower_needs_high_watermark(&self, replica: i32, high_watermark: Offset) -> bool {
        self.context.has_follower_fetching
            && self
                .role
                .lock()
                .replicas()
                .is_some_and(|replicas| replicas.needs_high_watermark(replica, high_watermark))
    }

    /// Records the high watermark in a response to the follower.
    pub fn record_sent_high_watermark(&self, replica: i32, high_watermark: Offset) {
        if self.context.has_follower_fetching
            && let Role::Leading(replicas, _) = &mut *self.role.lock()
        {
            replicas.record_sent_high_watermark(replica, high_watermark);
        }
    }

    /// Proposes removing lagging followers from the ISR.
    pub fn shrink_isr(self: &Arc<Self>) {
        let end = self.log_end_offset();
        let mut role = self.role.lock();
        let Role::Leading(replicas, _) = &mut *role else { return };

        let now = self.context.now();
        let max_lag = self.context.max_lag_ms;
        let proposal = replicas.shrink(end, now, max_lag);
        if let Some(proposal) = &proposal {
            info!(partition = %self.name(), isr = ?replicas.isr(), proposed_isr = ?proposal.members(), "shrinking the ISR: followers are lagging");
        }

        self.propose(proposal);
        self.update_watermarks(role);
    }

    fn propose(self: &Arc<Self>, proposal: Option<IsrProposal>) {
        if let Some(proposal) = proposal {
            self.context.proposals.submit(Arc::downgrade(self), proposal);
        }
    }

    /// Applies the controller's response to an ISR proposal.
    pub fn complete_isr_proposal(self: &Arc<Self>, proposal: &IsrProposal, outcome: ProposalOutcome) {
        self.context.isr_changes.count(proposal, &outcome);

        let mut role = self.role.lock();
        let Role::Leading(replicas, _) = &mut *role else { return };

        let before = replicas.isr().to_vec();
        let retry = replicas.complete_proposal(proposal.version, outcome);
        if before != replicas.isr() {
            info!(partition = %self.name(), ?before, isr = ?replicas.isr(), "ISR changed");
        }

        self.propose(retry);
        self.update_watermarks(role);

        // A leader with a stalled disk serves fetches again once no other replica can be elected.
        if self.log.directory().is_stalled() {
            self.wake_fetches();
        }
    }

    /// Recomputes the watermarks after time has passed or broker registrations have changed.
    pub(in crate::partition) fn refresh_watermarks(&self) {
        self.update_watermarks(self.role.lock());
    }

    /// Advances the watermarks as far as possible, and wakes waiting requests.
    fn update_watermarks(&self, mut role: MutexGuard<'_, Role>) {
        let Role::Leading(replicas, uncommitted) = &mut *role else { return };
        let cluster = self.context.cluster();
        let leader_end = LeaderEnd { log: self.log_end_offset(), acked: self.bounds.acked_end() };
        let now = self.context.now();
        let max_lag = self.context.max_lag_ms;
        if replicas.has_follower_behind(leader_end.log) {
            self.mark_due(PeriodicTask::IsrCheck);
        }

        let low = replicas.low_watermark(self.log_start_offset(), &cluster);
        let low_moved = self.bounds.set_low_watermark(low);

        let before = self.high_watermark();
        let mut committed_bytes = None;
        if let Some(at) = replicas.high_watermark(leader_end, now, max_lag, &cluster)
            && self.bounds.raise_high_watermark(at)
        {
            committed_bytes = Some(uncommitted.take(at));
        }
        drop(role);

        if committed_bytes.is_some() || low_moved {
            self.publish_commit_state();
        }
        if let Some(bytes) = committed_bytes {
            self.notify_consumers(before, bytes);
            if self.context.has_follower_fetching {
                self.waiters.followers.notify(WakeUp::Changed);
            }
        }
    }

    /// Updates the replication state after an append of `appended` bytes, or after a flush.
    pub(super) fn advance_replicated(&self, log: &Log, appended: usize) {
        let mut role = self.role.lock();
        if appended > 0
            && let Some(uncommitted) = role.uncommitted_bytes()
        {
            uncommitted.push(log.end_offset(), appended);
            if let Role::Leading(replicas, _) = &mut *role {
                replicas.on_append();
            }
        }

        if self.bounds.raise_high_watermark(log.start_offset()) {
            self.context.due_work.mark_high_watermarks_dirty();
        }
        self.update_watermarks(role);

        if appended > 0 {
            self.waiters.followers.notify(WakeUp::Bytes(appended));
        }
    }

    /// Raises a follower's high watermark to the leader's, capped at the log end offset.
    pub(super) fn follow_high_watermark(&self, leader_high_watermark: Offset, log: &Log) {
        let mut role = self.role.lock();
        let at = leader_high_watermark.min(log.end_offset()).max(log.start_offset());
        let before = self.high_watermark();
        if !self.bounds.raise_high_watermark(at) {
            return;
        }

        let bytes = role.uncommitted_bytes().map_or(0, |uncommitted| uncommitted.take(at));
        drop(role);

        self.publish_commit_state();
        self.notify_consumers(before, bytes);
    }

    /// Caps the high watermark at the log end offset after a truncation.
    pub(super) fn clamp_high_watermark(&self, log: &Log) {
        let mut role = self.role.lock();
        if matches!(*role, Role::Following(_)) {
            *role = Role::Following(UncommittedBytes::default());
        }
        let was_above = self.bounds.truncate(log.local_start_offset(), log.end_offset());
        drop(role);

        let Some(before) = was_above else { return };
        self.context.due_work.mark_high_watermarks_dirty();

        // The bounds still have the former log start offset. A log without committed records has lost none.
        if before > self.bounds.log_start() {
            let now = log.end_offset();
            warn!(partition = %self.name(), %before, %now, "log truncation lowered the high watermark: \
                 this replica dropped committed records that the leader does not have, as after an \
                 unclean leader election");
        }
    }

    /// Whether the latest offset may be returned to clients. A new leader's high watermark may be below one
    /// that the previous leader returned (KIP-207).
    pub fn is_high_watermark_current(&self) -> bool {
        let role = self.role.lock();
        if matches!(*role, Role::SoleReplica) && self.leadership_state.leadership().durable_acks {
            // After a crash, acknowledged records count again only once they have been flushed again.
            return self.high_watermark() >= self.recovered_end.min(self.log_end_offset());
        }

        role.replicas().is_none_or(|replicas| replicas.is_high_watermark_current(self.high_watermark()))
    }

    /// The in-sync followers that have `offset` and can serve it to consumers.
    pub fn readable_replicas(&self, offset: Offset) -> Vec<ReadableReplica> {
        let now = self.context.now();
        let role = self.role.lock();
        let readable = role.replicas().map(|replicas| replicas.readable_at(offset, now));
        let readable = readable.unwrap_or_default().into_iter();
        readable.map(|(id, end, behind_ms)| ReadableReplica { id, end, behind_ms }).collect()
    }
}
