//! Checks the speed targets of scenarios that need the Python test harness.
//!
//! The tests only record these measurements, so that a busy machine does not fail them.

mod junit;
mod table;

use std::fmt;
use std::path::PathBuf;

use anyhow::ensure;

use junit::Measurement;
use table::{Limit, TARGETS};

/// The options of `ottla-bench targets`.
#[derive(Debug, clap::Args)]
pub struct Options {
    /// JUnit reports, or directories to search recursively for *.xml
    #[arg(required = true)]
    reports: Vec<PathBuf>,
    /// Also fail if a target was not measured
    #[arg(long)]
    require_all: bool,
}

struct Row<'a> {
    name: &'a str,
    limit: Limit,
    worst: Option<&'a Measurement>,
}

/// Prints each target with its worst measurement.
///
/// # Errors
///
/// If a target is missed, required measurements are absent, a measurement has no target,
/// or a report is unreadable.
pub fn run(options: &Options) -> anyhow::Result<()> {
    let mut measurements = Vec::new();
    for path in &options.reports {
        measurements.extend(junit::read(path)?);
    }

    let rows = compare(TARGETS, &measurements)?;
    println!("| target | limit | result | worst | report |\n|---|---|---|---|---|");
    for row in &rows {
        println!("{row}");
    }

    check_targets(&rows, options.require_all)
}

fn compare<'a>(
    targets: &[(&'a str, Limit)],
    measurements: &'a [Measurement],
) -> anyhow::Result<Vec<Row<'a>>> {
    // A misspelled name would otherwise never be checked.
    for Measurement { name, report, .. } in measurements {
        ensure!(
            targets.iter().any(|(target, _)| target == name),
            "{name} in {} has no target: add it to bench/src/targets/table.rs",
            report.display()
        );
    }

    Ok(targets.iter().map(|&(name, limit)| Row::new(name, limit, measurements)).collect())
}

fn check_targets(rows: &[Row<'_>], require_all: bool) -> anyhow::Result<()> {
    let total = rows.len();
    let missed = rows.iter().filter(|row| row.is_missed()).count();
    let unmeasured = rows.iter().filter(|row| row.worst.is_none()).count();

    ensure!(missed == 0, "{missed} of {total} targets missed");
    ensure!(
        unmeasured == 0 || (!require_all && unmeasured < total),
        "{unmeasured} of {total} targets not measured: run `make test-full` first"
    );
    Ok(())
}

impl<'a> Row<'a> {
    fn new(name: &'a str, limit: Limit, measurements: &'a [Measurement]) -> Self {
        let matching = measurements.iter().filter(|measurement| measurement.name == name);
        let worst = matching.min_by(|a, b| limit.margin(a.value).total_cmp(&limit.margin(b.value)));
        Self { name, limit, worst }
    }

    fn is_missed(&self) -> bool {
        self.worst.is_some_and(|worst| self.limit.margin(worst.value) < 0.0)
    }
}

impl fmt::Display for Row<'_> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { name, limit, worst } = self;
        let Some(Measurement { value, report, .. }) = worst else {
            return write!(formatter, "| {name} | {limit} | not measured | | |");
        };

        let result = if self.is_missed() { "MISSED" } else { "met" };
        write!(formatter, "| {name} | {limit} | {result} | {value:.3} | {} |", report.display())
    }
}

#[cfg(test)]
mod tests;
