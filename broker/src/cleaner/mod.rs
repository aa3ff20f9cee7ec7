//! The log cleaner: threads that repeatedly compact the dirtiest log, within memory and I/O limits.
//!
//! Each disk has `log.cleaner.threads` threads, so that no thread waits for another disk. The limits are
//! shared across disks: see `memory`.
//!
//! A corrupt log is marked uncleanable and skipped. The compaction algorithm is in [`ottla_log::cleaner`].

mod memory;
mod metrics;
mod run;
#[cfg(test)]
mod tests;
mod throttler;

use std::collections::HashSet;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use ottla_common::clock;
use ottla_log::cleaner::{CleanerBuffers, TokenBucket};
use parking_lot::{Condvar, Mutex};
use tracing::{info, warn};

use crate::config::{Cleaner as Settings, Config};
use crate::memory::MemoryPlan;
use crate::partition::{ReplicaManager, TopicPartition};
use crate::storage::FileSystem;

use metrics::LastRun;
pub use metrics::{CleanerMetric, Uncleanable};

/// The state shared by all cleaner threads.
#[derive(Debug)]
pub struct LogCleaner {
    partitions: Arc<ReplicaManager>,
    settings: Mutex<Settings>,
    /// Wakes threads that are backing off or throttled.
    changed: Condvar,
    in_progress: Mutex<HashSet<TopicPartition>>,
    bucket: Mutex<TokenBucket>,
    stopping: AtomicBool,
    threads: Mutex<Vec<JoinHandle<()>>>,
    last_runs: Mutex<Vec<LastRun>>,
    /// Threads beyond a lowered `log.cleaner.threads`, which may still be blocked on their disk.
    exiting_threads: Mutex<Vec<JoinHandle<()>>>,
    /// Thread `index` serves disk `index % disks.len()`.
    disks: Vec<Disk>,
    memory: memory::DedupeBufferBudget,
}

/// A file system with log directories.
#[derive(Debug)]
struct Disk {
    file_system: Arc<FileSystem>,
    /// Held while a thread chooses a log, which can wait for the disk.
    selection_lock: Mutex<()>,
    last_scan: Mutex<metrics::LastScan>,
}

impl LogCleaner {
    /// The settings of `config`. The offset maps get the plan's share, unless their size is configured.
    pub fn settings(config: &Config, plan: &MemoryPlan) -> Settings {
        let mut settings = config.cleaner.clone();
        if !config.settings.is_set("log.cleaner.dedupe.buffer.size") {
            settings.dedupe_bytes = plan.cleaner_map_bytes;
        }
        settings
    }

    /// Creates a cleaner without starting its threads.
    pub fn new(partitions: Arc<ReplicaManager>, settings: Settings) -> Arc<Self> {
        let now = clock::monotonic();
        let mut disks: Vec<Disk> = Vec::new();
        for file_system in partitions.directories().iter().map(|dir| Arc::clone(dir.file_system())) {
            if !disks.iter().any(|disk| Arc::ptr_eq(&disk.file_system, &file_system)) {
                let last_scan = Mutex::new(metrics::LastScan::new(now));
                disks.push(Disk { file_system, selection_lock: Mutex::default(), last_scan });
            }
        }

        Arc::new(Self {
            partitions,
            bucket: Mutex::new(TokenBucket::new(settings.max_bytes_per_second, now.0)),
            settings: Mutex::new(settings),
            changed: Condvar::new(),
            in_progress: Mutex::default(),
            stopping: AtomicBool::new(false),
            threads: Mutex::default(),
            last_runs: Mutex::default(),
            exiting_threads: Mutex::default(),
            disks,
            memory: memory::DedupeBufferBudget::default(),
        })
    }

    /// Starts its threads, unless `log.cleaner.enable` is false.
    ///
    /// # Errors
    /// Spawning a thread failed.
    pub fn start(self: &Arc<Self>) -> io::Result<()> {
        let settings = self.settings.lock().clone();
        if !settings.enable || self.stopping.load(Ordering::Acquire) {
            return Ok(());
        }

        let mut threads = self.threads.lock();
        for index in threads.len()..self.total_threads(&settings) {
            let cleaner = Arc::clone(self);
            let builder = std::thread::Builder::new().name(format!("log-cleaner-{index}"));
            threads.push(builder.spawn(move || cleaner.run_thread(index))?);
        }
        Ok(())
    }

    /// Applies new settings. A run in progress keeps its buffers but uses the new rate limit.
    pub fn configure(self: &Arc<Self>, settings: Settings) {
        if *self.settings.lock() == settings {
            return;
        }

        info!(?settings, "log cleaner reconfigured");
        if self.bucket.lock().rate().total_cmp(&settings.max_bytes_per_second).is_ne() {
            *self.bucket.lock() = TokenBucket::new(settings.max_bytes_per_second, clock::monotonic_ms());
        }

        let thread_count = self.total_threads(&settings);
        *self.settings.lock() = settings;
        self.changed.notify_all();

        let surplus: Vec<_> = {
            let mut threads = self.threads.lock();
            let from = thread_count.min(threads.len());
            threads.drain(from..).collect()
        };
        self.remove_threads(surplus);

        if let Err(error) = self.start() {
            warn!(%error, "failed to start a log cleaner thread; \
                 compaction runs with fewer threads than log.cleaner.threads");
        }
    }

    /// Stops all threads and aborts the runs in progress. Blocks until the threads exit, so it must not run
    /// on an async task.
    pub fn stop(&self) {
        self.stopping.store(true, Ordering::Release);
        // Take the lock, so that no thread is between checking the flag and waiting on the condvar.
        drop(self.settings.lock());
        self.changed.notify_all();

        let threads = std::mem::take(&mut *self.threads.lock());
        let retired = std::mem::take(&mut *self.exiting_threads.lock());
        join(threads);
        join(retired);
    }

    /// Joins only the threads that have exited, because blocking here would delay metadata updates.
    fn remove_threads(&self, surplus: Vec<JoinHandle<()>>) {
        let mut retired = self.exiting_threads.lock();
        retired.extend(surplus);
        join(retired.extract_if(.., |thread| thread.is_finished()).collect());
    }

    /// Whether the calling thread must end even if its index is in use again.
    fn is_thread_removed(&self) -> bool {
        self.exiting_threads.lock().iter().any(|handle| handle.thread().id() == std::thread::current().id())
    }

    fn disk_count(&self) -> usize {
        self.disks.len().max(1)
    }

    fn total_threads(&self, settings: &Settings) -> usize {
        settings.threads.saturating_mul(self.disk_count())
    }

    /// The number of live threads.
    pub fn thread_count(&self) -> usize {
        self.threads.lock().iter().filter(|thread| !thread.is_finished()).count()
    }

    /// The buffer sizes and the backoff for a thread. The dedupe buffer is shared with one thread of each
    /// other disk. `None` if the thread must exit.
    fn thread_settings(&self, index: usize) -> Option<(CleanerBuffers, Duration)> {
        let settings = self.settings.lock();
        if self.stopping.load(Ordering::Acquire) || index >= self.total_threads(&settings) {
            return None;
        }

        let buffers = CleanerBuffers {
            dedupe_bytes: settings.dedupe_bytes / settings.threads,
            load_factor: settings.load_factor,
            io_bytes: settings.io_bytes / settings.threads / 2,
        };
        Some((buffers, settings.backoff))
    }

    fn should_exit(&self, index: usize) -> bool {
        self.thread_settings(index).is_none()
    }

    /// Sleeps for `time`, waking early if the settings change or the cleaner stops.
    fn sleep(&self, index: usize, time: Duration) {
        let mut settings = self.settings.lock();
        if !self.stopping.load(Ordering::Acquire) && index < self.total_threads(&settings) {
            let _ = self.changed.wait_for(&mut settings, time);
        }
    }
}

fn join(threads: Vec<JoinHandle<()>>) {
    for thread in threads {
        if thread.join().is_err() {
            warn!(
                "internal error: a log cleaner thread panicked, so compaction may have fallen behind. Please \
                 report this bug"
            );
        }
    }
}
