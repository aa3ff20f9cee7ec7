//! Control over the page cache: evicting a log, and bounding what a group of processes may cache.

use std::path::Path;
use std::sync::Arc;
use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::thread::JoinHandle;
use std::time::Duration;

use anyhow::Context as _;
use parking_lot::Mutex;
use rustix::fs::{Advice, fadvise};

use crate::cgroup::NodeLimits;

/// The processes must allocate less than their page cache in this time, or the kernel kills one.
const ADJUST_INTERVAL: Duration = Duration::from_millis(50);

/// A cgroup whose memory limit is a fixed page cache plus the peak of the processes' anonymous memory. A JVM
/// and a native broker thus get the same cache. The processes must have exited before it is dropped.
pub(crate) struct PageCacheLimit {
    cgroup: Arc<Mutex<NodeLimits>>,
    stop: Sender<()>,
    thread: Option<JoinHandle<anyhow::Result<()>>>,
}

impl PageCacheLimit {
    /// `id` tells apart the cgroups of this process.
    pub fn create(id: u16, cache_bytes: u64) -> anyhow::Result<Self> {
        let mut cgroup = NodeLimits::new(id);
        cgroup.limit_memory(cache_bytes)?;
        let cgroup = Arc::new(Mutex::new(cgroup));

        let (stop, stopped) = mpsc::channel();
        let shared = Arc::clone(&cgroup);
        let thread = std::thread::spawn(move || {
            let mut peak_anonymous = 0;
            while stopped.recv_timeout(ADJUST_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                let mut cgroup = shared.lock();
                let anonymous = cgroup.memory_usage()?.anonymous;
                // The limit only rises, because cgroup v1 can refuse to lower it.
                if anonymous > peak_anonymous {
                    peak_anonymous = anonymous;
                    cgroup.limit_memory(anonymous + cache_bytes)?;
                }
            }
            Ok(())
        });

        Ok(Self { cgroup, stop, thread: Some(thread) })
    }

    /// Memory that a process already has does not count toward the limit.
    pub fn add(&self, pids: &[u32]) -> anyhow::Result<()> {
        let cgroup = self.cgroup.lock();
        pids.iter().try_for_each(|pid| cgroup.add(*pid))
    }

    /// Fails if the limit has stopped following the processes' memory.
    pub fn check(&mut self) -> anyhow::Result<()> {
        match self.thread.take_if(|thread| thread.is_finished()).map(JoinHandle::join) {
            None => Ok(()),
            Some(Ok(result)) => result.context("failed to adjust the page cache limit"),
            Some(Err(_)) => anyhow::bail!("the thread that adjusts the page cache limit panicked"),
        }
    }
}

impl Drop for PageCacheLimit {
    fn drop(&mut self) {
        let _ = self.stop.send(());
        let _ = self.thread.take().map(JoinHandle::join);
    }
}

/// Evicts all partitions of a topic in one log directory.
pub(crate) fn evict_topic(log_dir: &Path, topic: &str) -> anyhow::Result<()> {
    for entry in std::fs::read_dir(log_dir).with_context(|| log_dir.display().to_string())? {
        let entry = entry?;
        if entry.file_name().to_string_lossy().rsplit_once('-').is_some_and(|(name, _)| name == topic) {
            evict_partition(&entry.path())?;
        }
    }
    Ok(())
}

/// Syncs each file first, because the kernel keeps dirty pages.
pub(crate) fn evict_partition(partition_dir: &Path) -> anyhow::Result<()> {
    for entry in std::fs::read_dir(partition_dir).with_context(|| partition_dir.display().to_string())? {
        let file = match std::fs::File::open(entry?.path()) {
            // The broker has renamed a temporary file.
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => continue,
            opened => opened?,
        };
        file.sync_data()?;
        fadvise(&file, 0, None, Advice::DontNeed)?;
    }
    Ok(())
}
