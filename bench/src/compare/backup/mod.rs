//! Benchmarks continuous backup and restore on single nodes. Each result is the ratio of a measured run to a
//! baseline run. The two form a pair, which is repeated `--pairs` times.

mod deployment;
mod overhead;
mod puts;
mod restore;
mod upload;

use std::path::PathBuf;

use clap::value_parser;

use super::BrokerOptions;
use super::store::report::Report;
use super::store::server::StoreKind;
use crate::load::Priority;

/// The default of `ottla.backup.interval.ms`.
const INTERVAL_SECONDS: u16 = 5;
/// The size of a record's value in all loads.
const RECORD_BYTES: u32 = 1024;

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
        default_value = "latency,transactions,puts,upload,recovery,download"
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
    /// CPU scheduling priority of the store
    #[arg(long, value_enum, default_value = "idle")]
    store_priority: Priority,
    /// Seconds of each measured load. Use a multiple of the backup interval, 5 seconds
    #[arg(long, default_value_t = 10, value_parser = value_parser!(u16).range(5..=3600))]
    seconds: u16,
    /// latency: MB/s
    #[arg(long, default_value_t = 20, value_parser = value_parser!(u16).range(1..))]
    latency_rate: u16,
    /// transactions: number of producers
    #[arg(long, default_value_t = 32, value_parser = value_parser!(u64).range(1..=500))]
    producers: u64,
    /// puts: MB/s
    #[arg(long, default_value_t = 8, value_parser = value_parser!(u16).range(1..))]
    puts_rate: u16,
    /// puts: number of partitions to compare with 100
    #[arg(long, default_value_t = 10_000, value_parser = value_parser!(i32).range(100..))]
    partitions: i32,
    /// upload: MB that are written as fast as possible
    #[arg(long, default_value_t = 3000, value_parser = value_parser!(u32).range(1..=10_000))]
    upload_mb: u32,
    /// recovery and download: MB in the small backup. The large one has ten times as much
    #[arg(long, default_value_t = 1000, value_parser = value_parser!(u32).range(1..=20_000))]
    backup_mb: u32,
    /// download: number of parallel raw GETs
    #[arg(long, default_value_t = 8, value_parser = value_parser!(u16).range(1..=64))]
    parallel_gets: u16,
    /// Directory on a disk, for the logs
    #[arg(long, default_value = "target/bench-data")]
    disk: PathBuf,
    /// Directory on a tmpfs, for MinIO
    #[arg(long, default_value = "/dev/shm")]
    tmpfs: PathBuf,
    /// Directory for backup.md and backup.json
    #[arg(long, default_value = "target/bench-results")]
    output: PathBuf,
}

#[derive(Debug, Clone, Copy, clap::ValueEnum)]
enum Measure {
    /// Producers' p99, with backup against without
    Latency,
    /// Transactions per second, with backup against without
    Transactions,
    /// PUTs at the same throughput, many partitions against 100
    Puts,
    /// Upload rate with each connection limited to 5 MB/s, against 60 MB/s
    Upload,
    /// Time until the first produce and fetch, restoring the large backup against the small one
    Recovery,
    /// Full download of the small backup, against raw parallel GETs
    Download,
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
        (options.pairs, options.seconds, options.producers) = (1, INTERVAL_SECONDS, 1);
        (options.latency_rate, options.puts_rate, options.partitions, options.backup_mb) = (1, 1, 300, 5);
        options.upload_mb = 50;
    }

    let options = &options;
    let mut cached_backup = None;
    let name = options.store.report_name("backup");
    Report::collect(&options.output, &name, &options.broker_options, &options.measures, |measure, report| {
        let measure = match measure {
            Measure::Latency => return overhead::latency(options, report),
            Measure::Transactions => return overhead::transactions(options, report),
            Measure::Puts => return puts::measure(options, report),
            Measure::Upload => return upload::measure(options, report),
            Measure::Recovery => restore::recovery,
            Measure::Download => restore::download,
        };

        let write = || restore::StoredBackup::write(options, "small", options.backup_mb);
        let small_backup = cached_backup.take().map_or_else(write, Ok)?;
        measure(options, cached_backup.insert(small_backup), report)
    })
}
