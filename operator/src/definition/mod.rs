//! Hands each cluster's definition to its brokers, which store it with the backup. The operator never
//! contacts the object store.

mod changes;
mod read;
mod snapshot;

use crate::{
    context::{
        Context,
        definition::{DefinitionReport, DefinitionSource},
    },
    triggers::ClusterKey,
};
use futures::future::join;
use kube::ResourceExt;
use ottla_backup::{BackupError, protocol::DefinitionUpdate};
use snapshot::{Digests, Snapshot};
use std::{
    collections::HashMap,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};
use tokio::time::{Instant, sleep};
use tokio_util::{sync::CancellationToken, task::AbortOnDropHandle};

/// Changes within this time go into one definition.
const TICK: Duration = Duration::from_secs(1);
const RETRY_AFTER: Duration = Duration::from_secs(10);
/// After reading the resources, wait this many times as long, to limit the load on the API server.
const PAUSE_FACTOR: u32 = 4;

/// Why a definition was not stored.
#[derive(Debug, thiserror::Error)]
enum DefinitionError {
    #[error("failed to read the cluster's resources: {}", crate::api_error::describe(.0))]
    Read(#[from] kube::Error),
    #[error("failed to encode it: {0}")]
    Encode(#[from] std::io::Error),
    #[error("Secret {0} does not exist: create it, or remove the reference to it")]
    MissingSecret(String),
    #[error("the brokers have not stored it: {0}")]
    Brokers(#[from] BackupError),
    #[error("{0} is being deleted")]
    Terminating(String),
}

/// Runs a task for each cluster with a backup while this instance holds the Lease, until `stop`.
pub async fn run(context: Arc<Context>, stop: CancellationToken) {
    let supervise = async {
        let mut tasks = HashMap::new();
        loop {
            let wanted = backed_up_clusters(&context);
            tasks.retain(|cluster, _| wanted.contains(cluster));
            for cluster in wanted {
                let key = cluster.0.clone();
                let start = || AbortOnDropHandle::new(tokio::spawn(maintain(key, Arc::clone(&context))));
                tasks.entry(cluster).or_insert_with(start);
            }
            sleep(TICK).await;
        }
    };
    stop.run_until_cancelled(supervise).await;
}

/// Each with its UID, so that a cluster that is created again gets a new task.
fn backed_up_clusters(context: &Context) -> Vec<(ClusterKey, String)> {
    if context.writer.is_leading().is_err() {
        return Vec::new();
    }

    let all = context.cluster_cache.all();
    let keys = all.iter().map(|cluster| (ClusterKey::of(&**cluster), cluster.uid().unwrap_or_default()));
    keys.filter(|(key, _)| source_of(key, context).is_some()).collect()
}

fn source_of(key: &ClusterKey, context: &Context) -> Option<Arc<DefinitionSource>> {
    context.clusters.read(key, |state| state.definition_source.clone())?
}

async fn maintain(key: ClusterKey, context: Arc<Context>) {
    let has_changed = AtomicBool::new(true);
    let mut task = DefinitionTask { key: &key, context: &context, snapshot: None, stored: None };
    join(changes::watch(&key, &context, &has_changed), task.run(&has_changed)).await;
}

struct DefinitionTask<'a> {
    key: &'a ClusterKey,
    context: &'a Context,
    snapshot: Option<Snapshot>,
    /// What the backup had at the last contact with its coordinator.
    stored: Option<Digests>,
}

impl DefinitionTask<'_> {
    async fn run(&mut self, has_changed: &AtomicBool) {
        let mut next_check = Instant::now();
        loop {
            sleep(TICK).await;
            let Some(source) = source_of(self.key, self.context) else { continue };

            let is_new_source = self.snapshot.as_ref().is_some_and(|snapshot| snapshot.source != source);
            if has_changed.swap(false, Ordering::Relaxed) || is_new_source {
                (self.snapshot, next_check) = (None, Instant::now());
            }
            if Instant::now() < next_check || self.is_stored() {
                continue;
            }

            let started_at = Instant::now();
            let read = self.refresh(source).await;
            let pause = started_at.elapsed() * PAUSE_FACTOR;
            let result = if read.is_ok() { self.store().await } else { read };
            self.report(result.err());

            next_check = Instant::now() + RETRY_AFTER;
            sleep(pause).await;
        }
    }

    /// The brokers' regular reports show when they have moved to a store that lacks the definition.
    fn is_stored(&self) -> bool {
        let polled = self.context.clusters.stats(self.key, |stats| stats.backup.as_ref()?.definition.clone());
        let mut known = self.stored.iter().chain(polled.iter().flatten());
        self.stored.is_some()
            && self.snapshot.as_ref().is_some_and(|snapshot| known.all(|it| snapshot.is_in(it)))
    }

    async fn refresh(&mut self, source: Arc<DefinitionSource>) -> Result<(), DefinitionError> {
        if self.snapshot.is_none() {
            self.snapshot = Some(Snapshot::read(self.key, source, self.context).await?);
            self.report(None);
        }
        Ok(())
    }

    async fn store(&mut self) -> Result<(), DefinitionError> {
        let Some(snapshot) = &self.snapshot else { return Ok(()) };
        let unavailable = || BackupError::unavailable("no broker coordinates the backup");
        let coordinator = self.context.backup_coordinator(self.key).ok_or_else(unavailable)?;
        let status = coordinator
            .backup_status()
            .await
            .filter(|status| status.is_coordinator)
            .ok_or_else(unavailable)?;
        let Some(mut stored) = status.definition else {
            // A coordinator that has a point has also read its definition, unless it is of release 0.3.0.
            if status.newest_point.is_some() {
                self.publish(DefinitionReport { state: "Unsupported", has_secrets: false, warning: None });
            }
            self.stored = None;
            return Ok(());
        };
        self.stored = Some(stored.clone());

        let parts = snapshot.parts_missing_from(&stored, self.key, self.context).await?;
        if !parts.is_empty() {
            // Only now, because a deletion that has begun during the reads has made them incomplete.
            read::check_not_terminating(self.key, self.context).await?;
            stored
                .extend(parts.iter().map(|(part, content)| (part.name().to_owned(), content.digest.clone())));
            coordinator.update_definition(DefinitionUpdate { parts }).await?;
            self.stored = Some(stored);
        }
        Ok(())
    }

    fn report(&self, error: Option<DefinitionError>) {
        let missing = self.snapshot.as_ref().and_then(Snapshot::missing_secret);
        let is_current = missing.is_none()
            && self
                .snapshot
                .as_ref()
                .zip(self.stored.as_ref())
                .is_some_and(|(snapshot, it)| snapshot.is_in(it));
        let problem = match error {
            // The conditions report an unavailable cluster or store.
            Some(DefinitionError::Brokers(BackupError::Unavailable(cause))) => {
                tracing::debug!(cluster = self.key.name, cause, "failed to store the definition; will retry");
                missing
            }
            error => error.or(missing),
        };
        if self.stored.is_none() && problem.is_none() {
            return;
        }

        self.publish(DefinitionReport {
            state: if is_current { "Current" } else { "Outdated" },
            has_secrets: self.stored.as_ref().is_some_and(snapshot::has_secrets),
            warning: problem
                .map(|problem| format!("spec.backup: the backup lacks the current definition: {problem}")),
        });
    }

    fn publish(&self, report: DefinitionReport) {
        let previous =
            self.context.clusters.update(self.key, |state| state.definition_report.replace(report.clone()));
        if previous != Some(report) {
            self.context.metadata.trigger_reconcile(self.key);
        }
    }
}
