//! Makes glibc's allocator return freed memory to the kernel.
//!
//! By default, glibc has eight arenas per core of the host. Each keeps its gaps, and up to 64 MiB at its end.
//! A broker would grow with every burst and backlog, regardless of its memory limit.

mod glibc;

use std::time::{Duration, Instant};
use std::{io, thread};

use glibc::MallocParameter;

/// Above the buffers of ordinary requests, and below tiering's chunks and the parts of uploads.
const MMAP_THRESHOLD_BYTES: usize = 3 << 20;
/// The periodic trim skips the ends of all arenas but the first, so only this threshold limits them.
const TRIM_THRESHOLD_BYTES: usize = 6 << 20;
/// Keeps the arenas' free ends below a tenth of the memory.
const MEMORY_BYTES_PER_ARENA: u64 = 64 << 20;
const MIN_ARENAS: usize = 4;
const TRIM_INTERVAL: Duration = Duration::from_secs(10);
const MAX_TRIM_INTERVAL: Duration = Duration::from_secs(60);

/// Tunes the allocator, and starts a thread that trims it. Call it before any other thread starts, because
/// glibc fixes the number of arenas when they first allocate.
///
/// # Errors
/// The thread cannot be started.
pub fn limit_retained_memory(workers: usize, memory_bytes: Option<u64>) -> io::Result<()> {
    MallocParameter::ArenaMax.set_default(arena_count(workers, memory_bytes));
    MallocParameter::MmapThreshold.set_default(MMAP_THRESHOLD_BYTES);
    MallocParameter::TrimThreshold.set_default(TRIM_THRESHOLD_BYTES);

    thread::Builder::new().name("malloc-trim".to_owned()).spawn(trim_periodically)?;
    Ok(())
}

/// Two per worker, because the blocking threads share them, or fewer if memory is short.
fn arena_count(workers: usize, memory_bytes: Option<u64>) -> usize {
    let affordable = memory_bytes.and_then(|bytes| usize::try_from(bytes / MEMORY_BYTES_PER_ARENA).ok());
    workers.saturating_mul(2).min(affordable.unwrap_or(usize::MAX)).max(MIN_ARENAS)
}

fn trim_periodically() {
    let mut pause = TRIM_INTERVAL;
    loop {
        thread::sleep(pause);

        let start = Instant::now();
        glibc::trim();
        pause = pause_after_trim(start.elapsed());
    }
}

/// A trim locks each arena while it visits all its gaps, even released ones. In a large heap, that should
/// take at most 0.5 % of the time, so that it stays out of the p99 latency.
fn pause_after_trim(duration: Duration) -> Duration {
    duration.saturating_mul(200).clamp(TRIM_INTERVAL, MAX_TRIM_INTERVAL)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slow_trims_run_less_often() {
        let pause_seconds = |millis| pause_after_trim(Duration::from_millis(millis)).as_secs();
        assert_eq!([1, 50, 150, 5000].map(pause_seconds), [10, 10, 30, 60]);
    }

    #[test]
    fn a_small_container_on_a_large_host_gets_few_arenas() {
        assert_eq!(arena_count(64, Some(512 << 20)), 8);
        assert_eq!(arena_count(64, Some(1 << 20)), 4);
        assert_eq!(arena_count(64, Some(64 << 30)), 128);
        assert_eq!(arena_count(1, Some(64 << 30)), 4);
        assert_eq!(arena_count(8, None), 16);
    }
}
