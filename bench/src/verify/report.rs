//! The results of a load, as JSON and as a plot.

use std::sync::atomic::Ordering;

use serde::Serialize;

use super::RunContext;
use crate::checker::Verdict;
use crate::plot::{self, Line, Panel};
use crate::series::{LongestGaps, Percentiles, SecondStats};

/// The results of a load.
#[derive(Debug, Clone, Serialize)]
pub struct Summary {
    /// Whether the verification passed, with no more failed sends than allowed.
    pub good: bool,
    /// The seed that reproduces the run.
    pub seed: u64,
    /// The topic that the run wrote to.
    pub topic: String,
    /// Record counts and violations.
    #[serde(flatten)]
    pub verdict: Verdict,
    /// The number of this run's offsets that the broker deleted before they were read.
    pub expired: u64,
    /// The number of producer epoch bumps. A broker cannot deduplicate a batch that is resent with a new
    /// epoch.
    pub epoch_bumps: u64,
    /// Latency from a record's scheduled send to its acknowledgment.
    pub latency: Percentiles,
    /// Latency from a record's scheduled send to its first delivery to each group.
    pub end_to_end: Percentiles,
    /// The longest intervals without an acknowledgment.
    pub longest_gap: LongestGaps,
    /// Per-second statistics.
    pub seconds: Vec<SecondStats>,
}

impl Summary {
    pub(super) fn new(load: &RunContext, verdict: Verdict, longest_gap: LongestGaps, expired: u64) -> Self {
        let series = load.series.lock();
        Self {
            good: verdict.passed()
                && expired == 0
                && verdict.failed + verdict.unresolved <= load.options.allow_failed,
            seed: load.run,
            topic: load.topic.clone(),
            verdict,
            expired,
            epoch_bumps: load.epoch_bumps.load(Ordering::Relaxed),
            latency: series.latency(),
            end_to_end: series.end_to_end(),
            longest_gap,
            seconds: series.rows(),
        }
    }

    /// Plots record counts and latencies per second.
    #[must_use]
    pub fn svg(&self) -> String {
        let line = |name: &str, select: fn(&SecondStats) -> f64| Line {
            name: name.to_owned(),
            points: self.seconds.iter().map(|row| (row.second as f64, select(row))).collect(),
        };
        let records = vec![
            line("due", |row| row.sent as f64),
            line("acknowledged", |row| row.acked as f64),
            line("failed", |row| row.failed as f64),
            line("delivered", |row| row.delivered as f64),
        ];
        let latencies =
            vec![line("p50", |row| row.p50_ms), line("p99", |row| row.p99_ms), line("max", |row| row.max_ms)];

        let panel = |title: &str, logarithmic, lines| Panel {
            title: title.to_owned(),
            x: "seconds".to_owned(),
            logarithmic,
            logarithmic_x: false,
            scatter: false,
            lines,
        };

        let log = &self.verdict.log;
        let title = format!(
            "{} of {} acknowledged; {} lost, {} duplicated, {} reordered, {} failed; longest gap {:.0} ms",
            self.verdict.acked,
            self.verdict.sent,
            log.lost,
            log.duplicated,
            log.reordered,
            self.verdict.failed,
            self.longest_gap.all_ms
        );

        plot::page(
            &title,
            &[
                panel("records a second", false, records),
                panel("latency of the records due in a second, ms", true, latencies),
            ],
        )
    }
}
