//! `ottla-bench`: runs Apache Kafka and Ottla alternately under the same load.
//!
//! `pour` and `drain` are the producer and consumer load generators, `flood` produces at peak rate, `strain`
//! is the noisy-neighbor test, and `closed` benchmarks a secured cluster. `floor` is a minimal baseline
//! server that shows the lowest possible CPU cost.

use std::process::ExitCode;

use clap::{Parser, Subcommand};
use ottla_bench::{compare, floor, load, strain, targets};

/// Benchmarks Apache Kafka and Ottla alternately on this machine and prints medians and ratios.
#[derive(Debug, Parser)]
#[command(name = "ottla-bench", version = ottla_version::with_commit!())]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Compare Apache Kafka and Ottla in alternating runs
    Run(compare::Options),
    /// Measure three nodes with three replicas, mTLS and a consumer group
    Production(compare::production::Options),
    /// Search for loads under which Ottla behaves worse than Apache Kafka
    Parity(compare::parity::Options),
    /// The client process that `parity` starts
    #[command(hide = true)]
    ParityClient { job: String },
    /// Measure one node's peak throughput against the floor or any running broker
    Peak(compare::peak::Options),
    /// Run the floor: a minimal server that decrypts, checks, stores and forwards batches
    Floor(floor::Options),
    /// Measure a cluster that syncs to disk before it acknowledges, with normal and delayed syncs
    Durable(compare::durable::Options),
    /// Measure the overhead of TLS, SCRAM and ACLs
    Closed(compare::security::Options),
    /// Measure groups and transactions
    Coordinators(compare::coordinators::Options),
    /// Measure a node with many partitions
    Partitions(compare::partitions::Options),
    /// Measure the CPU time of an ISR change with few and with many topics
    Metadata(compare::metadata::Options),
    /// Measure tiered storage: latency, remote reads, CPU, new replicas and memory
    Tiering(compare::tiering::Options),
    /// Measure continuous backup: latency, transactions, PUTs, recovery time and download rate
    Backup(compare::backup::Options),
    /// Run the training mix of a profile-guided build
    Train(compare::training::Options),
    /// Run one producer load and print JSON
    Pour(load::Options),
    /// Run one consumer load and print JSON
    Drain(load::Options),
    /// Send prebuilt batches as fast as the broker accepts them and print JSON
    Flood(load::flood::FloodOptions),
    /// Measure a fixed-rate load while other clients stress the broker
    Strain(strain::Options),
    /// Check the times that the tests recorded against the speed targets
    Targets(targets::Options),
}

fn main() -> ExitCode {
    let result = match Cli::parse().command {
        Command::Run(options) => compare::run(options).map(|results| print!("{}", results.table())),
        Command::Production(options) => compare::production::run(&options),
        Command::Parity(options) => compare::parity::run(options),
        Command::ParityClient { job } => compare::parity::run_client(&job),
        Command::Peak(options) => compare::peak::run(&options),
        Command::Floor(options) => floor::run(options),
        Command::Durable(options) => compare::durable::run(&options).map(|table| print!("{table}")),
        Command::Closed(options) => compare::security::run(&options).map(|table| print!("{table}")),
        Command::Coordinators(options) => compare::coordinators::run(&options).map(|table| print!("{table}")),
        Command::Partitions(options) => compare::partitions::run(&options).map(|results| print!("{results}")),
        Command::Metadata(options) => compare::metadata::run(&options).map(|table| print!("{table}")),
        Command::Tiering(options) => compare::tiering::run(options),
        Command::Backup(options) => compare::backup::run(options),
        Command::Train(options) => compare::training::run(&options),
        Command::Pour(options) => load::pour(&options).and_then(|outcome| print(&outcome)),
        Command::Drain(options) => load::drain(&options).and_then(|outcome| print(&outcome)),
        Command::Flood(options) => load::flood::flood(&options).and_then(|outcome| print(&outcome)),
        Command::Strain(options) => strain::run(&options).map(|rows| print!("{}", strain::table(&rows))),
        Command::Targets(options) => targets::run(&options),
    };

    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("ottla-bench: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn print(outcome: &load::LoadOutcome) -> anyhow::Result<()> {
    println!("{}", serde_json::to_string(outcome)?);
    Ok(())
}
