//! The memory usage and memory limit of this process.

use super::gauge_value;
use ottla_common::memory_limit::cgroup_limit_bytes;
use prometheus_client::{
    collector::Collector,
    encoding::{DescriptorEncoder, EncodeMetric},
    metrics::{MetricType, gauge::ConstGauge},
    registry::Unit,
};
use std::{fmt, fs};

/// Memory in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MemoryUsage {
    /// Anonymous resident memory, which the kernel cannot reclaim.
    pub used: u64,
    /// The limit above which the process is OOM-killed, if any.
    pub limit: Option<u64>,
}

impl MemoryUsage {
    /// Reads the current usage and limit.
    pub fn now() -> Self {
        #[cfg(test)]
        if ottla_client::environment::simulated::current().is_some() {
            return Self { used: 0, limit: crate::simulation::MEMORY_LIMIT.get() };
        }

        let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
        Self { used: parse_rss_anon(&status), limit: cgroup_limit_bytes() }
    }

    /// Whether more than four fifths of the limit are used.
    pub fn is_near_limit(&self) -> bool {
        self.limit.is_some_and(|limit| self.used > limit / 5 * 4)
    }
}

/// Reads the memory metrics on each scrape.
#[derive(Debug)]
pub struct MemoryCollector;

impl Collector for MemoryCollector {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), fmt::Error> {
        let MemoryUsage { used, limit } = MemoryUsage::now();
        let mut gauge = |name, help, bytes: u64| {
            let value = ConstGauge::new(gauge_value(usize::try_from(bytes).unwrap_or(usize::MAX)));
            value.encode(encoder.encode_descriptor(name, help, Some(&Unit::Bytes), MetricType::Gauge)?)
        };
        gauge("memory", "Non-reclaimable (anonymous) memory of the operator process", used)?;
        limit.map_or(Ok(()), |limit| gauge("memory_limit", "Memory limit of the operator's container", limit))
    }
}

/// From `/proc/PID/status`.
fn parse_rss_anon(status: &str) -> u64 {
    let line = status.lines().find_map(|line| line.strip_prefix("RssAnon:"));
    let kib = line.and_then(|rest| rest.split_whitespace().next()?.parse::<u64>().ok());
    kib.unwrap_or_default() * 1024
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_the_anonymous_memory() {
        assert_eq!(parse_rss_anon("VmRSS:\t  9000 kB\nRssAnon:\t    2048 kB\n"), 2 << 20);
        assert!(MemoryUsage::now().used > 0);
    }

    #[test]
    fn is_near_the_limit_above_80_percent() {
        let usage = |used, limit| MemoryUsage { used, limit }.is_near_limit();
        assert!(usage(81, Some(100)) && !usage(80, Some(100)) && !usage(1 << 40, None));
    }
}
