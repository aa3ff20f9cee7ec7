//! Runs the import agent, with the garbage collection and the search for missing objects in the background.

use std::time::Duration;

use anyhow::bail;
use futures::FutureExt as _;
use ottla_backup::audit::AuditReport;
use ottla_backup::garbage::GarbageCollection;
use ottla_backup::import::{ImportAgent, ImportSettings, ImportStep, ImportedPoint, SourceCluster as _};
use ottla_backup::{BackupError, Repository};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::metrics::ImportMetrics;
use super::progress::ProgressDisplay;
use super::source::KafkaSource;
use crate::output::Output;
use crate::signals::Signals;

const RETRY_BACKOFF: Duration = Duration::from_secs(1);
const AUDIT_PAUSE: Duration = Duration::from_secs(60);
const RELEASE_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) struct AgentLoop<'a> {
    source: &'a KafkaSource,
    agent: ImportAgent,
    interval: Duration,
    display: ProgressDisplay,
    metrics: ImportMetrics,
    collection: BackgroundTask<()>,
    audit: BackgroundTask<AuditReport>,
    audit_due: Instant,
}

/// At most one run of a task, and the error of the last one.
struct BackgroundTask<T> {
    running: Option<JoinHandle<Result<T, BackupError>>>,
    error: Option<BackupError>,
}

/// Tells a copy that catches up despite errors from one that only follows the other partitions.
#[derive(Default)]
struct LowestLag(Option<u64>);

impl LowestLag {
    fn falls(&mut self, copied_bytes: u64, lag_offsets: u64) -> bool {
        let has_fallen = copied_bytes > 0 && self.0.is_none_or(|lowest| lag_offsets < lowest);
        if has_fallen {
            self.0 = Some(lag_offsets);
        }
        has_fallen
    }
}

impl<T> BackgroundTask<T> {
    const IDLE: Self = Self { running: None, error: None };

    async fn wait(&mut self) -> Option<T> {
        let result = self.running.as_mut()?.await;
        self.running = None;
        let result = result.unwrap_or_else(|error| Err(BackupError::unavailable(error)));
        self.error = result.as_ref().err().cloned();
        result.ok()
    }

    fn take_result(&mut self) -> Option<T> {
        self.wait().now_or_never().flatten()
    }
}

impl<'a> AgentLoop<'a> {
    pub(super) fn new(
        source: &'a KafkaSource,
        repository: Repository,
        settings: ImportSettings,
        out: Output,
    ) -> Self {
        Self {
            source,
            interval: Duration::from_millis(settings.backup.interval_ms.unsigned_abs()),
            display: ProgressDisplay::new(source.cluster_id(), out),
            agent: ImportAgent::new(repository, settings, source.nonce()),
            metrics: ImportMetrics::default(),
            collection: BackgroundTask::IDLE,
            audit: BackgroundTask::IDLE,
            audit_due: Instant::now(),
        }
    }

    pub(super) fn metrics(&self) -> &ImportMetrics {
        &self.metrics
    }

    pub(super) async fn run(mut self, once: bool) -> anyhow::Result<()> {
        let work = async { if once { self.run_once().await } else { self.run_continuously().await } };
        let result = Signals::catch()?.interruptible(work).await;

        // After a failure, the next agent only has to wait for the lease.
        drop(timeout(RELEASE_TIMEOUT, self.agent.release()).await);
        result
    }

    async fn run_continuously(&mut self) -> anyhow::Result<()> {
        let mut has_published = false;
        let mut backoff = RETRY_BACKOFF;
        loop {
            let began = Instant::now();
            let pause = match self.next_point().await? {
                Ok(imported) => {
                    has_published = true;
                    match imported.problem {
                        _ if imported.point.has_backlog => Duration::ZERO,
                        Some(BackupError::Unavailable(_)) => {
                            let pause = backoff.min(self.interval);
                            backoff = 2 * pause;
                            pause
                        }
                        _ => {
                            backoff = RETRY_BACKOFF;
                            self.interval
                        }
                    }
                }
                // Later on, the user may repair the cause without a restart.
                Err(error @ BackupError::Refused(_)) if !has_published => bail!(error),
                Err(_) => began.elapsed() + RETRY_BACKOFF,
            };
            sleep_until(began + pause).await;
        }
    }

    async fn run_once(&mut self) -> anyhow::Result<()> {
        let mut progressed_at = Instant::now();
        let mut lowest_lag = LowestLag::default();
        let mut has_complete_point = false;
        loop {
            let result = self.next_point().await?;
            if result.as_ref().is_ok_and(|point| lowest_lag.falls(point.copied_bytes, point.lag_offsets)) {
                progressed_at = Instant::now();
            }

            let problem = match result {
                Ok(imported) if imported.point.has_backlog && imported.problem.is_some() => {
                    if imported.copied_bytes > 0 {
                        progressed_at = Instant::now();
                        continue;
                    }
                    imported.problem
                }
                Ok(imported) if imported.problem.is_none() => {
                    // Only a second point can show that no transaction ended during the first.
                    let is_atomic = imported.notes.last_atomic_point == Some(imported.point.id);
                    if is_atomic || std::mem::replace(&mut has_complete_point, true) {
                        self.collection.wait().await;
                        self.check_store();
                        self.display.finish(&imported);
                        return Ok(());
                    }
                    progressed_at = Instant::now();
                    continue;
                }
                Ok(imported) => imported.problem,
                Err(error) => Some(error),
            };

            match problem {
                Some(BackupError::Unavailable(_)) if progressed_at.elapsed() < self.source.patience() => {}
                Some(problem) => bail!("the import has no complete restore point: {problem}"),
                None => {}
            }
            sleep(RETRY_BACKOFF).await;
        }
    }

    /// The outer error ends the agent.
    async fn next_point(&mut self) -> anyhow::Result<Result<ImportedPoint, BackupError>> {
        self.check_store();
        loop {
            match self.agent.create_point(self.source).await {
                Ok(ImportStep::Published(mut imported)) => {
                    self.metrics.record(&imported);
                    self.display.show(&imported);
                    self.start_background_tasks(imported.point.garbage_collection.take());
                    return Ok(Ok(*imported));
                }
                Ok(ImportStep::AwaitingLease) => {
                    self.display.note("Waiting to see whether the previous agent still runs");
                    sleep(RETRY_BACKOFF.min(self.interval)).await;
                }
                Ok(ImportStep::Fenced) => bail!(
                    "this agent is fenced, because another one writes the backup of cluster {}. Stop one of \
                     them, or give each its own prefix",
                    self.source.cluster_id()
                ),
                Err(error) => {
                    self.display.warn(format!("failed to create a restore point: {error}"));
                    return Ok(Err(error));
                }
            }
        }
    }

    /// Skips a collection while the previous one runs. A later one catches up.
    fn start_background_tasks(&mut self, collection: Option<GarbageCollection>) {
        if let Some(mut collection) = collection.filter(|_| self.collection.running.is_none()) {
            self.collection.running = Some(tokio::spawn(async move {
                while !collection.is_finished() {
                    collection.step().await?;
                }
                Ok(())
            }));
        }

        if self.audit.running.is_none() && Instant::now() >= self.audit_due {
            self.audit.running = self.agent.next_audit().map(|audit| tokio::spawn(audit.run()));
            self.audit_due = Instant::now() + AUDIT_PAUSE;
        }
    }

    /// Collects the results of the background tasks, and reports the store's problems.
    fn check_store(&mut self) {
        self.collection.take_result();
        if let Some(report) = self.audit.take_result() {
            self.audit.error = report.history_error().cloned();
            if !report.ends_pass() {
                self.audit_due = Instant::now();
            }
            self.agent.repair(report);
        }

        let mut problems: Vec<_> = self.agent.problems().into_values().collect();
        problems.extend(
            self.collection.error.iter().map(|error| format!("failed to delete expired objects: {error}")),
        );
        problems.extend(
            self.audit.error.iter().map(|error| format!("failed to search for missing objects: {error}")),
        );
        self.metrics.set_store_problems(problems.len());
        for problem in problems {
            self.display.warn(problem);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_single_run_progresses_only_while_its_lag_falls() {
        let mut lowest = LowestLag::default();
        let points = [(10, 900), (0, 0), (10, 800), (10, 850), (10, 800), (10, 700)];
        assert_eq!(
            points.map(|(bytes, lag)| lowest.falls(bytes, lag)),
            [true, false, true, false, false, true]
        );
    }
}
