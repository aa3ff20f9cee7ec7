//! Decides whether a rollout may proceed now, given `paused`, manual approval and maintenance windows.
//! Approving the current plan overrides everything except a pause.

use jiff::Timestamp;
use ottla_api::rollout::{Approval, Day, Rollout, Window};
use std::{fmt, time::Duration};

const DAY: i64 = 24 * 60;
const WEEK: i64 = 7 * DAY;
/// 1970 began on a Thursday.
const FIRST_MONDAY: i64 = 4 * DAY;

/// The reason why a rollout cannot start.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RolloutBlocker {
    /// `spec.rollout.paused`.
    Paused,
    /// The plan with this ID has not been approved.
    Unapproved(String),
    /// The plan has not been approved, and a pod would probably not start with it.
    LikelyMistake {
        /// The field, the problem and the fix.
        message: String,
        /// The plan's ID.
        id: String,
    },
    /// No maintenance window is open.
    OutsideWindow {
        /// The start of the next window, in minutes since Monday 00:00 UTC.
        until: i64,
        /// The time until then.
        wait: Duration,
    },
}

impl fmt::Display for RolloutBlocker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Paused => write!(f, "paused by spec.rollout.paused"),
            Self::Unapproved(id) => {
                write!(f, "awaiting approval: annotate the KafkaCluster with ottla.dev/approve={id}")
            }
            Self::LikelyMistake { message, id } => {
                write!(
                    f,
                    "{message}. If it is intended, annotate the KafkaCluster with ottla.dev/approve={id}"
                )
            }
            Self::OutsideWindow { until, .. } => {
                let day = usize::try_from(until / DAY).ok().and_then(|day| Day::ALL.get(day));
                let hour = until % DAY / 60;
                let minute = until % 60;
                let day = day.map(|day| format!("{day:?}")).unwrap_or_default();
                write!(
                    f,
                    "waiting for the next window in spec.rollout.windows: {day}, {hour:02}:{minute:02} UTC"
                )
            }
        }
    }
}

/// The blocker of plan `id` at `now`, if any. `approved` is the ID of the plan that the user has approved.
pub fn find_blocker(
    rollout: &Rollout,
    approved: Option<&str>,
    id: &str,
    now: Timestamp,
) -> Option<RolloutBlocker> {
    if rollout.paused {
        return Some(RolloutBlocker::Paused);
    }
    if approved == Some(id) {
        return None;
    }
    if rollout.approval == Approval::Manual {
        return Some(RolloutBlocker::Unapproved(id.to_owned()));
    }
    check_windows(&rollout.windows, now)
}

/// When the next window opens, unless one is open or there are none.
fn check_windows(windows: &[Window], now: Timestamp) -> Option<RolloutBlocker> {
    let seconds = (now.as_second() - FIRST_MONDAY * 60).rem_euclid(WEEK * 60);
    let minute = seconds / 60;
    let spans: Vec<(i64, i64)> = windows.iter().flat_map(spans).collect();
    if spans.iter().any(|(begin, length)| (minute - begin).rem_euclid(WEEK) < *length) {
        return None;
    }

    let until =
        spans.iter().map(|(begin, _)| *begin).min_by_key(|begin| (begin - minute).rem_euclid(WEEK))?;
    let wait = (until * 60 - seconds).rem_euclid(WEEK * 60);
    Some(RolloutBlocker::OutsideWindow { until, wait: Duration::from_secs(wait.unsigned_abs()) })
}

/// For each of the window's days, its start in minutes since Monday and its length in minutes.
fn spans(window: &Window) -> Vec<(i64, i64)> {
    let from = minutes(&window.from);
    let to = minutes(&window.to);
    let length = match (to - from).rem_euclid(DAY) {
        0 => DAY,
        length => length,
    };

    let applies_on = |day: &Day| window.days.is_empty() || window.days.contains(day);
    let days = (0..).zip(Day::ALL).filter(|(_, day)| applies_on(day));
    days.map(|(index, _)| (index * DAY + from, length)).collect()
}

/// Converts `hours:minutes`, the format that the CRD schema requires.
fn minutes(time: &str) -> i64 {
    let (hours, minutes) = time.split_once(':').unwrap_or((time, "0"));
    let number = |text: &str| text.parse::<i64>().unwrap_or_default();
    number(hours) * 60 + number(minutes)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn rollout(value: serde_json::Value) -> Rollout {
        serde_json::from_value(value).unwrap()
    }

    fn blocker_message(rollout: &Rollout, approved: Option<&str>, now: &str) -> Option<String> {
        find_blocker(rollout, approved, "a1", now.parse().unwrap()).map(|blocker| blocker.to_string())
    }

    #[test]
    fn approving_the_current_plan_overrides_everything_except_a_pause() {
        let now = "2026-12-18T12:00:00Z";
        assert_eq!(blocker_message(&Rollout::default(), None, now), None);

        let manual = rollout(json!({"approval": "manual", "windows": [{"from": "01:00", "to": "02:00"}]}));
        assert_eq!(
            blocker_message(&manual, None, now).unwrap(),
            "awaiting approval: annotate the KafkaCluster with ottla.dev/approve=a1"
        );
        assert!(blocker_message(&manual, Some("b2"), now).is_some(), "that was another plan");
        assert_eq!(blocker_message(&manual, Some("a1"), now), None);
        assert!(blocker_message(&Rollout { paused: true, ..manual }, Some("a1"), now).is_some());
    }

    #[test]
    fn a_window_opens_on_its_days_and_may_last_past_midnight() {
        let nights =
            rollout(json!({"windows": [{"days": ["Saturday", "Sunday"], "from": "22:00", "to": "04:30"}]}));
        // 2026-12-18 is a Friday.
        for (now, open) in [
            ("2026-12-18T23:00:00Z", false),
            ("2026-12-19T21:59:59Z", false),
            ("2026-12-19T22:00:00Z", true),
            ("2026-12-20T04:29:59Z", true),
            ("2026-12-20T04:30:00Z", false),
            ("2026-12-21T00:00:00Z", true),
            ("2026-12-21T22:00:00Z", false),
        ] {
            assert_eq!(blocker_message(&nights, None, now).is_none(), open, "{now}");
        }

        let message = blocker_message(&nights, None, "2026-12-18T23:00:00Z").unwrap();
        assert!(message.ends_with("windows: Saturday, 22:00 UTC"), "{message}");

        let Some(RolloutBlocker::OutsideWindow { wait, .. }) =
            find_blocker(&nights, None, "a1", "2026-12-19T21:59:30Z".parse().unwrap())
        else {
            panic!("closed")
        };
        assert_eq!(wait, Duration::from_secs(30));
    }

    #[test]
    fn a_window_without_days_is_daily_and_equal_times_mean_a_whole_day() {
        let daily = rollout(json!({"windows": [{"from": "03:00", "to": "05:00"}]}));
        assert_eq!(blocker_message(&daily, None, "2026-12-23T04:00:00Z"), None);
        assert!(
            blocker_message(&daily, None, "2026-12-23T06:00:00Z").unwrap().ends_with("Thursday, 03:00 UTC")
        );

        let monday = rollout(json!({"windows": [{"days": ["Monday"], "from": "00:00", "to": "00:00"}]}));
        assert_eq!(blocker_message(&monday, None, "2026-12-21T23:59:59Z"), None);
        assert!(blocker_message(&monday, None, "2026-12-22T00:00:00Z").is_some());
    }
}
