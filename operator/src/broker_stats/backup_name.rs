//! Sets the name of a cluster's backup to `<namespace>.<name>`, by which a restore and a new cluster find it.

use super::REQUEST_TIMEOUT;
use crate::{context::Context, triggers::ClusterKey};
use ottla_backup::BackupError;
use std::time::Duration;
use tokio::{
    task::JoinHandle,
    time::{Instant, timeout},
};

const RETRY_AFTER: Duration = Duration::from_secs(30);

/// The state of one cluster's naming request. It runs as a task, so that a slow object store does not stall
/// the other polls.
#[derive(Default)]
pub struct BackupNaming {
    location: String,
    in_flight: Option<JoinHandle<Result<(), BackupError>>>,
    /// When to send the next request. `None` if none is needed.
    next_request_at: Option<Instant>,
}

impl BackupNaming {
    /// Names the backup at `location`, which must have a restore point.
    pub async fn poll(&mut self, key: &ClusterKey, location: &str, context: &Context) {
        if self.location != location {
            *self = Self {
                location: location.to_owned(),
                in_flight: None,
                next_request_at: Some(Instant::now()),
            };
        }
        if self.next_request_at.take_if(|at| *at <= Instant::now()).is_some() {
            let broker = context.kafka.any_broker(key);
            let name = key.backup_name();
            self.in_flight = Some(tokio::spawn(async move { broker.set_backup_name(name).await }));
        }

        let Some(task) = &mut self.in_flight else { return };
        let Ok(result) = timeout(REQUEST_TIMEOUT, task).await else { return };
        self.in_flight = None;

        if let Err(error) = result.unwrap_or_else(|error| Err(BackupError::unavailable(error))) {
            tracing::debug!(cluster = key.name, %error, "failed to name the backup; will retry");
            self.next_request_at = Some(Instant::now() + RETRY_AFTER);
        }
    }
}
