//! Sets the name of a cluster's backup to `<namespace>.<name>`. The broker's response lists earlier backups
//! with the same name, which the status warns about.

use super::REQUEST_TIMEOUT;
use crate::{
    context::{Context, stats::EarlierBackups},
    triggers::ClusterKey,
};
use ottla_backup::{BackupError, protocol::EarlierBackup};
use std::time::Duration;
use tokio::{
    task::JoinHandle,
    time::{Instant, timeout},
};

const RETRY_AFTER: Duration = Duration::from_secs(30);
/// The result can change: earlier backups can be deleted or named, and brokers that reject the request can be
/// upgraded.
const RECHECK_AFTER: Duration = Duration::from_secs(300);

/// The state of one cluster's naming request. It runs as a task, so that a slow object store does not stall
/// the other polls.
#[derive(Default)]
pub struct BackupNaming {
    location: String,
    is_named: bool,
    in_flight: Option<JoinHandle<Result<Vec<EarlierBackup>, BackupError>>>,
    /// When to send the next request. `None` if none is needed.
    next_request_at: Option<Instant>,
}

impl BackupNaming {
    /// Names the backup at `location`, which must have a restore point. After the first success, the request
    /// is repeated only while the status warns about earlier backups.
    pub async fn poll(&mut self, key: &ClusterKey, location: &str, has_warning: bool, context: &Context) {
        if self.location != location {
            *self = Self {
                location: location.to_owned(),
                next_request_at: Some(Instant::now()),
                ..Self::default()
            };
        }
        let is_needed = !self.is_named || has_warning;
        if is_needed && self.next_request_at.take_if(|at| *at <= Instant::now()).is_some() {
            let broker = context.kafka.any_broker(key);
            let name = format!("{}.{}", key.namespace, key.name);
            self.in_flight = Some(tokio::spawn(async move { broker.set_backup_name(name).await }));
        }

        let Some(task) = &mut self.in_flight else { return };
        let Ok(result) = timeout(REQUEST_TIMEOUT, task).await else { return };
        self.in_flight = None;

        let delay = match result.unwrap_or_else(|error| Err(BackupError::unavailable(error))) {
            Ok(backups) => {
                self.is_named = true;
                let delay = (!backups.is_empty()).then_some(RECHECK_AFTER);
                publish(EarlierBackups { location: location.to_owned(), backups }, key, context);
                delay
            }
            Err(error) => {
                tracing::debug!(cluster = key.name, %error, "failed to name the backup; will retry");
                Some(if matches!(error, BackupError::Refused(_)) { RECHECK_AFTER } else { RETRY_AFTER })
            }
        };
        self.next_request_at = delay.map(|delay| Instant::now() + delay);
    }
}

fn publish(backups: EarlierBackups, key: &ClusterKey, context: &Context) {
    let old = context.clusters.update_stats(key, |reading| reading.earlier_backups.replace(backups.clone()));
    if old != Some(backups) {
        context.metadata.trigger_reconcile(key);
    }
}
