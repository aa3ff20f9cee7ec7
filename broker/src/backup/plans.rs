//! Stores restore plans. A restore drill keeps its plan in memory: if the drill were killed, a stored plan
//! would protect the backup objects that it references from garbage collection forever.

use ottla_backup::restore::RestorePlan;
use ottla_backup::state::PlanId;
use ottla_backup::{BackupError, decode, encode};

use super::service::BackupService;

impl BackupService {
    pub(super) async fn store_plan(&self, id: &PlanId, plan: &RestorePlan) -> Result<(), BackupError> {
        if !self.setup.is_drill {
            return self.repository(&id.source)?.store_plan(id.nonce, plan).await;
        }

        self.drill_plans.lock().insert(id.clone(), encode(plan));
        Ok(())
    }

    pub(super) async fn load_plan(&self, id: &PlanId) -> Result<RestorePlan, BackupError> {
        if !self.setup.is_drill {
            return self.repository(&id.source)?.load_plan(id.nonce).await;
        }

        let message =
            "a broker with ottla.restore.drill cannot be restarted: start it with an empty directory";
        let encoded = self.drill_plans.lock().get(id).cloned();
        decode("the restore plan", &encoded.ok_or_else(|| BackupError::Refused(message.to_owned()))?)
    }

    pub(super) async fn delete_plan(&self, id: &PlanId) -> Result<(), BackupError> {
        if !self.setup.is_drill {
            return self.repository(&id.source)?.delete_plan(id.nonce).await;
        }

        self.drill_plans.lock().remove(id);
        Ok(())
    }
}
