//! Restores one topic into a running cluster.

use std::sync::Arc;

use futures::FutureExt as _;
use ottla_backup::coordinator::BackupCluster as _;
use ottla_backup::protocol::{MetadataChange, TopicRestore, TopicRestored};
use ottla_backup::restore::{RestorePlan, TopicPlan};
use ottla_backup::state::{CLUSTER, PlanId, StateEntry};
use ottla_backup::{BackupError, Repository};
use ottla_common::random_uuid;
use tracing::warn;

use super::service::BackupService;
use crate::config::Config;
use crate::partition::{has_tiering_state, is_internal};

impl BackupService {
    /// Handles `BackupRequest::RestoreTopic`. `config` has the current security properties.
    ///
    /// # Errors
    /// The name is taken, a group reads the topic, the backup lacks it or is damaged, or the store failed.
    pub async fn restore_topic(
        self: &Arc<Self>,
        request: TopicRestore,
        config: Arc<Config>,
    ) -> Result<TopicRestored, BackupError> {
        let name = &request.new_name;
        if self.image().topics.by_name(name).is_some() || is_internal(name) || has_tiering_state(name) {
            return Err(BackupError::Refused(format!(
                "the topic {name} already exists or is internal: restore under another name"
            )));
        }

        let service = Arc::clone(self);
        self.run_blocking(async move { service.create_restored_topic(&request, &config).await }.boxed())
            .await?
    }

    async fn create_restored_topic(
        &self,
        request: &TopicRestore,
        config: &Config,
    ) -> Result<TopicRestored, BackupError> {
        let name = &request.new_name;
        let source = request.source.clone().unwrap_or_else(|| self.image().cluster_id.to_string());
        let repository = self.location(Some(&source))?.find(Some(&source)).await?;
        if let Some(restored) = self.restore_from_wave(&repository, request, config).await? {
            return Ok(restored);
        }

        let TopicPlan { mut plan, offsets, share_offsets, mut warnings } =
            self.plan_topic(&repository, request, config).await?;

        self.check_no_subscribers(name, offsets.iter().chain(&share_offsets), config).await?;
        warnings.extend(self.abort_open_transactions(name).await?);
        let id = PlanId { source, nonce: self.cluster.nonce() };
        self.create_planned_topic(&id, &mut plan, request.allows_damaged).await?;

        let mut groups = self.commit_offsets(name, offsets, &mut warnings).await;
        groups.extend(self.reset_share_offsets(share_offsets, &mut warnings).await);
        for warning in warnings.iter() {
            warn!(topic = name, "{warning}");
        }
        Ok(TopicRestored {
            point: plan.point.time,
            bytes: plan.bytes(),
            hold_until: plan.topics.first().map(|topic| topic.hold_until).unwrap_or_default(),
            groups,
            warnings,
            lost: plan.lost,
        })
    }

    async fn plan_topic(
        &self,
        repository: &Repository,
        request: &TopicRestore,
        config: &Config,
    ) -> Result<TopicPlan, BackupError> {
        let topic_id = random_uuid().map_err(BackupError::unavailable)?;
        let options = self.restore_options(request.allows_damaged);
        let mut topic = repository.plan_topic(request, topic_id, options).await?;

        let enforcement = self.acl_enforcement(config);
        let allows_split = request.point.allows_partial;
        topic
            .warnings
            .extend(repository.check_imported_topic(topic.plan.point, enforcement, allows_split).await?);
        let source = repository.cluster_id();
        if *source != *self.image().cluster_id {
            self.check_acl_mode(config, repository.acl_mode().await?, source)?;
        }
        Ok(topic)
    }

    async fn create_planned_topic(
        &self,
        id: &PlanId,
        plan: &mut RestorePlan,
        allows_damaged: bool,
    ) -> Result<(), BackupError> {
        if allows_damaged {
            // The key contains the plan ID, so it has no effect if this restore fails.
            let opt_in = StateEntry::set(CLUSTER, &id.allow_damaged_key(), &"");
            self.cluster.commit_change(MetadataChange::State(vec![opt_in])).await?;
        }

        self.store_plan(id, plan).await?;
        let created = self.create_topics(id, plan).await;
        // After any other failure the topic may exist.
        if let Err(BackupError::Refused(_)) = created {
            self.delete_plan(id).await?;
        }
        created
    }
}
