//! The results of a parity case, and the thresholds at which Ottla counts as a regression from Apache Kafka.
//!
//! The bystander is a low-rate client on another topic, whose latency shows the impact on unrelated traffic.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::case::ParityCase;
use crate::compare::results::median;

pub(super) const MIN_THROUGHPUT_RATIO: f64 = 0.8;
pub(super) const MAX_LATENCY_RATIO: f64 = 1.25;
const LATENCY_MARGIN_MS: f64 = 20.0;
/// Allows for clients refreshing their metadata only about once per second after a leader change.
const OUTAGE_MARGIN_MS: f64 = 2000.0;
/// Ottla may have up to this many times as many errors of each kind as Apache Kafka.
const ERROR_FACTOR: u64 = 10;
const MAX_ATTEMPTS: usize = 3;

/// Error counts, keyed by a label such as `commit errors (bystander, event)`.
pub(super) type ErrorSummaries = BTreeMap<String, ErrorSummary>;

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct ErrorSummary {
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
    /// The bystander's p99 latency while another consumer reads the backlog.
    BystanderBacklogP99,
    Outage,
}

/// One run of a case on one broker.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct BrokerOutcome {
    pub metrics: BTreeMap<ParityMetric, f64>,
    pub problems: ErrorSummaries,
    /// Delivery guarantee violations and broker crashes.
    pub violations: ErrorSummaries,
    /// Why the run ended early.
    pub failure: Option<String>,
    /// Each step's name and duration in seconds.
    pub steps: Vec<(String, f64)>,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct ParityAttempt {
    pub apache: BrokerOutcome,
    pub ottla: BrokerOutcome,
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
    /// Ottla had no regression, but Apache Kafka did not finish, so some metrics have no baseline.
    PartlyCompared,
    /// Apache Kafka did not finish, and either it yielded no metrics, or Ottla failed or had regressed
    /// earlier.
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

    fn describe_regression(self, apache: f64, ottla: f64) -> Option<String> {
        let (is_worse, unit) = if self.is_throughput() {
            (ottla < apache * MIN_THROUGHPUT_RATIO, "MB/s")
        } else {
            let margin = if self == Self::Outage { OUTAGE_MARGIN_MS } else { LATENCY_MARGIN_MS };
            (ottla > apache * MAX_LATENCY_RATIO + margin, "ms")
        };
        is_worse.then(|| format!("{}: {ottla:.1} {unit} against {apache:.1}", self.name()))
    }
}

impl ParityAttempt {
    /// Describes each way in which Ottla did worse than Apache Kafka.
    pub fn regressions(&self) -> Vec<String> {
        let Self { apache, ottla } = self;
        let failure = ottla.failure.clone().filter(|_| apache.failure.is_none());

        let problems = above_tolerance(&ottla.problems, &apache.problems).chain(self.violations());
        let problems =
            problems.map(|(kind, problem)| format!("{} {kind}: {}", problem.count, problem.example));

        let metrics = ottla
            .metrics
            .iter()
            .filter_map(|(metric, value)| metric.describe_regression(*apache.metrics.get(metric)?, *value));
        failure.into_iter().chain(problems).chain(metrics).collect()
    }

    fn violations(&self) -> impl Iterator<Item = (&String, &ErrorSummary)> {
        above_tolerance(&self.ottla.violations, &self.apache.violations)
    }

    fn ratio(&self, metric: ParityMetric) -> Option<f64> {
        // Clamp both values, because latencies are rounded to milliseconds and can be 0.
        let min_value = if metric.is_throughput() { 0.001 } else { 1.0 };
        Some(
            self.ottla.metrics.get(&metric)?.max(min_value)
                / self.apache.metrics.get(&metric)?.max(min_value),
        )
    }
}

fn above_tolerance<'a>(
    ottla: &'a ErrorSummaries,
    apache: &ErrorSummaries,
) -> impl Iterator<Item = (&'a String, &'a ErrorSummary)> {
    ottla.iter().filter(|(kind, problem)| {
        problem.count > apache.get(*kind).map_or(0, |baseline| baseline.count * ERROR_FACTOR)
    })
}

impl CaseResult {
    pub fn verdict(&self) -> CaseVerdict {
        let Some(last) = self.attempts.last() else { return CaseVerdict::Unfinished };

        // A violation such as data loss fails the case without a retry.
        if last.violations().next().is_some() {
            return CaseVerdict::Worse;
        }
        if !last.regressions().is_empty() {
            return if self.attempts.len() < MAX_ATTEMPTS {
                CaseVerdict::Unfinished
            } else {
                CaseVerdict::Worse
            };
        }
        if last.apache.failure.is_none() {
            return CaseVerdict::Passed;
        }

        let never_regressed = self.attempts.len() == 1 && last.ottla.failure.is_none();
        if never_regressed && !last.apache.metrics.is_empty() {
            CaseVerdict::PartlyCompared
        } else {
            CaseVerdict::Inconclusive
        }
    }

    /// The median ratio of Ottla to Apache Kafka over all attempts. Using only the last attempt would favor
    /// Ottla, because only regressions are retried.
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
