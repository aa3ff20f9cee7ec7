//! Remembers the requests for one connector, to decide when to repeat them. Losing this in a crash only
//! causes an early retry.

use super::plan::Action;
use crate::rest::RestError;
use std::{collections::BTreeMap, time::Duration};
use tokio::time::Instant;

/// A worker can report the old state for a while after a write. Repeating an update would restart the tasks.
const REPEAT_DELAY: Duration = Duration::from_secs(20);
/// A status has no config version, so one from just after an update says nothing about the new config.
const STATUS_DELAY: Duration = Duration::from_secs(4);
/// The first and the longest delay after a rebalance, a timeout or a lost connection.
const RETRY_DELAYS: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(30));
/// The same after a rejected config. Plugins also reject a config while their database is down.
const REJECTION_DELAYS: (Duration, Duration) = (Duration::from_secs(15), Duration::from_secs(300));

/// A hash of everything that can change an action's result. A different one is tried at once.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Intent(pub u64);

#[derive(Debug)]
struct Attempt {
    intent: Intent,
    ended_at: Instant,
    error: Option<RestError>,
    failures: u32,
}

#[derive(Debug, Default)]
pub struct Attempts {
    /// A connector has at most one action in flight, so that its requests stay in order.
    in_flight: Option<(Action, Intent, Instant)>,
    last: BTreeMap<Action, Attempt>,
}

impl Attempts {
    /// When the action in flight began.
    pub fn in_flight_since(&self) -> Option<Instant> {
        self.in_flight.map(|(.., began_at)| began_at)
    }

    pub fn may_begin(&self, action: Action, intent: Intent, now: Instant) -> bool {
        let is_due = |attempt: &Attempt| now >= attempt.ended_at + attempt.delay(action);
        self.in_flight.is_none() && self.last(action, intent).is_none_or(is_due)
    }

    pub fn begin(&mut self, action: Action, intent: Intent, now: Instant) {
        self.in_flight = Some((action, intent, now));
    }

    /// Records the result of the action in flight, and returns that action.
    pub fn end(&mut self, result: Result<(), RestError>, now: Instant) -> Option<Action> {
        let (action, intent, _) = self.in_flight.take()?;
        let failures = match result {
            Ok(()) => 0,
            Err(_) => self.failures(action, intent).saturating_add(1),
        };

        self.last.insert(action, Attempt { intent, ended_at: now, error: result.err(), failures });
        Some(action)
    }

    /// The error of the last attempt with this intent.
    pub fn error(&self, action: Action, intent: Intent) -> Option<&RestError> {
        self.last(action, intent)?.error.as_ref()
    }

    /// How many attempts with this intent have failed in a row.
    pub fn failures(&self, action: Action, intent: Intent) -> u32 {
        self.last(action, intent).map_or(0, |attempt| attempt.failures)
    }

    pub fn has_succeeded(&self, action: Action, intent: Intent) -> bool {
        self.last(action, intent).is_some_and(|attempt| attempt.error.is_none())
    }

    /// Whether the reported status may still describe the previous config.
    pub fn is_status_outdated(&self, now: Instant) -> bool {
        let is_recent = |attempt: &Attempt| now < attempt.ended_at + STATUS_DELAY;
        let is_sending = self.in_flight.is_some_and(|(action, ..)| action.sends_config());
        is_sending || self.last.get(&Action::Update).is_some_and(is_recent)
    }

    fn last(&self, action: Action, intent: Intent) -> Option<&Attempt> {
        self.last.get(&action).filter(|attempt| attempt.intent == intent)
    }
}

impl Attempt {
    fn delay(&self, action: Action) -> Duration {
        let (first, longest) = match &self.error {
            // Restarts have their own backoff.
            None if action == Action::RestartFailed => return Duration::ZERO,
            None => return REPEAT_DELAY,
            Some(RestError::Status(400, _)) => REJECTION_DELAYS,
            Some(_) => RETRY_DELAYS,
        };
        (first * (1 << self.failures.saturating_sub(1).min(16))).min(longest)
    }
}
