//! Benchmarks tiered storage (KIP-405). Each result is the ratio of a measured run to a baseline run. The two
//! form a pair, which is repeated `--pairs` times.

mod cpu;
mod deployment;
mod latency;
mod memory;
mod replay;
mod replica;
mod throughput;
mod upload;

use std::path::PathBuf;

use clap::value_parser;

use self::deployment::TieredFixture;
use super::BrokerOptions;
use crate::client::parse_key_value;
use crate::compare::store::report::Report;
use crate::compare::store::server::StoreKind;

/// What to run.
#[derive(Debug, Clone, clap::Args)]
pub struct Options {
    #[command(flatten)]
    broker_options: BrokerOptions,
    /// Measures to run, in order
    #[arg(
        long,
        value_enum,
        value_delimiter = ',',
        default_value = "read,latency,memory,replay,upload,replica,cpu"
    )]
    #[arg(default_value_if("store", "discard", "latency"))]
    #[arg(default_value_if("store", "discard-tls", "latency"))]
    measures: Vec<Measure>,
    /// The object store. A discarding store supports only the latency measure
    #[arg(long, value_enum, default_value = "minio")]
    store: StoreKind,
    /// Number of alternating pairs
    #[arg(long, default_value_t = 5, value_parser = value_parser!(u16).range(1..))]
    pairs: u16,
    /// Run one small pair of each measure as a smoke test
    #[arg(long)]
    quick: bool,
    /// Milliseconds added to every store request
    #[arg(long, default_value_t = 50)]
    delay_ms: u16,
    /// MB in the partition that read, latency and memory consume
    #[arg(long, default_value_t = 1100, value_parser = value_parser!(u32).range(300..))]
    history_mb: u32,
    /// read: number of parallel raw GETs
    #[arg(long, default_value_t = 8, value_parser = value_parser!(u16).range(1..=64))]
    parallel_gets: u16,
    /// latency: seconds of each measurement, after a ramp of 2 seconds
    #[arg(long, default_value_t = 7, value_parser = value_parser!(u16).range(4..))]
    seconds: u16,
    /// latency: rate of the historical reader, in MB/s. With 0, only the uploads run
    #[arg(long, default_value_t = 100)]
    reader_rate: u16,
    /// memory: number of remote readers
    #[arg(long, default_value_t = 100, value_parser = value_parser!(u16).range(1..=500))]
    readers: u16,
    /// replay: remote MB in each of the 64 partitions
    #[arg(long, default_value_t = 16, value_parser = value_parser!(u32).range(2..=2000))]
    replay_mb: u32,
    /// replay: MB that the slow consumer reads, at 2 MB/s
    #[arg(long, default_value_t = 130, value_parser = value_parser!(u32).range(1..))]
    slow_mb: u32,
    /// upload: MB in each of the ten waiting segments
    #[arg(long, default_value_t = 200, value_parser = value_parser!(u32).range(2..=2000))]
    upload_mb: u32,
    /// replica: MB in each of the two partitions
    #[arg(long, default_value_t = 4300, value_parser = value_parser!(u32).range(300..=200_000))]
    replica_mb: u32,
    /// cpu: MB written in each round
    #[arg(long, default_value_t = 550, value_parser = value_parser!(u32).range(150..))]
    cpu_mb: u32,
    /// cpu: rounds that warm up Apache Kafka
    #[arg(long, default_value_t = 3)]
    warm_up_rounds: u16,
    /// Ottla's ottla.remote.cache.bytes, in MiB
    #[arg(long, default_value_t = 64)]
    cache_mib: u32,
    /// Additional property of all brokers
    #[arg(long, value_name = "KEY=VALUE", value_parser = parse_key_value)]
    broker_config: Vec<(String, String)>,
    /// Directory on a disk, for the logs and the file system backend
    #[arg(long, default_value = "target/bench-data")]
    disk: PathBuf,
    /// Directory on a tmpfs, for MinIO
    #[arg(long, default_value = "/dev/shm")]
    tmpfs: PathBuf,
    /// Directory for tiering.md and tiering.json
    #[arg(long, default_value = "target/bench-results")]
    output: PathBuf,
}

#[derive(Debug, Clone, Copy, clap::ValueEnum)]
enum Measure {
    /// Remote read of one partition, against raw parallel GETs
    Read,
    /// Producers' p99 with tiering and a historical reader, against neither
    Latency,
    /// Extra RSS with many remote readers, against the cache limit plus 32 MB
    Memory,
    /// Downloads for a slow and a fast consumer of 64 partitions, against what they read
    Replay,
    /// Upload rate with each connection limited to 5 MB/s, against 60 MB/s
    Upload,
    /// Time until a new replica is in sync, 95% tiered against untiered
    Replica,
    /// CPU per GiB tiered and read, against Apache Kafka with Aiven's plugin
    Cpu,
}

/// Runs the selected benchmarks, writes the results after each, and prints the final table.
///
/// # Errors
///
/// Fails if any benchmark fails, after running the remaining ones.
pub fn run(mut options: Options) -> anyhow::Result<()> {
    anyhow::ensure!(
        options.store == StoreKind::Minio || matches!(options.measures.as_slice(), [Measure::Latency]),
        "a discarding store supports only --measures latency; use --store minio for the others"
    );

    if options.quick {
        (options.pairs, options.seconds, options.warm_up_rounds) = (1, 4, 0);
        (options.history_mb, options.replica_mb, options.cpu_mb) = (300, 300, 150);
        (options.replay_mb, options.slow_mb, options.upload_mb) = (3, 10, 20);
    }

    let mut fixture = None;
    let name = options.store.report_name("tiering");
    Report::collect(&options.output, &name, &options.broker_options, &options.measures, |measure, report| {
        measure.run(&options, &mut fixture, report)
    })
}

impl Measure {
    /// Consecutive read, latency and memory benchmarks share one broker with tiered data. Any other benchmark
    /// drops that fixture first, to free its ports.
    fn run(
        self,
        options: &Options,
        cached_fixture: &mut Option<TieredFixture>,
        report: &mut Report,
    ) -> anyhow::Result<()> {
        let fixture =
            cached_fixture.take().filter(|_| matches!(self, Self::Read | Self::Latency | Self::Memory));
        let measure = match self {
            Self::Read => throughput::measure,
            Self::Latency => latency::measure,
            Self::Memory => memory::measure,
            Self::Replay => return replay::measure(options, report),
            Self::Upload => return upload::measure(options, report),
            Self::Replica => return replica::measure(options, report),
            Self::Cpu => return cpu::measure(options, report),
        };

        let mut fixture = fixture.map_or_else(|| TieredFixture::write(options), Ok)?;
        measure(options, &mut fixture, report)?;
        *cached_fixture = Some(fixture);
        Ok(())
    }
}

impl Options {
    fn cache_bytes(&self) -> u64 {
        u64::from(self.cache_mib) << 20
    }
}
