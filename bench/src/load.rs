//! The load generators, each of which is a subcommand that runs in its own process. `pour` produces with
//! librdkafka, at a fixed rate or unthrottled. `flood` produces prebuilt batches. `drain` consumes a topic.

mod drain;
pub mod flood;
mod pour;

use std::process::Command;

use anyhow::Context as _;
use serde::{Deserialize, Serialize};

pub use self::drain::drain;
pub use self::pour::pour;
use crate::client::Target;
use crate::series::{Percentiles, SecondStats};

/// Bytes per decimal megabyte.
pub const MB: f64 = 1e6;

/// One load.
#[derive(Debug, Clone, clap::Args)]
pub struct Options {
    /// Which cluster
    #[command(flatten)]
    pub target: Target,
    /// Topic to write to or to read
    #[arg(long)]
    pub topic: String,
    /// Partition count, if the topic is created
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(i32).range(1..))]
    pub partitions: i32,
    /// Replication factor, if the topic is created
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(i32).range(1..))]
    pub replication: i32,
    /// Topic property as key=value, if the topic is created
    #[arg(long = "topic-config", value_name = "KEY=VALUE", value_parser = crate::client::parse_key_value)]
    pub topic_configs: Vec<(String, String)>,
    /// Rate in MB/s; 0 is unlimited
    #[arg(long, default_value_t = 20.0)]
    pub rate: f64,
    /// Bytes of a record's value
    #[arg(long, default_value_t = 1024, value_parser = clap::value_parser!(u32).range(24..))]
    pub size: u32,
    /// Seconds to produce for; when consuming, the timeout
    #[arg(long, default_value_t = 30.0)]
    pub seconds: f64,
    /// Warm-up seconds that are excluded from percentiles and rates
    #[arg(long, default_value_t = 2.0)]
    pub ramp: f64,
    /// The producer's linger.ms
    #[arg(long, default_value_t = 1.0)]
    pub linger: f64,
    /// CPU scheduling priority of the load generator
    #[arg(long, value_enum, default_value_t)]
    pub priority: Priority,
}

/// The CPU scheduling priority of a load generator.
#[derive(Debug, Clone, Copy, Default, clap::ValueEnum)]
pub enum Priority {
    /// Normal priority
    #[default]
    Normal,
    /// `nice` 19
    Low,
    /// Run only on otherwise idle CPUs; requires chrt
    Idle,
}

impl Priority {
    /// Applies the priority to this thread and to the threads that it spawns later.
    pub(crate) fn apply(self) -> anyhow::Result<()> {
        match self {
            Self::Normal => {}
            Self::Low => drop(rustix::process::nice(19)?),
            Self::Idle => {
                let link = std::fs::read_link("/proc/thread-self")?;
                let thread = link.file_name().context("/proc/thread-self has no thread ID")?;
                let status = Command::new("chrt").args(["--idle", "--pid", "0"]).arg(thread).status();
                let status = status.context("chrt")?;
                anyhow::ensure!(status.success(), "chrt: {status}");
            }
        }
        Ok(())
    }
}

impl Options {
    /// Returns `None` if the rate is unlimited.
    fn records_per_second(&self) -> Option<f64> {
        (self.rate > 0.0).then(|| self.rate * MB / f64::from(self.size))
    }
}

/// The results of a load.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct LoadOutcome {
    /// Records acknowledged, or read.
    pub records: u64,
    /// The total size of their values.
    pub bytes: u64,
    /// Records whose delivery failed.
    pub failed: u64,
    /// Throughput in MB/s, excluding the ramp-up.
    pub rate: f64,
    /// CPU-seconds of this process.
    pub cpu: f64,
    /// The time from a record's scheduled send to its acknowledgment. Zero for unthrottled producers and for
    /// consumers.
    pub latency: Percentiles,
    /// Per-second statistics. Only fixed-rate producers have them.
    pub rows: Vec<SecondStats>,
}
