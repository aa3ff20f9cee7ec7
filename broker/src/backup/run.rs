//! The backup coordinator's loops, which create restore points, collect garbage and finish restores.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use ottla_backup::coordinator::{BackupCluster as _, call_each, for_all};
use ottla_backup::garbage::GarbageCollection;
use ottla_backup::protocol::{DownloadedReplicasRequest, MetadataChange};
use ottla_backup::state::{self, CLUSTER, PlanId, StateEntry};
use ottla_backup::{BackupError, PartitionKey};
use ottla_common::clock::Now;
use ottla_quorum::MetadataImage;
use ottla_quorum::image::TopicImage;
use ottla_security::SecurityState;
use tokio::sync::mpsc::{Sender, channel};
use tokio::time::{Instant, sleep, sleep_until};
use tracing::{debug, info, warn};

use super::changes::placement_checksum;
use super::cluster::StopPhase;
use super::cluster_stop::POLL_INTERVAL;
use super::points::RestorePointCreator;
use super::retention_holds::{RetentionHoldTimer, has_retention_holds};
use super::service::BackupService;
use super::status::CoordinatorStatus;

pub(super) const SECOND: Duration = Duration::from_secs(1);
/// Well below the default of `connections.max.idle.ms`.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(30);
/// Retriable failures are logged as warnings only after this time, because every leader change causes one.
const WARN_AFTER: Duration = Duration::from_secs(10);

impl BackupService {
    /// Runs the backup coordinator whenever this broker has that role. The broker must be accepting
    /// connections.
    pub fn start_coordinator(self: &Arc<Self>, access: Arc<SecurityState>) {
        let service = Arc::clone(self);
        self.spawn(Box::pin(async move {
            while service.cluster.stop_phase() != StopPhase::Ended {
                service.wait_for_image(&|image| service.is_coordinator(image)).await;

                let is_replaced = |image: &MetadataImage| !service.is_coordinator(image);
                let (collection_sender, collections) = channel(1);
                let loops = [
                    service.run_coordinator_loop(collection_sender, &access).boxed(),
                    service.collect_garbage(collections).boxed(),
                    service.mark_source_outdated().boxed(),
                ];
                tokio::select! {
                    _ = service.wait_for_image(&is_replaced) => {}
                    _ = futures::future::join_all(loops) => {}
                }

                *service.coordinator_status.lock() = CoordinatorStatus::default();
                service.restore_point_requests.clear();
            }
        }));
    }

    /// Ends with the cluster's last point.
    async fn run_coordinator_loop(&self, collections: Sender<GarbageCollection>, access: &SecurityState) {
        let mut creator = RestorePointCreator::start(self, collections, access);
        let mut restore_failures = FailureLog::new("failed to finish a restore");
        let mut retention_holds = RetentionHoldTimer::default();
        while self.cluster.stop_phase() != StopPhase::Ended {
            let image = self.wait_for_image(&|image| self.has_work(image)).await;
            let began = Instant::now();
            let pause = match &mut creator {
                Some(creator) => creator.create_point().await,
                None => SECOND,
            };

            // Use the image from before the restore point, so that the restore point already references the
            // backup objects of the image's restored topics.
            restore_failures.record(self.finish_restores(&image, &mut retention_holds).await.as_ref().err());
            if self.pause_unless_all_brokers_stop(began + pause).await
                && let Some(creator) = &mut creator
            {
                self.end_backup(creator).await;
            }
        }
    }

    /// Waits until the next point is due or requested. Returns true as soon as all brokers are stopping.
    async fn pause_unless_all_brokers_stop(&self, due: Instant) -> bool {
        // The question is never canceled, because that would close connections that cannot be replaced.
        while !self.are_all_brokers_stopping().await {
            let next_question = async {
                self.cluster.wait_for_phase(StopPhase::Stopping).await;
                sleep(POLL_INTERVAL).await;
            };
            tokio::select! {
                () = sleep_until(due) => return false,
                () = self.restore_point_requests.wait() => return false,
                () = next_question => {}
                () = sleep(KEEP_ALIVE_INTERVAL) => self.keep_connections_open().await,
            }
        }
        true
    }

    fn has_work(&self, image: &MetadataImage) -> bool {
        // Retention holds (suspended retention of restored topics) must expire even if the store config was
        // removed.
        self.is_enabled() || state::values(image, CLUSTER).is_some() || has_retention_holds(image)
    }

    /// Once this cluster has published a restore point, even a partial one, marks the backup that it was
    /// restored from as outdated.
    async fn mark_source_outdated(&self) {
        let image = self.image();
        let Some(plan) = state::get::<PlanId>(&image, CLUSTER, state::PLAN) else { return };
        let (Ok(source), Ok(own_backup)) =
            (self.repository(&plan.source), self.repository(&image.cluster_id))
        else {
            return;
        };
        if !self.is_enabled() || self.setup.restore_location.is_none() {
            return;
        }

        while !self.coordinator_status.lock().has_published {
            sleep(SECOND / 10).await;
        }
        let mut log = FailureLog::new("failed to mark the backup in ottla.restore.store.* as outdated");
        while let Err(error) = source.record_descendant(&own_backup).await {
            log.record_and_back_off(Some(&error)).await;
        }
    }

    async fn finish_restores(
        &self,
        image: &MetadataImage,
        retention_holds: &mut RetentionHoldTimer,
    ) -> Result<(), BackupError> {
        let downloading = state::topics_with::<PlanId>(image, state::PLAN);
        if !downloading.is_empty() {
            let topics =
                downloading.iter().filter_map(|(name, _)| Some(&**image.topics.by_name(name)?)).collect();
            self.end_downloads(image, topics).await?;
        }
        self.expire_holds(retention_holds, Now::read()).await?;

        let unfinished =
            state::get(image, CLUSTER, state::PLAN).filter(|_| state::restored_point(image).is_none());
        let plans_in_use: BTreeSet<PlanId> =
            downloading.into_iter().map(|(_, plan)| plan).chain(unfinished).collect();
        for plan in &state::stored_plans(image) - &plans_in_use {
            // The plan protects its objects from garbage collection until a published restore point
            // references them.
            if *plan.source == *image.cluster_id && self.coordinator_status.lock().problem.is_some() {
                continue;
            }
            self.delete_plan(&plan).await?;
            let entry = StateEntry::remove(CLUSTER, &format!("{}{plan}", state::STORED_PLAN));
            let opt_in = StateEntry::remove(CLUSTER, &plan.allow_damaged_key());
            self.cluster.commit_change(MetadataChange::State(vec![entry, opt_in])).await?;
            info!(source = plan.source, "restore finished: no replica needs the backup any more");
        }
        Ok(())
    }

    async fn end_downloads(
        &self,
        image: &MetadataImage,
        topics: Vec<&TopicImage>,
    ) -> Result<(), BackupError> {
        let requests = for_all(
            &state::active_brokers(image),
            &DownloadedReplicasRequest { metadata_offset: image.offset() },
        );
        let mut complete = BTreeSet::new();
        for (broker, result) in call_each(&self.cluster, requests).await {
            complete.extend(result.unwrap_or_default().into_iter().map(|key| (broker, key)));
        }

        let is_complete = |topic: &&TopicImage| {
            let is_downloaded = |broker: &i32, index: &i32| {
                complete.contains(&(*broker, PartitionKey::new(topic.id, *index)))
            };
            topic
                .partitions
                .iter()
                .all(|(index, state)| state.replicas.iter().all(|broker| is_downloaded(broker, index)))
        };

        let downloaded_topics: Vec<_> = topics
            .into_iter()
            .filter(is_complete)
            .map(|topic| (topic.name.to_string(), placement_checksum(image, topic)))
            .collect();
        if downloaded_topics.is_empty() {
            Ok(())
        } else {
            self.cluster.commit_change(MetadataChange::EndDownloads(downloaded_topics)).await
        }
    }
}

/// Logs a repeated failure once per minute.
pub(super) struct FailureLog {
    message: &'static str,
    failing_since: Option<Instant>,
    last_logged_at: Option<Instant>,
}

impl FailureLog {
    pub(super) fn new(message: &'static str) -> Self {
        Self { message, failing_since: None, last_logged_at: None }
    }

    /// Returns how long the task has been failing.
    pub(super) fn record(&mut self, error: Option<&BackupError>) -> Duration {
        let Some(error) = error else {
            self.failing_since = None;
            return Duration::ZERO;
        };

        let failing_for = self.failing_since.get_or_insert_with(Instant::now).elapsed();
        let is_transient = matches!(error, BackupError::Unavailable(_)) && failing_for < WARN_AFTER;
        if is_transient || self.last_logged_at.is_some_and(|at| at.elapsed() < 60 * SECOND) {
            debug!(%error, "{}; retrying", self.message);
        } else {
            self.last_logged_at = Some(Instant::now());
            warn!(%error, "{}; retrying", self.message);
        }

        failing_for
    }

    /// Records the outcome and backs off. The delay grows with the duration of the failure.
    pub(super) async fn record_and_back_off(&mut self, error: Option<&BackupError>) {
        sleep(self.record(error).clamp(SECOND / 5, 30 * SECOND)).await;
    }
}
