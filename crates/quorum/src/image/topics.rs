//! Topics and partitions.

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_wire::records::metadata::{
    ClearElrRecord, PartitionChangeRecord, PartitionRecord, RemoveTopicRecord, TopicRecord,
};
use ottla_wire::{Str, Uuid};

use super::shared_map::{SharedMap, changes};
use super::{ApplyError, owned};
use crate::metadata_version::MetadataVersion;
use crate::record::MetadataRecord;

/// The leader ID of a leaderless partition.
pub const NO_LEADER: i32 = -1;
/// In a `PartitionChangeRecord`, leaves the leader and the leader epoch unchanged.
pub const LEADER_UNCHANGED: i32 = -2;

/// Reserved directory IDs (KIP-858).
pub mod directory_id {
    use ottla_wire::Uuid;

    /// Not assigned yet: the broker chooses.
    pub const UNASSIGNED: Uuid = Uuid::ZERO;
    /// The directory is gone.
    pub const LOST: Uuid = Uuid::from_bytes([0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1]);
    /// The partition predates directory IDs.
    pub const MIGRATING: Uuid = Uuid::from_bytes([0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 2]);
}

/// Whether the leader is still recovering from an unclean election, which can lose acknowledged records.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum LeaderRecoveryState {
    /// No recovery is pending.
    #[default]
    Recovered,
    /// An unclean leader has not finished recovering.
    Recovering,
}

impl LeaderRecoveryState {
    /// The numeric value stored in records.
    pub fn value(self) -> i8 {
        match self {
            Self::Recovered => 0,
            Self::Recovering => 1,
        }
    }

    /// Anything but 1 counts as recovered.
    pub fn from_value(value: i8) -> Self {
        if value == 1 { Self::Recovering } else { Self::Recovered }
    }
}

/// A partition as the controller sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionImage {
    /// Brokers that hold the partition, the preferred leader first.
    pub replicas: Vec<i32>,
    /// Log directory of each replica, in the order of `replicas`.
    pub directories: Vec<Uuid>,
    /// In-sync replicas.
    pub isr: Vec<i32>,
    /// Replicas that a reassignment removes.
    pub removing_replicas: Vec<i32>,
    /// Replicas that a reassignment adds.
    pub adding_replicas: Vec<i32>,
    /// Eligible leader replicas (KIP-966).
    pub elr: Vec<i32>,
    /// Last known ELR members, which are elected only as a last resort.
    pub last_known_elr: Vec<i32>,
    /// The leader's broker ID, or [`NO_LEADER`].
    pub leader: i32,
    /// Whether the leader is recovering from an unclean election.
    pub leader_recovery_state: LeaderRecoveryState,
    /// Incremented on every leader change.
    pub leader_epoch: i32,
    /// Incremented on every change.
    pub partition_epoch: i32,
}

impl PartitionImage {
    /// Whether it has an eligible leader replica or a last known one.
    pub fn has_elr(&self) -> bool {
        !self.elr.is_empty() || !self.last_known_elr.is_empty()
    }

    fn from_record(topic: &Str, record: &PartitionRecord) -> Result<Self, ApplyError> {
        let partition = Self {
            replicas: record.replicas.clone(),
            directories: directories_or_migrating(&record.directories, record.replicas.len()),
            isr: record.isr.clone(),
            removing_replicas: record.removing_replicas.clone(),
            adding_replicas: record.adding_replicas.clone(),
            elr: record.eligible_leader_replicas.clone().unwrap_or_default(),
            last_known_elr: record.last_known_elr.clone().unwrap_or_default(),
            leader: record.leader,
            leader_recovery_state: LeaderRecoveryState::from_value(record.leader_recovery_state),
            leader_epoch: record.leader_epoch,
            partition_epoch: record.partition_epoch,
        };
        partition.check_directories(topic, record.partition_id)
    }

    /// Returns the partition with `record` applied. `topic` is only used in the error.
    ///
    /// # Errors
    /// The replica and directory lists would differ in length.
    pub fn with_change(&self, topic: &Str, record: &PartitionChangeRecord) -> Result<Self, ApplyError> {
        let new_or_old = |new: &Option<Vec<i32>>, old: &Vec<i32>| new.as_ref().unwrap_or(old).clone();
        let replicas = new_or_old(&record.replicas, &self.replicas);
        let directories = match &record.directories {
            Some(directories) => directories_or_migrating(directories, replicas.len()),
            None if self.is_migrating() => vec![directory_id::MIGRATING; replicas.len()],
            None => self.directories.clone(),
        };
        let (leader, leader_epoch) = match record.leader {
            LEADER_UNCHANGED => (self.leader, self.leader_epoch),
            leader => (leader, self.leader_epoch.saturating_add(1)),
        };
        let leader_recovery_state = match record.leader_recovery_state {
            -1 => self.leader_recovery_state,
            value => LeaderRecoveryState::from_value(value),
        };

        let partition = Self {
            replicas,
            directories,
            isr: new_or_old(&record.isr, &self.isr),
            removing_replicas: new_or_old(&record.removing_replicas, &self.removing_replicas),
            adding_replicas: new_or_old(&record.adding_replicas, &self.adding_replicas),
            elr: new_or_old(&record.eligible_leader_replicas, &self.elr),
            last_known_elr: new_or_old(&record.last_known_elr, &self.last_known_elr),
            leader,
            leader_recovery_state,
            leader_epoch,
            partition_epoch: self.partition_epoch.saturating_add(1),
        };
        partition.check_directories(topic, record.partition_id)
    }

    /// Whether the replicas have never been assigned to directories, as before KIP-858.
    fn is_migrating(&self) -> bool {
        self.directories.iter().all(|directory| *directory == directory_id::MIGRATING)
    }

    /// The preferred leader, which is the first replica.
    pub fn preferred_leader(&self) -> Option<i32> {
        self.replicas.first().copied()
    }

    /// Whether replicas are being added or removed.
    pub fn is_reassigning(&self) -> bool {
        !self.adding_replicas.is_empty() || !self.removing_replicas.is_empty()
    }

    fn check_directories(self, topic: &Str, partition: i32) -> Result<Self, ApplyError> {
        if self.replicas.len() == self.directories.len() {
            return Ok(self);
        }

        Err(ApplyError::Directories {
            topic: topic.clone(),
            partition,
            replicas: self.replicas.len(),
            directories: self.directories.len(),
        })
    }

    /// Converts the partition to a record. Like Kafka, omits the fields that `level` does not support.
    pub fn to_record(&self, topic_id: Uuid, partition: i32, level: MetadataVersion) -> PartitionRecord {
        let elr_field = |replicas: &Vec<i32>| {
            (level.has_eligible_leader_replicas() && !replicas.is_empty()).then(|| replicas.clone())
        };

        PartitionRecord {
            partition_id: partition,
            topic_id,
            replicas: self.replicas.clone(),
            isr: self.isr.clone(),
            removing_replicas: self.removing_replicas.clone(),
            adding_replicas: self.adding_replicas.clone(),
            leader: self.leader,
            leader_recovery_state: self.leader_recovery_state.value(),
            leader_epoch: self.leader_epoch,
            partition_epoch: self.partition_epoch,
            directories: if level.has_directory_assignment() { self.directories.clone() } else { Vec::new() },
            eligible_leader_replicas: elr_field(&self.elr),
            last_known_elr: elr_field(&self.last_known_elr),
            ..Default::default()
        }
    }

    /// The log directory that the broker keeps its replica in, if it is one of the replicas.
    pub fn directory_of(&self, broker: i32) -> Option<Uuid> {
        let index = self.replicas.iter().position(|replica| *replica == broker)?;
        self.directories.get(index).copied()
    }
}

/// The `configured` value of `min.insync.replicas`, capped at the number of replicas. As in Kafka, this
/// includes replicas that a reassignment is still adding.
///
/// Leaders use this number to acknowledge records, and controllers use it to decide which replicas have all
/// acknowledged records (KIP-966). Both must compute it the same way, or a leader could acknowledge a record
/// that the next leader lacks.
pub fn effective_min_isr(configured: usize, replicas: &[i32]) -> usize {
    configured.min(replicas.len())
}

/// A topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopicImage {
    /// Topic ID, which is never reused.
    pub id: Uuid,
    /// Name, unique among the topics that exist.
    pub name: Str,
    /// Partitions by index.
    pub partitions: BTreeMap<i32, Arc<PartitionImage>>,
}

/// All topics.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TopicsImage {
    by_name: SharedMap<Str, Arc<TopicImage>>,
    names: SharedMap<Uuid, Str>,
}

impl TopicsImage {
    /// Looks up a topic by name.
    pub fn by_name(&self, name: &str) -> Option<&Arc<TopicImage>> {
        self.by_name.get(name)
    }

    /// Looks up a topic by ID.
    pub fn by_id(&self, id: &Uuid) -> Option<&Arc<TopicImage>> {
        self.names.get(id).and_then(|name| self.by_name.get(name))
    }

    /// All topics in the order of their names.
    pub fn iter(&self) -> impl Iterator<Item = &Arc<TopicImage>> {
        self.by_name.into_iter().map(|(_, topic)| topic)
    }

    /// The topics that are new since `old` or may have changed, in the order of their names.
    pub fn changed_since<'a>(&'a self, old: &'a Self) -> impl Iterator<Item = &'a Arc<TopicImage>> {
        changes(&old.by_name, &self.by_name).into_iter().filter_map(|(_, _, after)| after)
    }

    /// The topics of `old` that are gone, even if a new topic has their name.
    pub fn deleted_since<'a>(&'a self, old: &'a Self) -> impl Iterator<Item = &'a Arc<TopicImage>> {
        let changed = changes(&old.by_name, &self.by_name).into_iter().filter_map(|(_, before, _)| before);
        changed.filter(|before| self.by_name(&before.name).is_none_or(|now| now.id != before.id))
    }

    /// Topics in name order, starting at `name`.
    pub fn from_name(&self, name: &str) -> impl Iterator<Item = &Arc<TopicImage>> {
        self.by_name.range(Str::from(name)..).map(|(_, topic)| topic)
    }

    /// Topics whose names start with `prefix`, in order.
    pub fn with_prefix<'a>(&'a self, prefix: &'a str) -> impl Iterator<Item = &'a Arc<TopicImage>> {
        self.from_name(prefix).take_while(move |topic| topic.name.starts_with(prefix))
    }

    /// Number of topics.
    pub fn len(&self) -> usize {
        self.by_name.len()
    }

    /// Whether there are no topics.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    pub(super) fn add(&mut self, record: &TopicRecord) -> Result<(), ApplyError> {
        if self.by_name(&record.name).is_some() || self.by_id(&record.topic_id).is_some() {
            return Err(ApplyError::DuplicateTopic(record.name.clone()));
        }

        let topic =
            TopicImage { id: record.topic_id, name: owned(&record.name), partitions: BTreeMap::new() };
        self.names.insert_cow(topic.id, topic.name.clone());
        self.by_name.insert_cow(topic.name.clone(), Arc::new(topic));
        Ok(())
    }

    pub(super) fn put_partition(&mut self, record: &PartitionRecord) -> Result<(), ApplyError> {
        let topic = self.topic_mut(&record.topic_id)?;
        let partition = PartitionImage::from_record(&topic.name, record)?;
        topic.partitions.insert(record.partition_id, Arc::new(partition));
        Ok(())
    }

    pub(super) fn change(&mut self, record: &PartitionChangeRecord) -> Result<(), ApplyError> {
        let topic = self.topic_mut(&record.topic_id)?;
        let Some(partition) = topic.partitions.get_mut(&record.partition_id) else {
            return Err(ApplyError::UnknownPartition {
                topic: topic.name.clone(),
                partition: record.partition_id,
            });
        };

        *partition = Arc::new(partition.with_change(&topic.name, record)?);
        Ok(())
    }

    pub(super) fn remove(&mut self, record: &RemoveTopicRecord) -> Result<Str, ApplyError> {
        let name =
            self.names.remove_cow(&record.topic_id).ok_or(ApplyError::UnknownTopic(record.topic_id))?;
        self.by_name.remove_cow(&name);
        Ok(name)
    }

    /// An empty name means every topic.
    pub(super) fn clear_elr(&mut self, record: &ClearElrRecord) {
        let names = if record.topic_name.is_empty() {
            self.iter().map(|topic| topic.name.clone()).collect()
        } else {
            vec![record.topic_name.clone()]
        };

        for name in names {
            if let Some(topic) = self.by_name.get_mut_cow(&name) {
                clear_topic_elr(topic);
            }
        }
    }

    fn topic_mut(&mut self, id: &Uuid) -> Result<&mut TopicImage, ApplyError> {
        let name = self.names.get(id).ok_or(ApplyError::UnknownTopic(*id))?;
        let topic = self.by_name.get_mut_cow(name).ok_or(ApplyError::UnknownTopic(*id))?;
        Ok(Arc::make_mut(topic))
    }

    pub(super) fn write(&self, level: MetadataVersion, records: &mut Vec<MetadataRecord>) {
        for topic in self.iter() {
            records.push(MetadataRecord::Topic(TopicRecord {
                name: topic.name.clone(),
                topic_id: topic.id,
                ..Default::default()
            }));
            records.extend(topic.partitions.iter().map(|(index, partition)| {
                MetadataRecord::Partition(partition.to_record(topic.id, *index, level))
            }));
        }
    }
}

fn clear_topic_elr(topic: &mut Arc<TopicImage>) {
    if !topic.partitions.values().any(|partition| partition.has_elr()) {
        return;
    }

    for partition in Arc::make_mut(topic).partitions.values_mut().filter(|partition| partition.has_elr()) {
        let partition = Arc::make_mut(partition);
        partition.elr.clear();
        partition.last_known_elr.clear();
        partition.partition_epoch = partition.partition_epoch.saturating_add(1);
    }
}

/// Records from before KIP-858 have no directories.
fn directories_or_migrating(directories: &[Uuid], replicas: usize) -> Vec<Uuid> {
    if directories.is_empty() { vec![directory_id::MIGRATING; replicas] } else { directories.to_vec() }
}
