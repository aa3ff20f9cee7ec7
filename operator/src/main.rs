//! `ottla-operator`: runs the operator, writes its CRDs, or downloads a Kafka Connect worker's plugins.

use anyhow::anyhow;
use clap::{Parser, Subcommand};
use ottla_api::{connect::Plugin, reasons};
use ottla_operator::{crd::yaml, run};
use ottla_plugins::{Downloader, Limits, Network};
use std::path::{Path, PathBuf};
use std::process;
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
    Run(Box<run::Options>),
    /// Print the CRDs, or write them into directories
    Crds {
        /// Directories to write to. Default: print to standard output
        directories: Vec<PathBuf>,
        /// Do not write, and fail if a file is out of date
        #[arg(long, requires = "directories")]
        check: bool,
    },
    /// Print the reasons of conditions and events as JSON, for the manual
    #[command(hide = true)]
    Reasons,
    /// Download Kafka Connect plugins, as the init container of a worker does
    DownloadPlugins {
        /// Directory in which each plugin's own directory is replaced
        #[arg(long)]
        directory: PathBuf,
        /// PEM certificates to trust in addition to the public CAs
        #[arg(long, value_name = "FILE")]
        ca_file: Option<PathBuf>,
        /// Items of a KafkaConnect's spec.plugins, each as JSON
        #[arg(value_name = "PLUGIN", required = true)]
        plugins: Vec<String>,
    },
}

fn main() -> anyhow::Result<()> {
    let command =
        Cli::parse().command.unwrap_or_else(|| Command::Run(Box::new(run::Options::parse_from_defaults())));
    match command {
        Command::Run(options) => {
            let filter = EnvFilter::try_from_default_env().unwrap_or_else(|_| EnvFilter::new("info"));
            tracing_subscriber::fmt().with_env_filter(filter).with_ansi(false).init();
            run::run(*options)
        }
        Command::Crds { directories, check: true } => yaml::check(&directories),
        Command::Crds { directories, check: false } if directories.is_empty() => {
            for (_, text) in yaml::files()? {
                print!("---\n{text}");
            }
            Ok(())
        }
        Command::Crds { directories, check: false } => yaml::write(&directories),
        Command::Reasons => {
            println!("{}", serde_json::to_string(&Vec::from_iter(reasons::tables()))?);
            Ok(())
        }
        Command::DownloadPlugins { directory, ca_file, plugins } => {
            // The last line of the log becomes the KafkaConnect's status, so there is no prefix or backtrace.
            if let Err(error) = download_plugins(&directory, ca_file, &plugins) {
                eprintln!("{error}");
                process::exit(1);
            }
            Ok(())
        }
    }
}

fn download_plugins(directory: &Path, ca_file: Option<PathBuf>, arguments: &[String]) -> anyhow::Result<()> {
    // Neither clap nor serde reports this error, because they would quote a URL with its credentials.
    let parse = |(position, json): (usize, &String)| {
        serde_json::from_str(json).map_err(|_| anyhow!("argument {position} is not a plugin in JSON"))
    };
    let plugins = (1..).zip(arguments).map(parse).collect::<anyhow::Result<Vec<Plugin>>>()?;

    Downloader::new(&Network::from_env(ca_file), Limits::default())?.install(directory, &plugins)?;

    for plugin in &plugins {
        println!("plugin {}: files downloaded and verified: {}", plugin.name, plugin.files.len());
    }
    Ok(())
}
