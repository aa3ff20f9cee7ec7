//! Searches for workloads under which Ottla performs worse than Apache Kafka. Each attempt of a test case
//! runs it on Apache Kafka and then on Ottla. See `bench/parity.md`.

mod admin;
mod case;
mod client;
mod connections;
mod deadline;
mod deployment;
mod events;
mod generate;
mod isr_watch;
mod machine;
mod measure;
mod outcome;
mod report;
mod results;
mod selection;
mod tally;
#[cfg(test)]
mod tests;

use std::hash::{DefaultHasher, Hasher as _};
use std::io::Write as _;
use std::net::{Ipv4Addr, TcpListener};
use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use rustix::process::{Resource, Rlimit, geteuid, getrlimit, setrlimit};

use self::case::ParityCase;
use self::client::ClientLauncher;
pub use self::client::librdkafka::run_client;
use self::deadline::{RunDeadline, catch_interrupts, check_interrupt};
use self::measure::AttemptContext;
use self::outcome::{CaseResult, CaseVerdict, ParityAttempt, ParityMetric};
use self::results::ResultDirectory;
use super::scratch::ScratchDir;
use super::{BrokerKind, BrokerOptions};

/// What to run.
#[derive(Debug, Clone, clap::Args)]
#[command(args_override_self = true)]
pub struct Options {
    /// Seeds, ranges of seeds, `paused-broker`, or JSON files
    #[arg(value_delimiter = ',', default_values = ["1-40", "paused-broker"])]
    pub cases: Vec<String>,
    /// Print the cases as JSON instead of running them
    #[arg(long)]
    pub print: bool,
    /// The brokers
    #[command(flatten)]
    pub broker_options: BrokerOptions,
    /// Seconds of load before the first measurement
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u8).range(1..))]
    pub warm_up: u8,
    /// Seconds at the peak, and seconds at half of Apache Kafka's peak
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u8).range(1..))]
    pub seconds: u8,
    /// Directory on a disk, for the images of the nodes' disks
    #[arg(long, default_value = "target/bench-data")]
    pub disk: PathBuf,
    /// Directory for results and logs. A run resumes from the results in it
    #[arg(long, default_value = "target/parity")]
    pub output: PathBuf,
}

/// Runs the cases that have no verdict yet.
///
/// # Errors
///
/// Fails if Ottla performs worse in any case, if a case is inconclusive, or if this host cannot run the
/// cases.
pub fn run(mut options: Options) -> anyhow::Result<()> {
    let cases = options.cases.iter().map(|argument| selection::select(argument));
    let cases = cases.collect::<anyhow::Result<Vec<_>>>()?.concat();
    if options.print {
        for (_, case) in &cases {
            writeln!(std::io::stdout(), "{}", serde_json::to_string_pretty(case)?)?;
        }
        return Ok(());
    }

    // Nodes run in their own working directories, so they need absolute paths to the Kafka install directory
    // (`--peers`) and the Ottla binary.
    options.broker_options.peers = std::path::absolute(&options.broker_options.peers)?;
    options.broker_options.ottla = Some(std::path::absolute(options.broker_options.ottla()?)?);
    check_machine(&options.broker_options)?;

    let files = getrlimit(Resource::Nofile).maximum;
    setrlimit(Resource::Nofile, Rlimit { current: files, maximum: files })?;
    catch_interrupts()?;

    run_cases(cases, &options)
}

fn check_machine(broker_options: &BrokerOptions) -> anyhow::Result<()> {
    ensure!(geteuid().is_root(), "the cases mount file systems and create cgroups; run them as root");
    machine::execute(Command::new("strace").arg("--version"))?;

    let jars = broker_options.peers.join("kafka");
    ensure!(jars.is_dir(), "{} is missing; pass --peers \"$(tests/setup.sh)\"", jars.display());

    let end = broker_options.port.checked_add(9).context("--port is too high; the nodes need nine ports")?;
    for port in broker_options.port..end {
        TcpListener::bind((Ipv4Addr::LOCALHOST, port))
            .with_context(|| format!("port {port} is not free; end the other run, or change --port"))?;
    }
    Ok(())
}

fn run_cases(cases: Vec<(String, ParityCase)>, options: &Options) -> anyhow::Result<()> {
    let build = hash_ottla_binary(&options.broker_options)?;
    let durations = (options.warm_up, options.seconds);
    let results = ResultDirectory::open(&options.output)?;
    let classes = ScratchDir::create(&options.disk, "parity-client")?;
    let clients = ClientLauncher::compile(&options.broker_options.peers.join("kafka"), classes.path())?;

    let mut failed = Vec::new();
    for (name, case) in cases {
        println!("case {name}: {}", case.summary());
        let empty_result =
            CaseResult { name: name.clone(), case, build: build.clone(), durations, attempts: Vec::new() };
        let verdict = run_case(results.resume(empty_result)?, &results, &clients, options)?;

        println!("  {}", verdict.name());
        if matches!(verdict, CaseVerdict::Worse | CaseVerdict::Inconclusive) {
            failed.push(name);
        }
    }

    println!("report: {}", results.write_report()?.display());
    ensure!(failed.is_empty(), "worse than Apache Kafka, or inconclusive: {}", failed.join(", "));
    Ok(())
}

fn run_case(
    mut result: CaseResult,
    results: &ResultDirectory,
    clients: &ClientLauncher,
    options: &Options,
) -> anyhow::Result<CaseVerdict> {
    while result.verdict() == CaseVerdict::Unfinished {
        let logs = results.logs_of_next_attempt(&result);
        let attempt = attempt(AttemptContext { case: &result.case, options, clients, logs: &logs });
        check_interrupt()?;

        let attempt = attempt?;
        attempt
            .apache
            .failure
            .iter()
            .for_each(|failure| println!("  Apache Kafka did not finish: {failure}"));
        attempt
            .regressions()
            .iter()
            .for_each(|regression| println!("  attempt {}: {regression}", result.attempts.len() + 1));

        result.attempts.push(attempt);
        results.save(&result)?;
        results.write_report()?;
    }
    Ok(result.verdict())
}

fn attempt(context: AttemptContext<'_>) -> anyhow::Result<ParityAttempt> {
    // The default limit is 235 s, which leaves time to clean up within four minutes. Apache Kafka is slower
    // and gets the larger share.
    let load_seconds = u64::from(context.options.warm_up) + 2 * u64::from(context.options.seconds);
    let start = Instant::now();
    let limit = Duration::from_secs(155 + 4 * load_seconds);

    let apache = context.measure(BrokerKind::Apache, None, RunDeadline(start + limit.mul_f64(0.58)))?;
    check_interrupt()?;

    let peak = apache.metrics.get(&ParityMetric::Peak).copied();
    let ottla = context.measure(BrokerKind::Ottla, peak, RunDeadline(start + limit))?;
    Ok(ParityAttempt { apache, ottla })
}

fn hash_ottla_binary(broker_options: &BrokerOptions) -> anyhow::Result<String> {
    let path = broker_options.ottla()?;
    let binary =
        std::fs::read(&path).with_context(|| format!("cannot read {}; check --ottla", path.display()))?;

    let mut hasher = DefaultHasher::new();
    hasher.write(&binary);
    Ok(format!("{:08x}", hasher.finish() >> 32))
}
