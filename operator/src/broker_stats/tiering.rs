//! Combines the brokers' reports on the object store, and limits how often they change the status.

use crate::context::stats::StoreHealth;
use ottla_api::{
    cluster::StoreUsage,
    names,
    reasons::cluster::{STORE_PENDING, STORE_UNREACHABLE},
};
use ottla_client::admin::{StoreState, TieringReport};
use std::{collections::BTreeMap, time::Duration};

/// The minimum time between status updates that only change a message. An object store's error message can
/// differ with every request.
pub const MESSAGE_INTERVAL: Duration = Duration::from_secs(60);
const USAGE_INTERVAL: Duration = Duration::from_secs(300);
const MAX_MESSAGE_CHARS: usize = 700;

type Reports = BTreeMap<i32, TieringReport>;

/// `None` without a report. `is_complete` says whether all ready brokers have responded.
pub fn health(reports: &Reports, is_complete: bool) -> Option<StoreHealth> {
    let first = |state| reports.iter().find(|(_, report)| report.state == state);
    let fenced = first(StoreState::Fenced);
    let is_owner_known = fenced.or(first(StoreState::Ready)).is_some();

    let unreachable = match (first(StoreState::Unreachable), first(StoreState::Off)) {
        (Some(broker), _) => Some((STORE_UNREACHABLE, message(broker))),
        (_, Some((id, _))) => Some((
            STORE_PENDING,
            format!(
                "broker {id} runs without tiered storage: it has not restarted yet, or its release is too old"
            ),
        )),
        // A broker that has just restarted does not change the condition.
        _ if is_owner_known => None,
        _ => Some((STORE_PENDING, message(reports.first_key_value()?))),
    };

    let fenced = fenced.map(|broker| {
        let takeover_hint = |takeover_id| {
            format!(". On Kubernetes, do that with the annotation {}={takeover_id}", names::STORE_TAKEOVER)
        };
        message(broker) + &broker.1.takeover.map(takeover_hint).unwrap_or_default()
    });
    let warning = reports.iter().find_map(|(id, report)| Some(broker_message(*id, report.warning.as_ref()?)));
    let is_usage_complete = is_complete && first(StoreState::Checking).is_none();

    Some(StoreHealth {
        unreachable,
        fenced,
        is_owner_known,
        warning,
        usage: is_usage_complete.then(|| usage(reports)),
    })
}

/// Whether `new` replaces `old`, which has been in the status for `age`.
pub fn is_due(old: &StoreHealth, new: &StoreHealth, age: Duration) -> bool {
    let summary = |health: &StoreHealth| {
        (health.unreachable.as_ref().map(|problem| problem.0), health.fenced.is_some(), health.is_owner_known)
    };
    let has_data = |health: &StoreHealth| health.usage.map(|usage| usage.remote_bytes > 0);
    let message_changed =
        old.unreachable != new.unreachable || old.fenced != new.fenced || old.warning != new.warning;
    let usage_changed = new.usage.is_some() && old.usage != new.usage;

    summary(old) != summary(new)
        || (message_changed && age >= MESSAGE_INTERVAL)
        || (usage_changed && (age >= USAGE_INTERVAL || has_data(old) != has_data(new)))
}

fn message((id, report): (&i32, &TieringReport)) -> String {
    match report.message.as_str() {
        "" => format!("broker {id} has not finished checking the store"),
        text => broker_message(*id, text),
    }
}

fn broker_message(id: i32, text: &str) -> String {
    format!("broker {id}: {}", text.chars().take(MAX_MESSAGE_CHARS).collect::<String>())
}

fn usage(reports: &Reports) -> StoreUsage {
    let sum =
        |field: fn(&TieringReport) -> u64| reports.values().map(field).fold(0, i64::saturating_add_unsigned);
    StoreUsage {
        remote_bytes: sum(|report| report.remote_bytes),
        copy_lag_bytes: sum(|report| report.copy_lag_bytes),
        copy_lag_segments: sum(|report| report.copy_lag_segments),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use StoreState::{Checking, Fenced, Off, Ready, Unreachable};

    fn health_of(states: &[StoreState], message: &str, remote_bytes: u64) -> StoreHealth {
        let common = TieringReport {
            message: message.to_owned(),
            takeover: Some(7),
            remote_bytes,
            ..Default::default()
        };
        let reports = states.iter().map(|state| TieringReport { state: *state, ..common.clone() });
        health(&(0..).zip(reports).collect(), true).unwrap()
    }

    #[test]
    fn one_failing_broker_sets_the_condition_and_a_restarting_one_does_not() {
        let unreachable = |states: &[_]| health_of(states, "denied", 0).unreachable;
        assert_eq!(unreachable(&[Ready, Unreachable]), Some((STORE_UNREACHABLE, "broker 1: denied".into())));
        assert_eq!(unreachable(&[Ready, Checking]), None);
        assert_eq!(unreachable(&[Ready, Off]).unwrap().0, "StorePending");
        assert_eq!(unreachable(&[Checking]).unwrap().0, "StorePending");
        assert!(
            health_of(&[Ready, Fenced], "taken", 0).fenced.unwrap().ends_with("ottla.dev/store-takeover=7")
        );
        assert_eq!(health(&Reports::new(), false), None);
    }

    #[test]
    fn a_follower_that_frees_no_disk_is_a_warning() {
        let report =
            TieringReport { state: Ready, warning: Some("frees no disk".into()), ..Default::default() };
        let new = health(&Reports::from([(3, report)]), true).unwrap();
        assert_eq!(new.warning.as_deref(), Some("broker 3: frees no disk"));
        assert_eq!(new.unreachable, None);
        assert!(is_due(&health_of(&[Ready], "", 0), &new, MESSAGE_INTERVAL));
    }

    #[test]
    fn only_a_condition_change_updates_the_status_immediately() {
        let old = health_of(&[Ready, Unreachable], "request 1", 5);
        assert_eq!(old.usage.unwrap().remote_bytes, 10);
        let due = |new| [0, 60, 300].map(|age| is_due(&old, &new, Duration::from_secs(age)));
        assert_eq!(due(old.clone()), [false; 3]);
        assert_eq!(due(health_of(&[Checking, Unreachable, Ready], "request 1", 0)), [false; 3]);
        assert_eq!(due(health_of(&[Ready, Unreachable], "request 1", 6)), [false, false, true]);
        assert_eq!(due(health_of(&[Ready, Unreachable], "request 2", 5)), [false, true, true]);
        assert_eq!(due(health_of(&[Ready, Ready], "", 5)), [true; 3]);
    }
}
