//! Measures the overhead of a secured listener: TLS compared with Apache Kafka's, and SCRAM with ACLs
//! compared with no access control.
//!
//! The `pour` load generator produces at a fixed rate, and `flood` sends prebuilt batches unthrottled.

mod server;

use std::fmt::Write as _;
use std::path::PathBuf;

use self::server::{Listener, Server};
use super::phase::LoadRun;
use super::results::{format_with_range, median};
use super::{BrokerKind, BrokerOptions};

/// The number of clients in a connection storm.
const CLIENTS: usize = 5000;
/// The rate of the fixed-rate loads, in MB/s.
const RATE: u32 = 20;
/// A `flood` load with the Java producer's default `batch.size`.
const SMALL_BATCH_LOAD: &str = "flood --batch=16384";

/// What to run.
#[derive(Debug, Clone, clap::Args)]
pub struct Options {
    /// The brokers
    #[command(flatten)]
    pub broker_options: BrokerOptions,
    /// Another Ottla build to compare with over plaintext
    #[arg(long, value_name = "FILE")]
    pub before: Option<PathBuf>,
    /// Skip TLS and Apache Kafka
    #[arg(long)]
    pub without_tls: bool,
    /// Number of measurements of each result
    #[arg(long, default_value_t = 5)]
    pub rounds: usize,
    /// Warm-up time for Apache Kafka, in seconds
    #[arg(long, default_value_t = 60.0)]
    pub warm_up: f64,
    /// Seconds of each measurement
    #[arg(long, default_value_t = 10.0)]
    pub seconds: f64,
    /// Directory on a tmpfs
    #[arg(long, default_value = "/dev/shm")]
    pub tmpfs: PathBuf,
}

/// Runs the benchmark and returns a Markdown table.
///
/// # Errors
///
/// Fails if a broker or a load generator fails or times out.
pub fn run(options: &Options) -> anyhow::Result<String> {
    let mut table = Table::default();
    if !options.without_tls {
        compare_tls(options, &mut table)?;
    }

    let mut secured = Server::with_scram_and_acls(options, 0)?;
    let unsecured = Server::unsecured(options, 1)?;
    secured.run_load("pour", Listener::Plain, 1, 1.0)?;
    secured.create_user_and_acls(1000)?;
    compare_concurrently(
        "SCRAM and 1,000 ACLs / neither",
        (secured, Listener::Scram),
        unsecured,
        options,
        &mut table,
    )?;

    if let Some(earlier_build) = &options.before {
        let broker_options =
            BrokerOptions { ottla: Some(earlier_build.clone()), ..options.broker_options.clone() };
        let earlier_build = Server::unsecured(&Options { broker_options, ..options.clone() }, 1)?;
        compare_concurrently(
            "plain text, this build / before",
            (Server::unsecured(options, 0)?, Listener::Plain),
            earlier_build,
            options,
            &mut table,
        )?;
    }

    Ok(table.to_markdown())
}

/// Measures both brokers alternately, each on one CPU, with TLS 1.3 and client certificates.
fn compare_tls(options: &Options, table: &mut Table) -> anyhow::Result<()> {
    let mut ottla = Server::with_tls(BrokerKind::Ottla, options, 0)?;
    let mut apache = Server::with_tls(BrokerKind::Apache, options, 1)?;
    for (load, rate) in [("flood", 0), (SMALL_BATCH_LOAD, 0), ("pour", RATE)] {
        apache.run_load(load, Listener::Tls, rate, options.warm_up / 3.0)?;
    }

    for _ in 0..options.rounds {
        let mut run_both = |load, rate| -> anyhow::Result<[LoadRun; 2]> {
            Ok([
                ottla.run_load(load, Listener::Tls, rate, options.seconds)?,
                apache.run_load(load, Listener::Tls, rate, options.seconds)?,
            ])
        };

        let steady = run_both("pour", RATE)?;
        let peak = run_both("flood", 0)?.map(|result| result.outcome.rate);
        let small = run_both(SMALL_BATCH_LOAD, 0)?.map(|result| result.outcome.rate);
        table.record_fixed_rate("TLS, Ottla / Apache", &steady);
        table.record("TLS, Ottla / Apache: peak, MB/s", peak);
        table.record("TLS, Ottla / Apache: peak in batches of 16 KiB, MB/s", small);

        let plain = ottla.run_load("flood", Listener::Plain, 0, options.seconds)?;
        table.record("Ottla, TLS / plain text: peak, MB/s", [peak[0], plain.outcome.rate]);
    }

    table.record(
        "TLS, Ottla / Apache: 5,000 clients connect, s",
        [ottla.time_connection_storm(CLIENTS)?, apache.time_connection_storm(CLIENTS)?],
    );
    Ok(())
}

/// Runs the same load on two nodes concurrently, so that noise affects both equally. Alternating runs vary by
/// more than the few percent being measured.
fn compare_concurrently(
    title: &str,
    (mut measured_server, listener): (Server, Listener),
    mut baseline_server: Server,
    options: &Options,
    table: &mut Table,
) -> anyhow::Result<()> {
    let mut run_both = |load, rate| {
        std::thread::scope(|scope| -> anyhow::Result<[LoadRun; 2]> {
            let first = scope.spawn(|| measured_server.run_load(load, listener, rate, options.seconds));
            let second = baseline_server.run_load(load, Listener::Plain, rate, options.seconds)?;
            Ok([first.join().map_err(|_| anyhow::anyhow!("a load's thread panicked"))??, second])
        })
    };

    for _ in 0..options.rounds {
        table.record_fixed_rate(title, &run_both("pour", RATE)?);
    }

    // `flood` does not support SASL.
    for _ in (0..options.rounds).filter(|_| listener == Listener::Plain) {
        table.record(
            &format!("{title}: peak on a shared CPU, MB/s"),
            run_both("flood", 0)?.map(|result| result.outcome.rate),
        );
    }
    Ok(())
}

/// Pairs of measurements, grouped by row label.
#[derive(Default)]
struct Table(Vec<(String, Vec<[f64; 2]>)>);

impl Table {
    fn record(&mut self, label: &str, pair: [f64; 2]) {
        match self.0.iter_mut().find(|(existing, _)| existing == label) {
            Some((_, pairs)) => pairs.push(pair),
            None => self.0.push((label.to_owned(), vec![pair])),
        }
    }

    fn record_fixed_rate(&mut self, title: &str, runs: &[LoadRun; 2]) {
        self.record(&format!("{title}: CPU-s per GiB"), runs.each_ref().map(LoadRun::cpu_per_gib));
        self.record(
            &format!("{title}: p99, ms"),
            runs.each_ref().map(|result| result.outcome.latency.p99_ms),
        );
        self.record(&format!("{title}: RSS, MB"), runs.each_ref().map(|result| result.peak_rss as f64 / 1e6));
    }

    fn to_markdown(&self) -> String {
        let mut text = "| first / second | first | second | ratio |\n|---|---|---|---|\n".to_owned();
        for (label, pairs) in &self.0 {
            let cell = |select: fn(&[f64; 2]) -> f64| {
                let values: Vec<_> = pairs.iter().map(select).collect();
                median(&values).map(|median| format_with_range(median, &values)).unwrap_or_default()
            };
            let _ = writeln!(
                text,
                "| {label} | {} | {} | {} |",
                cell(|pair| pair[0]),
                cell(|pair| pair[1]),
                cell(|pair| pair[0] / pair[1])
            );
        }

        text
    }
}
