//! Creates the topics of a restore: all of them in a new cluster, or one in a running cluster.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use ottla_backup::coordinator::BackupCluster as _;
use ottla_backup::import::AclEnforcement;
use ottla_backup::protocol::{MetadataChange, RestoreDetails, TopicRestore, TopicRestored};
use ottla_backup::restore::{
    CONSUMER_NOTICE, ClusterRestore, RestoreOptions, RestorePlan, TopicPlan, decode_record,
};
use ottla_backup::state::{self, CLUSTER, PlanId, StateEntry};
use ottla_backup::{BackupError, SelectedRestorePoint, time};
use ottla_common::random_uuid;
use ottla_log::TimestampMs;
use ottla_quorum::{MetadataImage, MetadataRecord};
use tokio::time::timeout;
use tracing::{info, warn};

use super::changes::check_empty;
use super::run::FailureLog;
use super::service::BackupService;
use crate::config::Config;
use crate::partition::{has_tiering_state, is_internal};

/// How often a restore logs why it is waiting for other brokers.
const REPORT_INTERVAL: Duration = Duration::from_secs(10);
/// Keeps each job of the controller short.
const TOPICS_PER_REQUEST: usize = 100;
/// Limits the stored list of revoked access, because a config value has at most 32 KiB. The full list is
/// logged.
const MAX_REVOKED_LIST_BYTES: usize = 16 << 10;

impl BackupService {
    /// Returns once the configured backup is restored, if there is one. No client may be served before.
    /// `config` has the current security properties.
    ///
    /// # Errors
    /// The restore cannot succeed with this configuration or this backup.
    pub async fn restore_cluster(self: &Arc<Self>, config: &Config) -> Result<(), BackupError> {
        if let Some(point) = state::restored_point(&self.image()).filter(|_| self.setup.restore.is_some()) {
            info!(
                point = time::format(point),
                "this cluster is already restored; another restore needs empty disks"
            );
        }

        let enforcement = self.acl_enforcement(config);
        let mut failure_log = FailureLog::new("failed to restore the backup");
        loop {
            let image = self.image();
            let has_begun = state::get::<PlanId>(&image, CLUSTER, state::PLAN).is_some();
            if state::restored_point(&image).is_some() || (self.setup.restore.is_none() && !has_begun) {
                return Ok(());
            }

            let service = Arc::clone(self);
            let step = async move { service.continue_restore(enforcement).await };
            match self.run_blocking(step.boxed()).await? {
                Err(error @ BackupError::Unavailable(_)) => {
                    failure_log.record_and_back_off(Some(&error)).await;
                }
                result => result?,
            }
        }
    }

    /// Runs the next step. Progress is stored in the metadata log, so any broker can continue after a crash.
    async fn continue_restore(&self, enforcement: AclEnforcement) -> Result<(), BackupError> {
        let image = self.image();
        match (state::get::<PlanId>(&image, CLUSTER, state::PLAN), &self.setup.restore) {
            (None, Some((request, brokers))) => {
                check_empty(&image)?;
                self.begin_restore(request, *brokers, enforcement).await
            }
            (None, None) => Ok(()),
            (Some(id), _) => {
                let image = self
                    .wait_for_image(&|image| {
                        self.is_coordinator(image) || state::restored_point(image).is_some()
                    })
                    .await;
                if state::restored_point(&image).is_none() {
                    self.end_restore(&id, self.load_plan(&id).await?).await?;
                    self.wait_for_image(&|image| state::restored_point(image).is_some()).await;
                }
                Ok(())
            }
        }
    }

    /// Every broker validates the settings, so that each reports errors. Only the backup coordinator creates
    /// the plan.
    async fn begin_restore(
        &self,
        request: &ClusterRestore,
        brokers: usize,
        enforcement: AclEnforcement,
    ) -> Result<(), BackupError> {
        let (repository, SelectedRestorePoint { catalog, mut warnings }) =
            request.choose(self.location(None)?, &self.image().cluster_id).await?;
        warnings.extend(repository.check_imported_point(catalog.id(), enforcement).await?);
        warnings.iter().for_each(|warning| warn!("{warning}"));

        let source = repository.cluster_id().to_owned();
        let point = time::format(catalog.id().time);
        info!(
            source,
            point, "restoring this backup once {brokers} brokers are running (ottla.restore.brokers)"
        );

        let has_begun = |image: &_| state::get::<PlanId>(image, CLUSTER, state::PLAN).is_some();
        let requested = self.publish_restore_config(request, &source).await?;
        let is_due =
            |image: &_| self.is_coordinator(image) && wait_reason(image, &requested, brokers).is_none();
        let image = loop {
            if let Ok(image) =
                timeout(REPORT_INTERVAL, self.wait_for_image(&|image| has_begun(image) || is_due(image)))
                    .await
            {
                break image;
            } else if let Some(reason) = wait_reason(&self.image(), &requested, brokers) {
                warn!(reason, "the restore has not started");
            }
        };

        if !has_begun(&image) {
            let mut plan =
                repository.plan_cluster(&catalog, self.restore_options(self.setup.allows_damaged)).await?;
            let id = PlanId { source, nonce: self.cluster.nonce() };
            plan.revoked = repository.revoked_after(&catalog).await?;
            if self.setup.is_drill {
                plan.records.retain(|record| !limits_clients(record));
            }

            self.store_plan(&id, &plan).await?;
            self.record_losses(&plan.losses_with_topic_ids()).await?;
            self.cluster.commit_change(MetadataChange::BeginRestore(id, plan.first_producer_id)).await?;
            self.wait_for_image(&has_begun).await;
        }
        Ok(())
    }

    /// Publishes this broker's configured source cluster and restore time in the metadata log, and returns
    /// them.
    async fn publish_restore_config(
        &self,
        request: &ClusterRestore,
        source: &str,
    ) -> Result<String, BackupError> {
        let time = request.point.time.map_or("the newest point".to_owned(), time::format);
        let id = self.partitions.context().node_id;
        let requested = format!("{source} at {time}");
        let epoch = self.image().broker(id).map_or(-1, |broker| broker.epoch);
        let entry =
            StateEntry::set(CLUSTER, &format!("{}{id}", state::REQUESTED), &format!("{epoch} {requested}"));
        self.cluster.commit_change(MetadataChange::State(vec![entry])).await.map(|()| requested)
    }

    async fn end_restore(&self, id: &PlanId, mut plan: RestorePlan) -> Result<(), BackupError> {
        self.create_topics(id, &mut plan).await?;
        warn!("{CONSUMER_NOTICE}");

        let mut revoked = String::new();
        for access in &plan.revoked {
            warn!(
                access,
                "the restore brings back access that was revoked or changed after the restore point"
            );
            revoked.extend([access, "\n"]);
        }
        if revoked.len() > MAX_REVOKED_LIST_BYTES {
            revoked.replace_range(
                revoked.floor_char_boundary(MAX_REVOKED_LIST_BYTES)..,
                "... (see the brokers' logs)",
            );
        }
        let entries = vec![
            StateEntry::set(CLUSTER, state::REVOKED, &revoked),
            StateEntry::set(CLUSTER, state::POINT, &plan.point.time),
        ];
        self.cluster.commit_change(MetadataChange::EndRestore(id.clone(), plan.records, entries)).await
    }

    async fn create_topics(&self, id: &PlanId, plan: &mut RestorePlan) -> Result<(), BackupError> {
        for topic in plan.topics.iter_mut().filter(|_| !self.setup.has_tiering) {
            topic.configs.remove("remote.storage.enable");
        }

        for topics in plan.topics.chunks(TOPICS_PER_REQUEST) {
            self.cluster.commit_change(MetadataChange::CreateTopics(id.clone(), topics.to_vec())).await?;
        }

        let point = time::format(plan.point.time);
        let topics = plan.topics.len();
        info!(
            source = id.source,
            point,
            topics,
            bytes = plan.bytes(),
            "restored topics; their download continues"
        );
        Ok(())
    }

    fn acl_enforcement(&self, config: &Config) -> AclEnforcement {
        match &config.authorizer {
            _ if self.setup.allows_without_acls => AclEnforcement::Waived,
            Some(authorizer) if !authorizer.is_permissive && !authorizer.allows_without_acls => {
                AclEnforcement::Strict
            }
            _ => AclEnforcement::Missing,
        }
    }

    fn restore_options(&self, allows_damaged: bool) -> RestoreOptions {
        RestoreOptions {
            now: self.cluster.now(),
            retention_hold_ms: self.setup.retention_hold_ms,
            allows_damaged,
        }
    }

    /// Handles the requests to restore a topic. For a tenant, `granted_at` is the earliest allowed point.
    ///
    /// # Errors
    /// The name is taken, the backup lacks the topic or is damaged, or the store failed.
    pub async fn restore_topic(
        self: &Arc<Self>,
        request: TopicRestore,
        allows_damaged: bool,
        granted_at: Option<TimestampMs>,
        config: &Config,
    ) -> Result<TopicRestored, BackupError> {
        let name = &request.new_name;
        if self.image().topics.by_name(name).is_some() || is_internal(name) || has_tiering_state(name) {
            return Err(BackupError::Refused(format!(
                "the topic {name} already exists or is internal: restore under another name"
            )));
        }
        let service = Arc::clone(self);
        let enforcement = self.acl_enforcement(config);
        let restore = async move {
            service.create_restored_topic(&request, allows_damaged, granted_at, enforcement).await
        };
        self.run_blocking(restore.boxed()).await?
    }

    async fn create_restored_topic(
        &self,
        request: &TopicRestore,
        allows_damaged: bool,
        granted_at: Option<TimestampMs>,
        enforcement: AclEnforcement,
    ) -> Result<TopicRestored, BackupError> {
        let source = request.source.clone().unwrap_or_else(|| self.image().cluster_id.to_string());
        let repository = self.location(Some(&source))?.find(Some(&source)).await?;
        let topic_id = random_uuid().map_err(BackupError::unavailable)?;
        let TopicPlan { mut plan, offsets, share_offsets, mut warnings } = repository
            .plan_topic(request, topic_id, self.restore_options(allows_damaged), granted_at)
            .await?;
        warnings.extend(repository.check_imported_topic(plan.point, enforcement).await?);
        let id = PlanId { source, nonce: self.cluster.nonce() };
        warnings.extend(self.abort_open_transactions(&request.new_name).await?);

        if allows_damaged {
            // The key contains the plan ID, so it has no effect if this restore fails.
            let opt_in = StateEntry::set(CLUSTER, &id.allow_damaged_key(), &"");
            self.cluster.commit_change(MetadataChange::State(vec![opt_in])).await?;
        }
        self.store_plan(&id, &plan).await?;
        let created = self.create_topics(&id, &mut plan).await;
        // After any other failure the topic may exist.
        if let Err(BackupError::Refused(_)) = created {
            self.delete_plan(&id).await?;
        }
        created?;
        let hold_until = plan.topics.first().map(|topic| topic.hold_until).unwrap_or_default();

        let mut groups = self.commit_offsets(&request.new_name, offsets).await;
        groups.extend(self.reset_share_offsets(share_offsets, &mut warnings).await);
        warnings.iter().for_each(|warning| warn!(topic = request.new_name, "{warning}"));
        Ok(TopicRestored {
            point: plan.point.time,
            bytes: plan.bytes(),
            hold_until,
            groups,
            details: RestoreDetails { warnings, lost: plan.lost },
        })
    }
}

/// The source cluster's quotas and configs could throttle or reject the client of a restore drill.
fn limits_clients(record: &[u8]) -> bool {
    matches!(decode_record(record), Ok(MetadataRecord::ClientQuota(_) | MetadataRecord::Config(_)))
}

/// Returns why the restore cannot start yet. All brokers must agree, so that one broker's stale config cannot
/// choose the restore point.
fn wait_reason(image: &MetadataImage, requested: &str, brokers: usize) -> Option<String> {
    let active = state::active_brokers(image);
    let differs = |id: &i32| {
        let announced: String =
            state::get(image, CLUSTER, &format!("{}{id}", state::REQUESTED)).unwrap_or_default();
        let other = announced.strip_prefix(&format!("{} ", image.broker(*id)?.epoch)).unwrap_or("nothing");
        (other != requested).then(|| {
            format!(
                "broker {id} restores {other}, and this one {requested}: give all the same ottla.restore.*"
            )
        })
    };
    let too_few =
        || format!("only {} of {brokers} brokers are running (ottla.restore.brokers)", active.len());

    active.iter().find_map(differs).or_else(|| (active.len() < brokers).then(too_few))
}

#[cfg(test)]
mod tests {
    use ottla_wire::records::metadata::RegisterBrokerRecord;

    use super::*;

    fn reason(announced: &[&str]) -> String {
        let mut image = MetadataImage::default();
        for (broker_id, value) in (1..).zip(announced) {
            let broker =
                RegisterBrokerRecord { broker_id, broker_epoch: 7, fenced: false, ..Default::default() };
            image.apply(&MetadataRecord::RegisterBroker(broker)).unwrap();
            image
                .apply(&StateEntry::set(CLUSTER, &format!("requested.{broker_id}"), value).record())
                .unwrap();
        }

        wait_reason(&image, "noon", 2).unwrap_or_default()
    }

    #[test]
    fn a_restore_starts_only_when_all_running_brokers_request_the_same_restore_point() {
        assert_eq!(reason(&["7 noon", "7 noon"]), "");
        assert!(reason(&["7 noon"]).starts_with("only 1 of 2"));
        assert!(reason(&["7 noon", "7 dawn"]).starts_with("broker 2 restores dawn"));
        assert!(reason(&["6 noon", "7 noon", "7 noon"]).starts_with("broker 1 restores nothing"));
    }
}
