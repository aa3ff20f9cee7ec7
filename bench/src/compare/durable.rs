//! Benchmarks durable writes: all in-sync replicas sync a record to disk before it is acknowledged
//! (`flush.messages=1`). Sustains a fixed rate for minutes, with normal and with artificially delayed syncs.

use std::fmt::{self, Write as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context as _;

use super::phase::LoadRun;
use super::{BrokerKind, BrokerOptions, Cluster, fresh_home_dir};

/// The ramp-up time before measurement starts.
const RAMP_SECONDS: f64 = 3.0;
/// An acknowledgment can wait for four consecutive syncs: the sync in progress and its own, first on the
/// leader and then on a follower.
const SYNCS_IN_A_ROW: f64 = 4.0;
/// The duration of the extra run that times undelayed syncs. strace stops a thread twice per sync, so the
/// latency run is not traced.
const TRACE_SECONDS: f64 = 10.0;
/// The default `linger.ms` of librdkafka and the Java client. With a lower value, the five in-flight requests
/// are small, and later records have to wait for their syncs.
const LINGER_MS: f64 = 5.0;
/// Time for the disk to settle before a load.
const SETTLE_TIME: Duration = Duration::from_secs(5);

/// What to run.
#[derive(Debug, Clone, clap::Args)]
pub struct Options {
    /// The brokers
    #[command(flatten)]
    pub broker_options: BrokerOptions,
    /// Measure Apache Kafka instead of Ottla
    #[arg(long)]
    pub apache: bool,
    /// Number of nodes, each both broker and controller
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..=9))]
    pub nodes: u16,
    /// Numbers of partitions
    #[arg(long, value_delimiter = ',', default_values_t = [1, 16])]
    pub partitions: Vec<u32>,
    /// Produce rate in MB/s
    #[arg(long, default_value_t = 20.0)]
    pub rate: f64,
    /// Seconds of each load
    #[arg(long, default_value_t = 120.0)]
    pub seconds: f64,
    /// Delays to add to each sync, in milliseconds. Requires strace, which also times the syncs (in a
    /// separate short run if the delay is 0)
    #[arg(long, value_delimiter = ',', default_values_t = [0, 5])]
    pub delays: Vec<u32>,
    /// librdkafka property, such as the number of in-flight requests
    #[arg(long, value_name = "KEY=VALUE")]
    pub client: Vec<String>,
    /// Directory on a disk
    #[arg(long, default_value = "target/bench-data")]
    pub disk: PathBuf,
}

/// Runs all loads and returns a table of their results.
///
/// # Errors
///
/// Fails if a broker or a load generator fails or times out.
pub fn run(options: &Options) -> anyhow::Result<String> {
    std::fs::create_dir_all(&options.disk)?;
    let mut table =
        "| acknowledged from | partitions | MB/s | p50 ms | p99 ms | p99 target | sync p50 ms | sync p99 \
         ms | CPU-s/GiB | syncs/MiB | RSS MB | CPUs used by other processes |\n"
            .to_owned();
    table += "|---|---|---|---|---|---|---|---|---|---|---|---|\n";

    for partitions in &options.partitions {
        let page_cache_run = run_load(options, *partitions, Durability::PageCache, options.seconds, false)?;
        let _ =
            writeln!(table, "{}", Row { partitions: *partitions, run: &page_cache_run, p99_target: None });

        for delay in &options.delays {
            let run = measure_durable(options, *partitions, *delay)?;
            let sync = run.syncs.as_ref().context("no syncs were traced")?;
            let p99_target = page_cache_run.load.outcome.latency.p99_ms + SYNCS_IN_A_ROW * sync.p99;
            let _ = writeln!(
                table,
                "{}",
                Row { partitions: *partitions, run: &run, p99_target: Some(p99_target) }
            );
        }
    }

    Ok(table)
}

/// Where records are stored by the time they are acknowledged.
#[derive(Debug, Clone, Copy)]
enum Durability {
    PageCache,
    /// On disk, where each sync takes `delay` ms longer.
    Disk {
        delay: u32,
    },
}

impl fmt::Display for Durability {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::PageCache => write!(f, "page cache"),
            Self::Disk { delay: 0 } => write!(f, "disk"),
            Self::Disk { delay } => write!(f, "disk, syncs delayed by {delay} ms"),
        }
    }
}

struct Run {
    durability: Durability,
    load: LoadRun,
    syncs: Option<SyncStats>,
}

/// Statistics of the brokers' sync calls. One call may cover many logs.
#[derive(Debug, Clone, Copy)]
struct SyncStats {
    per_mib: f64,
    /// Milliseconds.
    p50: f64,
    p99: f64,
}

struct Row<'a> {
    partitions: u32,
    run: &'a Run,
    p99_target: Option<f64>,
}

impl fmt::Display for Row<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let load = &self.run.load;
        let outcome = &self.run.load.outcome;
        let p50 = outcome.latency.p50_ms;
        let p99 = outcome.latency.p99_ms;
        let target_cell = self.p99_target.map_or(String::new(), |target| {
            format!("≤ {target:.1}: {}", if p99 <= target { "met" } else { "**not met**" })
        });
        let (sync, syncs) = self.run.syncs.map_or((" | ".to_owned(), String::new()), |syncs| {
            (format!("{:.2} | {:.1}", syncs.p50, syncs.p99), format!("{:.1}", syncs.per_mib))
        });
        let cpu = load.cpu_per_gib();
        let rss_mb = load.peak_rss as f64 / crate::load::MB;
        let durability = self.run.durability;
        let partitions = self.partitions;
        let rate = outcome.rate;
        let other_cores = load.other_cores;

        write!(
            f,
            "| {durability} | {partitions} | {rate:.1} | {p50:.2} | {p99:.1} | {target_cell} | {sync} | {cpu:.1} | {syncs} | {rss_mb:.0} | {other_cores:.2} |"
        )
    }
}

/// Runs the load and times its syncs. With a delay, one run does both, because strace injects the delay.
/// Otherwise, a separate run times the syncs.
fn measure_durable(options: &Options, partitions: u32, delay: u32) -> anyhow::Result<Run> {
    let durability = Durability::Disk { delay };
    if delay > 0 {
        return run_load(options, partitions, durability, options.seconds, true);
    }

    let run = run_load(options, partitions, durability, options.seconds, false)?;
    let traced = run_load(options, partitions, durability, TRACE_SECONDS.min(options.seconds), true)?;
    Ok(Run { syncs: traced.syncs, ..run })
}

/// Runs one load on a new cluster.
fn run_load(
    options: &Options,
    partitions: u32,
    durability: Durability,
    seconds: f64,
    is_traced: bool,
) -> anyhow::Result<Run> {
    eprintln!("{partitions} partitions, {durability}");
    // Keep earlier loads' dirty pages and pending file deletions from slowing this one.
    rustix::fs::sync();
    std::thread::sleep(SETTLE_TIME);

    let home = fresh_home_dir(&options.disk)?;
    let kind = if options.apache { BrokerKind::Apache } else { BrokerKind::Ottla };
    let mut cluster = Cluster::format(kind, &home, &options.broker_options, options.nodes, &[])?;
    let delay = match durability {
        Durability::Disk { delay } if is_traced => Some(delay),
        _ => None,
    };
    let traces: Vec<PathBuf> =
        (0..options.nodes).map(|node| home.with_extension(format!("{node}.syncs"))).collect();
    if let Some(delay) = delay {
        cluster.nodes().zip(&traces).for_each(|(node, trace)| node.set_wrapper(strace_wrapper(trace, delay)));
    }
    cluster.start(None)?;

    let mut arguments = vec!["pour".to_owned()];
    for (name, value) in [
        ("--topic", "load".to_owned()),
        ("--partitions", partitions.to_string()),
        ("--replication", options.nodes.min(3).to_string()),
        ("--rate", options.rate.to_string()),
        ("--seconds", seconds.to_string()),
        ("--ramp", RAMP_SECONDS.to_string()),
        ("--linger", LINGER_MS.to_string()),
        ("--priority", priority(partitions).to_owned()),
        ("--topic-config", format!("flush.messages={}", flush_messages(durability))),
    ] {
        arguments.extend([name.to_owned(), value]);
    }
    arguments.extend(options.client.iter().flat_map(|setting| ["--client".to_owned(), setting.clone()]));

    let load = LoadRun::run(&mut cluster, &arguments, None, &options.disk, seconds + 120.0)?;
    anyhow::ensure!(load.outcome.failed == 0, "{} records failed", load.outcome.failed);
    cluster.stop()?;

    let mib = load.outcome.bytes.max(1) as f64 / f64::from(1 << 20);
    let syncs = delay.map(|delay| read_sync_stats(&traces, delay, mib)).transpose()?;
    Ok(Run { durability, load, syncs })
}

/// A scheduling priority that keeps the load generator from starving the brokers. An idempotent librdkafka
/// producer with a backlog beyond its five in-flight requests polls its sockets 400,000 times per second. On
/// two CPUs, syncs would then wait for a CPU rather than for the disk.
fn priority(partitions: u32) -> &'static str {
    if partitions > 1 { "idle" } else { "low" }
}

fn flush_messages(durability: Durability) -> i64 {
    match durability {
        Durability::PageCache => i64::MAX,
        Durability::Disk { .. } => 1,
    }
}

const SYNC_CALLS: &str = "fsync,fdatasync,syncfs";

/// Returns an strace command prefix that times and delays a broker's syncs. The broker keeps its PID.
///
/// `set_robust_list` is traced because every thread calls it first: strace stops a new thread at every system
/// call until the first traced one. Without it, system calls were 40 times slower on network threads, which
/// never sync.
pub(super) fn strace_wrapper(trace: &Path, delay: u32) -> Vec<String> {
    let mut command = ["strace", "-D", "-f", "-qq", "-T", "--seccomp-bpf", "-e"].map(str::to_owned).to_vec();
    command.push(format!("trace={SYNC_CALLS},set_robust_list"));
    if delay > 0 {
        let micros = u64::from(delay) * 1000;
        command.extend(["-e".to_owned(), format!("inject={SYNC_CALLS}:delay_exit={micros}")]);
    }
    command.extend(["-o".to_owned(), trace.display().to_string()]);
    command
}

/// Parses and deletes the strace output of a load that wrote `mib` MiB.
fn read_sync_stats(traces: &[PathBuf], delay: u32, mib: f64) -> anyhow::Result<SyncStats> {
    let mut times = Vec::new();
    for trace in traces {
        let lines = std::fs::read_to_string(trace).with_context(|| trace.display().to_string())?;
        // strace's times exclude the injected delay.
        times.extend(lines.lines().filter_map(sync_time).map(|time| time + f64::from(delay)));
        std::fs::remove_file(trace)?;
    }

    times.sort_by(f64::total_cmp);
    let percentile =
        |percent: usize| times.get(times.len() * percent / 100).copied().context("no sync was traced");
    Ok(SyncStats { per_mib: times.len() as f64 / mib, p50: percentile(50)?, p99: percentile(99)? })
}

/// Parses a sync's duration in milliseconds. Returns `None` unless the line reports a completed sync.
fn sync_time(line: &str) -> Option<f64> {
    let (call, seconds) = line.strip_suffix('>')?.rsplit_once('<')?;
    let seconds: f64 = seconds.parse().ok()?;
    call.contains("sync").then_some(seconds * 1000.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_the_duration_of_completed_syncs() {
        let times = [
            ("14956 fdatasync(45) = 0 (DELAYED) <0.001500>", Some(1.5)),
            ("14956 syncfs(12 <unfinished ...>", None),
            ("14956 <... syncfs resumed>) = 0 (DELAYED) <0.020000>", Some(20.0)),
            ("14957 set_robust_list(0x7f0c, 24) = 0 <0.000100>", None),
        ];
        for (line, time) in times {
            assert_eq!(sync_time(line), time, "{line}");
        }
    }
}
