//! Limits the threads that write clients' requests to one log directory. Further requests wait without a
//! thread, so a blocked disk holds a bounded number of threads, however many clients wait for it.

use std::pin::pin;
use std::sync::Arc;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::{LogDirectory, STALL_TICK};
use crate::blocking;

/// Slow writes mostly wait for syncs, which a disk can merge.
const SLOW_WRITES: usize = 64;

/// Each kind of write has its own queue, so that ordinary appends never wait behind the others.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WriteKind {
    /// Takes microseconds, and runs on the worker thread.
    Ordinary,
    /// Keeps a core busy with decompression.
    Compressed,
    /// Keeps a core busy with copies and checksums.
    Large,
    /// Waits for the disk, as a roll does.
    Slow,
    /// The same on a follower.
    SlowReplication,
}

#[derive(Debug)]
pub(super) struct WriteQueue {
    ordinary: Arc<Semaphore>,
    compressed: Arc<Semaphore>,
    large: Arc<Semaphore>,
    slow: Arc<Semaphore>,
    slow_replication: Arc<Semaphore>,
}

impl Default for WriteQueue {
    fn default() -> Self {
        let cores = blocking::cores();
        Self {
            ordinary: Arc::new(Semaphore::new(cores.clamp(4, 16))),
            compressed: Arc::new(Semaphore::new(cores.clamp(2, 16))),
            large: Arc::new(Semaphore::new(cores.div_ceil(4).min(4))),
            slow: Arc::new(Semaphore::new(SLOW_WRITES)),
            slow_replication: Arc::new(Semaphore::new(SLOW_WRITES)),
        }
    }
}

impl LogDirectory {
    /// Waits for a write permit. Returns `None` if `should_abort` returns true during the wait.
    pub async fn write_permit(
        &self,
        kind: WriteKind,
        should_abort: impl Fn() -> bool,
    ) -> Option<OwnedSemaphorePermit> {
        // Abort before writing, because no response can be sent while the write is blocked.
        if self.is_paused() && should_abort() {
            return None;
        }

        let permits = match kind {
            WriteKind::Ordinary => &self.write_queue.ordinary,
            WriteKind::Compressed => &self.write_queue.compressed,
            WriteKind::Large => &self.write_queue.large,
            WriteKind::Slow => &self.write_queue.slow,
            WriteKind::SlowReplication => &self.write_queue.slow_replication,
        };
        acquire_unless(permits, should_abort).await
    }
}

/// Waits for a permit, and polls `should_abort` without losing its place in the queue.
pub(in crate::partition) async fn acquire_unless(
    permits: &Arc<Semaphore>,
    should_abort: impl Fn() -> bool,
) -> Option<OwnedSemaphorePermit> {
    if let Ok(permit) = Arc::clone(permits).try_acquire_owned() {
        return Some(permit);
    }

    let mut queued = pin!(Arc::clone(permits).acquire_owned());
    while !should_abort() {
        if let Ok(permit) = tokio::time::timeout(STALL_TICK, queued.as_mut()).await {
            return permit.ok();
        }
    }
    None
}
