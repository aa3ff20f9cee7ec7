//! The wall clock and the monotonic clock.
//!
//! Only I/O loops and request handlers read them. State machines take the time as a parameter.

use std::sync::OnceLock;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use ottla_log::TimestampMs;

#[cfg(feature = "testing")]
thread_local! {
    /// The values of both clocks on this thread, if a test has frozen them.
    static FROZEN_CLOCKS: std::cell::Cell<Option<(TimestampMs, i64)>> = const { std::cell::Cell::new(None) };
}

/// Freezes this thread's wall clock and monotonic clock at the given times, in ms. `None` unfreezes them.
#[cfg(feature = "testing")]
pub fn set(clocks: Option<(TimestampMs, i64)>) {
    FROZEN_CLOCKS.set(clocks);
}

/// Milliseconds since 1970.
#[inline]
pub fn now() -> TimestampMs {
    #[cfg(feature = "testing")]
    if let Some((wall, _)) = FROZEN_CLOCKS.get() {
        return wall;
    }

    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    TimestampMs(i64::try_from(since.as_millis()).unwrap_or(i64::MAX))
}

/// Time since the first call in this process. It does not jump when the system's clock is set.
#[inline]
pub fn uptime() -> Duration {
    #[cfg(feature = "testing")]
    if let Some((_, monotonic)) = FROZEN_CLOCKS.get() {
        return Duration::from_millis(u64::try_from(monotonic).unwrap_or(0));
    }

    static START: OnceLock<Instant> = OnceLock::new();
    START.get_or_init(Instant::now).elapsed()
}

/// [`uptime`] in milliseconds.
#[inline]
pub fn monotonic_ms() -> i64 {
    i64::try_from(uptime().as_millis()).unwrap_or(i64::MAX)
}

/// A point in time on the monotonic clock, in milliseconds. Only the difference between two of them has a
/// meaning.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Millis(pub i64);

impl Millis {
    /// The milliseconds from `earlier` to this point; 0 if `earlier` is later.
    #[inline]
    pub fn since(self, earlier: Self) -> i64 {
        self.0.saturating_sub(earlier.0).max(0)
    }

    /// The point in time `ms` milliseconds later.
    #[must_use]
    #[inline]
    pub fn plus(self, ms: i64) -> Self {
        Self(self.0.saturating_add(ms))
    }
}

/// [`monotonic_ms`] as a point in time.
#[inline]
pub fn monotonic() -> Millis {
    Millis(monotonic_ms())
}

/// The current time on two clocks: the monotonic clock for deadlines, and the wall clock for records.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Now {
    /// Milliseconds on the monotonic clock.
    pub monotonic_ms: i64,
    /// Milliseconds since 1970.
    pub wall_ms: i64,
}

impl Now {
    /// Reads both clocks.
    #[inline]
    pub fn read() -> Self {
        Self { monotonic_ms: monotonic_ms(), wall_ms: now().0 }
    }
}
