//! Names a cluster's backup, and learns of the earlier backups of that name.

use super::REQUEST_TIMEOUT;
use crate::{
    context::{Context, readings::EarlierBackups},
    triggers::ClusterKey,
};
use ottla_backup::{BackupError, protocol::EarlierBackup};
use std::time::Duration;
use tokio::{
    task::JoinHandle,
    time::{Instant, timeout},
};

const RETRY_AFTER: Duration = Duration::from_secs(30);
/// Earlier backups can be deleted or get a name, and brokers that refuse the request can be upgraded.
const RECHECK_AFTER: Duration = Duration::from_secs(300);

/// The requests for one cluster. They run as tasks, so that a slow store does not stall the other polls.
#[derive(Default)]
pub struct BackupNaming {
    location: String,
    is_named: bool,
    running: Option<JoinHandle<Result<Vec<EarlierBackup>, BackupError>>>,
    /// `None` if no further request is needed.
    due: Option<Instant>,
}

impl BackupNaming {
    /// `location` is that of a backup with a restore point. Once it is named, the request is repeated only
    /// while the status has the warning about earlier backups.
    pub async fn poll(&mut self, key: &ClusterKey, location: &str, has_warning: bool, context: &Context) {
        if self.location != location {
            *self = Self { location: location.to_owned(), due: Some(Instant::now()), ..Self::default() };
        }
        let is_needed = !self.is_named || has_warning;
        if is_needed && self.due.take_if(|at| *at <= Instant::now()).is_some() {
            let broker = context.kafka.any_broker(key);
            let name = format!("{}.{}", key.namespace, key.name);
            self.running = Some(tokio::spawn(async move { broker.name_backup(name).await }));
        }

        let Some(task) = &mut self.running else { return };
        let Ok(ended) = timeout(REQUEST_TIMEOUT, task).await else { return };
        self.running = None;

        let pause = match ended.unwrap_or_else(|error| Err(BackupError::unavailable(error))) {
            Ok(backups) => {
                self.is_named = true;
                let pause = (!backups.is_empty()).then_some(RECHECK_AFTER);
                publish(EarlierBackups { location: location.to_owned(), backups }, key, context);
                pause
            }
            Err(error) => {
                tracing::debug!(cluster = key.name, %error, "failed to name the backup; will retry");
                Some(if matches!(error, BackupError::Refused(_)) { RECHECK_AFTER } else { RETRY_AFTER })
            }
        };
        self.due = pause.map(|pause| Instant::now() + pause);
    }
}

fn publish(found: EarlierBackups, key: &ClusterKey, context: &Context) {
    let old = context.clusters.update_reading(key, |reading| reading.earlier_backups.replace(found.clone()));
    if old != Some(found) {
        context.metadata.trigger_reconcile(key);
    }
}
