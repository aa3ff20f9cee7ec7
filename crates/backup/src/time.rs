//! Formats and parses user-facing timestamps.

use jiff::Timestamp;
use ottla_log::TimestampMs;

use crate::error::BackupError;

/// Clocks that differ by more than this cannot both be right.
pub(crate) const CLOCK_TOLERANCE_MS: u64 = 60_000;

/// RFC 3339 in UTC. It keeps the milliseconds, so that the text selects the same restore point again.
pub fn format(time: TimestampMs) -> String {
    Timestamp::from_millisecond(time.0)
        .map_or_else(|_| time.to_string(), |timestamp| format!("{timestamp:.3}"))
}

/// Parses RFC 3339.
///
/// # Errors
/// The text is not a timestamp, or lacks the UTC offset. Guessing the zone could restore the wrong hour.
pub fn parse(text: &str) -> Result<TimestampMs, BackupError> {
    text.trim().parse().map(|timestamp: Timestamp| TimestampMs(timestamp.as_millisecond())).map_err(|_| {
        BackupError::Refused(format!(
            "{text:?} is not a time with a UTC offset: write it as 2026-12-01T09:30:00Z or \
             2026-12-01T10:30:00+01:00"
        ))
    })
}

/// A message if the newest point is too far ahead of the caller's clock.
pub fn future_point_problem(point: TimestampMs, now: TimestampMs) -> Option<String> {
    (point.0 > now.0.saturating_add_unsigned(CLOCK_TOLERANCE_MS)).then(|| {
        let [point, now] = [point, now].map(format);
        format!("the newest restore point, {point}, is in the future at {now}: synchronize the clocks")
    })
}
