//! `ottla-operator`: runs the operator, or writes its CRDs.

use clap::{Parser, Subcommand};
use ottla_operator::{crd::yaml, run};
use std::path::PathBuf;
use tracing_subscriber::EnvFilter;

#[derive(Parser)]
#[command(version = ottla_version::with_commit!(), about = "Kubernetes operator for Ottla, a Kafka broker")]
struct Cli {
    #[command(subcommand)]
    command: Option<Command>,
}

#[derive(Subcommand)]
enum Command {
    /// Run the operator (the default)
    Run(run::Options),
    /// Print the CRDs, or write them into directories
    Crds {
        /// Directories to write to. Default: print to standard output
        directories: Vec<PathBuf>,
        /// Do not write, and fail if a file is out of date
        #[arg(long, requires = "directories")]
        check: bool,
    },
}

fn main() -> anyhow::Result<()> {
    let command = Cli::parse().command.unwrap_or_else(|| Command::Run(run::Options::parse_from_defaults()));
    match command {
        Command::Run(options) => {
            let filter = EnvFilter::try_from_default_env().unwrap_or_else(|_| EnvFilter::new("info"));
            tracing_subscriber::fmt().with_env_filter(filter).with_ansi(false).init();
            run::run(options)
        }
        Command::Crds { directories, check: true } => yaml::check(&directories),
        Command::Crds { directories, check: false } if directories.is_empty() => {
            for (_, text) in yaml::files()? {
                print!("---\n{text}");
            }
            Ok(())
        }
        Command::Crds { directories, check: false } => yaml::write(&directories),
    }
}
