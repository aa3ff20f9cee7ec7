//! The speed targets, for an idle machine with two cores.

use std::fmt;

use Limit::{AtLeast, AtMost};

/// An inclusive limit, in the unit of its measurement.
#[derive(Debug, Clone, Copy)]
pub(super) enum Limit {
    AtMost(f64),
    AtLeast(f64),
}

/// The limit of each measurement. A name ends with its unit, unless it is a ratio.
pub(super) const TARGETS: &[(&str, Limit)] = &[
    // tests/blackbox/test_start.py
    ("start.first_ack.p50_ms", AtMost(500.0)),
    // tests/cluster/test_failover.py.
    // The probe polls for the new leader, so it excludes the client's timeout.
    ("failover.kill.p50_s", AtMost(2.0)),
    ("failover.pause.max_s", AtMost(6.5)),
    ("failover.pause.probe_s", AtMost(4.0)),
    ("failover.pause_controller.probe_s", AtMost(6.0)),
    ("failover.shutdown.p50_s", AtMost(0.2)),
    ("failover.shutdown.max_s", AtMost(1.0)),
    // tests/cluster/test_failures_in_a_row.py
    ("failures_in_a_row.kill.p50_s", AtMost(2.0)),
    ("failures_in_a_row.election.p50_s", AtMost(1.0)),
    // tests/cluster/test_import_speed.py. The pause is that with ten times the data, and allows for noise.
    ("import.rate_ratio", AtLeast(0.7)),
    ("import.pause_ratio", AtMost(1.2)),
    // tests/cluster/test_leadership_stays_spread.py. The limit is Apache Kafka's result.
    ("repeated_pauses.outage_s", AtMost(13.2)),
    // tests/e2e/test_many_topics.py. docs/operations/topics.md states both limits.
    ("many_topics.ready_s", AtMost(60.0)),
    ("many_topics.changed_s", AtMost(15.0)),
    // tests/e2e/test_pipelines.py
    ("connect.rolling_restart.gap_s", AtMost(30.0)),
    // tests/e2e/test_racks.py
    ("rack_restart.speedup", AtLeast(2.5)),
    // tests/tools/test_speed.py. The ratio is Apache Kafka's CPU time divided by Ottla's.
    ("tools.producer.cpu_ratio", AtLeast(2.0)),
    ("tools.command.p50_ms", AtMost(50.0)),
];

impl Limit {
    /// How far the value is within the limit. Negative for a miss.
    pub fn margin(self, value: f64) -> f64 {
        match self {
            AtMost(limit) => limit - value,
            AtLeast(limit) => value - limit,
        }
    }
}

impl fmt::Display for Limit {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            AtMost(limit) => write!(formatter, "at most {limit}"),
            AtLeast(limit) => write!(formatter, "at least {limit}"),
        }
    }
}
