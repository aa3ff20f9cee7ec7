//! Combines the brokers' reports on backup and restore, and rate-limits the resulting status updates.
//!
//! The coordinator is the broker that writes restore points and does the backup's maintenance: garbage
//! collection and integrity audits. A retention hold suspends the retention of a restored topic, and a pack
//! is a data object of the backup.

use crate::{clock, context::stats::BackupHealth};
use jiff::Timestamp;
use ottla_api::{
    cluster::{RestoreStatus, RetentionHoldStatus},
    reasons::{
        Reason,
        cluster::{
            AUDIT_FAILING, BACKUP_BEHIND, BACKUP_FAILING, BACKUP_FENCED, BACKUP_MEMORY_LOW, BACKUP_PENDING,
            CLOCK_SKEW, COLLECTION_FAILING, PACKS_MISSING, POINT_IN_FUTURE, POINTS_DAMAGED,
            STORE_CHECK_FAILING,
        },
    },
};
use ottla_backup::{
    BackupError,
    protocol::{BackupStatus, ProblemKind},
    state::LostRange,
    time,
};
use std::{collections::BTreeMap, time::Duration};

/// A rolling restart or an election delays restore points by less than this.
pub const TOLERATED_DELAY: Duration = Duration::from_secs(120);
const MAX_MESSAGE_CHARS: usize = 700;
/// The maximum length of each list in the status.
const MAX_ITEMS: usize = 100;
/// The reasons of `BackupHealthy`, the most urgent first.
const MAINTENANCE_REASONS: [(ProblemKind, Reason); 5] = [
    (ProblemKind::PointsDamaged, POINTS_DAMAGED),
    (ProblemKind::WrongClock, CLOCK_SKEW),
    (ProblemKind::CollectionFailing, COLLECTION_FAILING),
    (ProblemKind::AuditFailing, AUDIT_FAILING),
    (ProblemKind::LowMemory, BACKUP_MEMORY_LOW),
];

/// A condition's reason and message.
type Problem = (Reason, String);

/// Computes the backup's health. `interval` is the time between restore points, and `old` is the previous
/// result.
pub fn health(
    reports: &[BackupStatus],
    old: Option<&BackupHealth>,
    interval: Duration,
    now: Timestamp,
) -> BackupHealth {
    let coordinator =
        reports.iter().filter(|report| report.is_coordinator).max_by_key(|report| report.newest_point);
    let reported_window = coordinator.and_then(|report| {
        let at = |millis| Timestamp::from_millisecond(millis).ok();
        Some((at(report.oldest_point.or(report.newest_point)?.0)?, at(report.newest_point?.0)?))
    });
    // A new coordinator reports no restore point and no damage until it has read the object store.
    let window = reported_window.or_else(|| old?.window);
    let unconfirmed_problem =
        old.filter(|_| reported_window.is_none()).and_then(|health| health.maintenance_problem.clone());

    BackupHealth {
        window,
        problem: restore_point_problem(coordinator, window.map(|(_, newest)| newest), interval, now),
        maintenance_problem: coordinator.and_then(maintenance_problem).or(unconfirmed_problem),
        has_coordinator: coordinator.is_some(),
        definition: coordinator.and_then(|report| report.definition.clone()),
        restore: restore(reports),
        download_problem: reports
            .iter()
            .find_map(|report| report.download_problem.as_ref())
            .map(truncate_message),
        warnings: warnings(reports),
    }
}

/// One message for each kind of warning that no condition reports.
fn warnings(reports: &[BackupStatus]) -> Vec<String> {
    let mut by_kind: BTreeMap<_, _> = reports.iter().flat_map(|report| &report.problems).collect();
    by_kind
        .retain(|kind, _| kind.is_warning() && MAINTENANCE_REASONS.iter().all(|(other, _)| other != *kind));
    by_kind.into_values().map(truncate_message).collect()
}

/// Checks the newest restore point. It must be recent by both the operator's wall clock and the coordinator's
/// monotonic clock.
fn restore_point_problem(
    coordinator: Option<&BackupStatus>,
    newest: Option<Timestamp>,
    interval: Duration,
    now: Timestamp,
) -> Option<Problem> {
    let reported_message = |kind: ProblemKind| coordinator?.problems.get(&kind).map(truncate_message);
    let error = coordinator.and_then(|report| report.problem.as_ref());
    let failure = error.map(|error| (BACKUP_FAILING, truncate_message(error)));
    match error {
        Some(error @ BackupError::Fenced(_)) => return Some((BACKUP_FENCED, truncate_message(error))),
        Some(BackupError::Refused(_) | BackupError::Damaged(_)) => return failure,
        _ => {}
    }

    if let Some(message) = reported_message(ProblemKind::StoreCheckFailing) {
        return Some((STORE_CHECK_FAILING, message));
    }

    let Some(newest) = newest else {
        let message = reported_message(ProblemKind::NoCompletePoint)
            .unwrap_or_else(|| "no broker has reported a restore point yet".to_owned());
        return failure.or(Some((BACKUP_PENDING, message)));
    };

    if clock::is_in_future(newest, now) {
        let message = format!(
            "the newest restore point, {newest:.0}, is in the future: synchronize the clocks of the \
             Kubernetes nodes that run the brokers and the operator"
        );
        return Some((POINT_IN_FUTURE, message));
    }

    let is_old = now.duration_since(newest).unsigned_abs() > TOLERATED_DELAY + 2 * interval;
    let lag_message = is_old.then(|| format!("the newest restore point is from {newest:.0}"));
    if let Some(message) = lag_message.or_else(|| reported_message(ProblemKind::StalePoint)) {
        return failure.or(Some((BACKUP_BEHIND, message)));
    }

    reported_message(ProblemKind::MissingPacks).map(|message| (PACKS_MISSING, message))
}

/// The most urgent reason, with the messages of all problems.
fn maintenance_problem(coordinator: &BackupStatus) -> Option<Problem> {
    let problems = &coordinator.problems;
    let (reasons, messages): (Vec<_>, Vec<_>) = MAINTENANCE_REASONS
        .into_iter()
        .filter_map(|(kind, reason)| Some((reason, truncate_message(problems.get(&kind)?))))
        .unzip();
    Some((*reasons.first()?, messages.join("; ")))
}

fn restore(reports: &[BackupStatus]) -> RestoreStatus {
    let count = |items: usize| i32::try_from(items).unwrap_or(i32::MAX);
    let topics = reports.iter().map(|report| report.downloading.len()).max().unwrap_or_default();

    let lost = LostRange::merged(reports.iter().flat_map(|report| &report.lost).cloned().collect());
    let lengths = lost.iter().map(|range| range.offsets.end.0.saturating_sub(range.offsets.start.0));
    let holds = retention_holds(reports);

    RestoreStatus {
        point: reports.iter().find_map(|report| report.restored_point).map(time::format),
        downloading_topics: count(topics),
        remaining_bytes: reports
            .iter()
            .map(|report| report.remaining_bytes)
            .fold(0, i64::saturating_add_unsigned),
        revoked: reports
            .iter()
            .take(1)
            .flat_map(|report| &report.revoked)
            .take(MAX_ITEMS)
            .map(truncate_message)
            .collect(),
        lost_offsets: lengths.reduce(i64::saturating_add),
        lost: lost.iter().take(MAX_ITEMS).map(truncate_message).collect(),
        held_topics: (!holds.is_empty()).then(|| count(holds.len())),
        retention_holds: holds.into_iter().take(MAX_ITEMS).collect(),
    }
}

/// The retention holds of all topics, sorted by expiry.
fn retention_holds(reports: &[BackupStatus]) -> Vec<RetentionHoldStatus> {
    let by_topic: BTreeMap<_, _> = reports.iter().flat_map(|report| &report.holds).collect();
    let mut holds: Vec<_> = by_topic.into_iter().collect();
    holds.sort_by_key(|(_, until)| **until);

    holds
        .into_iter()
        .map(|(topic, until)| RetentionHoldStatus { topic: topic.clone(), until: time::format(*until) })
        .collect()
}

fn truncate_message(text: &impl ToString) -> String {
    text.to_string().chars().take(MAX_MESSAGE_CHARS).collect()
}

/// Whether to update the status. `age` is the time since the last update.
pub fn is_due(old: &BackupHealth, new: &BackupHealth, age: Duration) -> bool {
    let summary = |health: &BackupHealth| {
        let restore = (
            health.restore.point.is_some(),
            health.restore.downloading_topics > 0,
            health.download_problem.is_some(),
        );
        let reasons = [&health.problem, &health.maintenance_problem]
            .map(|problem| problem.as_ref().map(|problem| problem.0));
        (reasons, health.has_coordinator, restore, health.restore.lost_offsets.is_some())
    };

    let is_steady = new.problem.is_none() && new.restore.downloading_topics == 0;
    summary(old) != summary(new)
        || old.warnings != new.warnings
        || old.restore.retention_holds != new.restore.retention_holds
        || age >= Duration::from_secs(if is_steady { 290 } else { 60 })
}

#[cfg(test)]
mod tests {
    use super::*;

    const POINT: &str = "2026-12-01T09:30:00Z";

    fn health_after(
        seconds: u64,
        point: Option<&str>,
        problem: Option<BackupError>,
        old: Option<&BackupHealth>,
    ) -> BackupHealth {
        let newest_point = point.map(|text| time::parse(text).unwrap());
        let coordinator = BackupStatus { is_coordinator: true, newest_point, problem, ..Default::default() };
        let now = POINT.parse::<Timestamp>().unwrap() + Duration::from_secs(seconds);
        health(&[BackupStatus::default(), coordinator], old, Duration::from_secs(5), now)
    }

    #[test]
    fn tolerates_a_transient_failure_but_not_a_persistent_one() {
        let reason = |health: BackupHealth| health.problem.map(|problem| problem.0.as_str());
        let transient = || Some(BackupError::unavailable("no leader"));
        assert_eq!(reason(health_after(0, None, None, None)), Some("BackupPending"));
        assert_eq!(reason(health_after(130, Some(POINT), transient(), None)), None);
        assert_eq!(reason(health_after(131, Some(POINT), transient(), None)), Some("BackupFailing"));
        assert_eq!(
            reason(health_after(0, Some(POINT), Some(BackupError::Refused("denied".into())), None)),
            Some("BackupFailing")
        );
        assert_eq!(
            reason(health_after(0, Some(POINT), Some(BackupError::Fenced("b".into())), None)),
            Some("BackupFenced")
        );

        let old = health_after(0, Some(POINT), None, None);
        assert_eq!(reason(health_after(20, None, None, Some(&old))), None);
        assert_eq!(reason(health_after(200, None, None, Some(&old))), Some("BackupBehind"));
    }

    #[test]
    fn status_updates_for_new_restore_points_are_rate_limited() {
        let old = health_after(0, Some(POINT), None, None);
        let due = |new| [0, 60, 300].map(|age| is_due(&old, &new, Duration::from_secs(age)));
        assert_eq!(due(health_after(5, Some("2026-12-01T09:30:05Z"), None, None)), [false, false, true]);
        assert_eq!(due(health_after(200, Some(POINT), None, None)), [true; 3]);
    }

    fn coordinator_with(problems: &[ProblemKind]) -> BackupStatus {
        let newest_point = time::parse(POINT).ok();
        let mut report = BackupStatus { is_coordinator: true, newest_point, ..Default::default() };
        report.is_enabled = true;
        report.problems = problems.iter().map(|kind| (*kind, format!("{kind:?}"))).collect();
        report
    }

    fn health_of(reports: &[BackupStatus], old: Option<&BackupHealth>) -> BackupHealth {
        health(reports, old, Duration::from_secs(5), POINT.parse().unwrap())
    }

    #[test]
    fn detects_a_future_restore_point_that_the_broker_does_not_report() {
        assert_eq!(health_after(0, Some("2026-12-01T09:30:30Z"), None, None).problem, None);

        let ahead = health_after(0, Some("2026-12-31T09:30:00Z"), None, None);
        assert_eq!(ahead.problem.as_ref().unwrap().0, "PointInFuture");
        assert!(ahead.has_coordinator && !health_of(&[], Some(&ahead)).has_coordinator);
        assert_eq!(health_of(&[], Some(&ahead)).problem, ahead.problem);
        assert_eq!(health_after(0, Some(POINT), None, Some(&ahead)).problem, None);
    }

    #[test]
    fn each_problem_of_the_coordinator_changes_a_condition_at_once() {
        let healthy = health_of(&[coordinator_with(&[])], None);
        for (kind, current, maintenance) in [
            (ProblemKind::StalePoint, Some("BackupBehind"), None),
            (ProblemKind::MissingPacks, Some("PacksMissing"), None),
            (ProblemKind::StoreCheckFailing, Some("StoreCheckFailing"), None),
            (ProblemKind::PointsDamaged, None, Some("PointsDamaged")),
            (ProblemKind::WrongClock, None, Some("ClockSkew")),
            (ProblemKind::CollectionFailing, None, Some("CollectionFailing")),
            (ProblemKind::AuditFailing, None, Some("AuditFailing")),
            (ProblemKind::LowMemory, None, Some("BackupMemoryLow")),
        ] {
            let unhealthy = health_of(&[coordinator_with(&[kind])], None);
            assert!(is_due(&healthy, &unhealthy, Duration::ZERO));
            assert_eq!(health_of(&[], Some(&unhealthy)).maintenance_problem, unhealthy.maintenance_problem);
            assert_eq!(unhealthy.problem.map(|problem| problem.0.as_str()), current);
            assert_eq!(unhealthy.maintenance_problem.map(|problem| problem.0.as_str()), maintenance);
        }

        let empty = BackupStatus { newest_point: None, ..coordinator_with(&[ProblemKind::NoCompletePoint]) };
        assert_eq!(health_of(&[empty], None).problem, Some((BACKUP_PENDING, "NoCompletePoint".to_owned())));
    }

    #[test]
    fn damage_stays_until_a_new_coordinator_has_read_the_store() {
        let damaged = health_of(&[coordinator_with(&[ProblemKind::PointsDamaged])], None);
        let loading = BackupStatus { newest_point: None, ..coordinator_with(&[]) };

        assert_eq!(health_of(&[loading], Some(&damaged)).maintenance_problem.unwrap().0, "PointsDamaged");
        assert_eq!(health_of(&[coordinator_with(&[])], Some(&damaged)).maintenance_problem, None);
    }

    #[test]
    fn a_warning_is_listed_once_and_changes_no_condition() {
        let report = coordinator_with(&[ProblemKind::StoreUnchecked]);
        let health = health_of(&[report.clone(), report], None);

        assert!(is_due(&health_of(&[coordinator_with(&[])], None), &health, Duration::ZERO));
        assert_eq!(health.warnings, ["StoreUnchecked"]);
        assert_eq!((health.problem, health.maintenance_problem), (None, None));
    }

    #[test]
    fn lost_ranges_and_retention_holds_are_deduplicated_and_capped() {
        let mut report = coordinator_with(&[]);
        for partition in 0..150 {
            let mut lost = LostRange { topic: "t".to_owned(), partition, offsets: Default::default() };
            lost.offsets.end.0 = 2;
            report.lost.push(lost);
            report.holds.insert(format!("t{partition}"), time::parse("2026-12-02T09:30:00Z").unwrap());
        }
        report.holds.insert("z".to_owned(), time::parse(POINT).unwrap());

        let status = restore(&[BackupStatus::default(), report.clone(), report]);
        assert_eq!((status.lost_offsets, status.lost.len()), (Some(300), 100));
        assert_eq!((status.held_topics, status.retention_holds.len()), (Some(151), 100));
        assert_eq!(status.lost[0], "t-0 (offsets 0 to 1)");
        assert_eq!(status.retention_holds[0].topic, "z");
        assert!(status.affects_topics() && !restore(&[BackupStatus::default()]).affects_topics());
    }
}
