//! Logs of deleted partitions: renamed at once, removed after `file.delete.delay.ms`.

use ottla_common::clock::Millis;
use ottla_log::Log;
use parking_lot::Mutex;
use tracing::{debug, error};

use super::ReplicaManager;
use crate::partition::directory::partition_dir;
use crate::partition::{LogDirectory, TopicPartition};

/// Renamed logs that are still on disk.
#[derive(Debug, Default)]
pub(super) struct DeletedLogs(Mutex<Vec<DeletedLog>>);

#[derive(Debug)]
struct DeletedLog {
    log: Log,
    /// When its files are removed.
    due: Millis,
}

impl ReplicaManager {
    /// Renames a log for later removal, or removes it now if the disk is too full for the longer name.
    /// Returns whether its name is free.
    pub(super) fn schedule_deletion(
        &self,
        mut log: Log,
        directory: &LogDirectory,
        name: &TopicPartition,
    ) -> bool {
        match log.rename_for_delete(&partition_dir::unique_suffix()) {
            Ok(path) => {
                debug!(partition = %name, path = %path.display(), "log deleted");
                self.remove_later(log);
                true
            }
            Err(error) if error.is_no_space() => {
                log.delete().inspect_err(|error| directory.handle_log_error(name, error)).is_ok()
            }
            Err(error) => {
                directory.handle_log_error(name, &error);
                false
            }
        }
    }

    /// Schedules an already renamed log for removal after `file.delete.delay.ms`.
    pub(super) fn remove_later(&self, log: Log) {
        let due = self.context.now().plus(log.config().file_delete_delay_ms);
        self.deleted.0.lock().push(DeletedLog { log, due });
    }

    /// Removes the files of the directory's deleted partitions whose delay is over.
    pub(super) fn remove_deleted(&self, directory: &LogDirectory, now: Millis) {
        let is_due = |deleted: &mut DeletedLog| {
            deleted.due <= now && deleted.log.dir().parent() == Some(directory.path())
        };
        let due: Vec<_> = self.deleted.0.lock().extract_if(.., is_due).collect();

        for DeletedLog { log, .. } in due {
            let path = log.dir().to_owned();
            match log.delete() {
                Ok(()) => debug!(path = %path.display(), "deleted partition removed"),
                Err(error) => {
                    error!(
                        path = %path.display(), %error,
                        "failed to remove the directory of a deleted partition; it still uses disk space. \
                         Check the disk and its permissions"
                    );
                }
            }
        }
    }
}
