//! Medians, ranges and ratios of peak measurements.

use std::collections::BTreeSet;
use std::fmt::{self, Write as _};
use std::path::Path;

use anyhow::Context as _;
use serde::Serialize;

use crate::compare::contenders::{COPY_DIFFERENCE_TITLE, copy_difference, format_copy_difference};
use crate::compare::results::{format_ratio, format_with_range, median};

/// The name of the second copy of Ottla's binary. It appears only as its difference from Ottla.
pub(super) const COPY: &str = "copy of Ottla";
/// A client that uses this much of its core may be the bottleneck.
const CLIENT_SATURATION_CORES: f64 = 0.9;
/// Other processes that use this many cores make a result unreliable.
const NOISY_HOST_CORES: f64 = 0.25;
const METRICS: [(&str, Metric); 6] = [
    ("MB/s", |sample| sample.mb_per_second),
    ("broker CPU s/GiB", |sample| sample.cpu_seconds_per_gib),
    ("broker cores", |sample| sample.broker_cores),
    ("client cores", |sample| sample.client_cores),
    ("other processes' cores", |sample| sample.other_cores),
    ("RSS MB", |sample| sample.rss_mb),
];

type Metric = fn(&Sample) -> f64;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub(super) struct Load {
    pub size: u32,
    pub partitions: u16,
}

#[derive(Debug, Default, Serialize)]
pub(super) struct Sample {
    pub mb_per_second: f64,
    pub cpu_seconds_per_gib: f64,
    pub broker_cores: f64,
    pub client_cores: f64,
    pub other_cores: f64,
    pub rss_mb: f64,
    pub seconds: f64,
}

#[derive(Serialize)]
pub(super) struct Report {
    /// Ottla's build.
    build: String,
    /// The names of the systems under test, starting with Ottla and without its copy.
    contenders: Vec<String>,
    results: Vec<Entry>,
    warnings: Vec<String>,
}

#[derive(Serialize)]
struct Entry {
    load: Load,
    contender: String,
    sample: Sample,
}

impl Report {
    pub fn new(build: String, mut contenders: Vec<String>) -> Self {
        contenders.retain(|name| name != COPY);
        Self { build, contenders, results: Vec::new(), warnings: Vec::new() }
    }

    pub fn warn(&mut self, warning: String) {
        eprintln!("warning: {warning}");
        self.warnings.push(warning);
    }

    /// Records a result and prints it as progress.
    pub fn add(&mut self, load: Load, contender: &str, sample: Sample) {
        let Sample { mb_per_second, seconds, cpu_seconds_per_gib, .. } = sample;
        eprintln!("  {mb_per_second:.0} MB/s for {seconds:.1} s, {cpu_seconds_per_gib:.2} CPU s/GiB");
        self.results.push(Entry { load, contender: contender.to_owned(), sample });
    }

    pub fn write(&self, directory: &Path) -> anyhow::Result<()> {
        for (file, text) in [("peak.md", self.markdown()), ("peak.json", serde_json::to_string_pretty(self)?)]
        {
            std::fs::write(directory.join(file), text).context(file)?;
        }
        Ok(())
    }

    pub fn markdown(&self) -> String {
        let mut header = vec!["load".to_owned(), "median (min–max)".to_owned()];
        header.extend(self.contenders.iter().cloned());
        header.extend(self.contenders.iter().skip(1).map(|name| format!("Ottla / {name}")));
        header.extend(self.has_copy().then(|| COPY_DIFFERENCE_TITLE.to_owned()));
        let mut text = format!("| {} |\n|{}\n", header.join(" | "), "---|".repeat(header.len()));

        let mut warnings = self.warnings.clone();
        for load in self.results.iter().map(|entry| entry.load).collect::<BTreeSet<_>>() {
            for (title, metric) in METRICS {
                let _ = writeln!(text, "| {load} | {title} | {} |", self.cells(load, metric).join(" | "));
            }
            for name in &self.contenders {
                if median(&self.values(load, name, |sample| sample.other_cores)) >= Some(NOISY_HOST_CORES) {
                    warnings.push(format!("{name}, {load}: other processes were busy; measure again"));
                }
                if median(&self.values(load, name, |sample| sample.client_cores))
                    >= Some(CLIENT_SATURATION_CORES)
                {
                    warnings
                        .push(format!("{name}, {load}: the client saturated its core; compare CPU s/GiB"));
                }
            }
        }

        let _ = writeln!(text, "\n- Ottla: {}", self.build);
        text.extend(warnings.iter().map(|warning| format!("- **Warning:** {warning}\n")));
        text
    }

    fn cells(&self, load: Load, metric: Metric) -> Vec<String> {
        let columns: Vec<_> = self.contenders.iter().map(|name| self.values(load, name, metric)).collect();
        let spreads = columns.iter().map(|values| Some(format_with_range(median(values)?, values)));
        let ratios = columns.iter().skip(1).map(|other| {
            Some(median(columns.first()?)? / median(other)?)
                .filter(|ratio| ratio.is_finite())
                .map(format_ratio)
        });
        let noise = self.has_copy().then(|| {
            copy_difference(columns.first()?, &self.values(load, COPY, metric)).map(format_copy_difference)
        });
        spreads.chain(ratios).chain(noise).map(Option::unwrap_or_default).collect()
    }

    fn has_copy(&self) -> bool {
        self.results.iter().any(|entry| entry.contender == COPY)
    }

    fn values(&self, load: Load, contender: &str, metric: Metric) -> Vec<f64> {
        let entries = self.results.iter().filter(|entry| entry.load == load && entry.contender == contender);
        entries.map(|entry| metric(&entry.sample)).collect()
    }
}

impl fmt::Display for Load {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} B, {} partition{}",
            self.size,
            self.partitions,
            if self.partitions == 1 { "" } else { "s" }
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_table_has_ratios_of_medians_and_flags_a_saturated_client() {
        let mut report = Report::new("1.0".into(), vec!["Ottla".into(), "floor".into(), COPY.into()]);
        let samples =
            [("Ottla", 100.0, 0.5), ("Ottla", 300.0, 0.5), ("floor", 400.0, 0.95), (COPY, 210.0, 0.5)];
        for (name, mb_per_second, client_cores) in samples {
            let sample = Sample { mb_per_second, client_cores, ..Sample::default() };
            report.add(Load { size: 100, partitions: 1 }, name, sample);
        }

        let text = report.markdown();
        assert!(text.contains("| MB/s | 200 (100–300) | 400 (400–400) | 0.50 | 5.0% |\n"), "{text}");
        assert!(text.contains("- Ottla: 1.0\n"), "{text}");
        assert!(text.contains("floor, 100 B, 1 partition: the client saturated"), "{text}");
        assert!(!text.contains("Ottla, 100 B") && !text.contains("NaN"), "{text}");

        report.add(
            Load { size: 9, partitions: 1 },
            "Ottla",
            Sample { other_cores: 1.0, ..Sample::default() },
        );
        assert!(report.markdown().contains("Ottla, 9 B, 1 partition: other processes were busy"));
    }
}
