//! Runs work that waits for a disk, or keeps a core busy for long, on the blocking pool. The threads that
//! serve connections stay free. Each kind of work has a limit of its own, so that no kind keeps out the
//! others.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::sync::LazyLock;
use std::thread::available_parallelism;

use tokio::sync::Semaphore;

/// Reads of records that may not be in the page cache.
static DISK_READS: Semaphore = Semaphore::const_new(8);
/// Reads for followers. Producers wait for followers, so these do not queue behind consumers' reads.
static FOLLOWERS_READS: Semaphore = Semaphore::const_new(8);
/// Appends of large requests. They copy bytes and compute checksums, so they get a quarter of the cores.
static LARGE_APPENDS: LazyLock<Semaphore> =
    LazyLock::new(|| Semaphore::new(available_parallelism().map_or(1, |cores| cores.get().div_ceil(4))));
/// Replays of coordinators' partitions. A node that starts may lead all of them at once.
static REPLAYS: Semaphore = Semaphore::const_new(8);
/// Assignors and regular expressions of groups. They get half of the cores.
static GROUP_WORK: LazyLock<Semaphore> =
    LazyLock::new(|| Semaphore::new(available_parallelism().map_or(1, |cores| cores.get().div_ceil(2))));
/// Reads of the metrics that clients push.
static PUSHED_METRICS: Semaphore = Semaphore::const_new(1);
/// Reads and writes of the temporary files of slow requests.
static SPOOL_IO: Semaphore = Semaphore::const_new(2);

/// Runs a read that may have to wait for a disk.
///
/// # Errors
/// The read's own, or the node is stopping.
pub async fn disk_read<R: Send + 'static>(
    read: impl FnOnce() -> io::Result<R> + Send + 'static,
) -> io::Result<R> {
    run(&DISK_READS, read).await?
}

/// Runs a read for a follower. It does not wait for consumers' reads.
///
/// # Errors
/// As [`disk_read`].
pub async fn followers_read<R: Send + 'static>(
    read: impl FnOnce() -> io::Result<R> + Send + 'static,
) -> io::Result<R> {
    run(&FOLLOWERS_READS, read).await?
}

/// Runs the append of a large request.
///
/// # Errors
/// The node is stopping.
pub async fn large_append<R: Send + 'static>(append: impl FnOnce() -> R + Send + 'static) -> io::Result<R> {
    run(&LARGE_APPENDS, append).await
}

/// Runs the replay of a coordinator's partition.
///
/// # Errors
/// The node is stopping, or it panicked.
pub async fn replay<R: Send + 'static>(replay: impl FnOnce() -> R + Send + 'static) -> io::Result<R> {
    run(&REPLAYS, replay).await
}

/// Runs an assignor, or compiles or matches regular expressions.
///
/// # Errors
/// The node is stopping, or it panicked.
pub async fn group_work<R: Send + 'static>(work: impl FnOnce() -> R + Send + 'static) -> io::Result<R> {
    run(&GROUP_WORK, work).await
}

/// Decompresses and reads what a client has pushed.
///
/// # Errors
/// The node is stopping, or it panicked.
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
    turns: &Semaphore,
    work: impl FnOnce() -> R + Send + 'static,
) -> io::Result<R> {
    let _turn = turns.acquire().await.map_err(io::Error::other)?;
    tokio::task::spawn_blocking(work).await.map_err(io::Error::other)
}

/// Reads the bytes `from..to`, which brings them into the page cache.
///
/// # Errors
/// The file cannot be read. Reaching its end is no error.
pub fn touch(file: &File, from: u64, to: u64) -> io::Result<()> {
    let mut buffer = vec![0; 64 * 1024];
    let mut at = from;
    while at < to {
        match file.read_at(&mut buffer, at)? {
            0 => break,
            read => at += read as u64,
        }
    }
    Ok(())
}
