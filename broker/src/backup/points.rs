//! Creates restore points one at a time, and reports the outcome of each.

use std::time::Duration;

use ottla_backup::BackupError;
use ottla_backup::coordinator::BackupCoordinator;
use ottla_backup::garbage::GarbageCollection;
use ottla_backup::protocol::ProblemKind;
use ottla_common::clock::{self, Millis};
use tokio::sync::mpsc::Sender;

use super::maintenance::AuditSchedule;
use super::on_demand::RestorePointReply;
use super::run::{FailureLog, SECOND};
use super::service::BackupService;
use super::status::CoordinatorStatus;

pub(super) struct RestorePointCreator<'a> {
    service: &'a BackupService,
    coordinator: BackupCoordinator,
    interval: Duration,
    collections: Sender<GarbageCollection>,
    audits: AuditSchedule,
    /// Requests that wait for a backlog to be uploaded.
    waiting: Vec<RestorePointReply>,
    log: FailureLog,
}

impl<'a> RestorePointCreator<'a> {
    /// Returns `None` if backup is disabled.
    pub(super) fn start(service: &'a BackupService, collections: Sender<GarbageCollection>) -> Option<Self> {
        let settings = service.setup.backup.clone()?;
        let repository = service.repository(&service.image().cluster_id).ok()?;
        let interval = Duration::from_millis(settings.interval_ms.unsigned_abs());

        *service.coordinator_status.lock() = CoordinatorStatus {
            since: Some(clock::monotonic()),
            interval_ms: settings.interval_ms,
            ..CoordinatorStatus::default()
        };
        Some(Self {
            service,
            coordinator: BackupCoordinator::new(repository, settings),
            interval,
            collections,
            audits: AuditSchedule::new(interval),
            waiting: Vec::new(),
            log: FailureLog::new("the backup has no current restore point"),
        })
    }

    /// Attempts to create a restore point. Returns the time from this attempt to the next.
    pub(super) async fn create_point(&mut self) -> Duration {
        // A request that arrives after offset sampling has begun must wait for the next restore point.
        self.waiting.append(&mut self.service.restore_point_requests.take());
        self.waiting.retain(|waiter| !waiter.is_closed());
        self.audits.finish(&mut self.coordinator);

        let began = clock::monotonic();
        let attempt = self.coordinator.create_restore_point(&self.service.cluster).await;
        self.service.coordinator_status.lock().has_published |= attempt.is_ok();
        let has_backlog = attempt.as_ref().is_ok_and(|point| point.has_backlog);
        let outcome = attempt.and_then(|point| {
            // If the previous garbage collection is still running, skip this one. A later run catches up.
            point
                .garbage_collection
                .into_iter()
                .for_each(|collection| drop(self.collections.try_send(collection)));
            point.problem.map_or(Ok(point.id.time), |problem| Err(BackupError::Unavailable(problem)))
        });

        self.update_status(began, outcome.as_ref().err());
        self.audits.start_if_due(self.service, &self.coordinator);
        if !has_backlog {
            self.waiting.drain(..).for_each(|waiter| drop(waiter.send(outcome.clone())));
        }

        let failing_for = self.log.record(outcome.as_ref().err());
        match outcome {
            _ if has_backlog => SECOND / 10,
            // Back off further, because each attempt reloads the backup catalog.
            Err(BackupError::Fenced(_) | BackupError::Damaged(_)) => failing_for.clamp(SECOND, 300 * SECOND),
            Err(_) => failing_for.max(SECOND).min(self.interval),
            Ok(_) => self.interval,
        }
    }

    fn update_status(&self, began: Millis, problem: Option<&BackupError>) {
        let mut status = self.service.coordinator_status.lock();
        status.restore_window = self.coordinator.restore_window();
        status.index_bytes = self.coordinator.index_bytes();
        status.damaged_objects = self.coordinator.damaged_objects();
        status.other_problems = self.coordinator.problems();
        status
            .other_problems
            .extend(self.audits.problem.clone().map(|message| (ProblemKind::AuditFailing, message)));

        status.problem = problem.cloned();
        if problem.is_none() {
            status.last_complete = Some(began);
        }
    }
}
