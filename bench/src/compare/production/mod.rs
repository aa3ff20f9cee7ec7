//! Measures a production-like cluster: three nodes, three replicas, mTLS and one consumer group.
//!
//! The contenders (systems under test) are Ottla and, optionally, Apache Kafka, an earlier Ottla build and
//! the floor, a minimal baseline server. A second copy of Ottla's binary shows the noise. Each of the
//! `--pairs` measures every contender. Every measurement uses a new topic and the same client binary.

mod backlog;
mod consumer;
mod deployment;
mod load;
mod measure;
mod meter;
mod report;
mod round;
mod runner;
mod warm_up;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Instant;

use anyhow::Context as _;
use clap::value_parser;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use self::deployment::{PORTS_PER_CLUSTER, Server};
use self::load::{Load, Rate};
use self::report::{Contender, Report};
use self::runner::Runner;
use super::contenders::{BrokerCopy, rotated};
use super::scratch::ScratchDir;
use super::{BrokerKind, BrokerOptions};

const LOADS: &str = "10x1,1000x1,10000x1,5000xidle,100x10,100x10-batched,100xpeak,100xbacklog,\
                     100x1-sessionless,100x10-sessionless,1000x1-sessionless";

/// What to run.
#[derive(Debug, Clone, clap::Args)]
pub struct Options {
    /// Path of ottla-broker, which is also the client (default: in the same directory as this binary)
    #[arg(long, value_name = "FILE")]
    ottla: Option<PathBuf>,
    /// Also measure Apache Kafka, from the directory printed by tests/setup.sh
    #[arg(long, value_name = "DIR")]
    peers: Option<PathBuf>,
    /// Keep one Apache Kafka cluster running on nine more ports, so that its JVMs stay warm
    #[arg(long, requires = "peers")]
    reuse_apache: bool,
    /// Also measure this earlier ottla-broker
    #[arg(long, value_name = "FILE")]
    before: Option<PathBuf>,
    /// Also measure the floor, except for idle, backlog and sessionless loads
    #[arg(long)]
    floor: bool,
    /// Do not measure a second copy of --ottla, which shows the noise of the ratios
    #[arg(long)]
    no_copy: bool,
    /// Limit each cluster's page cache to this many MB, on top of its own memory. Needs root
    #[arg(long, value_parser = value_parser!(u16).range(256..))]
    page_cache_mb: Option<u16>,
    /// Default to one short pair of small loads, as a smoke test
    #[arg(long)]
    quick: bool,
    /// Measure nothing, and write one report from these production.json files
    #[arg(long, value_name = "FILE", num_args = 1..)]
    merge: Vec<PathBuf>,
    /// Loads as PARTITIONSxRATE, where RATE is a number of MB/s, idle, peak or backlog. With the suffix
    /// -batched, batches have up to 256 KiB. With -sessionless, the consumer is librdkafka, which also
    /// measures the end-to-end latency
    #[arg(long, value_delimiter = ',', default_value = LOADS)]
    #[arg(default_value_if("quick", "true", "10x1,100x1-sessionless,100xpeak,100xbacklog"))]
    loads: Vec<Load>,
    /// Number of alternating runs of each contender
    #[arg(long, default_value_t = 4, value_parser = value_parser!(u16).range(1..))]
    #[arg(default_value_if("quick", "true", "1"))]
    pairs: u16,
    /// Seconds of warm-up (default: until CPU use is steady, or 30 for an idle load)
    #[arg(long, value_parser = value_parser!(u16).range(1..))]
    #[arg(default_value_if("quick", "true", "1"))]
    warm_up: Option<u16>,
    /// Maximum seconds that a cluster runs a load until its CPU use is steady. With --warm-up, it applies
    /// only to --reuse-apache
    #[arg(long, default_value_t = 300, value_parser = value_parser!(u16).range(1..))]
    max_warm_up: u16,
    /// Seconds of each measurement
    #[arg(long, default_value_t = 30, value_parser = value_parser!(u16).range(1..))]
    #[arg(default_value_if("quick", "true", "2"))]
    seconds: u16,
    /// MB that a peak load writes, once as warm-up and once measured (default: enough for --seconds)
    #[arg(long, value_parser = value_parser!(u16).range(1..))]
    #[arg(default_value_if("quick", "true", "20"))]
    peak_mb: Option<u16>,
    /// MB that a backlog load reads
    #[arg(long, default_value_t = 1000, value_parser = value_parser!(u16).range(1..))]
    #[arg(default_value_if("quick", "true", "20"))]
    backlog_mb: u16,
    /// First of nine ports on 127.0.0.1
    #[arg(long, default_value_t = 23_100, value_parser = value_parser!(u16).range(1..=65_527))]
    port: u16,
    /// Directory for the nodes' data
    #[arg(long, default_value = "target/bench-data")]
    disk: PathBuf,
    /// Directory for production.md, production.json and production.svg
    #[arg(long, default_value = "target/bench-results")]
    output: PathBuf,
}

/// Runs all pairs, writes the results after each load, and prints the final table.
///
/// # Errors
///
/// Fails if a measurement fails, if Ottla's CPU usage grows too much with the partition count, or if a path
/// is unusable.
pub fn run(options: &Options) -> anyhow::Result<()> {
    std::fs::create_dir_all(&options.output)
        .with_context(|| format!("--output {} must be a writable directory", options.output.display()))?;

    let mut report = Report::default();
    if options.merge.is_empty() {
        measure_all(options, &mut report)?;
    }
    for file in &options.merge.iter().map(|file| resolve(file)).collect::<anyhow::Result<BTreeSet<_>>>()? {
        let name = || file.display().to_string();
        report.merge(&std::fs::read_to_string(file).with_context(name)?).with_context(name)?;
    }

    report.write(&options.output)?;
    print!("{}", report.markdown());
    report.check()
}

fn measure_all(options: &Options, report: &mut Report) -> anyhow::Result<()> {
    let broker_options =
        BrokerOptions { ottla: options.ottla.clone(), peers: PathBuf::new(), port: options.port };
    let client = resolve(&broker_options.ottla()?)?;
    let contenders = contenders(options, &client)?;

    let page_cache = options.page_cache_mb.map(|megabytes| format!(", with {megabytes} MB of page cache"));
    for (contender, server) in &contenders {
        report.set_build(*contender, server.describe_build()? + page_cache.as_deref().unwrap_or_default())?;
    }

    let files = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: files.maximum, ..files })?;

    let mut runner = Runner::new(options, &client);
    for pair in 1..=options.pairs {
        for &load in &options.loads {
            let able: Vec<_> = contenders.iter().filter(|(contender, _)| can_run(*contender, load)).collect();
            for (contender, server) in rotated(&able, pair.into()) {
                eprintln!("pair {pair} of {}: {load}, {}", options.pairs, contender.name());
                let start = Instant::now();
                report.add(pair, load, *contender, runner.measure(*contender, server, load));
                eprintln!("  took {:.1?}", start.elapsed());
            }
            report.write(&options.output)?;
        }
    }

    Ok(())
}

fn can_run(contender: Contender, load: Load) -> bool {
    contender != Contender::Floor || (matches!(load.rate, Rate::Fixed(_) | Rate::Peak) && !load.sessionless)
}

fn contenders(options: &Options, ottla: &Path) -> anyhow::Result<Vec<(Contender, Server)>> {
    let mut all = vec![ottla_contender(Contender::Ottla, ottla, options)?];
    if let Some(kafka_install_dir) = &options.peers {
        all.push(apache_contender(kafka_install_dir, options)?);
    }

    let has_ratios = options.peers.is_some() || options.before.is_some() || options.floor;
    if has_ratios && !options.no_copy {
        all.push(ottla_contender(Contender::Copy, ottla, options)?);
    }
    if let Some(earlier_binary) = &options.before {
        all.push(ottla_contender(Contender::Before, &resolve(earlier_binary)?, options)?);
    }

    all.extend(options.floor.then_some((Contender::Floor, Server::Floor { port: options.port })));
    Ok(all)
}

fn ottla_contender(
    contender: Contender,
    binary: &Path,
    options: &Options,
) -> anyhow::Result<(Contender, Server)> {
    let name = format!("{contender:?}");
    let copy = BrokerCopy::create(binary, &options.disk, &name)?;
    let formatted = ScratchDir::create(&options.disk, &name)?;

    let broker_options =
        BrokerOptions { ottla: Some(copy.path.clone()), peers: PathBuf::new(), port: options.port };
    Ok((
        contender,
        Server::Broker { kind: BrokerKind::Ottla, broker_options, formatted, _binary: Some(copy) },
    ))
}

fn apache_contender(kafka_install_dir: &Path, options: &Options) -> anyhow::Result<(Contender, Server)> {
    resolve(&kafka_install_dir.join("kafka")).context("--peers must be the output of tests/setup.sh")?;
    let offset = if options.reuse_apache { PORTS_PER_CLUSTER } else { 0 };
    options.port.checked_add(offset + PORTS_PER_CLUSTER - 1).context("too few ports; lower --port")?;

    let broker_options =
        BrokerOptions { ottla: None, peers: resolve(kafka_install_dir)?, port: options.port + offset };
    let formatted = ScratchDir::create(&options.disk, "Apache")?;
    Ok((
        Contender::Apache,
        Server::Broker { kind: BrokerKind::Apache, broker_options, formatted, _binary: None },
    ))
}

/// Nodes run in their own directories, so they need absolute paths.
fn resolve(path: &Path) -> anyhow::Result<PathBuf> {
    path.canonicalize().with_context(|| path.display().to_string())
}
