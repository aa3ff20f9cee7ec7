//! Builds the change record for one partition, like Kafka's `PartitionChangeBuilder`. The caller sets a
//! target ISR, target replicas or an election type. The builder derives the rest: reassignment completion,
//! eligible leader replicas (ELR, KIP-966), the new leader and epoch bumps.
//!
//! The election rules are Kafka's. The leader comes from the ISR, or from the ELR if the ISR is empty. If
//! both are empty, the last known leader is elected or, failing that, any live replica if unclean elections
//! are enabled. In these two cases the leader may lack acknowledged records, so it starts in the recovering
//! state. With ELR disabled, the last ISR member stays in the ISR even while offline, because it is the only
//! replica known to have all acknowledged records.

use ottla_quorum::image::{
    LEADER_UNCHANGED, LeaderRecoveryState, NO_LEADER, PartitionImage, TopicImage, effective_min_isr,
};
use ottla_wire::Uuid;
use ottla_wire::records::metadata::PartitionChangeRecord;

use crate::metadata::view::{ElectionConfig, MetadataView};

/// Which replicas may be elected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Election {
    /// The preferred replica if it is eligible, even if the current leader is healthy.
    Preferred,
    /// The current leader if it is eligible, otherwise the first eligible replica.
    Online,
    /// Like `Online`, but falls back to any live replica.
    Unclean,
}

impl Election {
    /// The election type that the topic's config allows when a partition loses its leader.
    pub(crate) fn for_config(config: ElectionConfig) -> Self {
        if config.unclean { Self::Unclean } else { Self::Online }
    }
}

/// A builder for a `PartitionChangeRecord`.
pub(crate) struct PartitionChange<'a> {
    view: &'a MetadataView<'a>,
    topic_id: Uuid,
    index: i32,
    partition: &'a PartitionImage,
    min_isr: usize,
    election: Election,
    leaving: Option<i32>,
    joining: Option<i32>,
    unclean_shutdown: Option<i32>,
    isr: Vec<i32>,
    replicas: Vec<i32>,
    removing: Vec<i32>,
    adding: Vec<i32>,
    elr: Vec<i32>,
    recovery_state: LeaderRecoveryState,
    directory_change: Option<(i32, Uuid)>,
    online_replica: Option<i32>,
}

impl<'a> PartitionChange<'a> {
    /// Starts from the partition's current state. That state alone may produce a change, such as an election.
    pub(crate) fn new(
        view: &'a MetadataView<'a>,
        topic: &TopicImage,
        index: i32,
        partition: &'a PartitionImage,
        config: ElectionConfig,
    ) -> Self {
        Self {
            view,
            topic_id: topic.id,
            index,
            partition,
            min_isr: config.min_isr,
            election: Election::Online,
            leaving: None,
            joining: None,
            unclean_shutdown: None,
            isr: partition.isr.clone(),
            replicas: partition.replicas.clone(),
            removing: partition.removing_replicas.clone(),
            adding: partition.adding_replicas.clone(),
            elr: partition.elr.clone(),
            recovery_state: partition.leader_recovery_state,
            directory_change: None,
            online_replica: None,
        }
    }

    /// Sets which replicas may be elected. The default is `Online`.
    pub(crate) fn election(mut self, election: Election) -> Self {
        self.election = election;
        self
    }

    /// Removes the broker from the ISR and excludes it from the election, even if it is active in the image.
    pub(crate) fn leaving(mut self, broker: i32) -> Self {
        self.isr.retain(|id| *id != broker);
        self.leaving = Some(broker);
        self
    }

    /// Allows the broker to be elected, even if it is still fenced in the image.
    pub(crate) fn joining(mut self, broker: i32) -> Self {
        self.joining = Some(broker);
        self
    }

    /// Removes the broker from the ISR and ELR, because it may have lost records in an unclean shutdown.
    pub(crate) fn unclean_shutdown(mut self, broker: i32) -> Self {
        self.isr.retain(|id| *id != broker);
        self.unclean_shutdown = Some(broker);
        self
    }

    pub(crate) fn isr(mut self, isr: Vec<i32>) -> Self {
        self.isr = isr;
        self
    }

    pub(crate) fn recovery_state(mut self, state: LeaderRecoveryState) -> Self {
        self.recovery_state = state;
        self
    }

    /// Sets the target replicas, and those that a reassignment is adding and removing.
    pub(crate) fn replicas(mut self, replicas: Vec<i32>, adding: Vec<i32>, removing: Vec<i32>) -> Self {
        (self.replicas, self.adding, self.removing) = (replicas, adding, removing);
        self
    }

    /// Assigns the broker's replica to a log directory.
    pub(crate) fn directory(mut self, broker: i32, directory: Uuid) -> Self {
        self.directory_change = Some((broker, directory));
        self
    }

    /// Like [`Self::directory`], for a directory that is online. The replica can be elected immediately,
    /// whereas Kafka would leave the partition leaderless until the next event.
    pub(crate) fn online_directory(mut self, broker: i32, directory: Uuid) -> Self {
        self.online_replica = Some(broker);
        self.directory(broker, directory)
    }

    /// Builds the record, or returns `None` if nothing changes.
    pub(crate) fn build(mut self) -> Option<PartitionChangeRecord> {
        let unchanged =
            PartitionChangeRecord { topic_id: self.topic_id, partition_id: self.index, ..Default::default() };
        let mut record = unchanged.clone();

        self.complete_reassignment();
        self.update_elr();
        self.elect(&mut record);
        self.bump_epoch_if_replicas_removed(&mut record);

        self.write_elr(&mut record);
        self.write_isr(&mut record);
        self.write_last_known_leader(&mut record);
        self.write_assignment(&mut record);
        if self.recovery_state != self.partition.leader_recovery_state {
            record.leader_recovery_state = self.recovery_state.value();
        }

        (record != unchanged).then_some(record)
    }

    /// Completes the reassignment once all adding replicas and at least one target replica are in sync. If
    /// the replication factor decreases, all target replicas must be in sync.
    fn complete_reassignment(&mut self) {
        if self.adding.is_empty() && self.removing.is_empty() {
            return;
        }

        let remaining = |ids: &[i32]| -> Vec<i32> {
            ids.iter().copied().filter(|id| !self.removing.contains(id)).collect()
        };
        let isr = remaining(&self.isr);
        let replicas = remaining(&self.replicas);

        let in_sync = |ids: &[i32]| ids.iter().all(|id| isr.contains(id));
        let shrinks = self.adding.len() < self.removing.len();
        let none_remain = !self.removing.is_empty() && (isr.is_empty() || replicas.is_empty());
        if none_remain || !in_sync(&self.adding) || (shrinks && !in_sync(&replicas)) {
            return;
        }

        (self.isr, self.replicas) = (isr, replicas);
        self.adding.clear();
        self.removing.clear();
    }

    /// A replica that leaves an ISR below `min.insync.replicas` still has all acknowledged records, so it
    /// joins the ELR. Unlike in Kafka, a replica that is removed from the assignment does not, because it may
    /// be added again later with an empty log.
    fn update_elr(&mut self) {
        if !self.view.is_elr_enabled() {
            return;
        }
        if self.isr.len() >= effective_min_isr(self.min_isr, &self.replicas) {
            self.elr.clear();
            return;
        }

        let mut elr: Vec<i32> = self.elr.iter().chain(&self.partition.isr).copied().collect();
        elr.retain(|id| {
            self.replicas.contains(id) && !self.isr.contains(id) && self.unclean_shutdown != Some(*id)
        });
        elr.sort_unstable();
        elr.dedup();
        self.elr = elr;
    }

    fn elect(&mut self, record: &mut PartitionChangeRecord) {
        let (leader, unclean) = self.choose_leader();
        if leader == self.partition.leader {
            return;
        }

        record.leader = leader;
        if self.elr.contains(&leader) {
            self.isr = vec![leader];
            self.elr.retain(|id| *id != leader);
        }
        if unclean {
            record.isr = Some(vec![leader]);
            if self.partition.leader_recovery_state != LeaderRecoveryState::Recovering {
                record.leader_recovery_state = LeaderRecoveryState::Recovering.value();
            }
        }
    }

    /// The leader to elect, and whether it may lack acknowledged records.
    fn choose_leader(&self) -> (i32, bool) {
        let may_lead = |id: &i32| self.is_eligible(*id) && self.is_acceptable(*id);
        let current = Some(self.partition.leader).filter(may_lead);
        let any_eligible =
            || self.view.uptimes.longest_running(self.replicas.iter().copied().filter(may_lead));
        let preferred = || self.replicas.first().copied().filter(may_lead);
        let clean = match self.election {
            Election::Preferred => preferred().or(current).or_else(any_eligible),
            Election::Online | Election::Unclean => current.or_else(any_eligible),
        };
        if let Some(leader) = clean {
            return (leader, false);
        }

        let is_available = |id: &i32| self.is_acceptable(*id);
        let any_live =
            || self.view.uptimes.longest_running(self.replicas.iter().copied().filter(is_available));
        let unclean = || if self.election == Election::Unclean { any_live() } else { None };
        match self.last_known_leader().or_else(unclean) {
            Some(leader) => (leader, true),
            None => (NO_LEADER, false),
        }
    }

    fn is_eligible(&self, id: i32) -> bool {
        self.isr.contains(&id) || (self.isr.is_empty() && self.elr.contains(&id))
    }

    /// Whether the broker is active and its replica is in an online log directory.
    fn is_acceptable(&self, id: i32) -> bool {
        let is_active = self.joining == Some(id) || self.view.image.active_broker(id).is_some();
        let excluded = self.leaving == Some(id) || self.unclean_shutdown == Some(id);
        is_active
            && !excluded
            && (self.online_replica == Some(id) || self.view.is_replica_online(id, self.partition))
    }

    fn last_known_leader(&self) -> Option<i32> {
        let no_clean_candidate = self.view.is_elr_enabled() && self.isr.is_empty() && self.elr.is_empty();
        match self.partition.last_known_elr.as_slice() {
            [leader]
                if no_clean_candidate && self.replicas.contains(leader) && self.is_acceptable(*leader) =>
            {
                Some(*leader)
            }
            _ => None,
        }
    }

    /// Bumps the leader epoch when replicas are removed, so that they notice the removal.
    fn bump_epoch_if_replicas_removed(&self, record: &mut PartitionChangeRecord) {
        let removes_replicas = self.partition.replicas.iter().any(|id| !self.replicas.contains(id));
        if record.leader == LEADER_UNCHANGED && removes_replicas {
            record.leader = self.partition.leader;
        }
    }

    fn write_elr(&mut self, record: &mut PartitionChangeRecord) {
        let clean = record.isr.is_none();
        if !clean || !self.view.is_elr_enabled() {
            self.elr.clear();
        }
        if self.elr != self.partition.elr {
            record.eligible_leader_replicas = Some(self.elr.clone());
        }
    }

    fn write_isr(&self, record: &mut PartitionChangeRecord) {
        let may_be_empty = self.view.is_elr_enabled();
        if record.isr.is_none() && (may_be_empty || !self.isr.is_empty()) && self.isr != self.partition.isr {
            record.isr = Some(self.isr.clone());
        }

        let shrinks =
            record.isr.as_ref().is_some_and(|isr| self.partition.isr.iter().any(|id| !isr.contains(id)));
        if shrinks
            && record.leader == LEADER_UNCHANGED
            && !self.view.metadata_version().keeps_epoch_on_isr_shrink()
        {
            record.leader = self.partition.leader;
        }
    }

    fn write_last_known_leader(&self, record: &mut PartitionChangeRecord) {
        if !self.view.is_elr_enabled() {
            return;
        }

        let has_last_known_leader = !self.partition.last_known_elr.is_empty();
        let previous_leader = self.partition.leader;
        if record.leader == NO_LEADER && !has_last_known_leader && previous_leader != NO_LEADER {
            record.last_known_elr = Some(vec![previous_leader]);
        } else if record.leader >= 0 && has_last_known_leader {
            record.last_known_elr = Some(Vec::new());
        }
    }

    fn write_assignment(&self, record: &mut PartitionChangeRecord) {
        if !self.replicas.is_empty() {
            if self.view.metadata_version().has_directory_assignment() {
                let directories: Vec<Uuid> = self.replicas.iter().map(|id| self.directory_of(*id)).collect();
                if directories != self.partition.directories {
                    record.directories = Some(directories);
                }
            }
            if self.replicas != self.partition.replicas {
                record.replicas = Some(self.replicas.clone());
            }
        }

        if self.removing != self.partition.removing_replicas {
            record.removing_replicas = Some(self.removing.clone());
        }
        if self.adding != self.partition.adding_replicas {
            record.adding_replicas = Some(self.adding.clone());
        }
    }

    fn directory_of(&self, broker: i32) -> Uuid {
        match self.directory_change {
            Some((moved_replica, directory)) if moved_replica == broker => directory,
            _ => self.partition.directory_of(broker).unwrap_or_else(|| self.view.default_directory(broker)),
        }
    }
}
