//! Tracks discontinuities in the times of a backup's restore points.
//!
//! A coordinator cannot distinguish a long outage from a clock that has jumped ahead. It records both as a
//! *jump*, which does not count toward retention. A clock that is set back is also a jump, so times are
//! monotonic only between jumps.

use std::ops::Range;

use ottla_log::TimestampMs;

use crate::catalog::PointId;
use crate::codec::encode;
use crate::error::BackupError;
use crate::listing::{ANY_TIME, ListingPage, parse_sequence};
use crate::repository::Repository;
use crate::time::CLOCK_TOLERANCE_MS;

/// The time between two points.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TimeStep {
    /// The time of the first point.
    pub from: TimestampMs,
    /// The second point.
    pub to: PointId,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum StepKind {
    /// A jump between consecutive points. It is stored before the next point or catalog (index snapshot).
    Jump,
    /// A long interval between consecutive complete points. It is informational, and a crash can lose it.
    Gap,
}

/// Selects the last point up to `time` among `sequences`, or else the point before that range.
#[derive(Debug, Clone)]
pub(crate) struct ChainPosition {
    /// The clock was not set back within this range, unless `time` is [`ANY_TIME`].
    pub(crate) sequences: Range<u64>,
    pub(crate) time: TimestampMs,
}

impl TimeStep {
    pub(crate) fn duration_ms(self) -> i64 {
        self.to.time.0.saturating_sub(self.from.0)
    }

    /// A small forward step is not a jump, because it shortens the retention only negligibly.
    pub(crate) fn is_jump(self, interval_ms: i64, retention_ms: i64) -> bool {
        !(0..=max_point_interval_ms(interval_ms).max(retention_ms / 1000)).contains(&self.duration_ms())
    }
}

impl StepKind {
    fn directory(self) -> &'static str {
        match self {
            Self::Jump => "jumps/",
            Self::Gap => "gaps/",
        }
    }
}

/// The maximum time between two points that is not reported as a gap.
pub(crate) fn max_point_interval_ms(interval_ms: i64) -> i64 {
    interval_ms.saturating_mul(3).max(2000)
}

/// The time for the next point, given the time of the `previous` one.
pub(crate) fn next_time(previous: TimestampMs, now: TimestampMs) -> TimestampMs {
    if now.0.abs_diff(previous.0) > CLOCK_TOLERANCE_MS {
        now
    } else {
        now.max(TimestampMs(previous.0.saturating_add(1)))
    }
}

/// The moment that is `retention_ms` before the newest point, if each jump counts as one interval.
pub(crate) fn retention_start(
    newest: PointId,
    jumps: &[TimeStep],
    interval_ms: i64,
    retention_ms: i64,
) -> ChainPosition {
    let mut start = ChainPosition {
        sequences: 0..newest.sequence + 1,
        time: TimestampMs(newest.time.0.saturating_sub(retention_ms)),
    };

    for jump in jumps.iter().rev() {
        if jump.to.time <= start.time {
            start.sequences.start = jump.to.sequence;
            break;
        }
        start.sequences.end = jump.to.sequence;
        start.time.0 = start.time.0.saturating_sub(jump.duration_ms()).saturating_add(interval_ms);
    }

    start
}

impl Repository {
    /// The periods without a complete point, oldest first.
    ///
    /// # Errors
    /// The store failed.
    pub async fn gaps(&self) -> Result<Vec<TimeStep>, BackupError> {
        self.steps(StepKind::Gap).await
    }

    /// The moments at which the clock was set back, oldest first.
    ///
    /// # Errors
    /// The store failed.
    pub async fn clock_resets(&self) -> Result<Vec<TimeStep>, BackupError> {
        let mut jumps = self.steps(StepKind::Jump).await?;
        jumps.retain(|jump| jump.duration_ms() < 0);
        Ok(jumps)
    }

    /// Lists the jumps or gaps in the restore window. The list is short, because only incidents add to it.
    ///
    /// An earlier one can be false: a replaced coordinator wins the conditional write of a point that has
    /// been deleted, and then stores that point's jump.
    pub(crate) async fn steps(&self, kind: StepKind) -> Result<Vec<TimeStep>, BackupError> {
        let oldest = self.oldest_catalog().await?.unwrap_or_default();
        let mut steps = Vec::<TimeStep>::new();
        loop {
            let from = steps.last().map_or(oldest, |step| step.to).sequence.saturating_add(1);
            let page = self.steps_from(kind, from).await?;
            steps.extend(page.items);
            if !page.has_more {
                return Ok(steps);
            }
        }
    }

    pub(crate) async fn steps_from(
        &self,
        kind: StepKind,
        sequence: u64,
    ) -> Result<ListingPage<TimeStep>, BackupError> {
        let after = self.key(&format!("{}{sequence:012}", kind.directory()));
        self.page(kind.directory(), after, parse_step).await
    }

    pub(crate) async fn record_step(&self, kind: StepKind, step: TimeStep) -> Result<(), BackupError> {
        self.write(&self.step_key(kind, step), encode(&())).await
    }

    pub(crate) fn step_key(&self, kind: StepKind, step: TimeStep) -> String {
        self.key(&format!("{}{:012}_{}_{}", kind.directory(), step.to.sequence, step.from, step.to.time))
    }

    /// The last catalog up to a moment.
    pub(crate) async fn catalog_before(
        &self,
        position: &ChainPosition,
    ) -> Result<Option<PointId>, BackupError> {
        let Range { start, end } = position.sequences;
        match self.last_catalog(start..end, position.time).await? {
            None => self.last_catalog(0..start.min(end), ANY_TIME).await,
            found => Ok(found),
        }
    }
}

fn parse_step(name: &str) -> Option<TimeStep> {
    let (sequence, times) = name.split_once('_')?;
    let (from, to) = times.split_once('_')?;
    let to = PointId { sequence: parse_sequence(sequence)?, time: TimestampMs(to.parse().ok()?) };
    Some(TimeStep { from: TimestampMs(from.parse().ok()?), to })
}
