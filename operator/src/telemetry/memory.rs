//! The memory usage and memory limit of this process.

use super::gauged;
use prometheus_client::{
    collector::Collector,
    encoding::{DescriptorEncoder, EncodeMetric},
    metrics::{MetricType, gauge::ConstGauge},
    registry::Unit,
};
use std::{fmt, fs};

/// The files with the container's limit, for cgroup v2 and v1.
const LIMITS: [&str; 2] = ["/sys/fs/cgroup/memory.max", "/sys/fs/cgroup/memory/memory.limit_in_bytes"];
/// A limit of this many bytes or more means unlimited.
const UNLIMITED: u64 = 1 << 50;

/// Memory in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    /// Anonymous resident memory, which the kernel cannot reclaim.
    pub used: u64,
    /// The limit above which the process is OOM-killed, if any.
    pub limit: Option<u64>,
}

impl Usage {
    /// Reads the current usage and limit.
    pub fn now() -> Self {
        #[cfg(test)]
        if ottla_client::environment::simulated::current().is_some() {
            return Self { used: 0, limit: crate::simulation::MEMORY_LIMIT.get() };
        }

        let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
        let limit = LIMITS.iter().find_map(|path| fs::read_to_string(path).ok());
        Self { used: used(&status), limit: limit.and_then(|text| limited(&text)) }
    }

    /// Whether more than four fifths of the limit are used.
    pub fn is_short(&self) -> bool {
        self.limit.is_some_and(|limit| self.used > limit / 5 * 4)
    }
}

/// Reads the memory metrics on each scrape.
#[derive(Debug)]
pub struct Gauges;

impl Collector for Gauges {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), fmt::Error> {
        let Usage { used, limit } = Usage::now();
        let mut gauge = |name, help, bytes: u64| {
            let value = ConstGauge::new(gauged(usize::try_from(bytes).unwrap_or(usize::MAX)));
            value.encode(encoder.encode_descriptor(name, help, Some(&Unit::Bytes), MetricType::Gauge)?)
        };
        gauge("memory", "Non-reclaimable (anonymous) memory of the operator process", used)?;
        limit.map_or(Ok(()), |limit| gauge("memory_limit", "Memory limit of the operator's container", limit))
    }
}

/// From `/proc/PID/status`.
fn used(status: &str) -> u64 {
    let line = status.lines().find_map(|line| line.strip_prefix("RssAnon:"));
    let kib = line.and_then(|rest| rest.split_whitespace().next()?.parse::<u64>().ok());
    kib.unwrap_or_default() * 1024
}

fn limited(text: &str) -> Option<u64> {
    text.trim().parse().ok().filter(|limit| *limit < UNLIMITED)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_proc_and_cgroup_files() {
        assert_eq!(used("VmRSS:\t  9000 kB\nRssAnon:\t    2048 kB\n"), 2 << 20);
        assert_eq!(limited("134217728\n"), Some(128 << 20));
        assert_eq!((limited("max\n"), limited("9223372036854771712\n")), (None, None));
        assert!(Usage::now().used > 0);
    }

    #[test]
    fn is_near_the_limit_above_80_percent() {
        let usage = |used, limit| Usage { used, limit }.is_short();
        assert!(usage(81, Some(100)) && !usage(80, Some(100)) && !usage(1 << 40, None));
    }
}
