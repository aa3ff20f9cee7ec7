//! Chooses the log directory for a new partition, and finds partitions that are not in their assigned
//! directory.

use std::collections::BTreeSet;
use std::sync::Arc;

use ottla_quorum::image::{MetadataImage, PartitionImage};
use ottla_wire::Uuid;
use parking_lot::Mutex;

use super::ReplicaManager;
use super::assignment::{is_electable, is_in_sync_in_assigned_dir, is_specific_dir};
use crate::config::Config;
use crate::partition::{LogDirectory, Partition, TopicPartition};

/// A replica's directory assignment: topic ID, partition index and `directory.id`.
pub type Placement = (Uuid, i32, Uuid);

/// On a broker with one log directory, the partitions that were assigned to a different directory when they
/// were opened or created.
#[derive(Debug, Default)]
pub(super) struct Misplaced(Mutex<BTreeSet<TopicPartition>>);

impl ReplicaManager {
    /// Whether a partition that is not hosted may be in an unreadable directory. Recreating it elsewhere
    /// would lose its data.
    pub(super) fn may_be_in_offline_dir(&self, name: &TopicPartition, state: &PartitionImage) -> bool {
        let any_offline = || self.directories.iter().any(|directory| directory.is_offline());
        if self.moves.has_preserved_copy(name) || (any_offline() && is_electable(state, self.config.node_id))
        {
            return true;
        }

        let assigned = state.directory_of(self.config.node_id);
        let online =
            |directory: &Arc<LogDirectory>| !directory.is_offline() && Some(directory.id()) == assigned;
        !self.directories.iter().any(online)
            && (any_offline() || is_in_sync_in_assigned_dir(state, self.config.node_id))
    }

    /// The assigned directory if it is online. Otherwise the one with the fewest partitions, avoiding
    /// cordoned, unresponsive and full directories, in that order of priority.
    pub(super) fn choose_directory(&self, state: &PartitionImage) -> Option<Arc<LogDirectory>> {
        let assigned = state.directory_of(self.config.node_id);
        let online = || self.directories.iter().filter(|directory| !directory.is_offline());
        let assigned_dir = online().find(|directory| Some(directory.id()) == assigned);
        let order = |directory: &Arc<LogDirectory>| {
            (
                directory.is_cordoned(),
                directory.is_paused(),
                directory.file_system().is_low(),
                directory.partition_count(),
            )
        };
        assigned_dir.or_else(|| online().min_by_key(|directory| order(directory))).cloned()
    }

    /// Records a partition that is assigned to a directory that this broker does not have.
    pub(super) fn track_if_misplaced(&self, partition: &Partition, state: Option<&PartitionImage>) {
        let assigned = state.and_then(|state| state.directory_of(self.config.node_id));
        if self.directories.len() < 2
            && is_specific_dir(assigned)
            && assigned != Some(partition.directory().id())
        {
            self.misplaced.0.lock().insert(partition.name().clone());
        }
    }

    /// The actual or upcoming directory of each partition whose assignment in `image` differs. With a single
    /// log directory, there are none unless it has replaced another one.
    pub fn unreported_dir_assignments(&self, image: &MetadataImage) -> Vec<Placement> {
        let assigned = |partition: &Partition| {
            let name = partition.name();
            image.partition(&name.topic, name.partition)?.directory_of(self.config.node_id)
        };
        let placement = |partition: &Arc<Partition>| {
            let name = partition.name();
            let assigned = assigned(partition)?;
            let actual = self.moves.directory_to_report(partition, assigned);
            (assigned != actual).then(|| (partition.topic_id(), name.partition, actual))
        };

        if self.directories.len() > 1 {
            return self.all().iter().filter_map(placement).chain(self.misplaced_creations(image)).collect();
        }

        let mut misplaced = self.misplaced.0.lock();
        let is_unreported =
            |partition: Arc<Partition>| assigned(&partition) != Some(partition.directory().id());
        misplaced.retain(|name| self.get(name).is_some_and(is_unreported));
        misplaced.iter().filter_map(|name| placement(&self.get(name)?)).collect()
    }

    /// The directories of replicas that are still being created. If a creation hangs on a stalled disk, the
    /// controller moves the leadership only if it knows the directory. Reporting a directory also pins a
    /// postponed creation to it, so a cordoned directory is reported only once it has stalled.
    fn misplaced_creations(&self, image: &MetadataImage) -> Vec<Placement> {
        let placement = |(name, directory): (TopicPartition, Arc<LogDirectory>)| {
            let topic = image.topics.by_name(&name.topic)?;
            let assigned = topic.partitions.get(&name.partition)?.directory_of(self.config.node_id)?;
            let should_report =
                assigned != directory.id() && (directory.is_stalled() || !directory.is_cordoned());
            should_report.then(|| (topic.id, name.partition, directory.id()))
        };
        self.changes.pending_creations().into_iter().filter_map(placement).collect()
    }

    /// Ids of the directories that get no new partitions.
    pub fn cordoned_dirs(&self) -> BTreeSet<Uuid> {
        let cordoned = self.directories.iter().filter(|directory| directory.is_cordoned());
        // A directory that failed before it was identified has no id.
        cordoned.map(|directory| directory.id()).filter(|id| !id.is_zero()).collect()
    }
}

/// Marks the directories that get no new partitions (KIP-1066).
pub(super) fn cordon(directories: &[Arc<LogDirectory>], config: &Config) {
    for directory in directories {
        let cordoned = config.cordoned_log_dirs.iter().any(|path| path == directory.path());
        directory.set_cordoned(cordoned);
    }
}
