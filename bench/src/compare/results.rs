//! The results of a comparison: medians and ratios as a table, all values as JSON, and plots.

use std::fmt::Write as _;
use std::path::Path;

use anyhow::Context as _;
use serde::Serialize;

use super::BrokerKind;
use super::phase::LoadRun;
use crate::load::MB;
use crate::plot::{self, Line, Panel};
use crate::series::SecondStats;

/// A measured quantity.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize)]
#[serde(rename_all = "snake_case")]
#[expect(missing_docs, reason = "`title` describes each variant")]
pub enum BenchMetric {
    Start,
    Peak(Generator),
    PeakCpu(Generator),
    PeakMemory(Generator),
    ProduceCpu {
        rate: u32,
        partitions: u32,
    },
    ProduceP50 {
        rate: u32,
        partitions: u32,
    },
    ProduceP99 {
        rate: u32,
        partitions: u32,
    },
    ProduceP999 {
        rate: u32,
        partitions: u32,
    },
    ProduceMemory {
        rate: u32,
        partitions: u32,
    },
    ProduceRate {
        rate: u32,
        partitions: u32,
    },
    ConsumeCpu {
        rate: u32,
        partitions: u32,
    },
    ConsumeMemory {
        rate: u32,
        partitions: u32,
    },
    ConsumeRate {
        rate: u32,
        partitions: u32,
    },
    /// Cores used by other processes. The higher it is, the less reliable the other values are.
    Others,
}

/// The load generator for a peak throughput measurement.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Generator {
    /// librdkafka with 1 KiB values. It may saturate its core before the broker does.
    Records,
    /// librdkafka with 8 KiB values.
    LargeRecords,
    /// Prebuilt 128 KiB batches with 1 KiB values.
    Batches,
}

impl Generator {
    fn title(self) -> &'static str {
        match self {
            Self::Records => "librdkafka, 1 KiB",
            Self::LargeRecords => "librdkafka, 8 KiB",
            Self::Batches => "prebuilt batches, 1 KiB",
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum PerformanceTarget {
    /// An upper bound on the ratio of Ottla's value to Apache Kafka's.
    MaxRatio(f64),
    /// A lower bound on that ratio.
    MinRatio(f64),
    /// An upper bound on Ottla's absolute value.
    MaxValue(f64),
    None,
}

impl BenchMetric {
    fn title(self) -> String {
        let with_load = |label: &str, rate, partitions| {
            let s = if partitions == 1 { "" } else { "s" };
            format!("{label}, {rate} MB/s, {partitions} partition{s}")
        };

        match self {
            Self::Start => "start to first acknowledged record, ms".to_owned(),
            Self::Peak(generator) => {
                format!("peak on tmpfs, brokers on one core, MB/s: {}", generator.title())
            }
            Self::PeakCpu(_) => "... CPU-s/GiB".to_owned(),
            Self::PeakMemory(_) => "... RSS, MB".to_owned(),
            Self::ProduceCpu { rate, partitions } => with_load("produce: CPU-s/GiB", rate, partitions),
            Self::ProduceP50 { rate, partitions } => with_load("produce: p50 ms", rate, partitions),
            Self::ProduceP99 { rate, partitions } => with_load("produce: p99 ms", rate, partitions),
            Self::ProduceP999 { rate, partitions } => with_load("produce: p99.9 ms", rate, partitions),
            Self::ProduceMemory { rate, partitions } => with_load("produce: RSS MB", rate, partitions),
            Self::ProduceRate { rate, partitions } => with_load("produce: MB/s reached", rate, partitions),
            Self::ConsumeCpu { rate, partitions } => with_load("consume: CPU-s/GiB", rate, partitions),
            Self::ConsumeMemory { rate, partitions } => with_load("consume: RSS MB", rate, partitions),
            Self::ConsumeRate { rate, partitions } => with_load("consume: MB/s reached", rate, partitions),
            Self::Others => "CPUs used by other processes".to_owned(),
        }
    }

    fn target(self, nodes: u16) -> PerformanceTarget {
        match self {
            Self::ProduceCpu { rate: 20, .. } if nodes > 1 => PerformanceTarget::MaxRatio(0.6),
            Self::ProduceP99 { rate: 20, .. } if nodes > 1 => PerformanceTarget::MaxRatio(0.6),
            Self::ProduceMemory { .. } | Self::ConsumeMemory { .. } if nodes > 1 => {
                PerformanceTarget::MaxValue(400.0)
            }
            // The nodes share this host's CPUs and memory, so the other values have no target.
            _ if nodes > 1 => PerformanceTarget::None,
            Self::Start => PerformanceTarget::MaxValue(60.0),
            Self::Peak(_) => PerformanceTarget::MinRatio(1.5),
            Self::ProduceCpu { rate: 40, .. } | Self::ConsumeCpu { rate: 40, .. } => {
                PerformanceTarget::MaxRatio(0.6)
            }
            Self::ProduceP99 { .. } => PerformanceTarget::MaxRatio(0.6),
            Self::ProduceMemory { .. } | Self::ConsumeMemory { .. } | Self::PeakMemory(_) => {
                PerformanceTarget::MaxValue(150.0)
            }
            _ => PerformanceTarget::None,
        }
    }
}

/// The results of one run of either Apache Kafka or Ottla.
#[derive(Debug, Clone, Serialize)]
pub struct BrokerResults {
    /// The broker that was measured.
    pub kind: BrokerKind,
    /// All values in measurement order. A metric can occur more than once.
    pub values: Vec<(BenchMetric, f64)>,
    /// Per-second statistics of the last fixed-rate load.
    pub rows: Vec<SecondStats>,
}

impl BrokerResults {
    pub(super) fn new(kind: BrokerKind) -> Self {
        Self { kind, values: Vec::new(), rows: Vec::new() }
    }

    pub(super) fn record(&mut self, metric: BenchMetric, value: f64) {
        eprintln!("  {}: {value:.3}", metric.title());
        self.values.push((metric, value));
    }

    pub(super) fn record_produce(&mut self, rate: u32, partitions: u32, load: &LoadRun) {
        let latency = &load.outcome.latency;
        self.record(BenchMetric::ProduceCpu { rate, partitions }, load.cpu_per_gib());
        self.record(BenchMetric::ProduceP50 { rate, partitions }, latency.p50_ms);
        self.record(BenchMetric::ProduceP99 { rate, partitions }, latency.p99_ms);
        self.record(BenchMetric::ProduceP999 { rate, partitions }, latency.p999_ms);
        self.record(BenchMetric::ProduceMemory { rate, partitions }, load.peak_rss as f64 / MB);
        self.record(BenchMetric::ProduceRate { rate, partitions }, load.outcome.rate);
        self.record(BenchMetric::Others, load.other_cores);
        self.rows.clone_from(&load.outcome.rows);
    }

    pub(super) fn record_consume(&mut self, rate: u32, partitions: u32, load: &LoadRun) {
        self.record(BenchMetric::ConsumeCpu { rate, partitions }, load.cpu_per_gib());
        self.record(BenchMetric::ConsumeMemory { rate, partitions }, load.peak_rss as f64 / MB);
        self.record(BenchMetric::ConsumeRate { rate, partitions }, load.outcome.rate);
        self.record(BenchMetric::Others, load.other_cores);
    }

    pub(super) fn record_peak(&mut self, generator: Generator, load: &LoadRun) {
        self.record(BenchMetric::Peak(generator), load.outcome.rate);
        self.record(BenchMetric::PeakCpu(generator), load.cpu_per_gib());
        self.record(BenchMetric::PeakMemory(generator), load.peak_rss as f64 / MB);
        self.record(BenchMetric::Others, load.other_cores);
    }
}

/// A broker's name.
pub(super) fn name(kind: BrokerKind) -> &'static str {
    match kind {
        BrokerKind::Apache => "Apache Kafka",
        BrokerKind::Ottla => "Ottla",
    }
}

/// The results of all runs.
#[derive(Debug, Clone, Default, Serialize)]
pub struct Results {
    /// The cluster size.
    pub nodes: u16,
    /// The runs, in chronological order.
    #[serde(rename = "sides")]
    pub runs: Vec<BrokerResults>,
}

impl Results {
    /// Renders medians, ranges and ratios as a Markdown table.
    #[must_use]
    pub fn table(&self) -> String {
        let mut table =
            "| measurement | Apache Kafka | Ottla | ratio | target | result |\n|---|---|---|---|---|---|\n"
                .to_owned();
        for metric in self.metrics() {
            let apache = self.values(BrokerKind::Apache, metric);
            let ottla = self.values(BrokerKind::Ottla, metric);
            let (Some(apache_median), Some(ottla_median)) = (median(&apache), median(&ottla)) else {
                continue;
            };

            let ratio = ottla_median / apache_median;
            let (target, met) = match metric.target(self.nodes) {
                PerformanceTarget::MaxRatio(max) => (format!("≤ {max} ×"), Some(ratio <= max)),
                PerformanceTarget::MinRatio(min) => (format!("≥ {min} ×"), Some(ratio >= min)),
                PerformanceTarget::MaxValue(bound) => (format!("≤ {bound}"), Some(ottla_median <= bound)),
                PerformanceTarget::None => (String::new(), None),
            };
            let met = met.map_or("", |met| if met { "met" } else { "**not met**" });

            let _ = writeln!(
                table,
                "| {} | {} | {} | {} | {target} | {met} |",
                metric.title(),
                format_with_range(apache_median, &apache),
                format_with_range(ottla_median, &ottla),
                format_ratio(ratio)
            );
        }

        table
    }

    /// Plots the values of each run, and the per-second latency of the last runs.
    #[must_use]
    pub fn svg(&self) -> String {
        let mut panels = Vec::new();
        for metric in
            self.metrics().into_iter().filter(|metric| metric.target(self.nodes) != PerformanceTarget::None)
        {
            let line = |kind| {
                let values = self.values(kind, metric);
                let points =
                    values.iter().enumerate().map(|(index, value)| (index as f64 + 1.0, *value)).collect();
                Line { name: name(kind).to_owned(), points }
            };
            let lines = vec![line(BrokerKind::Apache), line(BrokerKind::Ottla)];
            panels.push(Panel { title: metric.title(), x: "run".to_owned(), lines, ..Panel::default() });
        }

        panels.push(self.latency_panel());
        plot::page("Apache Kafka and Ottla in alternating runs", &panels)
    }

    fn latency_panel(&self) -> Panel {
        let mut lines = Vec::new();
        for kind in [BrokerKind::Apache, BrokerKind::Ottla] {
            let Some(last_run) = self.runs.iter().rfind(|run| run.kind == kind) else { continue };
            let line = |label: &str, select: fn(&SecondStats) -> f64| Line {
                name: format!("{} {label}", name(kind)),
                points: last_run.rows.iter().map(|row| (row.second as f64, select(row))).collect(),
            };
            lines.extend([line("p50", |row| row.p50_ms), line("p99", |row| row.p99_ms)]);
        }

        let title = "latency per second in the last fixed-rate load of the last pair, ms".to_owned();
        Panel { title, x: "seconds".to_owned(), logarithmic: true, lines, ..Panel::default() }
    }

    /// Writes results.json, results.md and results.svg.
    ///
    /// # Errors
    ///
    /// Fails if a file cannot be written.
    pub fn write(&self, directory: &Path) -> anyhow::Result<()> {
        let files = [
            ("results.json", serde_json::to_string_pretty(self)?),
            ("results.md", self.table()),
            ("results.svg", self.svg()),
        ];
        for (file, content) in files {
            std::fs::write(directory.join(file), content).with_context(|| file.to_owned())?;
        }
        Ok(())
    }

    /// The distinct metrics, in order of first occurrence.
    fn metrics(&self) -> Vec<BenchMetric> {
        let mut metrics = Vec::new();
        for (metric, _) in self.runs.iter().flat_map(|run| &run.values) {
            if !metrics.contains(metric) {
                metrics.push(*metric);
            }
        }
        metrics
    }

    fn values(&self, kind: BrokerKind, metric: BenchMetric) -> Vec<f64> {
        let runs = self.runs.iter().filter(|run| run.kind == kind);
        runs.flat_map(|run| &run.values).filter(|(key, _)| *key == metric).map(|(_, value)| *value).collect()
    }
}

pub(super) fn median(values: &[f64]) -> Option<f64> {
    let mut sorted = values.to_vec();
    sorted.sort_by(f64::total_cmp);
    let low = sorted.get((sorted.len().max(1) - 1) / 2)?;
    let high = sorted.get(sorted.len() / 2)?;
    Some((low + high) / 2.0)
}

/// Formats as `median (min–max)`.
pub(super) fn format_with_range(median: f64, values: &[f64]) -> String {
    let min = values.iter().copied().fold(f64::INFINITY, f64::min);
    let max = values.iter().copied().fold(f64::NEG_INFINITY, f64::max);
    format!("{} ({}–{})", format_value(median), format_value(min), format_value(max))
}

/// Small ratios get an extra decimal place to keep two significant digits.
pub(super) fn format_ratio(ratio: f64) -> String {
    if ratio < 0.095 { format!("{ratio:.3}") } else { format!("{ratio:.2}") }
}

fn format_value(value: f64) -> String {
    let digits = match value {
        value if value >= 100.0 => 0,
        value if value >= 10.0 => 1,
        _ => 2,
    };
    format!("{value:.digits$}")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn results(apache: &[f64], ottla: &[f64], metric: BenchMetric) -> Results {
        let mut results = Results { nodes: 1, ..Results::default() };
        for (kind, values) in [(BrokerKind::Apache, apache), (BrokerKind::Ottla, ottla)] {
            for value in values {
                results.runs.push(BrokerResults { kind, values: vec![(metric, *value)], rows: Vec::new() });
            }
        }
        results
    }

    #[test]
    fn median_handles_odd_and_even_counts() {
        assert_eq!(median(&[]), None);
        assert_eq!(median(&[3.0, 1.0, 2.0]), Some(2.0));
        assert_eq!(median(&[4.0, 1.0, 2.0, 3.0]), Some(2.5));
    }

    #[test]
    fn the_table_reports_whether_targets_are_met() {
        let p99 = BenchMetric::ProduceP99 { rate: 20, partitions: 1 };
        let table = results(&[10.0, 30.0, 20.0], &[8.0, 10.0, 9.0], p99).table();
        assert!(table.contains("| produce: p99 ms, 20 MB/s, 1 partition | 20.0 (10.0–30.0) | 9.00 (8.00–10.0) | 0.45 | ≤ 0.6 × | met |"), "{table}");
        assert!(results(&[10.0], &[9.0], p99).table().contains("**not met**"));
        assert!(
            results(&[100.0], &[151.0], BenchMetric::Peak(Generator::Batches)).table().contains("| met |")
        );
        assert!(results(&[2000.0], &[61.0], BenchMetric::Start).table().contains("**not met**"));
    }

    #[test]
    fn omits_metrics_that_only_one_broker_has() {
        assert_eq!(results(&[1.0], &[], BenchMetric::Peak(Generator::Batches)).table().lines().count(), 2);
    }
}
