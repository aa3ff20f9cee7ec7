//! `ottla-verify`: produces records and verifies that the log contains them. Prints JSON, and exits with 0 if
//! the verification passes, 1 if it fails, and 2 if it could not run.

use std::process::ExitCode;

use clap::Parser;
use ottla_bench::verify::{self, Options};

/// Writes numbered records to any Kafka cluster with idempotent producers and reads them with consumer
/// groups. Reports lost, duplicated, reordered and failed records, latencies, and the longest gap between
/// acknowledgments.
#[derive(Debug, Parser)]
#[command(name = "ottla-verify", version = ottla_version::with_commit!())]
struct Cli {
    #[command(flatten)]
    options: Options,
}

fn main() -> ExitCode {
    let options = Cli::parse().options;
    let svg = options.svg.clone();
    let result = verify::run(options).and_then(|summary| {
        verify::write_plot(&summary, svg.as_deref())?;
        println!("{}", serde_json::to_string(&summary)?);
        Ok(summary.good)
    });

    match result {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::from(1),
        Err(error) => {
            eprintln!("ottla-verify: {error:#}");
            ExitCode::from(2)
        }
    }
}
