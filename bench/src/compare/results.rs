//! The results of a comparison: medians and ratios as a table, all values as JSON, and plots.

use std::fmt::Write as _;
use std::path::Path;

use anyhow::Context as _;
use serde::Serialize;

use super::Kind;
use super::phase::Phase;
use crate::load::MB;
use crate::plot::{self, Line, Panel};
use crate::series::Row;

/// A measured quantity.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize)]
#[serde(rename_all = "snake_case")]
#[expect(missing_docs, reason = "`title` describes each variant")]
pub enum Measure {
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
enum Aim {
    /// An upper bound on the ratio of Ottla's value to Apache Kafka's.
    Most(f64),
    /// A lower bound on that ratio.
    Least(f64),
    /// An upper bound on Ottla's absolute value.
    Bound(f64),
    None,
}

impl Measure {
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

    fn aim(self, nodes: u16) -> Aim {
        match self {
            Self::ProduceCpu { rate: 20, .. } if nodes > 1 => Aim::Most(0.6),
            Self::ProduceP99 { rate: 20, .. } if nodes > 1 => Aim::Most(0.6),
            Self::ProduceMemory { .. } | Self::ConsumeMemory { .. } if nodes > 1 => Aim::Bound(400.0),
            // The nodes share this host's CPUs and memory, so the other values have no target.
            _ if nodes > 1 => Aim::None,
            Self::Start => Aim::Bound(60.0),
            Self::Peak(_) => Aim::Least(1.5),
            Self::ProduceCpu { rate: 40, .. } | Self::ConsumeCpu { rate: 40, .. } => Aim::Most(0.6),
            Self::ProduceP99 { .. } => Aim::Most(0.6),
            Self::ProduceMemory { .. } | Self::ConsumeMemory { .. } | Self::PeakMemory(_) => {
                Aim::Bound(150.0)
            }
            _ => Aim::None,
        }
    }
}

/// One side of the comparison: one of the two brokers, measured once.
#[derive(Debug, Clone, Serialize)]
pub struct Side {
    /// The broker that was measured.
    pub kind: Kind,
    /// All values in measurement order. A measure can occur more than once.
    pub values: Vec<(Measure, f64)>,
    /// Per-second statistics of the last fixed-rate load.
    pub rows: Vec<Row>,
}

impl Side {
    pub(super) fn new(kind: Kind) -> Self {
        Self { kind, values: Vec::new(), rows: Vec::new() }
    }

    pub(super) fn set(&mut self, measure: Measure, value: f64) {
        eprintln!("  {}: {value:.3}", measure.title());
        self.values.push((measure, value));
    }

    pub(super) fn produced(&mut self, rate: u32, partitions: u32, phase: &Phase) {
        let latency = &phase.outcome.latency;
        self.set(Measure::ProduceCpu { rate, partitions }, phase.cpu_per_gib());
        self.set(Measure::ProduceP50 { rate, partitions }, latency.p50_ms);
        self.set(Measure::ProduceP99 { rate, partitions }, latency.p99_ms);
        self.set(Measure::ProduceP999 { rate, partitions }, latency.p999_ms);
        self.set(Measure::ProduceMemory { rate, partitions }, phase.resident as f64 / MB);
        self.set(Measure::ProduceRate { rate, partitions }, phase.outcome.rate);
        self.set(Measure::Others, phase.others);
        self.rows.clone_from(&phase.outcome.rows);
    }

    pub(super) fn consumed(&mut self, rate: u32, partitions: u32, phase: &Phase) {
        self.set(Measure::ConsumeCpu { rate, partitions }, phase.cpu_per_gib());
        self.set(Measure::ConsumeMemory { rate, partitions }, phase.resident as f64 / MB);
        self.set(Measure::ConsumeRate { rate, partitions }, phase.outcome.rate);
        self.set(Measure::Others, phase.others);
    }

    pub(super) fn peak(&mut self, generator: Generator, phase: &Phase) {
        self.set(Measure::Peak(generator), phase.outcome.rate);
        self.set(Measure::PeakCpu(generator), phase.cpu_per_gib());
        self.set(Measure::PeakMemory(generator), phase.resident as f64 / MB);
        self.set(Measure::Others, phase.others);
    }
}

/// A broker's name.
pub(super) fn name(kind: Kind) -> &'static str {
    match kind {
        Kind::Apache => "Apache Kafka",
        Kind::Ottla => "Ottla",
    }
}

/// The results of all runs.
#[derive(Debug, Clone, Default, Serialize)]
pub struct Results {
    /// The cluster size.
    pub nodes: u16,
    /// The runs, in chronological order.
    pub sides: Vec<Side>,
}

impl Results {
    /// Renders medians, ranges and ratios as a Markdown table.
    #[must_use]
    pub fn table(&self) -> String {
        let mut table =
            "| measurement | Apache Kafka | Ottla | ratio | target | result |\n|---|---|---|---|---|---|\n"
                .to_owned();
        for measure in self.measures() {
            let apache = self.values(Kind::Apache, measure);
            let ottla = self.values(Kind::Ottla, measure);
            let (Some(apache_median), Some(ottla_median)) = (median(&apache), median(&ottla)) else {
                continue;
            };

            let ratio = ottla_median / apache_median;
            let (target, met) = match measure.aim(self.nodes) {
                Aim::Most(max) => (format!("≤ {max} ×"), Some(ratio <= max)),
                Aim::Least(min) => (format!("≥ {min} ×"), Some(ratio >= min)),
                Aim::Bound(bound) => (format!("≤ {bound}"), Some(ottla_median <= bound)),
                Aim::None => (String::new(), None),
            };
            let met = met.map_or("", |met| if met { "met" } else { "**not met**" });

            let _ = writeln!(
                table,
                "| {} | {} | {} | {} | {target} | {met} |",
                measure.title(),
                spread(apache_median, &apache),
                spread(ottla_median, &ottla),
                ratio_of(ratio)
            );
        }

        table
    }

    /// Plots the values of each run, and the per-second latency of the last runs.
    #[must_use]
    pub fn svg(&self) -> String {
        let mut panels = Vec::new();
        for measure in self.measures().into_iter().filter(|measure| measure.aim(self.nodes) != Aim::None) {
            let line = |kind| {
                let values = self.values(kind, measure);
                let points =
                    values.iter().enumerate().map(|(index, value)| (index as f64 + 1.0, *value)).collect();
                Line { name: name(kind).to_owned(), points }
            };
            let lines = vec![line(Kind::Apache), line(Kind::Ottla)];
            panels.push(Panel { title: measure.title(), x: "run".to_owned(), lines, ..Panel::default() });
        }

        panels.push(self.by_second());
        plot::page("Apache Kafka and Ottla in alternating runs", &panels)
    }

    fn by_second(&self) -> Panel {
        let mut lines = Vec::new();
        for kind in [Kind::Apache, Kind::Ottla] {
            let Some(side) = self.sides.iter().rfind(|side| side.kind == kind) else { continue };
            let line = |label: &str, select: fn(&Row) -> f64| Line {
                name: format!("{} {label}", name(kind)),
                points: side.rows.iter().map(|row| (row.second as f64, select(row))).collect(),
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

    /// The distinct measures, in order of first occurrence.
    fn measures(&self) -> Vec<Measure> {
        let mut measures = Vec::new();
        for (measure, _) in self.sides.iter().flat_map(|side| &side.values) {
            if !measures.contains(measure) {
                measures.push(*measure);
            }
        }
        measures
    }

    fn values(&self, kind: Kind, measure: Measure) -> Vec<f64> {
        let sides = self.sides.iter().filter(|side| side.kind == kind);
        sides
            .flat_map(|side| &side.values)
            .filter(|(key, _)| *key == measure)
            .map(|(_, value)| *value)
            .collect()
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
pub(super) fn spread(median: f64, values: &[f64]) -> String {
    let min = values.iter().copied().fold(f64::INFINITY, f64::min);
    let max = values.iter().copied().fold(f64::NEG_INFINITY, f64::max);
    format!("{} ({}–{})", short(median), short(min), short(max))
}

/// Small ratios get an extra decimal place to keep two significant digits.
pub(super) fn ratio_of(ratio: f64) -> String {
    if ratio < 0.095 { format!("{ratio:.3}") } else { format!("{ratio:.2}") }
}

fn short(value: f64) -> String {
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

    fn results(apache: &[f64], ottla: &[f64], measure: Measure) -> Results {
        let mut results = Results { nodes: 1, ..Results::default() };
        for (kind, values) in [(Kind::Apache, apache), (Kind::Ottla, ottla)] {
            for value in values {
                results.sides.push(Side { kind, values: vec![(measure, *value)], rows: Vec::new() });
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
        let p99 = Measure::ProduceP99 { rate: 20, partitions: 1 };
        let table = results(&[10.0, 30.0, 20.0], &[8.0, 10.0, 9.0], p99).table();
        assert!(table.contains("| produce: p99 ms, 20 MB/s, 1 partition | 20.0 (10.0–30.0) | 9.00 (8.00–10.0) | 0.45 | ≤ 0.6 × | met |"), "{table}");
        assert!(results(&[10.0], &[9.0], p99).table().contains("**not met**"));
        assert!(results(&[100.0], &[151.0], Measure::Peak(Generator::Batches)).table().contains("| met |"));
        assert!(results(&[2000.0], &[61.0], Measure::Start).table().contains("**not met**"));
    }

    #[test]
    fn omits_measures_that_only_one_broker_has() {
        assert_eq!(results(&[1.0], &[], Measure::Peak(Generator::Batches)).table().lines().count(), 2);
    }
}
