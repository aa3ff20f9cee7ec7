//! Verifies that a cluster loses no data. Idempotent producers write numbered records at a fixed rate with
//! acks=all, while consumer groups read them. Finally, the run's part of the log is read back and checked.

mod audit;
mod consume;
mod produce;
mod report;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::Context as _;
use parking_lot::Mutex;

use self::audit::Audit;
use self::consume::Group;
use self::produce::RunningProducer;
pub use self::report::Summary;
use crate::checker::LogChecker;
use crate::client::{Target, Topic, watermarks};
use crate::schedule::Schedule;
use crate::series::Series;

/// Time to establish connections, so that they do not skew the load's first second.
const START_DELAY: Duration = Duration::from_secs(1);

/// What to do.
#[derive(Debug, Clone, clap::Args)]
pub struct Options {
    /// Which cluster
    #[command(flatten)]
    pub target: Target,
    /// Topic to write to, created if missing (default: verify-SEED)
    #[arg(long)]
    pub topic: Option<String>,
    /// Partition count, if the topic is created
    #[arg(long, default_value_t = 4, value_parser = clap::value_parser!(i32).range(1..))]
    pub partitions: i32,
    /// Replication factor, if the topic is created; -1 uses the broker's default
    #[arg(long, default_value_t = -1, allow_negative_numbers = true)]
    pub replication_factor: i32,
    /// Topic property as key=value, if the topic is created
    #[arg(long = "topic-config", value_name = "KEY=VALUE", value_parser = crate::client::parse_key_value)]
    pub topic_configs: Vec<(String, String)>,
    /// Idempotent producers
    #[arg(long, default_value_t = 4, value_parser = clap::value_parser!(u32).range(1..=1000))]
    pub producers: u32,
    /// Consumer groups
    #[arg(long, default_value_t = 2, value_parser = clap::value_parser!(u32).range(..=1000))]
    pub groups: u32,
    /// Consumers in each group
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=1000))]
    pub consumers: u32,
    /// Records per second across all producers
    #[arg(long, default_value_t = 1000.0)]
    pub rate: f64,
    /// Bytes of a record's value
    #[arg(long, default_value_t = 256, value_parser = clap::value_parser!(u32).range(24..))]
    pub size: u32,
    /// Seconds to send for
    #[arg(long, default_value_t = 30.0)]
    pub seconds: f64,
    /// Stop sending as soon as standard input ends
    #[arg(long)]
    pub until_input_ends: bool,
    /// Timeout in seconds for each final step: the last acknowledgments, the groups catching up, and reading
    /// the log
    #[arg(long, default_value_t = 60.0)]
    pub patience: f64,
    /// Seed that assigns records to partitions and names the run (default: from the clock)
    #[arg(long)]
    pub seed: Option<u64>,
    /// Compression of the producers
    #[arg(long, default_value = "none")]
    pub compression: String,
    /// The producers' linger.ms
    #[arg(long, default_value_t = 5.0)]
    pub linger: f64,
    /// Number of failed sends to tolerate
    #[arg(long, default_value_t = 0)]
    pub allow_failed: u64,
    /// Write a per-second chart to this SVG file
    #[arg(long, value_name = "FILE")]
    pub svg: Option<std::path::PathBuf>,
    /// Keep the topic after a successful run (it is always kept after a failure)
    #[arg(long)]
    pub keep: bool,
}

/// State shared by all threads of a run.
struct RunContext {
    options: Options,
    run: u64,
    topic: String,
    partitions: i32,
    schedule: Schedule,
    /// How many records each producer sends.
    count: u64,
    start: Instant,
    series: Mutex<Series>,
    consuming: AtomicBool,
    /// Set to stop the producers early.
    stop_sending: AtomicBool,
    /// Epoch bumps of the producers that have finished.
    epoch_bumps: AtomicU64,
}

impl RunContext {
    /// Nanoseconds since the start.
    fn now(&self) -> u64 {
        crate::series::nanoseconds(self.start.elapsed())
    }

    fn step_timeout(&self) -> Duration {
        seconds(self.options.patience)
    }
}

fn seconds(count: f64) -> Duration {
    Duration::try_from_secs_f64(count).unwrap_or(Duration::ZERO)
}

/// Runs the load and verifies the result.
///
/// # Errors
///
/// Fails if verification is impossible: the topic or its offsets are unavailable, or reading the log times
/// out.
pub fn run(options: Options) -> anyhow::Result<Summary> {
    let seed = options.seed.unwrap_or_else(seed_from_clock);
    let topic = options.topic.clone().unwrap_or_else(|| format!("verify-{seed}"));
    let partitions = options.target.ensure_topic(&Topic {
        name: topic.clone(),
        partitions: options.partitions,
        replication: options.replication_factor,
        configs: with_unlimited_retention(&options.topic_configs),
    })?;
    let reader = options.target.standalone_consumer("audit")?;
    let start_offsets = watermarks(&reader, &topic, partitions, Instant::now() + seconds(options.patience))?;
    let start_offsets: Vec<i64> = start_offsets.into_iter().map(|(_, next)| next).collect();

    let schedule = Schedule::new(options.rate / f64::from(options.producers));
    let load = Arc::new(RunContext {
        run: seed,
        topic,
        partitions,
        schedule,
        count: schedule.records_within(seconds(options.seconds)).max(1),
        start: Instant::now() + START_DELAY,
        series: Mutex::new(Series::new(usize::try_from(partitions)?, Duration::ZERO)),
        consuming: AtomicBool::new(true),
        stop_sending: AtomicBool::new(false),
        epoch_bumps: AtomicU64::new(0),
        options,
    });
    start_watchdog(&load);
    if load.options.until_input_ends {
        stop_on_stdin_eof(&load);
    }

    let groups = (0..load.options.groups)
        .map(|group| Group::start(&load, group, &start_offsets))
        .collect::<anyhow::Result<Vec<_>>>()?;
    let producers = (0..load.options.producers)
        .map(|producer| RunningProducer::start(&load, producer))
        .collect::<anyhow::Result<Vec<_>>>()?;
    let send_histories =
        producers.into_iter().map(RunningProducer::finish).collect::<anyhow::Result<Vec<_>>>()?;
    let gaps = load.series.lock().gaps();

    let audit = Audit::new(&load, reader, &start_offsets)?;
    let acked = send_histories.iter().map(|sends| sends.acked_count()).sum::<u64>();
    consume::wait_for_deliveries(&groups, acked, load.step_timeout());
    load.consuming.store(false, Ordering::Relaxed);
    let deliveries = groups.into_iter().map(Group::finish).collect();

    let mut checker = LogChecker::new(load.run, send_histories, deliveries);
    let expired = audit.read(&load, |record| checker.check_record(record))?;
    let summary = Summary::new(&load, checker.verdict(), gaps, expired);
    if summary.good && !load.options.keep && load.options.topic.is_none() {
        load.options.target.delete_topic(&load.topic)?;
    }
    Ok(summary)
}

/// Disables time-based retention unless `configs` sets it. Acknowledged records must stay in the log until
/// they are read back.
fn with_unlimited_retention(configs: &[(String, String)]) -> Vec<(String, String)> {
    let mut merged = vec![("retention.ms".to_owned(), "-1".to_owned())];
    merged.retain(|(key, _)| configs.iter().all(|(configured, _)| configured != key));
    merged.extend_from_slice(configs);
    merged
}

fn seed_from_clock() -> u64 {
    let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap_or_default();
    u64::try_from(now.as_millis()).unwrap_or(0)
}

fn stop_on_stdin_eof(load: &Arc<RunContext>) {
    let load = Arc::clone(load);
    std::thread::spawn(move || {
        let _ = std::io::copy(&mut std::io::stdin().lock(), &mut std::io::sink());
        load.stop_sending.store(true, Ordering::Relaxed);
    });
}

/// Exits the process if the run exceeds all its timeouts, so that callers never hang.
fn start_watchdog(load: &Arc<RunContext>) {
    let timeout = seconds(load.options.seconds) + load.step_timeout() * 4 + Duration::from_secs(30);
    std::thread::spawn(move || {
        std::thread::sleep(timeout);
        eprintln!("not finished after {} s", timeout.as_secs());
        std::process::exit(2);
    });
}

/// Writes the plot to `file`, if given.
///
/// # Errors
///
/// Fails if the file cannot be written.
pub fn write_plot(summary: &Summary, file: Option<&std::path::Path>) -> anyhow::Result<()> {
    let Some(file) = file else { return Ok(()) };
    std::fs::write(file, summary.svg()).with_context(|| file.display().to_string())
}
