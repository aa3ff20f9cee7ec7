//! Keeps the backup's [`DamageRecord`] up to date. It is stored before a repair, so that neither the repair
//! nor a change of the coordinator hides the damage.

use crate::catalog::PointId;
use crate::damage_record::DamageRecord;
use crate::error::BackupError;
use crate::repository::Repository;

#[derive(Default)]
pub(super) struct DamageTracker {
    record: Option<DamageRecord>,
    is_unsaved: bool,
    /// Another coordinator began the repair, so only a full audit pass shows what is still missing.
    awaits_audit: bool,
    /// How many missing or corrupt objects this coordinator has found.
    pub(super) objects: u64,
}

impl DamageTracker {
    pub(super) async fn load(&mut self, repository: &Repository) -> Result<(), BackupError> {
        if !self.is_unsaved
            && let Some(stored) = repository.damage().await?
        {
            self.record = Some(stored);
            self.awaits_audit = self.is_under_repair();
        }
        Ok(())
    }

    pub(super) async fn save(&mut self, repository: &Repository) -> Result<(), BackupError> {
        if let Some(record) = self.record.as_ref().filter(|_| self.is_unsaved) {
            repository.record_damage(record).await?;
        }
        self.is_unsaved = false;
        Ok(())
    }

    pub(super) fn found(&mut self, objects: usize, cause: String) {
        self.record = Some(DamageRecord { cause, first_intact: None });
        self.is_unsaved = true;
        self.objects += objects as u64;
    }

    pub(super) fn end_audit_pass(&mut self) {
        self.awaits_audit = false;
    }

    /// `point` is complete, and needs no object that is known to be damaged.
    pub(super) fn end_repair(&mut self, point: PointId) {
        if self.is_under_repair() && !self.awaits_audit {
            self.record.iter_mut().for_each(|record| record.first_intact = Some(point));
            self.is_unsaved = true;
        }
    }

    pub(super) fn expire(&mut self, oldest: Option<PointId>) {
        self.record.take_if(|record| record.has_expired(oldest));
    }

    pub(super) fn is_under_repair(&self) -> bool {
        self.record.as_ref().is_some_and(|record| record.first_intact.is_none())
    }

    pub(super) fn problem(&self) -> Option<String> {
        let record = self.record.as_ref()?;
        Some(format!(
            "{record}. Check what deletes or changes objects in the store. This is reported until those \
             points have expired"
        ))
    }
}
