//! A partition's log, the view of it that readers use, and its log directory.
//!
//! Writers and maintenance lock the log, and may hold that lock while they wait for the disk. Readers take
//! the published view, whose lock is never held during I/O. The directory changes only under the log's lock.

use std::sync::Arc;
use std::time::Duration;

use arc_swap::{ArcSwap, Guard};
use ottla_log::{Log, LogView};
use parking_lot::{MappedRwLockReadGuard, RwLock, RwLockReadGuard, RwLockWriteGuard};

use crate::blocking;
use crate::partition::{LogDirectory, PartitionError};

/// Ordinary appends release the lock within this time. A longer wait continues off the worker thread.
pub(super) const BRIEF_WAIT: Duration = Duration::from_millis(5);

/// The locked log, which is `None` once the partition is closed.
pub(super) type LockedLog<'a> = RwLockWriteGuard<'a, Option<Log>>;

#[derive(Debug)]
pub(super) struct StoredLog {
    log: RwLock<Option<Log>>,
    view: RwLock<Option<Arc<LogView>>>,
    directory: ArcSwap<LogDirectory>,
}

impl StoredLog {
    pub(super) fn new(log: Log, directory: Arc<LogDirectory>) -> Self {
        Self {
            view: RwLock::new(Some(Arc::new(log.view()))),
            log: RwLock::new(Some(log)),
            directory: ArcSwap::new(directory),
        }
    }

    pub(super) fn directory(&self) -> Guard<Arc<LogDirectory>> {
        self.directory.load()
    }

    pub(super) fn is_offline(&self) -> bool {
        self.directory.load().is_offline()
    }

    /// # Errors
    /// The directory is offline.
    pub(super) fn check_online(&self) -> Result<(), PartitionError> {
        if self.is_offline() {
            return Err(PartitionError::Storage("log directory is offline".into()));
        }
        Ok(())
    }

    /// The published view.
    ///
    /// # Errors
    /// The directory is offline, or the partition is closed.
    pub(super) fn view(&self) -> Result<Arc<LogView>, PartitionError> {
        self.check_online()?;
        self.view.read().clone().ok_or(PartitionError::NotLeader)
    }

    /// Runs `inspect`, which must not do I/O, with the view locked. `None` once the partition is closed.
    pub(super) fn inspect<R>(&self, inspect: impl FnOnce(&LogView) -> R) -> Option<R> {
        self.view.read().as_deref().map(inspect)
    }

    /// Publishes the state of `log`. Readers see it together with the changes of `update`, which must neither
    /// do I/O nor take the view.
    pub(super) fn publish(&self, log: &Log, update: impl FnOnce()) {
        let view = Arc::new(log.view());

        let mut published = self.view.write();
        let previous = published.replace(view);
        update();

        // The previous view may be the last to hold a file open.
        drop(published);
        drop(previous);
    }

    /// Locks the log for reading.
    ///
    /// # Errors
    /// The directory is offline, or the partition is closed.
    pub(super) fn read(&self) -> Result<MappedRwLockReadGuard<'_, Log>, PartitionError> {
        let log = self.lock_shared();
        self.check_online()?;
        RwLockReadGuard::try_map(log, Option::as_ref).map_err(|_| PartitionError::NotLeader)
    }

    /// Runs `read` under the log's read lock. Returns `None` once the partition is closed.
    pub(super) fn read_with<R>(&self, read: impl FnOnce(&Log) -> R) -> Option<R> {
        self.lock_shared().as_ref().map(read)
    }

    fn lock_shared(&self) -> RwLockReadGuard<'_, Option<Log>> {
        self.log.try_read_for(BRIEF_WAIT).unwrap_or_else(|| blocking::in_place(|| self.log.read()))
    }

    /// Locks the log for writing, whatever the state of its directory.
    pub(super) fn write(&self) -> LockedLog<'_> {
        self.write_within(BRIEF_WAIT).unwrap_or_else(|| blocking::in_place(|| self.log.write()))
    }

    /// As [`Self::write`], but blocks this thread for at most `wait`.
    pub(super) fn write_within(&self, wait: Duration) -> Option<LockedLog<'_>> {
        self.log.try_write_for(wait)
    }

    pub(super) fn is_locked(&self) -> bool {
        self.log.is_locked()
    }

    /// Replaces the locked `log` with `copy`, which is stored in `target`. Returns the original.
    pub(super) fn replace(&self, log: &mut Log, copy: Log, target: &Arc<LogDirectory>) -> Log {
        let original = std::mem::replace(log, copy);
        self.directory.store(Arc::clone(target));
        original
    }

    /// Detaches the log and clears the published view.
    pub(super) fn close(&self) -> Option<Log> {
        let log = self.write().take();
        self.view.write().take();
        log
    }
}
