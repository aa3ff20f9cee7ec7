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
    /// Why the last write of the record failed.
    save_error: Option<BackupError>,
    /// No point counts as intact until the audit pass has ended, because more objects may be missing.
    awaits_audit: bool,
    /// How many missing or corrupt objects this coordinator has found.
    pub(super) objects: u64,
}

impl DamageTracker {
    pub(super) async fn load(&mut self, repository: &Repository) -> Result<(), BackupError> {
        if !self.needs_save()
            && let Some(stored) = repository.damage().await?
        {
            self.record = Some(stored);
            self.awaits_audit = self.is_under_repair();
        }
        Ok(())
    }

    pub(super) fn needs_save(&self) -> bool {
        self.is_unsaved && self.record.is_some()
    }

    /// A failure must not stop the backup. On GCS, replacing an object needs the permission to delete.
    pub(super) async fn save(&mut self, repository: &Repository) {
        if let Some(record) = &self.record {
            self.save_error = repository.record_damage(record).await.err();
            self.is_unsaved = self.save_error.is_some();
        }
    }

    pub(super) fn found(&mut self, objects: usize, cause: String) {
        self.record = Some(DamageRecord { cause, first_intact: None });
        self.is_unsaved = true;
        self.awaits_audit = true;
        self.objects += objects as u64;
    }

    pub(super) fn mark_unsaved(&mut self) {
        self.is_unsaved = true;
    }

    /// The sequence number from which on no damage is known. `None` during a repair.
    pub(super) fn first_intact(&self) -> Option<u64> {
        match &self.record {
            Some(record) => record.first_intact.map(|point| point.sequence),
            None => Some(0),
        }
    }

    pub(super) fn forget(&mut self) {
        *self = Self { objects: self.objects, ..Self::default() };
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
        let mut message = format!(
            "{record}. Check what deletes or changes objects in the store. This is reported until those \
             points have expired"
        );
        if let Some(error) = &self.save_error {
            message = format!("{message}. The report cannot be stored, so a restart may end it: {error}");
        }
        Some(message)
    }
}
