//! The CPU time and memory that processes use, read from /proc.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use anyhow::Context as _;

const SAMPLE_INTERVAL: Duration = Duration::from_millis(100);
/// The positions of user, nice, system, irq, softirq and steal in `/proc/stat`.
const BUSY_FIELDS: [usize; 6] = [0, 1, 2, 5, 6, 7];
/// The positions of idle and iowait.
const IDLE_FIELDS: [usize; 2] = [3, 4];

/// The total user and system CPU-seconds of a process, including all its threads.
///
/// # Errors
///
/// Fails if the process does not exist.
pub fn cpu_seconds(pid: u32) -> anyhow::Result<f64> {
    let stat =
        std::fs::read_to_string(format!("/proc/{pid}/stat")).with_context(|| format!("process {pid}"))?;
    parse_process_ticks(&stat).map(seconds).with_context(|| format!("/proc/{pid}/stat: {stat}"))
}

/// The sum of [`cpu_seconds`] over several processes.
pub(crate) fn total_cpu_seconds(pids: &[u32]) -> anyhow::Result<f64> {
    pids.iter().copied().map(cpu_seconds).sum()
}

/// The host's non-idle CPU-seconds since boot.
///
/// # Errors
///
/// Fails if `/proc/stat` cannot be read.
pub fn host_cpu_seconds() -> anyhow::Result<f64> {
    let stat = std::fs::read_to_string("/proc/stat").context("/proc/stat")?;
    parse_host_ticks(&stat, &BUSY_FIELDS).map(seconds).context("/proc/stat: no line for all CPUs")
}

/// The host's idle CPU-seconds since boot, including the time spent waiting for I/O.
pub(crate) fn host_idle_seconds() -> anyhow::Result<f64> {
    let stat = std::fs::read_to_string("/proc/stat").context("/proc/stat")?;
    parse_host_ticks(&stat, &IDLE_FIELDS).map(seconds).context("/proc/stat: no line for all CPUs")
}

/// The CPU-seconds of a JVM's live JIT compiler threads. It is 0 for other processes.
pub(crate) fn jit_cpu_seconds(pid: u32) -> anyhow::Result<f64> {
    let threads = std::fs::read_dir(format!("/proc/{pid}/task")).with_context(|| format!("process {pid}"))?;
    let stats =
        threads.flatten().filter_map(|thread| std::fs::read_to_string(thread.path().join("stat")).ok());
    Ok(seconds(stats.filter_map(|stat| parse_jit_ticks(&stat)).sum()))
}

/// A process's RSS in bytes, including mapped file pages.
///
/// # Errors
///
/// Fails if the process does not exist.
pub fn rss_bytes(pid: u32) -> anyhow::Result<u64> {
    let status =
        std::fs::read_to_string(format!("/proc/{pid}/status")).with_context(|| format!("process {pid}"))?;
    bytes_of(&status, "VmRSS:").with_context(|| format!("/proc/{pid}/status: no VmRSS"))
}

/// A process's peak RSS, in bytes.
pub(crate) fn resident_peak(pid: u32) -> anyhow::Result<u64> {
    let path = format!("/proc/{pid}/status");
    bytes_of(&std::fs::read_to_string(&path)?, "VmHWM:").context(path)
}

/// The bytes that a process has read from disks, which excludes hits in the page cache.
pub(crate) fn disk_read_bytes(pid: u32) -> anyhow::Result<u64> {
    let path = format!("/proc/{pid}/io");
    let counters = std::fs::read_to_string(&path).with_context(|| path.clone())?;
    counters.lines().find_map(|line| line.strip_prefix("read_bytes: ")?.parse().ok()).context(path)
}

/// The bytes of memory that the machine can provide without swapping.
pub(crate) fn available_memory() -> anyhow::Result<u64> {
    bytes_of(&std::fs::read_to_string("/proc/meminfo")?, "MemAvailable:").context("/proc/meminfo")
}

/// Samples the combined RSS of several processes on a background thread, and tracks its peak.
pub struct MemoryPeak {
    peak: Arc<AtomicU64>,
    stopped: Arc<AtomicBool>,
    thread: JoinHandle<()>,
}

impl MemoryPeak {
    /// Starts sampling these processes.
    #[must_use]
    pub fn start(pids: Vec<u32>) -> Self {
        let peak = Arc::new(AtomicU64::new(0));
        let stopped = Arc::new(AtomicBool::new(false));

        let thread_peak = Arc::clone(&peak);
        let thread_stopped = Arc::clone(&stopped);
        let thread = std::thread::spawn(move || {
            while !thread_stopped.load(Ordering::Relaxed) {
                let total = pids.iter().map(|pid| rss_bytes(*pid).unwrap_or(0)).sum();
                thread_peak.fetch_max(total, Ordering::Relaxed);
                std::thread::sleep(SAMPLE_INTERVAL);
            }
        });

        Self { peak, stopped, thread }
    }

    /// Stops sampling and returns the peak in bytes.
    #[must_use]
    pub fn finish(self) -> u64 {
        self.stopped.store(true, Ordering::Relaxed);
        let _ = self.thread.join();
        self.peak.load(Ordering::Relaxed)
    }
}

fn bytes_of(text: &str, field: &str) -> Option<u64> {
    let kib = text.lines().find_map(|line| line.strip_prefix(field)?.trim().strip_suffix(" kB"))?;
    Some(kib.parse::<u64>().ok()? * 1024)
}

/// Sums utime and stime, fields 14 and 15. Field 2, the process name, can contain spaces and parentheses.
fn parse_process_ticks(stat: &str) -> Option<u64> {
    let mut fields = stat.get(stat.rfind(')')? + 1..)?.split_ascii_whitespace().skip(11);
    Some(fields.next()?.parse::<u64>().ok()? + fields.next()?.parse::<u64>().ok()?)
}

/// Linux truncates thread names such as `C2 CompilerThread0` to 15 bytes.
fn parse_jit_ticks(stat: &str) -> Option<u64> {
    parse_process_ticks(stat).filter(|_| stat.contains(" CompilerThre)"))
}

/// Sums some fields of the aggregate `cpu` line.
fn parse_host_ticks(stat: &str, positions: &[usize]) -> Option<u64> {
    let fields: Vec<u64> = stat
        .lines()
        .next()?
        .strip_prefix("cpu ")?
        .split_ascii_whitespace()
        .map_while(|field| field.parse().ok())
        .collect();
    positions.iter().map(|position| fields.get(*position).copied()).sum()
}

fn seconds(ticks: u64) -> f64 {
    ticks as f64 / rustix::param::clock_ticks_per_second() as f64
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_ticks_regardless_of_the_process_name() {
        let stat = "77 (a) b) c) S 1 77 77 0 -1 4194560 1 2 3 4 150 25 8 9 20 0 12 0 1";
        assert_eq!(parse_process_ticks(stat), Some(175));
        assert_eq!(parse_process_ticks("77 (a"), None);
    }

    #[test]
    fn idle_and_iowait_are_not_busy() {
        let stat = "cpu  1 2 3 1000 500 4 5 6 0 0\ncpu0 9 9 9";
        assert_eq!(parse_host_ticks(stat, &BUSY_FIELDS), Some(21));
        assert_eq!(parse_host_ticks(stat, &IDLE_FIELDS), Some(1500));
    }

    #[test]
    fn only_compiler_threads_count_as_jit() {
        let ticks = |name: &str| parse_jit_ticks(&format!("77 ({name}) S 1 77 77 0 -1 0 1 2 3 4 150 25 8"));
        assert_eq!(["C1 CompilerThre", "C2 CompilerThre", "java"].map(ticks), [Some(175), Some(175), None]);
    }

    #[test]
    fn reports_the_usage_of_this_process() {
        let pid = std::process::id();
        assert!(rss_bytes(pid).unwrap() > 100_000);
        assert!(cpu_seconds(pid).unwrap() <= host_cpu_seconds().unwrap());

        let peak = MemoryPeak::start(vec![pid]);
        std::thread::sleep(Duration::from_millis(20));
        assert!(peak.finish() > 100_000);
    }
}
