//! All partitions of this broker, as the metadata image wants them.
//!
//! A start opens them ([`loading`](self::loading)); from then on [`Partitions::apply`] alone creates,
//! reconfigures and deletes them. `placement` decides in which directory each lies, `moving` lets one change
//! it. `checkpoints` writes down what is known beside the logs, `close` does so for the last time. `chore`
//! says when `upkeep`, `space`, `new_partitions` and `moving` work in the background. `assigner` tells the
//! controller where partitions lie.

mod applying;
mod assigner;
mod assignment;
mod checkpoints;
mod chore;
mod close;
mod deleted;
mod loading;
mod moving;
mod new_partitions;
mod placement;
#[expect(clippy::disallowed_methods, reason = "drives the chores on tokio")]
mod run;
mod space;
mod upkeep;

pub(crate) use assigner::Assigner;
pub(crate) use assignment::topic_config;
pub(crate) use chore::Chore;
pub use moving::{FutureReplica, MoveError, MoveFigures};
pub use placement::Placement;

#[cfg(test)]
pub(super) use new_partitions::FEW;

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_wire::Str;
use parking_lot::RwLock;

use super::{BrokerContext, LogDirectory, Partition, TopicPartition};
use crate::config::Config;
use checkpoints::CheckpointFiles;
use deleted::DeletedLogs;
use moving::Moves;
use new_partitions::NewPartitions;
use placement::Misplaced;
use space::Shortage;

/// The partitions hosted here. [`Partitions::apply`] is the only writer.
#[derive(Debug)]
pub struct Partitions {
    config: Arc<Config>,
    context: Arc<BrokerContext>,
    directories: Vec<Arc<LogDirectory>>,
    hosted: RwLock<BTreeMap<Str, BTreeMap<i32, Arc<Partition>>>>,
    checkpoints: CheckpointFiles,
    deleted: DeletedLogs,
    shortage: Shortage,
    new: NewPartitions,
    moves: Moves,
    misplaced: Misplaced,
}

impl Partitions {
    /// The partition, if it is hosted here.
    pub fn get(&self, name: &TopicPartition) -> Option<Arc<Partition>> {
        self.find(&name.topic, name.partition)
    }

    /// The partition, if it is hosted here.
    pub fn find(&self, topic: &str, partition: i32) -> Option<Arc<Partition>> {
        self.hosted.read().get(topic)?.get(&partition).cloned()
    }

    /// All partitions hosted here.
    pub fn all(&self) -> Vec<Arc<Partition>> {
        self.hosted.read().values().flat_map(|topic| topic.values().cloned()).collect()
    }

    /// What the partitions share.
    pub fn context(&self) -> &Arc<BrokerContext> {
        &self.context
    }

    /// The log directories.
    pub fn directories(&self) -> &[Arc<LogDirectory>] {
        &self.directories
    }

    /// Lets leaders propose ISRs without replicas that lag too long.
    pub fn shrink_isrs(&self) {
        self.all().iter().for_each(Partition::shrink_isr);
    }

    /// Wakes up everybody who waits for partitions of fenced directories.
    pub fn directories_failed(&self) {
        self.forget_impossible_moves();
        for partition in self.all().iter().filter(|partition| partition.directory().is_offline()) {
            partition.tell_changed();
        }
    }
}
