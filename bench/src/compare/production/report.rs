//! Reports medians and ratios, and checks how Ottla's CPU usage scales with the partition count.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::path::Path;

use anyhow::{Context as _, ensure};
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::load::{Load, Rate};
use crate::compare::contenders::{COPY_DIFFERENCE_TITLE, copy_difference, format_copy_difference};
use crate::compare::results::{format_ratio, format_with_range, median};
use crate::plot::{self, Line, Panel};

/// The limit on Ottla's CPU at 1 MB/s with 1,000 partitions, relative to 10 partitions.
const MAX_CPU_SCALING_RATIO: f64 = 1.3;

/// A system under test.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Contender {
    Ottla,
    Apache,
    /// An earlier Ottla build.
    Before,
    /// The minimal baseline server.
    Floor,
    /// A second copy of Ottla's binary.
    Copy,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Metric {
    CpuSecondsPerGib,
    Cores,
    MbPerSecond,
    P99Ms,
    EndToEndP50Ms,
    EndToEndP99Ms,
    RssMb,
    IdleCores,
    JitCores,
    WaitingCores,
    WarmUpSeconds,
    MeasuredSeconds,
}

/// The result of one measurement.
pub(super) struct Sample {
    pub values: Vec<(Metric, f64)>,
    pub warnings: Vec<String>,
}

#[derive(Default)]
pub(super) struct Report {
    builds: BTreeMap<Contender, String>,
    rows: BTreeMap<(Load, Metric), Row>,
    warnings: Vec<String>,
    failures: Vec<String>,
}

type Row = BTreeMap<Contender, Vec<f64>>;

/// The parts of `production.json` from which the rest is derived.
#[derive(Deserialize)]
struct SavedReport {
    #[serde(default)]
    builds: BTreeMap<Contender, String>,
    results: Vec<SavedResult>,
    warnings: Vec<String>,
    failures: Vec<String>,
}

#[derive(Deserialize)]
struct SavedResult {
    load: Load,
    metric: Metric,
    contender: Contender,
    samples: Vec<f64>,
}

impl Contender {
    pub fn name(self) -> &'static str {
        match self {
            Self::Ottla => "Ottla",
            Self::Apache => "Apache Kafka",
            Self::Before => "earlier build",
            Self::Floor => "floor",
            Self::Copy => "copy of Ottla",
        }
    }
}

impl Metric {
    fn title(self) -> &'static str {
        match self {
            Self::CpuSecondsPerGib => "CPU s/GiB",
            Self::Cores => "CPU cores",
            Self::MbPerSecond => "MB/s reached",
            Self::P99Ms => "produce p99 ms",
            Self::EndToEndP50Ms => "end-to-end p50 ms",
            Self::EndToEndP99Ms => "end-to-end p99 ms",
            Self::RssMb => "RSS MB",
            Self::IdleCores => "idle cores of the machine",
            Self::JitCores => "cores of the JIT compilers",
            Self::WaitingCores => "cores of the waiting Apache Kafka",
            Self::WarmUpSeconds => "warm-up s",
            Self::MeasuredSeconds => "measured s",
        }
    }

    fn cell(self, values: &[f64]) -> Option<String> {
        let median = median(values)?;
        let (min, max) = range(values);
        // An idle cluster uses only hundredths of a core.
        Some(if matches!(self, Self::Cores | Self::JitCores | Self::WaitingCores) {
            format!("{median:.3} ({min:.3}–{max:.3})")
        } else {
            format_with_range(median, values)
        })
    }
}

impl Report {
    /// Fails if the contender already has another build, because their samples must not be pooled.
    pub fn set_build(&mut self, contender: Contender, build: String) -> anyhow::Result<()> {
        let known = self.builds.entry(contender).or_insert_with(|| build.clone());
        ensure!(
            *known == build,
            "{} is {known:?} in one run and {build:?} in another; merge only runs of the same builds",
            contender.name()
        );
        Ok(())
    }

    /// Records a result and prints it as progress.
    pub fn add(&mut self, pair: u16, load: Load, contender: Contender, sample: anyhow::Result<Sample>) {
        let log_and_label = |text: String| {
            eprintln!("  {text}");
            format!("{}, {load}, pair {pair}: {text}", contender.name())
        };

        match sample {
            Ok(sample) => {
                for (metric, value) in sample.values {
                    eprintln!("  {}: {value:.3}", metric.title());
                    self.rows.entry((load, metric)).or_default().entry(contender).or_default().push(value);
                }
                self.warnings.extend(sample.warnings.into_iter().map(log_and_label));
            }
            Err(error) => self.failures.push(log_and_label(format!("{error:#}"))),
        }
    }

    /// Adds the contents of a `production.json`.
    pub fn merge(&mut self, json: &str) -> anyhow::Result<()> {
        let saved: SavedReport = serde_json::from_str(json).context("not a production.json file")?;
        for (contender, build) in saved.builds {
            self.set_build(contender, build)?;
        }
        for SavedResult { load, metric, contender, samples } in saved.results {
            self.rows.entry((load, metric)).or_default().entry(contender).or_default().extend(samples);
        }
        self.warnings.extend(saved.warnings);
        self.failures.extend(saved.failures);
        Ok(())
    }

    /// Fails if `MAX_CPU_SCALING_RATIO` is exceeded or a measurement failed.
    pub fn check(&self) -> anyhow::Result<()> {
        if let Some(ratio) = self.scaling(Contender::Ottla).get(&1000) {
            ensure!(
                *ratio <= MAX_CPU_SCALING_RATIO,
                "CPU at 1 MB/s with 1,000 partitions is {ratio:.3} times that with 10; the limit is {MAX_CPU_SCALING_RATIO}"
            );
        }
        ensure!(self.failures.is_empty(), "{} of the measurements failed", self.failures.len());
        Ok(())
    }

    /// Keeps the files of an earlier run if nothing was measured.
    pub fn write(&self, directory: &Path) -> anyhow::Result<()> {
        if self.rows.is_empty() {
            return Ok(());
        }

        for (file, text) in [
            ("production.md", self.markdown()),
            ("production.json", format!("{:#}\n", self.json())),
            ("production.svg", self.svg()),
        ] {
            std::fs::write(directory.join(file), text).context(file)?;
        }
        Ok(())
    }

    pub fn markdown(&self) -> String {
        let contenders = self.contenders();
        let others = || contenders.iter().filter(|contender| **contender != Contender::Ottla);
        let mut header = vec!["load".to_owned(), "median (min–max)".to_owned()];
        header.extend(contenders.iter().map(|contender| contender.name().to_owned()));
        header.extend(others().map(|contender| format!("Ottla / {}", contender.name())));
        let has_copy = self.rows.values().any(|row| row.contains_key(&Contender::Copy));
        header.extend(has_copy.then(|| COPY_DIFFERENCE_TITLE.to_owned()));
        let mut text = format!("| {} |\n|{}\n", header.join(" | "), "---|".repeat(header.len()));

        for ((load, metric), row) in &self.rows {
            if matches!(metric, Metric::JitCores | Metric::WaitingCores)
                && !contenders.contains(&Contender::Apache)
            {
                continue;
            }

            let values = contenders.iter().map(|contender| metric.cell(row.get(contender)?));
            let ratios = others().map(|contender| ratio(row, *contender).map(format_ratio));
            let noise = has_copy.then(|| noise(row).map(format_copy_difference));
            let cells: Vec<_> = values.chain(ratios).chain(noise).map(Option::unwrap_or_default).collect();
            let _ = writeln!(text, "| {load} | {} | {} |", metric.title(), cells.join(" | "));
        }

        text.push('\n');
        for (contender, build) in self.builds.iter().filter(|(contender, _)| contenders.contains(contender)) {
            let _ = writeln!(text, "- {}: {build}", contender.name());
        }
        for contender in contenders {
            for (partitions, ratio) in self.scaling(contender) {
                let name = contender.name();
                let _ = write!(text, "- {name}, CPU at 1 MB/s, {partitions} partitions / 10: {ratio:.2}");
                if (contender, partitions) == (Contender::Ottla, 1000) {
                    let _ = write!(
                        text,
                        " (≤ {MAX_CPU_SCALING_RATIO}: {})",
                        if ratio <= MAX_CPU_SCALING_RATIO { "met" } else { "**not met**" }
                    );
                }
                text.push('\n');
            }
        }

        for (label, notes) in [("Warning", &self.warnings), ("Failed", &self.failures)] {
            text.extend(notes.iter().map(|note| format!("- **{label}:** {}\n", note.replace('\n', " "))));
        }
        text
    }

    fn json(&self) -> serde_json::Value {
        let mut results = Vec::new();
        for ((load, metric), row) in &self.rows {
            for (contender, values) in row {
                let (min, max) = range(values);
                results.push(json!({
                    "load": load, "metric": metric, "contender": contender, "samples": values,
                    "median": median(values), "min": min, "max": max, "ottla_ratio": ratio(row, *contender),
                    "copy_difference": noise(row),
                }));
            }
        }

        let scaling: BTreeMap<_, _> =
            self.contenders().into_iter().map(|contender| (contender, self.scaling(contender))).collect();
        json!({
            "builds": self.builds, "results": results, "cpu_relative_to_10_partitions": scaling,
            "warnings": self.warnings, "failures": self.failures,
        })
    }

    fn svg(&self) -> String {
        let line = |contender: Contender| Line {
            name: contender.name().to_owned(),
            points: self.cpu_by_partitions(contender),
        };
        let panel = Panel {
            title: "CPU seconds per GiB, sum of all nodes (median)".to_owned(),
            x: "partitions".to_owned(),
            logarithmic: false,
            logarithmic_x: true,
            scatter: false,
            lines: self
                .contenders()
                .into_iter()
                .map(line)
                .filter(|series| !series.points.is_empty())
                .collect(),
        };
        plot::page("CPU cost at 1 MB/s: three nodes, three replicas, mTLS", &[panel])
    }

    fn cpu_by_partitions(&self, contender: Contender) -> Vec<(f64, f64)> {
        let rows = self.rows.iter().filter(|((load, metric), _)| {
            load.rate == Rate::Fixed(1)
                && !load.sessionless
                && !load.batched
                && *metric == Metric::CpuSecondsPerGib
        });
        rows.filter_map(|((load, _), row)| Some((load.partitions.into(), median(row.get(&contender)?)?)))
            .collect()
    }

    /// Leaves out the copy, which appears only as its difference from Ottla.
    fn contenders(&self) -> BTreeSet<Contender> {
        self.rows
            .values()
            .flat_map(Row::keys)
            .copied()
            .filter(|contender| *contender != Contender::Copy)
            .collect()
    }

    /// The median CPU at 1 MB/s by partition count, relative to 10 partitions.
    fn scaling(&self, contender: Contender) -> BTreeMap<u32, f64> {
        let cpu = |partitions| {
            let load = Load { sessionless: false, batched: false, partitions, rate: Rate::Fixed(1) };
            median(self.rows.get(&(load, Metric::CpuSecondsPerGib))?.get(&contender)?)
        };
        let counts = self.rows.keys().map(|(load, _)| load.partitions).filter(|count| *count != 10);
        counts.filter_map(|count| Some((count, cpu(count)? / cpu(10)?))).collect()
    }
}

/// Ottla's median divided by that of `other`.
fn ratio(row: &Row, other: Contender) -> Option<f64> {
    Some(median(row.get(&Contender::Ottla)?)? / median(row.get(&other)?)?).filter(|ratio| ratio.is_finite())
}

fn noise(row: &Row) -> Option<f64> {
    copy_difference(row.get(&Contender::Ottla)?, row.get(&Contender::Copy)?)
}

fn range(values: &[f64]) -> (f64, f64) {
    values
        .iter()
        .fold((f64::INFINITY, f64::NEG_INFINITY), |(min, max), value| (min.min(*value), max.max(*value)))
}

#[cfg(test)]
mod tests {
    use super::Contender::{Apache, Ottla};
    use super::*;

    fn report(samples: &[(Contender, &str, f64)]) -> Report {
        let mut report = Report::default();
        for &(contender, load, cpu) in samples {
            let sample = Sample { values: vec![(Metric::CpuSecondsPerGib, cpu)], warnings: Vec::new() };
            report.add(1, load.parse().unwrap(), contender, Ok(sample));
        }
        report
    }

    #[test]
    fn the_cpu_scaling_limit_applies_only_to_ottla_and_needs_both_loads() {
        let passes = |contender, load, cpu| {
            report(&[(contender, load, 100.0), (contender, "1000x1", cpu)]).check().is_ok()
        };
        assert!(passes(Ottla, "10x1", 130.0));
        assert!(!passes(Ottla, "10x1", 131.0));
        assert!(passes(Ottla, "10x10", 400.0));
        assert!(passes(Apache, "10x1", 400.0));
    }

    #[test]
    fn a_failure_fails_the_run_and_keeps_the_other_results() {
        let mut report = report(&[(Ottla, "10x1", 100.0), (Ottla, "10x1", 300.0), (Apache, "10x1", 400.0)]);
        report.add(2, "10x1".parse().unwrap(), Apache, Err(anyhow::anyhow!("timeout")));
        assert!(report.check().is_err());
        assert!(report.markdown().contains("| 200 (100–300) | 400 (400–400) | 0.50 |"));
        assert_eq!(report.json()["results"][1]["ottla_ratio"], 0.5);
    }

    #[test]
    fn the_copy_appears_only_as_a_difference_beside_the_ratios() {
        let text =
            report(&[(Ottla, "10x1", 100.0), (Contender::Copy, "10x1", 120.0), (Apache, "10x1", 400.0)])
                .markdown();
        assert!(
            text.contains("| Ottla | Apache Kafka | Ottla / Apache Kafka | two copies differ by |\n"),
            "{text}"
        );
        assert!(text.contains("| 100 (100–100) | 400 (400–400) | 0.25 | 20.0% |\n"), "{text}");
    }

    #[test]
    fn a_merged_report_names_its_builds_and_rejects_other_builds() {
        let saved = |build: &str| {
            let mut report = report(&[(Ottla, "10x1", 100.0)]);
            report.set_build(Ottla, build.to_owned()).unwrap();
            report.json().to_string()
        };

        let mut merged = Report::default();
        merged.merge(&saved("1.0 with PGO")).unwrap();
        merged.merge(&saved("1.0 with PGO")).unwrap();
        assert!(merged.markdown().contains("- Ottla: 1.0 with PGO\n"));
        assert!(merged.merge(&saved("1.0")).is_err());
    }

    #[test]
    fn a_run_without_results_writes_no_file() {
        let unwritable = Path::new("/dev/null");
        assert!(report(&[]).write(unwritable).is_ok());
        assert!(report(&[(Ottla, "10x1", 100.0)]).write(unwritable).is_err());
    }

    #[test]
    fn merged_samples_are_pooled_and_only_comparable_loads_are_plotted() {
        let mut merged = report(&[(Ottla, "1000x1", 90.0), (Ottla, "10x1", 100.0), (Ottla, "10x10", 5.0)]);
        let other = report(&[
            (Ottla, "10x1", 300.0),
            (Ottla, "1000x1-sessionless", 900.0),
            (Ottla, "10x1-batched", 9.0),
        ]);
        merged.merge(&other.json().to_string()).unwrap();
        assert_eq!(merged.cpu_by_partitions(Ottla), [(10.0, 200.0), (1000.0, 90.0)]);
        assert!(merged.check().is_ok());
    }
}
