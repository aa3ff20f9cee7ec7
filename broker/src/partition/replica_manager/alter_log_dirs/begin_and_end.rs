//! Starts and cancels moves between log directories. A move fills a copy of the log, Kafka's future replica.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use ottla_log::{LogOpenOptions, Offset, TimestampMs};
use ottla_quorum::image::MetadataImage;
use tracing::info;

use super::{FutureReplica, Move, MoveError, is_assigned_to};
use crate::partition::directory::partition_dir::{self, FUTURE};
use crate::partition::{LogDirectory, Partition, ReplicaManager, TopicPartition};

/// Maximum length of a directory name, in bytes.
const MAX_NAME_LEN: usize = 255;
/// Maximum number of preferred directories remembered for partitions that this broker does not host.
const MAX_PREFERRED_DIRS: usize = 10_000;

impl ReplicaManager {
    /// Starts moving a partition to the log directory at `path`, and cancels any move to another one. If this
    /// broker does not host the partition, `path` becomes its preferred directory. Does file I/O.
    ///
    /// # Errors
    /// Kafka's errors for AlterReplicaLogDirs. No move was started.
    pub fn move_to(
        &self,
        image: &MetadataImage,
        name: &TopicPartition,
        path: &str,
        now: TimestampMs,
    ) -> Result<(), MoveError> {
        let _one_at_a_time = self.moves.request_lock.lock();
        if future_name(name, &"0".repeat(32)).len() > MAX_NAME_LEN {
            return Err(MoveError::NameTooLong);
        }

        let matching = self
            .directories()
            .iter()
            .find(|directory| [directory.path(), &directory.absolute_path()].contains(&Path::new(path)));
        let target = matching.ok_or(MoveError::NoSuchDirectory)?;
        if target.is_offline() {
            return Err(MoveError::Storage("log directory is offline".into()));
        }
        if target.is_cordoned() {
            return Err(MoveError::Cordoned);
        }

        let Some(partition) = self.get(name) else {
            return Err(self.record_preferred_dir(image, name, target));
        };
        if ottla_backup::state::is_downloading(image, &name.topic) && !partition.is_stored_in(target) {
            return Err(MoveError::Storage("the topic is being restored; move it after its download".into()));
        }
        if partition.directory().is_offline() {
            return Err(MoveError::Storage("the partition is offline".into()));
        }

        match self.moves.get(name) {
            Some(moving) if Arc::ptr_eq(&moving.target, target) => return Ok(()),
            Some(_) => self.cancel_move(name).iter().for_each(|directory| directory.sync_entries()),
            None => {}
        }

        if Arc::ptr_eq(&partition.directory(), target) {
            return Ok(());
        }
        self.begin_move(image, &partition, target, now)
    }

    /// Records the preferred directory of a partition that is not hosted here. Returns the client's error.
    fn record_preferred_dir(
        &self,
        image: &MetadataImage,
        name: &TopicPartition,
        target: &Arc<LogDirectory>,
    ) -> MoveError {
        let state = image.partition(&name.topic, name.partition);
        let is_replica = state.is_some_and(|state| state.replicas.contains(&self.config.node_id));
        if is_replica && self.directories().iter().any(|directory| directory.is_offline()) {
            return MoveError::Storage("the partition is offline".into());
        }

        let mut preferred = self.moves.preferred.lock();
        if preferred.len() < MAX_PREFERRED_DIRS || preferred.contains_key(name) {
            preferred.insert(name.clone(), Arc::clone(target));
        }

        if state.is_some() { MoveError::NotHosted } else { MoveError::UnknownPartition }
    }

    fn begin_move(
        &self,
        image: &MetadataImage,
        partition: &Arc<Partition>,
        target: &Arc<LogDirectory>,
        now: TimestampMs,
    ) -> Result<(), MoveError> {
        let name = partition.name();
        if !self.remove_stale_checkpoints(target, name) {
            return Err(MoveError::Storage("failed to write checkpoint files".into()));
        }

        let config = partition.read_log(|log| log.config().clone()).ok_or(MoveError::NotHosted)?;
        let options =
            LogOpenOptions { log_start_offset: partition.log_start_offset(), ..LogOpenOptions::default() };
        let path = target.path().join(future_name(name, &partition_dir::unique_suffix()));
        let copy = partition_dir::open_at(target, path, partition.topic_id(), config, options, now);
        let copy = copy.map_err(|error| {
            target.handle_log_error(name, &error);
            MoveError::Storage(error.to_string())
        })?;
        info!(partition = %name, from = %partition.directory().path().display(), to = %target.path().display(), "started moving partition to another log directory");

        let is_confirmed = is_assigned_to(image, self.config.node_id, partition, target);
        target.increment_partition_count();
        partition.pause_cleaning(true);
        let cleaned_up_to = partition.cleaned_up_to();
        let moving = Move::new(Arc::clone(partition), Arc::clone(target), copy, cleaned_up_to, is_confirmed);
        self.moves.all.lock().insert(name.clone(), moving);

        // The partition may have been deleted concurrently.
        if self.get(name).is_none_or(|hosted| !Arc::ptr_eq(&hosted, partition)) {
            self.cancel_move(name);
            return Err(MoveError::NotHosted);
        }

        self.moves.wake();
        Ok(())
    }

    /// Cancels a partition's move and schedules its copy for deletion. Returns the directory that must be
    /// synced to make the copy's rename durable.
    pub(in crate::partition::replica_manager) fn cancel_move(
        &self,
        name: &TopicPartition,
    ) -> Option<Arc<LogDirectory>> {
        let moving = self.moves.all.lock().remove(name)?;
        let copy = moving.take_copy()?;
        info!(partition = %name, to = %moving.target.path().display(), "canceled log directory move");

        moving.target.decrement_partition_count();
        moving.partition.pause_cleaning(false);
        // The target may already have been reported to the controller.
        self.moves.assignments_changed.notify_one();

        if moving.target.is_offline() {
            return None;
        }
        self.schedule_deletion(copy, &moving.target, name).then(|| Arc::clone(&moving.target))
    }

    /// Drops the moves whose target directory has failed, until the next restart.
    pub(in crate::partition::replica_manager) fn cancel_moves_to_offline_dirs(&self) {
        for moving in self.moves.all().iter().filter(|moving| moving.target.is_offline()) {
            drop(self.cancel_move(moving.partition.name()));
            self.moves.counts.record_failed();
        }
        self.moves.assignments_changed.notify_one();
    }

    /// The future replicas of all running moves.
    pub fn future_replicas(&self) -> Vec<FutureReplica> {
        let describe = |moving: &Arc<Move>| FutureReplica {
            partition: Arc::clone(&moving.partition),
            directory: Arc::clone(&moving.target),
            size: moving.metrics.size.load(Ordering::Acquire),
            end: Offset(moving.metrics.end.load(Ordering::Acquire)),
        };
        self.moves.all().iter().map(describe).collect()
    }

    /// Waits until directory assignments may need reporting to the controller without a metadata change.
    pub async fn assignments_changed(&self) {
        self.moves.assignments_changed.notified().await;
    }
}

fn future_name(name: &TopicPartition, unique: &str) -> String {
    format!("{name}.{unique}{FUTURE}")
}
