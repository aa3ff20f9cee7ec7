//! Limits the threads that write clients' requests to one log directory. Further requests wait without a
//! thread, so a stalled disk holds only a few threads, however many clients wait for it.

use std::pin::pin;

use tokio::sync::{Semaphore, SemaphorePermit};

use super::{DiskState, LogDirectory, STALL_TICK};
use crate::blocking;

#[derive(Debug)]
pub(super) struct WriteQueue {
    ordinary: Semaphore,
    /// Large requests keep a core busy with copies and checksums, so they get a quarter of the cores.
    large: Semaphore,
}

impl Default for WriteQueue {
    fn default() -> Self {
        let cores = blocking::cores();
        Self { ordinary: Semaphore::new(cores.clamp(4, 16)), large: Semaphore::new(cores.div_ceil(4).min(4)) }
    }
}

impl LogDirectory {
    /// Waits for the right to write. Returns `None` if the disk is unresponsive, or if it blocks and
    /// `gives_up` returns true.
    pub async fn write_permit(
        &self,
        is_large: bool,
        gives_up: impl Fn() -> bool,
    ) -> Option<SemaphorePermit<'_>> {
        let permits = if is_large { &self.write_queue.large } else { &self.write_queue.ordinary };
        let mut queued = pin!(permits.acquire());
        loop {
            match self.stalls.state() {
                DiskState::Unresponsive => return None,
                DiskState::Stalled if gives_up() => return None,
                // Not even with a free permit: a request cannot be answered once its write has blocked.
                DiskState::Stalled => {
                    queued.set(permits.acquire());
                    tokio::time::sleep(STALL_TICK).await;
                }
                DiskState::Healthy | DiskState::Slow => {
                    if let Ok(permit) = permits.try_acquire() {
                        return Some(permit);
                    }
                    if self.stalls.has_blocked_append() && gives_up() {
                        return None;
                    }
                    if let Ok(permit) = tokio::time::timeout(STALL_TICK, queued.as_mut()).await {
                        return permit.ok();
                    }
                }
            }
        }
    }
}
