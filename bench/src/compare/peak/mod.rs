//! Measures one node's peak produce throughput. The contenders (systems under test) are Ottla, the floor (a
//! minimal baseline server), and external brokers that are already running.

mod measure;
mod report;
mod running;
mod topic;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};
use clap::value_parser;

use self::report::{COPY, Load, Report};
use self::running::ExternalBroker;
use super::contenders::{BrokerCopy, rotated};
use super::{BrokerKind, BrokerOptions, describe_build};
use crate::client::parse_key_value;

/// What to run.
#[derive(Debug, Clone, clap::Args)]
pub struct Options {
    /// Path of ottla-broker (default: in the same directory as this binary)
    #[arg(long, alias = "ottla", value_name = "FILE")]
    broker: Option<PathBuf>,
    /// Additional property of Ottla's node
    #[arg(long, value_name = "KEY=VALUE", value_parser = parse_key_value)]
    broker_config: Vec<(String, String)>,
    /// Use mTLS, and also measure the floor
    #[arg(long)]
    tls: bool,
    /// Also measure this running single-node broker. Can be repeated
    #[arg(long, value_name = "NAME=HOST:PORT,PID[,PID]")]
    running: Vec<ExternalBroker>,
    /// PEM files for running brokers: ssl.ca.location, ssl.certificate.location and ssl.key.location
    #[arg(long, value_name = "KEY=VALUE", value_parser = parse_key_value, requires = "tls")]
    client: Vec<(String, String)>,
    /// Do not measure a second copy of the broker, which shows the noise of the ratios
    #[arg(long)]
    no_copy: bool,
    /// Record sizes in bytes
    #[arg(long, value_delimiter = ',', default_value = "100,1024")]
    #[arg(value_parser = value_parser!(u32).range(24..))]
    sizes: Vec<u32>,
    /// Partition counts
    #[arg(long, value_delimiter = ',', default_value = "1,16", value_parser = value_parser!(u16).range(1..))]
    partitions: Vec<u16>,
    /// Approximate batch size in bytes
    #[arg(long, default_value_t = 131_072)]
    batch: u32,
    /// Number of alternating runs of each contender
    #[arg(long, default_value_t = 5, value_parser = value_parser!(u16).range(1..))]
    pairs: u16,
    /// Seconds of each measurement. The warm-up adds a quarter
    #[arg(long, default_value_t = 4, value_parser = value_parser!(u16).range(1..))]
    seconds: u16,
    /// End a measurement early after this many MB of values (at least 100). The warm-up adds a quarter
    #[arg(long, default_value_t = 4000, value_parser = value_parser!(u32).range(100..))]
    megabytes: u32,
    /// Delete no segments during a measurement, so that a broker with late retention has no advantage
    #[arg(long)]
    no_retention: bool,
    /// First of three ports on 127.0.0.1
    #[arg(long, default_value_t = 23_100, value_parser = value_parser!(u16).range(1..=65_533))]
    port: u16,
    /// Directory on a tmpfs. Running brokers should keep their logs on the same file system
    #[arg(long, default_value = "/dev/shm")]
    tmpfs: PathBuf,
    /// Directory for peak.md and peak.json
    #[arg(long, default_value = "target/bench-results")]
    output: PathBuf,
}

#[derive(Clone, Copy)]
enum SystemUnderTest<'a> {
    Ottla(&'a Path),
    Copy(&'a Path),
    Floor,
    External(&'a ExternalBroker),
}

/// Runs `--pairs` rounds, writes the results after each measurement, and prints the final table.
///
/// # Errors
///
/// Fails if an external broker is unusable or a measurement fails.
pub fn run(options: &Options) -> anyhow::Result<()> {
    let broker_options =
        BrokerOptions { ottla: options.broker.clone(), peers: PathBuf::new(), port: options.port };
    let binary = std::path::absolute(broker_options.ottla()?)?;
    let build = describe_build(BrokerKind::Ottla, &broker_options)?;

    // The copies are not on --tmpfs, which may forbid executables.
    let has_ratios = options.tls || !options.running.is_empty();
    let copy_binary = |name| BrokerCopy::create(&binary, &options.output, name);
    let ottla = copy_binary("first")?;
    let copy = (has_ratios && !options.no_copy).then(|| copy_binary("second")).transpose()?;

    let mut contenders = vec![SystemUnderTest::Ottla(&ottla.path)];
    contenders.extend(options.tls.then_some(SystemUnderTest::Floor));
    contenders.extend(options.running.iter().map(SystemUnderTest::External));
    contenders.extend(copy.as_ref().map(|copy| SystemUnderTest::Copy(&copy.path)));
    let names: Vec<_> = contenders.iter().map(|contender| contender.name().to_owned()).collect();
    ensure!(BTreeSet::from_iter(&names).len() == names.len(), "names must differ: {}", names.join(", "));

    let mut report = Report::new(build, names);
    for external_broker in &options.running {
        external_broker.check(options).with_context(|| format!("--running {}", external_broker.name))?;
        external_broker.affinity_warnings().for_each(|warning| report.warn(warning));
    }

    std::fs::create_dir_all(&options.output)?;
    let loads = |&size| options.partitions.iter().map(move |&partitions| Load { size, partitions });
    for pair in 1..=options.pairs {
        for load in options.sizes.iter().flat_map(loads) {
            for contender in rotated(&contenders, pair.into()) {
                let step = format!("pair {pair} of {}: {load}, {}", options.pairs, contender.name());
                eprintln!("{step}");
                report.add(load, contender.name(), measure::run(*contender, load, options).context(step)?);
                report.write(&options.output)?;
            }
        }
    }

    print!("{}", report.markdown());
    Ok(())
}

impl SystemUnderTest<'_> {
    fn name(&self) -> &str {
        match self {
            Self::Ottla(_) => "Ottla",
            Self::Copy(_) => COPY,
            Self::Floor => "floor",
            Self::External(running) => &running.name,
        }
    }
}
