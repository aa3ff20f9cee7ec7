//! Runs the backup's garbage collection and its audit in the background. The audit checks the object store
//! for missing packs (the objects that contain the record batches).

use std::time::Duration;

use ottla_backup::BackupError;
use ottla_backup::audit::AuditReport;
use ottla_backup::coordinator::BackupCoordinator;
use ottla_backup::garbage::GarbageCollection;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, timeout};
use tracing::warn;

use super::run::{FailureLog, SECOND};
use super::service::BackupService;

/// The pause between two audit passes, in backup intervals. It is capped at one minute.
const INTERVALS_BETWEEN_PASSES: u32 = 12;
/// The audit runs at most 1/N of the time, so that it does not overload a slow store.
const AUDIT_TIME_SHARE: u32 = 10;

impl BackupService {
    /// Runs each garbage collection to completion. If it keeps failing, the next collection replaces it.
    pub(super) async fn collect_garbage(&self, mut collections: mpsc::Receiver<GarbageCollection>) {
        let mut log = FailureLog::new("failed to delete expired backup objects");
        let mut next = collections.recv().await;
        let mut is_retry = false;
        while let Some(collection) = &mut next {
            if let Err(error) = collection.step().await {
                let pause = log.record(Some(&error)).clamp(SECOND, 300 * SECOND);
                self.coordinator_status.lock().gc_problem = Some(error);
                let newer = timeout(pause, collections.recv()).await;
                is_retry = newer.is_err();
                next = newer.unwrap_or(next);
                continue;
            }

            // The first steps of a new collection only read, so their success does not show that deletes
            // work.
            if std::mem::take(&mut is_retry) || collection.is_finished() {
                log.record(None);
                self.coordinator_status.lock().gc_problem = None;
            }
            if collection.is_finished() {
                drop(next);
                next = collections.recv().await;
            }
        }
    }
}

/// Runs one audit at a time.
pub(super) struct AuditSchedule {
    running: Option<oneshot::Receiver<FinishedAudit>>,
    due: Instant,
    pause_between_passes: Duration,
    log: FailureLog,
    has_failed: bool,
    /// The error to report in the backup status.
    pub(super) problem: Option<String>,
}

struct FinishedAudit {
    result: Result<AuditReport, BackupError>,
    next_due: Instant,
}

impl AuditSchedule {
    pub(super) fn new(interval: Duration) -> Self {
        Self {
            running: None,
            due: Instant::now(),
            pause_between_passes: (interval * INTERVALS_BETWEEN_PASSES).min(60 * SECOND),
            log: FailureLog::new("failed to check the backup for missing objects"),
            has_failed: false,
            problem: None,
        }
    }

    pub(super) fn start_if_due(&mut self, service: &BackupService, coordinator: &BackupCoordinator) {
        let began = Instant::now();
        if self.running.is_some() || began < self.due {
            return;
        }
        let Some(audit) = coordinator.next_audit() else { return };

        let pause_between_passes = self.pause_between_passes;
        let (sender, receiver) = oneshot::channel();
        self.running = Some(receiver);
        service.spawn(Box::pin(async move {
            let result = audit.run().await;
            let next_due = match &result {
                Ok(report) if !report.ends_pass() => began + began.elapsed() * AUDIT_TIME_SHARE,
                _ => Instant::now() + pause_between_passes,
            };
            drop(sender.send(FinishedAudit { result, next_due }));
        }));
    }

    /// Reports only repeated failures, because a transient one would stay in the status until the next pass.
    fn record_outcome(&mut self, error: Option<&BackupError>) {
        self.log.record(error);
        let repeated = error.filter(|_| self.has_failed);
        self.problem = repeated.map(|error| format!("the search for missing packs fails: {error}"));
        self.has_failed = error.is_some();
    }

    /// Hands the report of a finished audit to the coordinator.
    pub(super) fn finish(&mut self, coordinator: &mut BackupCoordinator) {
        let Some(finished) = self.running.as_mut().and_then(|receiver| receiver.try_recv().ok()) else {
            return;
        };
        self.running = None;
        self.due = finished.next_due;
        self.record_outcome(match &finished.result {
            Ok(report) => report.history_error(),
            Err(error) => Some(error),
        });

        let Ok(report) = finished.result else { return };
        if report.missing_packs() > 0 {
            warn!(
                packs = report.missing_packs(),
                "packs of the backup are missing; uploading their records again. Earlier restore points stay \
                 damaged. Check what deletes objects from the store"
            );
        }
        coordinator.repair(report);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeated_audit_failures_are_reported_until_an_audit_succeeds() {
        let mut audits = AuditSchedule::new(SECOND);
        let denied = BackupError::Refused("denied".to_owned());
        for (error, is_shown) in [(Some(&denied), false), (Some(&denied), true), (None, false)] {
            audits.record_outcome(error);
            assert_eq!(audits.problem.as_ref().is_some_and(|problem| problem.contains("denied")), is_shown);
        }
    }
}
