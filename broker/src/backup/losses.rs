//! Lets a restore skip missing or corrupt records, if the user has opted in to data loss. Each skipped offset
//! range is committed to the metadata log before any download or fetch skips it.

use ottla_backup::BackupError;
use ottla_backup::coordinator::BackupCluster as _;
use ottla_backup::protocol::MetadataChange;
use ottla_backup::restore::with_allow_damaged_hint;
use ottla_backup::state::{self, CLUSTER, LostRange, PlanId};
use ottla_wire::Uuid;
use tracing::warn;

use super::service::BackupService;

impl BackupService {
    /// Records a skipped offset range, or returns the `corruption` error if the user has not allowed data
    /// loss.
    pub(super) async fn accept_loss(
        &self,
        plan: &PlanId,
        lost: LostRange,
        corruption: BackupError,
    ) -> Result<(), BackupError> {
        if !self.allows_data_loss(plan, &lost.topic) {
            return Err(with_allow_damaged_hint(corruption));
        }
        let topic_id = self.image().topics.by_name(&lost.topic).map(|topic| topic.id).ok_or(corruption)?;
        self.record_losses(&[(topic_id, lost)]).await
    }

    pub(super) async fn record_losses(&self, ranges: &[(Uuid, LostRange)]) -> Result<(), BackupError> {
        if ranges.is_empty() {
            return Ok(());
        }

        let image = self.cluster.fresh_image().await?;
        let mut entries = Vec::new();
        for (topic_id, lost) in ranges {
            if let Some(entry) = lost.entry(&image, *topic_id) {
                warn!(%lost, "restoring without records whose pack is missing or corrupt");
                entries.push(entry);
            }
        }
        if entries.is_empty() {
            Ok(())
        } else {
            self.cluster.commit_change(MetadataChange::State(entries)).await
        }
    }

    /// The opt-in in the broker's static config covers only the cluster restore, because it may be left there
    /// for years. A later topic restore must opt in with its request.
    fn allows_data_loss(&self, plan: &PlanId, topic: &str) -> bool {
        let image = self.image();
        let has_plan =
            |resource: &str, key: &str| state::get::<PlanId>(&image, resource, key).as_ref() == Some(plan);
        let is_configured = self.setup.allows_damaged && has_plan(CLUSTER, state::PLAN);
        let is_requested = state::get::<String>(&image, CLUSTER, &plan.allow_damaged_key()).is_some();
        has_plan(topic, state::PLAN) && (is_configured || is_requested)
    }
}
