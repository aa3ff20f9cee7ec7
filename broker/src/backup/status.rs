//! The backup coordinator's status. Problems are evaluated on each read, so that a hung backup is reported
//! too.

use std::collections::{BTreeMap, BTreeSet};

use ottla_backup::protocol::{BackupStatus, ProblemKind};
use ottla_backup::state::{self, PlanId};
use ottla_backup::{BackupError, time};
use ottla_common::clock::{Millis, Now};
use ottla_log::TimestampMs;
use ottla_quorum::MetadataImage;

/// A rolling restart or an election delays restore points by less than this.
const TOLERATED_DELAY_MS: i64 = 120_000;

pub(super) const OUTDATED_ALLOWED: &str = "remove ottla.restore.allow.outdated (spec.restore.allowOutdated \
    on Kubernetes). If the disks are lost, it restores the old backup again, without the newer records";

#[derive(Default)]
pub(super) struct CoordinatorStatus {
    /// When this broker started creating restore points. `None` while it creates none.
    pub(super) since: Option<Millis>,
    pub(super) interval_ms: i64,
    /// Whether this broker has published a restore point, complete or partial.
    pub(super) has_published: bool,
    /// When this broker started its last complete restore point.
    pub(super) last_complete: Option<Millis>,
    /// The times of the oldest and the newest restore point.
    pub(super) restore_window: Option<(TimestampMs, TimestampMs)>,
    pub(super) index_bytes: u64,
    pub(super) damaged_objects: u64,
    /// The digests of the definition of the last published point.
    pub(super) definition: Option<BTreeMap<String, String>>,
    /// Why the last attempt produced no complete restore point.
    pub(super) problem: Option<BackupError>,
    pub(super) gc_problem: Option<BackupError>,
    pub(super) other_problems: BTreeMap<ProblemKind, String>,
}

impl CoordinatorStatus {
    /// `source` is the cluster that this one was restored from.
    pub(super) fn report(&self, source: Option<&str>, now: Now) -> BackupStatus {
        let Some(since) = self.since else { return BackupStatus::default() };
        let (oldest_point, newest_point) = self.restore_window.unzip();

        let mut age_ms = Millis(now.monotonic_ms).since(self.last_complete.unwrap_or(since));
        if let Some(point_time) = newest_point.filter(|_| self.last_complete.is_none()) {
            age_ms = age_ms.max(now.wall_ms.saturating_sub(point_time.0));
        }

        BackupStatus {
            is_coordinator: true,
            oldest_point,
            newest_point,
            problem: self.problem.clone(),
            point_age_ms: age_ms.unsigned_abs(),
            index_bytes: self.index_bytes,
            definition: self.definition.clone(),
            problems: self.problems(source, age_ms, TimestampMs(now.wall_ms)),
            ..BackupStatus::default()
        }
    }

    fn problems(&self, source: Option<&str>, age_ms: i64, now: TimestampMs) -> BTreeMap<ProblemKind, String> {
        let mut problems = self.other_problems.clone();
        if let Some(error) = &self.gc_problem {
            problems
                .insert(ProblemKind::CollectionFailing, format!("expired objects are not deleted: {error}"));
        }

        let Some((_, newest)) = self.restore_window else {
            let advice =
                source.map(|id| format!(". Keep the backup of cluster {id} until then")).unwrap_or_default();
            let message =
                format!("there is no complete restore point until all records are uploaded{advice}");
            problems.insert(ProblemKind::NoCompletePoint, message);
            return problems;
        };

        if age_ms > TOLERATED_DELAY_MS + 2 * self.interval_ms {
            let seconds = age_ms / 1000;
            let message = format!("the newest complete restore point is {seconds} s old: check the store");
            problems.insert(ProblemKind::StalePoint, message);
        }
        if let Some(message) = time::future_point_problem(newest, now) {
            problems.entry(ProblemKind::WrongClock).or_insert(message);
        }
        problems
    }
}

/// Names the other clusters' backups that a replica has yet to download from, even one that is down.
pub(super) fn source_in_use(image: &MetadataImage) -> Option<String> {
    let plans = state::topics_with::<PlanId>(image, state::PLAN).into_iter();
    let mut sources: BTreeSet<_> = plans.map(|(_, plan)| plan.source).collect();
    sources.remove(&*image.cluster_id);

    let sources = Vec::from_iter(sources).join(" and ");
    (!sources.is_empty()).then(|| {
        format!("keep the backup of cluster {sources} until all replicas have finished their download")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY_MS: i64 = 86_400_000;

    fn with_point(time: Option<i64>) -> CoordinatorStatus {
        CoordinatorStatus {
            since: Some(Millis(0)),
            interval_ms: 5000,
            restore_window: time.map(|ms| (TimestampMs(0), TimestampMs(ms))),
            ..CoordinatorStatus::default()
        }
    }

    fn problems(status: &CoordinatorStatus, monotonic_ms: i64, wall_ms: i64) -> Vec<ProblemKind> {
        status.report(None, Now { monotonic_ms, wall_ms }).problems.into_keys().collect()
    }

    #[test]
    fn a_restored_cluster_without_a_point_names_the_backup_to_keep() {
        let status = with_point(None).report(Some("old"), Now { monotonic_ms: 0, wall_ms: 0 });
        assert!(status.problems[&ProblemKind::NoCompletePoint].contains("backup of cluster old"));
    }

    #[test]
    fn a_future_restore_point_reports_a_wrong_clock_and_still_becomes_stale() {
        let status = with_point(Some(30 * DAY_MS));
        assert!(problems(&status, 1000, 30 * DAY_MS).is_empty());
        assert_eq!(problems(&status, 1000, DAY_MS), [ProblemKind::WrongClock]);
        assert_eq!(problems(&status, 200_000, DAY_MS), [ProblemKind::StalePoint, ProblemKind::WrongClock]);
    }

    #[test]
    fn a_restart_does_not_make_an_old_point_recent() {
        assert_eq!(problems(&with_point(Some(0)), 1000, DAY_MS), [ProblemKind::StalePoint]);
    }
}
