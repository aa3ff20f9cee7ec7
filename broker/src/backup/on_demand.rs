//! On-demand restore points: for an admin command, for a new definition, before a broker stops, and before a
//! topic is deleted.

use std::time::Duration;

use ottla_backup::coordinator::BackupCluster as _;
use ottla_backup::protocol::{BackupCall as _, CreateRestorePointRequest, DefinitionUpdate};
use ottla_backup::{BackupError, state};
use ottla_log::TimestampMs;
use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot};
use tokio::time::{Instant, timeout};
use tracing::warn;

use super::cluster::UPLOAD_TIMEOUT;
use super::service::BackupService;

/// The maximum time that a shutdown or a topic deletion waits for a final restore point.
pub const LAST_POINT_TIMEOUT: Duration = Duration::from_secs(5);
/// After a timeout, topic deletions skip the wait for this long. Otherwise a hung store would delay each one.
const TIMEOUT_BACKOFF: Duration = Duration::from_secs(30);

pub(super) type RestorePointReply = oneshot::Sender<Result<TimestampMs, BackupError>>;

/// A new definition, and where to report whether a point has it.
pub(super) type PendingDefinition = (DefinitionUpdate, oneshot::Sender<Result<(), BackupError>>);

#[derive(Default)]
pub(super) struct RestorePointRequests {
    /// The pending requests on the backup coordinator. The next restore point completes them all.
    waiting: Mutex<Vec<RestorePointReply>>,
    definitions: Mutex<Vec<PendingDefinition>>,
    arrived: Notify,
    /// When a wait last reached the full [`LAST_POINT_TIMEOUT`].
    timed_out: Mutex<Option<Instant>>,
}

impl RestorePointRequests {
    pub(super) fn take(&self) -> Vec<RestorePointReply> {
        std::mem::take(&mut *self.waiting.lock())
    }

    /// Oldest first, without those whose sender has given up.
    pub(super) fn take_definitions(&self) -> Vec<PendingDefinition> {
        let mut definitions = std::mem::take(&mut *self.definitions.lock());
        definitions.retain(|(_, reply)| !reply.is_closed());
        definitions
    }

    pub(super) fn clear(&self) {
        self.waiting.lock().clear();
        self.definitions.lock().clear();
    }

    /// Waits until a request is pending.
    pub(super) async fn wait(&self) {
        while self.waiting.lock().is_empty() && self.definitions.lock().is_empty() {
            self.arrived.notified().await;
        }
    }
}

impl BackupService {
    /// Handles `BackupRequest::TakePoint`.
    ///
    /// # Errors
    /// This broker is not the backup coordinator, or the attempt produced no complete restore point.
    pub async fn create_restore_point(&self) -> Result<TimestampMs, BackupError> {
        self.with_next_point(|reply| self.restore_point_requests.waiting.lock().push(reply)).await
    }

    /// Handles `BackupRequest::UpdateDefinition`.
    ///
    /// # Errors
    /// A part is invalid, this broker is not the backup coordinator, or the store failed.
    pub async fn update_definition(&self, update: DefinitionUpdate) -> Result<(), BackupError> {
        // An invalid part must not fail the point.
        update.parts.values().try_for_each(ottla_backup::definition::PartContent::check)?;
        self.with_next_point(|reply| self.restore_point_requests.definitions.lock().push((update, reply)))
            .await
    }

    async fn with_next_point<T>(
        &self,
        enqueue: impl FnOnce(oneshot::Sender<Result<T, BackupError>>),
    ) -> Result<T, BackupError> {
        let coordinator_changed =
            || BackupError::unavailable("the backup's coordinator has changed: try again");
        if !self.is_enabled() {
            return Err(BackupError::Refused("the backup is off: set ottla.backup.enable=true".to_owned()));
        } else if !self.is_coordinator(&self.image()) {
            return Err(coordinator_changed());
        }

        let (reply, outcome) = oneshot::channel();
        enqueue(reply);
        self.restore_point_requests.arrived.notify_one();

        match timeout(UPLOAD_TIMEOUT, self.stopping.run_until_cancelled(outcome)).await {
            Ok(Some(Ok(outcome))) => outcome,
            Ok(_) => Err(coordinator_changed()),
            Err(_) => Err(BackupError::unavailable("the upload has not finished: try again")),
        }
    }

    /// Whether the deletion of this topic should wait for a final restore point.
    pub fn needs_final_restore_point(&self, topic: &str) -> bool {
        self.setup.backup.as_ref().is_some_and(|settings| !(settings.excludes)(topic))
            && self.restore_point_requests.timed_out.lock().is_none_or(|at| at.elapsed() >= TIMEOUT_BACKOFF)
    }

    /// Waits up to `limit` for a final restore point, if backup is enabled. A failure is only logged.
    pub async fn create_final_restore_point(&self, before: &'static str, limit: Duration) {
        if !self.is_enabled() {
            return;
        }

        let error = match timeout(limit, self.request_restore_point()).await {
            Ok(Ok(_)) => return,
            Ok(Err(error)) => error,
            Err(_) => {
                if limit >= LAST_POINT_TIMEOUT {
                    *self.restore_point_requests.timed_out.lock() = Some(Instant::now());
                }
                BackupError::Unavailable(format!("timed out after {} ms", limit.as_millis()))
            }
        };
        warn!(%error, before, "failed to take a last complete restore point; continuing without it");
    }

    async fn request_restore_point(&self) -> Result<TimestampMs, BackupError> {
        let coordinator = state::coordinator(&self.image())
            .ok_or_else(|| BackupError::unavailable("no broker is active"))?;
        if coordinator == self.partitions.context().node_id {
            return self.create_restore_point().await;
        }

        let response = match self.cluster.call(coordinator, CreateRestorePointRequest.into()).await {
            Ok(response) => response,
            // The coordinator may have closed an idle connection.
            Err(_) => self.cluster.call(coordinator, CreateRestorePointRequest.into()).await?,
        };
        CreateRestorePointRequest::result_of(&response)
    }
}
