//! A partition's log and the directory that it lies in.
//!
//! Both change together, under the log's lock: whoever holds the lock finds the log in that directory.
//!
//! A write holds the lock for as long as its disk stalls. The `try_` methods then give up, and the other
//! reads release their worker thread. Writers must run under `BrokerContext::run_appends` or on the blocking
//! pool.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use arc_swap::{ArcSwap, Guard};
use ottla_log::Log;
use parking_lot::{MappedRwLockReadGuard, RwLock, RwLockReadGuard, RwLockWriteGuard};

use crate::blocking;
use crate::partition::{LogDirectory, PartitionError};

/// The log counts as blocked after this many attempts to lock it, or earlier if its directory has stalled.
const LOCK_POLLS: usize = 40;
/// How long each attempt waits.
const LOCK_POLL: Duration = Duration::from_millis(10);

#[derive(Debug)]
pub(super) struct StoredLog {
    /// `None` once the partition is closed.
    log: RwLock<Option<Log>>,
    directory: ArcSwap<LogDirectory>,
    /// A wait for the lock has timed out, and nobody has taken the lock since.
    is_blocked: AtomicBool,
}

impl StoredLog {
    pub(super) fn new(log: Log, directory: Arc<LogDirectory>) -> Self {
        Self {
            log: RwLock::new(Some(log)),
            directory: ArcSwap::new(directory),
            is_blocked: AtomicBool::new(false),
        }
    }

    pub(super) fn directory(&self) -> Guard<Arc<LogDirectory>> {
        self.directory.load()
    }

    pub(super) fn is_offline(&self) -> bool {
        self.directory.load().is_offline()
    }

    /// # Errors
    /// The directory was fenced.
    pub(super) fn check_online(&self) -> Result<(), PartitionError> {
        if self.is_offline() {
            return Err(PartitionError::Storage("log directory is offline".into()));
        }
        Ok(())
    }

    /// Locks the log for reading.
    ///
    /// # Errors
    /// The directory was fenced, or the partition is closed.
    pub(super) fn read(&self) -> Result<MappedRwLockReadGuard<'_, Log>, PartitionError> {
        self.usable(self.lock_shared())
    }

    /// As [`Self::read`], but fails if the log is blocked.
    pub(super) fn try_read(&self) -> Result<MappedRwLockReadGuard<'_, Log>, PartitionError> {
        self.usable(self.try_lock_shared().ok_or(PartitionError::Stalled)?)
    }

    /// Whether a wait for the lock has timed out, and it is still held for writing.
    pub(super) fn is_blocked(&self) -> bool {
        self.is_blocked.load(Ordering::Relaxed) && self.is_being_written()
    }

    pub(super) fn is_being_written(&self) -> bool {
        self.log.is_locked_exclusive()
    }

    fn lock_shared(&self) -> RwLockReadGuard<'_, Option<Log>> {
        self.try_lock_shared().unwrap_or_else(|| blocking::in_place(|| self.log.read()))
    }

    fn try_lock_shared(&self) -> Option<RwLockReadGuard<'_, Option<Log>>> {
        self.unless_blocked(self.log.try_read(), || self.log.try_read_for(LOCK_POLL))
    }

    fn unless_blocked<G>(&self, guard: Option<G>, poll: impl Fn() -> Option<G>) -> Option<G> {
        let is_blocked = || self.is_blocked.load(Ordering::Relaxed);
        if guard.is_none() && is_blocked() {
            return None;
        }
        let polls = || (1..LOCK_POLLS).take_while(|_| !is_blocked() && !self.directory().is_stalled());
        let guard = guard.or_else(&poll).or_else(|| blocking::bounded_wait(|| polls().find_map(|_| poll())));
        self.is_blocked.store(guard.is_none(), Ordering::Relaxed);
        guard
    }

    fn usable<'a>(
        &self,
        log: RwLockReadGuard<'a, Option<Log>>,
    ) -> Result<MappedRwLockReadGuard<'a, Log>, PartitionError> {
        self.check_online()?;
        RwLockReadGuard::try_map(log, Option::as_ref).map_err(|_| PartitionError::NotLeader)
    }

    /// Runs `look` with the log locked for reading; `None` once the partition is closed.
    pub(super) fn look<R>(&self, look: impl FnOnce(&Log) -> R) -> Option<R> {
        self.lock_shared().as_ref().map(look)
    }

    /// As [`Self::look`], unless the log is blocked. `look` gets `None` once the partition is closed.
    pub(super) fn try_look<R>(&self, look: impl FnOnce(Option<&Log>) -> R) -> Option<R> {
        self.try_lock_shared().map(|log| look(log.as_ref()))
    }

    /// Locks the log for writing, whatever the state of its directory.
    pub(super) fn write(&self) -> RwLockWriteGuard<'_, Option<Log>> {
        let log = self.log.write();
        self.is_blocked.store(false, Ordering::Relaxed);
        log
    }

    /// As [`Self::write`], unless the log is blocked.
    pub(super) fn try_write(&self) -> Option<RwLockWriteGuard<'_, Option<Log>>> {
        self.unless_blocked(self.log.try_write(), || self.log.try_write_for(LOCK_POLL))
    }

    /// Puts `copy`, which lies in `target`, in the place of `log`, whose lock is held. Returns the original.
    pub(super) fn replace(&self, log: &mut Log, copy: Log, target: &Arc<LogDirectory>) -> Log {
        let original = std::mem::replace(log, copy);
        self.directory.store(Arc::clone(target));
        original
    }
}
