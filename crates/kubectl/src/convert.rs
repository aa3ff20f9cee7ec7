//! `kubectl ottla convert`: reads files for `ottla_convert` and prints its result. It never runs kubectl.

use std::fs::{self, File};
use std::io::{self, IsTerminal as _, Read, Write as _};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};
use ottla_api::json::kind;
use ottla_convert::{Input, MAX_INPUT_BYTES, Options};

use crate::object::CONNECT;

/// Arguments of `convert`.
#[derive(Debug, clap::Args)]
pub struct Convert {
    /// YAML or JSON files, directories to search, or - for standard input (the default)
    #[arg(value_name = "PATH")]
    paths: Vec<PathBuf>,
    /// Same as PATH
    #[arg(long, short, value_name = "PATH", conflicts_with = "paths")]
    filename: Vec<PathBuf>,
    /// Convert without this unsupported setting, as named in the report (repeatable)
    #[arg(long, value_name = "FIELD")]
    allow_drop: Vec<String>,
    /// Version of the Bitnami chart, such as 31.5.0 (default: inferred from the values)
    #[arg(long, value_name = "VERSION", value_parser = major_version)]
    chart_version: Option<u32>,
}

impl Convert {
    /// Prints the resources to standard output and the report to standard error.
    pub fn run(self, cluster: Option<String>, namespace: Option<String>) -> anyhow::Result<()> {
        let inputs = read_all(&[self.paths, self.filename].concat())?;
        let options =
            Options { cluster, namespace, chart_version: self.chart_version, allow_drop: self.allow_drop };
        let conversion = ottla_convert::convert(&inputs, &options)?;

        let mut report = io::stderr();
        write!(report, "{}", conversion.report())?;
        ensure!(conversion.errors() == 0, "nothing was converted: resolve the errors above");

        io::stdout().write_all(conversion.yaml().as_bytes()).context("failed to write the resources")?;
        writeln!(
            report,
            "\nResources written: {}. They contain no data, and their Secrets can have the names of the \
             source's: apply them in another namespace.\n\
             To take over a running cluster with its data, see docs/operations/adopt.md.",
            conversion.resources.len()
        )?;
        if conversion.resources.iter().any(|resource| kind(resource) == CONNECT) {
            writeln!(
                report,
                "To replace running Kafka Connect workers in their own namespace, see \
                 docs/operations/kafka-connect.md#migrate-from-strimzi."
            )?;
        }
        Ok(())
    }
}

fn major_version(text: &str) -> Result<u32, String> {
    let major = text.trim_start_matches('v').split('.').next().unwrap_or_default();
    major.parse().map_err(|_| "expected a version such as 31 or 31.5.0".to_owned())
}

fn read_all(paths: &[PathBuf]) -> anyhow::Result<Vec<Input>> {
    if paths.is_empty() {
        ensure!(!io::stdin().is_terminal(), "pass the files to convert, or pipe them to standard input");
        return read_all(&[PathBuf::from("-")]);
    }

    let mut inputs = Vec::new();
    for path in paths {
        if path.as_os_str() == "-" {
            inputs.push(read("standard input".to_owned(), io::stdin(), false)?);
        } else if path.is_dir() {
            read_directory(path, &mut inputs)?;
        } else {
            inputs.push(read_file(path, false)?);
        }
    }
    Ok(inputs)
}

/// Skips hidden entries, and links to directories, which could form a cycle.
fn read_directory(directory: &Path, inputs: &mut Vec<Input>) -> anyhow::Result<()> {
    let entries: io::Result<Vec<_>> = fs::read_dir(directory).and_then(Iterator::collect);
    let mut entries = entries.with_context(|| format!("failed to list {}", directory.display()))?;
    entries.sort_by_key(fs::DirEntry::file_name);

    for entry in entries.iter().filter(|entry| !entry.file_name().to_string_lossy().starts_with('.')) {
        let path = entry.path();
        let extension = path.extension().unwrap_or_default();
        if entry.file_type()?.is_dir() {
            read_directory(&path, inputs)?;
        } else if path.is_file()
            && ["yaml", "yml", "json"].iter().any(|known| extension.eq_ignore_ascii_case(known))
        {
            inputs.push(read_file(&path, true)?);
        }
    }
    Ok(())
}

fn read_file(path: &Path, from_directory: bool) -> anyhow::Result<Input> {
    let file = File::open(path).with_context(|| format!("failed to open {}", path.display()))?;
    read(path.display().to_string(), file, from_directory)
}

/// Reads one byte past the limit, so that the conversion rejects an oversized input.
fn read(name: String, source: impl Read, from_directory: bool) -> anyhow::Result<Input> {
    let mut bytes = Vec::new();
    let limit = u64::try_from(MAX_INPUT_BYTES)? + 1;
    source.take(limit).read_to_end(&mut bytes).with_context(|| format!("failed to read {name}"))?;
    Ok(Input { name, bytes, from_directory })
}
