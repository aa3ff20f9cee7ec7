//! The leader's write path. Records are appended, flushed as a group, and committed once a majority has them.
//!
//! `tip` is the metadata image at the log end offset, including uncommitted records.

use bytes::Bytes;
use ottla_log::{AppendError, AppendOrigin, LeaderEpoch, LogError, TimestampMs};

use super::{MAX_BATCH_BYTES, MAX_RECORDS_PER_BATCH, Now, Quorum, QuorumError, RECORDS_PER_NON_ATOMIC_BATCH};
use crate::control::{ControlRecord, control_batch};
use crate::features::KRaftVersion;
use crate::image::Provenance;
use crate::raft::Event;
use crate::record::VersionedRecord;
use crate::replay::Replay;
use crate::snapshot;
use crate::voters::VoterSet;

impl Quorum {
    /// Appends the records as one atomic batch, and returns its base offset. They appear in [`Quorum::image`]
    /// immediately, and [`Quorum::commit`] flushes them locally. They must not be acknowledged or exposed
    /// until [`Quorum::high_watermark`] has passed them.
    ///
    /// # Errors
    /// See [`QuorumError`]. `Log` and `Failed` are fatal: the node must shut down.
    pub fn append(&mut self, records: &[VersionedRecord], now: i64) -> Result<i64, QuorumError> {
        self.check_leader()?;
        let base_offset = self.next_offset();
        if records.is_empty() {
            return Ok(base_offset);
        }
        if records.len() > MAX_RECORDS_PER_BATCH {
            return Err(QuorumError::TooLarge { records: records.len() });
        }

        let (replay, batch) = self.prepare(records, now)?;
        self.append_batch(batch, now)?;
        self.push_uncommitted(replay);
        Ok(base_offset)
    }

    /// Appends the records in as many batches as needed. After a failure or crash, only a prefix may be in
    /// the log.
    ///
    /// # Errors
    /// See [`Quorum::append`].
    pub fn append_all(&mut self, records: &[VersionedRecord], now: i64) -> Result<i64, QuorumError> {
        let base_offset = self.next_offset();
        for chunk in records.chunks(RECORDS_PER_NON_ATOMIC_BATCH) {
            self.append(chunk, now)?;
        }
        Ok(base_offset)
    }

    /// Flushes all appended records with one sync. In a single-voter quorum, this commits them. Otherwise
    /// they are committed once a majority has fetched them. Does nothing unless this node is the leader.
    ///
    /// # Errors
    /// The log failed; the node must stop.
    pub fn commit(&mut self, now: i64) -> Result<(), QuorumError> {
        if self.raft.high_watermark() == Some(self.next_offset()) {
            return Ok(());
        }
        self.check_usable()?;
        if !self.raft.is_leader() {
            return Ok(());
        }

        self.flush(now)?;
        self.drive(Event::Flushed, Now { wall: now, ..self.now })
    }

    /// Encodes the records and validates them against a copy of the image, without writing anything.
    fn prepare(&self, records: &[VersionedRecord], now: i64) -> Result<(Replay, Bytes), QuorumError> {
        let epoch = self.raft.epoch();
        let mut offset = self.next_offset();
        let batch = snapshot::data_batch(records, offset, epoch, now)?;
        if batch.len() > MAX_BATCH_BYTES {
            return Err(QuorumError::TooLarge { records: records.len() });
        }

        let mut replay = self.tip.clone().ok_or(QuorumError::NotLeader)?;
        for record in records {
            replay.apply_record(offset, &record.record)?;
            offset += 1;
        }
        replay.advance(Provenance { offset: offset - 1, epoch, timestamp: now });
        Ok((replay, batch))
    }

    /// Stores the image that results from the batch just appended.
    fn push_uncommitted(&mut self, replay: Replay) {
        self.uncommitted.push_back((self.next_offset(), replay.clone()));
        self.tip = Some(replay);
    }

    pub(super) fn append_batch(&mut self, batch: Bytes, now: i64) -> Result<i64, QuorumError> {
        let size = batch.len() as u64;
        let epoch = LeaderEpoch(self.raft.epoch());
        let appended = match self.log.append_as_leader(batch, epoch, AppendOrigin::Raft, TimestampMs(now)) {
            Ok(appended) => appended,
            Err(error) => {
                if let AppendError::Log(cause) = &error
                    && !matches!(cause, LogError::NoSpace { .. })
                {
                    self.failed = Some(cause.to_string());
                }
                return Err(error.into());
            }
        };

        self.bytes_since_snapshot = self.bytes_since_snapshot.saturating_add(size);
        self.counters.appended_records += self.next_offset() - appended.base_offset.0;
        Ok(appended.base_offset.0)
    }

    pub(super) fn check_usable(&self) -> Result<(), QuorumError> {
        match &self.failed {
            Some(reason) => Err(QuorumError::Failed(reason.clone())),
            None => Ok(()),
        }
    }

    fn check_leader(&self) -> Result<(), QuorumError> {
        self.check_usable()?;
        if self.is_active() { Ok(()) } else { Err(QuorumError::NotLeader) }
    }

    /// Appends the first record of an epoch. Also appends the voter set if the log has none yet, or has stale
    /// endpoints for this node.
    pub(super) fn append_leader_change(
        &mut self,
        epoch: i32,
        granting_voters: &[i32],
        now: i64,
    ) -> Result<i64, QuorumError> {
        let mut tip = self.tip_at_end()?;
        self.uncommitted.clear();
        self.uncommitted.push_back((self.next_offset(), tip.clone()));

        let ids: Vec<i32> = self.raft.voters().ids().collect();
        let mut records = vec![ControlRecord::leader_change(self.config.node_id, &ids, granting_voters)];
        let new_voters = self.voters_to_append();
        if let Some(voters) = &new_voters {
            if !self.voter_history.is_in_log() && self.has_only_bootstrap_snapshot() {
                records.push(ControlRecord::kraft_version(KRaftVersion::Dynamic.level()));
            }
            records.push(ControlRecord::Voters(voters.to_record()));
        }

        let offset = self.append_control(&records, now)?;
        if let Some(voters) = new_voters {
            tip.set_voters(voters);
        }
        self.advance_tip(tip, epoch, now);
        Ok(offset)
    }

    /// Upgrades `kraft.version` from 0 to 1. This writes the static voters to the log, with the directory IDs
    /// and endpoints that they have reported. Once the record is committed, voters can be added and removed.
    /// A voter that was offline uses its static configuration until it has fetched the record.
    ///
    /// # Errors
    /// [`QuorumError::Upgrade`] identifies the voter that blocks the upgrade. Nothing is written in that
    /// case.
    pub fn upgrade_kraft_version(&mut self, now: Now) -> Result<(), QuorumError> {
        self.check_leader()?;
        if self.raft.kraft_version() == KRaftVersion::Dynamic {
            return Ok(());
        }

        let voters = self.raft.voters_for_log()?;
        let offset = self.append_voters(voters, now.wall)?;
        self.flush(now.wall)?;

        self.drive(self.voters_changed(), now)?;
        self.drive(Event::Upgraded { offset }, now)
    }

    /// Whether [`Quorum::upgrade_kraft_version`] would succeed.
    ///
    /// # Errors
    /// The error that the upgrade would return.
    pub fn check_upgrade(&self) -> Result<(), QuorumError> {
        self.raft.voters_for_log()?;
        Ok(())
    }

    pub(super) fn append_voters(&mut self, voters: VoterSet, now: i64) -> Result<i64, QuorumError> {
        let mut tip = self.tip_at_end()?;
        let is_upgrade = self.voter_history.version() == KRaftVersion::Static;
        let level = is_upgrade.then(|| ControlRecord::kraft_version(KRaftVersion::Dynamic.level()));
        let records: Vec<_> = level.into_iter().chain([ControlRecord::Voters(voters.to_record())]).collect();

        let offset = self.append_control(&records, now)?;
        tip.set_voters(voters);
        self.advance_tip(tip, self.raft.epoch(), now);
        Ok(offset)
    }

    fn append_control(&mut self, records: &[ControlRecord], now: i64) -> Result<i64, QuorumError> {
        let batch = control_batch(records, self.next_offset(), self.raft.epoch(), now)?;
        let previous_end = self.next_offset();
        let reserve = self.config.disk_reserve.clone();
        let offset =
            reserve.retry_if_full(QuorumError::is_no_space, || self.append_batch(batch.clone(), now))?;
        self.update_voter_history(&batch, previous_end)?;
        Ok(offset)
    }

    fn advance_tip(&mut self, mut tip: Replay, epoch: i32, now: i64) {
        tip.advance(Provenance { offset: self.next_offset() - 1, epoch, timestamp: now });
        self.push_uncommitted(tip);
    }

    /// The voter set to append, if the log has none yet or has stale endpoints for this node.
    fn voters_to_append(&self) -> Option<VoterSet> {
        if self.voter_history.version() == KRaftVersion::Static {
            return None;
        }

        let voters = self.raft.voters().clone();
        let local_voter = voters.get(self.config.node_id);
        let updated = local_voter
            .filter(|_| self.raft.is_voter())
            .map(|local_voter| self.raft.updated_local_voter(local_voter));
        let changed = updated.as_ref() != local_voter;
        let is_new = !self.voter_history.is_in_log() && self.has_only_bootstrap_snapshot();

        (changed || is_new).then(|| match updated {
            Some(updated) => voters.with(updated),
            None => voters,
        })
    }

    /// Whether there is no snapshot other than the one that formatting writes on each initial voter.
    fn has_only_bootstrap_snapshot(&self) -> bool {
        self.snapshots.last().is_none_or(|id| id.end_offset == 0)
    }
}
