//! What a case measured, and the rules that flag it. Pure.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::case::ParityCase;
use crate::compare::results::median;

pub(super) const LEAST_THROUGHPUT: f64 = 0.8;
pub(super) const MOST_LATENCY: f64 = 1.25;
const LATENCY_MARGIN_MS: f64 = 20.0;
/// Clients look for a new leader about once a second.
const OUTAGE_MARGIN_MS: f64 = 2000.0;
/// One error of Apache Kafka excuses this many of the same kind.
const ERROR_FACTOR: u64 = 10;
const ATTEMPTS: usize = 3;

/// By kind, such as `commit errors (bystander, event)`.
pub(super) type Problems = BTreeMap<String, Problem>;

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct Problem {
    pub count: u64,
    pub example: String,
}

/// Throughputs are in MB/s of uncompressed values, and times are in milliseconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum ParityMetric {
    Peak,
    Backlog,
    ProduceP99,
    EndToEndP99,
    BystanderP99,
    BystanderBacklogP99,
    Outage,
}

/// One run of a case on one broker.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct SideOutcome {
    pub metrics: BTreeMap<ParityMetric, f64>,
    pub problems: Problems,
    /// Broken promises about records, and crashes.
    pub violations: Problems,
    /// Why the run ended early.
    pub failure: Option<String>,
    /// The steps and their seconds.
    pub steps: Vec<(String, f64)>,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct ParityAttempt {
    pub apache: SideOutcome,
    pub ottla: SideOutcome,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct CaseResult {
    pub name: String,
    pub case: ParityCase,
    /// A hash of Ottla's binary.
    pub build: String,
    /// The values of `--warm-up` and `--seconds`.
    pub durations: (u8, u8),
    pub attempts: Vec<ParityAttempt>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum CaseVerdict {
    Unfinished,
    Passed,
    /// Ottla had no problem, but Apache Kafka did not finish, so some figures have no comparison.
    PartlyCompared,
    /// Apache Kafka did not finish, and the rest does not show that Ottla is as good.
    Inconclusive,
    Worse,
}

impl ParityMetric {
    pub const ALL: [Self; 7] = [
        Self::Peak,
        Self::Backlog,
        Self::ProduceP99,
        Self::EndToEndP99,
        Self::BystanderP99,
        Self::BystanderBacklogP99,
        Self::Outage,
    ];

    pub fn name(self) -> &'static str {
        match self {
            Self::Peak => "peak",
            Self::Backlog => "backlog",
            Self::ProduceP99 => "produce p99",
            Self::EndToEndP99 => "end-to-end p99",
            Self::BystanderP99 => "bystander p99",
            Self::BystanderBacklogP99 => "p99 beside backlog",
            Self::Outage => "outage",
        }
    }

    pub fn is_throughput(self) -> bool {
        matches!(self, Self::Peak | Self::Backlog)
    }

    fn flag(self, apache: f64, ottla: f64) -> Option<String> {
        let (is_worse, unit) = if self.is_throughput() {
            (ottla < apache * LEAST_THROUGHPUT, "MB/s")
        } else {
            let margin = if self == Self::Outage { OUTAGE_MARGIN_MS } else { LATENCY_MARGIN_MS };
            (ottla > apache * MOST_LATENCY + margin, "ms")
        };
        is_worse.then(|| format!("{}: {ottla:.1} {unit} against {apache:.1}", self.name()))
    }
}

impl ParityAttempt {
    /// The ways in which Ottla did worse.
    pub fn flags(&self) -> Vec<String> {
        let Self { apache, ottla } = self;
        let failure = ottla.failure.clone().filter(|_| apache.failure.is_none());

        let problems = unexcused(&ottla.problems, &apache.problems).chain(self.violations());
        let problems =
            problems.map(|(kind, problem)| format!("{} {kind}: {}", problem.count, problem.example));

        let metrics = ottla
            .metrics
            .iter()
            .filter_map(|(metric, value)| metric.flag(*apache.metrics.get(metric)?, *value));
        failure.into_iter().chain(problems).chain(metrics).collect()
    }

    fn violations(&self) -> impl Iterator<Item = (&String, &Problem)> {
        unexcused(&self.ottla.violations, &self.apache.violations)
    }

    fn ratio(&self, metric: ParityMetric) -> Option<f64> {
        // Times are whole milliseconds, and can be 0.
        let least = if metric.is_throughput() { 0.001 } else { 1.0 };
        Some(self.ottla.metrics.get(&metric)?.max(least) / self.apache.metrics.get(&metric)?.max(least))
    }
}

fn unexcused<'a>(ottla: &'a Problems, apache: &Problems) -> impl Iterator<Item = (&'a String, &'a Problem)> {
    ottla.iter().filter(|(kind, problem)| {
        problem.count > apache.get(*kind).map_or(0, |baseline| baseline.count * ERROR_FACTOR)
    })
}

impl CaseResult {
    pub fn verdict(&self) -> CaseVerdict {
        let Some(last) = self.attempts.last() else { return CaseVerdict::Unfinished };

        // A clean repetition cannot undo a loss.
        if last.violations().next().is_some() {
            return CaseVerdict::Worse;
        }
        if !last.flags().is_empty() {
            return if self.attempts.len() < ATTEMPTS { CaseVerdict::Unfinished } else { CaseVerdict::Worse };
        }
        if last.apache.failure.is_none() {
            return CaseVerdict::Passed;
        }

        let was_never_flagged = self.attempts.len() == 1 && last.ottla.failure.is_none();
        if was_never_flagged && !last.apache.metrics.is_empty() {
            CaseVerdict::PartlyCompared
        } else {
            CaseVerdict::Inconclusive
        }
    }

    /// The median over all attempts. The last alone would favor Ottla, because only bad results are repeated.
    pub fn ratio(&self, metric: ParityMetric) -> Option<f64> {
        median(&self.attempts.iter().filter_map(|attempt| attempt.ratio(metric)).collect::<Vec<_>>())
    }

    pub fn can_continue_from(&self, stored: &Self) -> bool {
        (&self.case, &self.build, self.durations) == (&stored.case, &stored.build, stored.durations)
            && stored.verdict() != CaseVerdict::Inconclusive
    }
}

impl CaseVerdict {
    pub fn name(self) -> &'static str {
        match self {
            Self::Unfinished => "unfinished",
            Self::Passed => "passed",
            Self::PartlyCompared => "partly compared",
            Self::Inconclusive => "inconclusive",
            Self::Worse => "worse",
        }
    }
}
