//! Restores a backup into a new cluster, before its brokers serve.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use ottla_backup::coordinator::BackupCluster as _;
use ottla_backup::import::AclEnforcement;
use ottla_backup::protections::AclMode;
use ottla_backup::protocol::MetadataChange;
use ottla_backup::restore::{
    ClusterRestore, Recovery, RecoveryOptions, RestoreOptions, RestorePlan, decode_record,
};
use ottla_backup::state::{self, CLUSTER, PlanId, StateEntry};
use ottla_backup::{BackupError, Catalog, Repository, SelectedRestorePoint, time};
use ottla_quorum::{MetadataImage, MetadataRecord};
use ottla_security::SecurityState;
use tokio::time::timeout;
use tracing::{info, warn};

use super::changes::check_empty;
use super::run::FailureLog;
use super::service::BackupService;
use super::setup::acl_mode;
use crate::config::Config;
use crate::partition::topic_config;

/// How often a restore logs why it is waiting for other brokers.
pub(super) const REPORT_INTERVAL: Duration = Duration::from_secs(10);
/// Keeps each job of the controller short.
const TOPICS_PER_REQUEST: usize = 100;
/// Limits the stored list of revoked access, because a config value has at most 32 KiB. The full list is
/// logged.
const MAX_REVOKED_LIST_BYTES: usize = 16 << 10;

impl BackupService {
    /// Returns once the configured backup is restored, or the cluster may start without one. No client may be
    /// served before.
    ///
    /// # Errors
    /// The restore cannot succeed with this configuration or this backup.
    pub async fn restore_cluster(self: &Arc<Self>, access: &Arc<SecurityState>) -> Result<(), BackupError> {
        self.await_empty_start().await;
        if let Some(point) = state::restored_point(&self.image()).filter(|_| self.setup.restore.is_some()) {
            info!(
                point = time::format(point),
                "this cluster is already restored; another restore needs empty disks"
            );
        }

        let mut failure_log = FailureLog::new("failed to restore the backup");
        loop {
            let image = self.image();
            if state::restored_point(&image).is_some() || (self.setup.restore.is_none() && !has_begun(&image))
            {
                return Ok(());
            }

            let service = Arc::clone(self);
            let access = Arc::clone(access);
            let step = async move { service.continue_restore(&access).await };
            match self.run_blocking(step.boxed()).await? {
                Ok(()) => {}
                Err(error) => {
                    if !matches!(error, BackupError::Unavailable(_)) {
                        self.hold_refused_restore(&error).await?;
                    }
                    failure_log.record_and_back_off(Some(&error)).await;
                }
            }
        }
    }

    /// Runs the next step. Progress is stored in the metadata log, so any broker can continue after a crash.
    async fn continue_restore(&self, access: &SecurityState) -> Result<(), BackupError> {
        let image = self.image();
        match (state::get::<PlanId>(&image, CLUSTER, state::PLAN), &self.setup.restore) {
            (None, Some((request, brokers))) => {
                check_empty(&image)?;
                self.begin_restore(request, *brokers, access).await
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
        access: &SecurityState,
    ) -> Result<(), BackupError> {
        let (repository, SelectedRestorePoint { catalog, mut warnings }) =
            request.choose(self.location(None)?, &self.image().cluster_id).await?;
        let enforcement = self.acl_enforcement(&access.config());
        let allows_split = request.point.allows_partial || self.setup.is_drill;
        warnings.extend(repository.check_imported_point(catalog.id(), enforcement, allows_split).await?);
        for warning in warnings.iter() {
            warn!("{warning}");
        }

        let source = repository.cluster_id();
        let recovery = repository.recovery(&catalog, self.setup.allows_revoked).await?;
        self.await_protections(&recovery, source, access).await?;
        self.await_revocations(&recovery, access).await?;

        let point = time::format(catalog.id().time);
        info!(
            source,
            point, "restoring this backup once {brokers} brokers are running (ottla.restore.brokers)"
        );
        let requested = self.publish_restore_config(request, source).await?;
        if !has_begun(&*self.await_turn(&requested, brokers).await) {
            self.commit_plan(&repository, (&catalog, &recovery), &access.config()).await?;
            self.wait_for_image(&has_begun).await;
        }
        Ok(())
    }

    /// Waits until the restore has begun, or until this broker is to begin it.
    async fn await_turn(&self, requested: &str, brokers: usize) -> Arc<MetadataImage> {
        let is_due =
            |image: &_| self.is_coordinator(image) && wait_reason(image, requested, brokers).is_none();
        loop {
            if let Ok(image) =
                timeout(REPORT_INTERVAL, self.wait_for_image(&|image| has_begun(image) || is_due(image)))
                    .await
            {
                return image;
            } else if let Some(reason) = wait_reason(&self.image(), requested, brokers) {
                warn!(reason, "the restore has not started");
            }
        }
    }

    async fn commit_plan(
        &self,
        repository: &Repository,
        (catalog, recovery): (&Catalog, &Recovery),
        config: &Config,
    ) -> Result<(), BackupError> {
        let defaults = topic_config(config, &self.image(), "").log;
        let limit = |limit: i64| if limit < 0 { i64::MAX } else { limit };
        let default_retention = [defaults.retention_ms, defaults.retention_bytes].map(limit);
        let options = RecoveryOptions { has_offset_gap: self.setup.has_offset_gap, default_retention };
        let mut plan = repository
            .plan_recovery((catalog, recovery), self.restore_options(self.setup.allows_damaged), options)
            .await?;
        if self.setup.is_drill {
            plan.records.retain(|record| !limits_clients(record));
            plan.revoked.clear();
        }

        let id = PlanId { source: repository.cluster_id().to_owned(), nonce: self.cluster.nonce() };
        self.store_plan(&id, &plan).await?;
        self.record_losses(&plan.losses_with_topic_ids()).await?;
        let access_time = StateEntry::set(CLUSTER, state::ACCESS_TIME, &recovery.access_time(plan.point));
        let mut entries =
            state::commit_entries(&repository.finished_commits(catalog).await?, self.cluster.now());
        entries.push(access_time);
        self.cluster.commit_change(MetadataChange::State(entries)).await?;
        self.cluster.commit_change(MetadataChange::BeginRestore(id, plan.first_producer_id)).await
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
        let mut entries = state::obsolete_after_restore(&self.image());
        entries.push(StateEntry::set(CLUSTER, state::REVOKED, &revoked));
        entries.push(StateEntry::set(CLUSTER, state::POINT, &plan.point.time));
        self.cluster.commit_change(MetadataChange::EndRestore(id.clone(), plan.records, entries)).await
    }

    pub(super) async fn create_topics(&self, id: &PlanId, plan: &mut RestorePlan) -> Result<(), BackupError> {
        self.drop_unsupported_configs(plan);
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

    pub(super) fn drop_unsupported_configs(&self, plan: &mut RestorePlan) {
        for topic in plan.topics.iter_mut().filter(|_| !self.setup.has_tiering) {
            topic.configs.remove("remote.storage.enable");
        }
    }

    /// Checks that this cluster enforces ACLs as strictly as the one with the ID `source`.
    pub(super) fn check_acl_mode(
        &self,
        config: &Config,
        required: AclMode,
        source: &str,
    ) -> Result<(), BackupError> {
        if self.setup.allows_without_acls || acl_mode(config) >= required {
            return Ok(());
        }
        Err(BackupError::Refused(format!(
            "cluster {source} restricts access with ACLs, but this cluster does not enforce them as strictly. \
             Enable the authorizer without permissive mode and without allow.everyone.if.no.acl.found, or set \
             ottla.restore.allow.without.acls=true (spec.restore.allowWithoutAcls on Kubernetes)"
        )))
    }

    /// For the check of an imported backup.
    pub(super) fn acl_enforcement(&self, config: &Config) -> AclEnforcement {
        match acl_mode(config) {
            _ if self.setup.allows_without_acls => AclEnforcement::Waived,
            AclMode::Strict => AclEnforcement::Strict,
            AclMode::Ignored | AclMode::AllowsByDefault => AclEnforcement::Missing,
        }
    }

    pub(super) fn restore_options(&self, allows_damaged: bool) -> RestoreOptions {
        RestoreOptions {
            now: self.cluster.now(),
            retention_hold_ms: self.setup.retention_hold_ms,
            allows_damaged,
        }
    }
}

pub(super) fn has_begun(image: &MetadataImage) -> bool {
    state::get::<PlanId>(image, CLUSTER, state::PLAN).is_some()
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
