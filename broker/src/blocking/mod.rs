//! Runs disk I/O and CPU-heavy work on the blocking pool, which keeps the connection threads free. Each kind
//! of work has its own concurrency limit, so that it cannot starve the others.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::sync::{Arc, LazyLock};
use std::thread::available_parallelism;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::sync::Semaphore;

use self::write_slots::WriteSlots;

mod write_slots;

/// Reads of records that may not be in the page cache.
static DISK_READS: DevicePermits = DevicePermits::new(8);
/// Reads for followers. Producers wait for followers, so these do not queue behind consumers' reads.
static FOLLOWER_READS: DevicePermits = DevicePermits::new(8);
/// Reads from a file system that cannot report whether a range is cached. Most are cache hits. Includes
/// follower reads.
static UNPROBED_READS: DevicePermits = DevicePermits::new(64);
/// The worker threads that are in [`short_write`].
static WRITING_WORKERS: WriteSlots = WriteSlots::new(Duration::from_millis(50));
/// Large produce requests that are being sorted by partition. They get a quarter of the cores.
static LARGE_REQUESTS: LazyLock<Semaphore> = LazyLock::new(|| Semaphore::new(cores().div_ceil(4)));
/// Replays of coordinators' partitions. A node that starts may lead all of them at once.
static REPLAYS: Semaphore = Semaphore::const_new(8);
/// Assignors and regular expressions of groups. They get half of the cores.
static GROUP_WORK: LazyLock<Semaphore> = LazyLock::new(|| Semaphore::new(cores().div_ceil(2)));
/// Decoding of the metrics that clients push.
static PUSHED_METRICS: Semaphore = Semaphore::const_new(1);
/// Reads and writes of the temporary files of slow requests.
static SPOOL_IO: Semaphore = Semaphore::const_new(2);

/// A separate limit for each device, so that reads from a stalled disk delay no other disk.
struct DevicePermits {
    limit: usize,
    devices: Mutex<BTreeMap<u64, Arc<Semaphore>>>,
}

impl DevicePermits {
    const fn new(limit: usize) -> Self {
        Self { limit, devices: Mutex::new(BTreeMap::new()) }
    }

    fn for_device(&self, device: u64) -> Arc<Semaphore> {
        Arc::clone(self.devices.lock().entry(device).or_insert_with(|| Arc::new(Semaphore::new(self.limit))))
    }
}

/// The number of cores that the process may use, within its container's CPU limit.
pub fn cores() -> usize {
    static CORES: LazyLock<usize> = LazyLock::new(|| available_parallelism().map_or(1, usize::from));
    *CORES
}

/// Runs `work` on this thread. If it is a worker thread, another thread takes over its other tasks first.
pub fn in_place<R>(work: impl FnOnce() -> R) -> R {
    if multi_thread_runtime().is_some() { tokio::task::block_in_place(work) } else { work() }
}

/// Lets other workers run the task that this worker woke last, in case the caller is about to block.
///
/// Tokio keeps that task in the worker's LIFO slot, from which no other worker can steal. A new task takes
/// the slot and moves it to the run queue.
pub fn release_woken_task() {
    if let Some(runtime) = multi_thread_runtime() {
        runtime.spawn(async {});
    }
}

fn multi_thread_runtime() -> Option<Handle> {
    Handle::try_current().ok().filter(|runtime| runtime.runtime_flavor() == RuntimeFlavor::MultiThread)
}

/// Runs a write to the page cache, which takes microseconds unless the disk stalls. Up to half of the worker
/// threads skip the cost of [`in_place`], so the other half keeps serving during a stall.
pub fn short_write<R>(write: impl FnOnce() -> R) -> R {
    let limit = Handle::try_current().map_or(0, |runtime| runtime.metrics().num_workers() / 2);
    match WRITING_WORKERS.enter(limit) {
        Some(_slot) => write(),
        None => in_place(write),
    }
}

/// Runs a read that may have to wait for the disk `device`.
///
/// # Errors
/// The read failed, or the node is stopping.
pub async fn disk_read<R: Send + 'static>(
    device: u64,
    read: impl FnOnce() -> io::Result<R> + Send + 'static,
) -> io::Result<R> {
    run(&DISK_READS.for_device(device), read).await?
}

/// Runs a read for a follower. It does not wait for consumers' reads.
///
/// # Errors
/// As [`disk_read`].
pub async fn follower_read<R: Send + 'static>(
    device: u64,
    read: impl FnOnce() -> io::Result<R> + Send + 'static,
) -> io::Result<R> {
    run(&FOLLOWER_READS.for_device(device), read).await?
}

/// Runs a read that is probably cached. It does not wait for the reads that are known to need the disk.
///
/// # Errors
/// As [`disk_read`].
pub async fn unprobed_read<R: Send + 'static>(
    device: u64,
    read: impl FnOnce() -> io::Result<R> + Send + 'static,
) -> io::Result<R> {
    run(&UNPROBED_READS.for_device(device), read).await?
}

/// Runs work on a large request that needs no disk.
///
/// # Errors
/// The node is stopping.
pub async fn large_request<R: Send + 'static>(work: impl FnOnce() -> R + Send + 'static) -> io::Result<R> {
    run(&LARGE_REQUESTS, work).await
}

/// Runs the replay of a coordinator's partition.
///
/// # Errors
/// The node is stopping, or the closure panicked.
pub async fn replay<R: Send + 'static>(replay: impl FnOnce() -> R + Send + 'static) -> io::Result<R> {
    run(&REPLAYS, replay).await
}

/// Runs an assignor, or compiles or matches regular expressions.
///
/// # Errors
/// The node is stopping, or the closure panicked.
pub async fn group_work<R: Send + 'static>(work: impl FnOnce() -> R + Send + 'static) -> io::Result<R> {
    run(&GROUP_WORK, work).await
}

/// Runs the decompression and decoding of a client's metrics push.
///
/// # Errors
/// The node is stopping, or the closure panicked.
pub async fn pushed_metrics<R: Send + 'static>(read: impl FnOnce() -> R + Send + 'static) -> io::Result<R> {
    run(&PUSHED_METRICS, read).await
}

/// Reads or writes the temporary file of a slow request.
///
/// # Errors
/// As [`disk_read`].
pub async fn spool_io<R: Send + 'static>(
    work: impl FnOnce() -> io::Result<R> + Send + 'static,
) -> io::Result<R> {
    run(&SPOOL_IO, work).await?
}

async fn run<R: Send + 'static>(
    permits: &Semaphore,
    work: impl FnOnce() -> R + Send + 'static,
) -> io::Result<R> {
    let _permit = permits.acquire().await.map_err(io::Error::other)?;
    run_with_caller_permit(work).await
}

/// Runs work for which the caller holds a permit.
///
/// # Errors
/// The node is stopping, or the closure panicked.
pub async fn run_with_caller_permit<R: Send + 'static>(
    work: impl FnOnce() -> R + Send + 'static,
) -> io::Result<R> {
    tokio::task::spawn_blocking(work).await.map_err(io::Error::other)
}

/// Runs work that keeps `permit` until it ends, even if the caller stops waiting for it.
///
/// # Errors
/// The node is stopping, or the closure panicked.
pub async fn run_holding_permit<R: Send + 'static>(
    permit: impl Send + 'static,
    work: impl FnOnce() -> R + Send + 'static,
) -> io::Result<R> {
    run_with_caller_permit(move || {
        let _permit = permit;
        work()
    })
    .await
}

/// Reads the bytes `from..to`, which brings them into the page cache.
///
/// # Errors
/// The file cannot be read. Reaching its end is not an error.
pub fn warm_page_cache(file: &File, from: u64, to: u64) -> io::Result<()> {
    let mut buffer = vec![0; 64 * 1024];
    let mut position = from;
    while position < to {
        match file.read_at(&mut buffer, position)? {
            0 => break,
            read => position += read as u64,
        }
    }
    Ok(())
}
