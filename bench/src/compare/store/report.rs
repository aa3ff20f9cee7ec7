//! Reports medians and ranges. A pair is a measured value and its baseline from the same round.

use std::fmt::Debug;
use std::path::Path;
use std::time::Instant;

use anyhow::ensure;
use serde::Serialize;

use crate::compare::results::{format_ratio, format_with_range, median};
use crate::compare::{BrokerKind, BrokerOptions, describe_build};

#[derive(Default, Serialize)]
pub(crate) struct Report {
    build: String,
    samples: Vec<Sample>,
    warnings: Vec<String>,
}

#[derive(Serialize)]
struct Sample {
    title: &'static str,
    value: f64,
    baseline: Option<f64>,
}

impl Report {
    /// Runs all benchmarks, continuing after a failure. Writes the results after each, and prints the final
    /// table.
    pub fn collect<M: Debug>(
        directory: &Path,
        name: &str,
        broker_options: &BrokerOptions,
        measures: &[M],
        mut run: impl FnMut(&M, &mut Self) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        std::fs::create_dir_all(directory)?;

        let mut report =
            Self { build: describe_build(BrokerKind::Ottla, broker_options)?, ..Self::default() };
        let mut failures = 0;
        for measure in measures {
            let start = Instant::now();
            eprintln!("{measure:?}");
            if let Err(error) = run(measure, &mut report) {
                report.warn(format!("{measure:?} failed: {error:#}"));
                failures += 1;
            }
            eprintln!("{measure:?} took {:.0?}", start.elapsed());
            report.write(&directory.join(name))?;
        }

        print!("{}", report.markdown());
        ensure!(failures == 0, "{failures} of {} measures failed", measures.len());
        Ok(())
    }

    pub fn pair(&mut self, title: &'static str, [value, baseline]: [f64; 2]) {
        eprintln!("  {title}: {value:.2} / {baseline:.2}");
        self.samples.push(Sample { title, value, baseline: Some(baseline) });
    }

    pub fn value(&mut self, title: &'static str, value: f64) {
        eprintln!("  {title}: {value:.2}");
        self.samples.push(Sample { title, value, baseline: None });
    }

    pub fn warn(&mut self, warning: String) {
        eprintln!("warning: {warning}");
        self.warnings.push(warning);
    }

    fn write(&self, stem: &Path) -> anyhow::Result<()> {
        std::fs::write(stem.with_extension("md"), self.markdown())?;
        Ok(std::fs::write(stem.with_extension("json"), serde_json::to_string_pretty(self)?)?)
    }

    fn markdown(&self) -> String {
        let mut text = format!("Build: {}\n\n", self.build);
        text.push_str("| median (min–max) | measured | baseline | ratio |\n|---|---|---|---|\n");
        let mut seen = std::collections::BTreeSet::new();
        text.extend(
            self.samples
                .iter()
                .filter(|sample| seen.insert(sample.title))
                .map(|sample| self.row(sample.title)),
        );
        text.push('\n');
        text.extend(self.warnings.iter().map(|warning| format!("- **Warning:** {warning}\n")));
        text
    }

    fn row(&self, title: &str) -> String {
        let column = |pick: fn(&Sample) -> Option<f64>| -> Vec<f64> {
            self.samples.iter().filter(|sample| sample.title == title).filter_map(pick).collect()
        };
        let [value, baseline] =
            [column(|sample| Some(sample.value)), column(|sample| sample.baseline)].map(|values| {
                median(&values).map(|middle| format_with_range(middle, &values)).unwrap_or_default()
            });
        let ratio = ratio_spread(column(|sample| {
            Some(sample.value / sample.baseline?).filter(|ratio| ratio.is_finite())
        }))
        .unwrap_or_default();
        format!("| {title} | {value} | {baseline} | {ratio} |\n")
    }
}

fn ratio_spread(mut ratios: Vec<f64>) -> Option<String> {
    ratios.sort_by(f64::total_cmp);
    let [median, min, max] = [median(&ratios)?, *ratios.first()?, *ratios.last()?].map(format_ratio);
    Some(format!("{median} ({min}–{max})"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ratios_are_computed_per_pair_before_the_median() {
        let mut report = Report::default();
        for pair in [[1.0, 2.0], [2.0, 8.0], [3.0, 3.0]] {
            report.pair("time", pair);
        }

        let text = report.markdown();
        assert!(
            text.ends_with("-|\n| time | 2.00 (1.00–3.00) | 3.00 (2.00–8.00) | 0.50 (0.25–1.00) |\n\n"),
            "{text}"
        );
    }
}
