//! The object beside each point of an imported backup, with the facts that a point has no field for.

use std::collections::BTreeMap;

use ottla_log::TimestampMs;
use serde::{Deserialize, Serialize};

use super::log_copy::CompactionGuard;
use crate::catalog::{Catalog, IMPORTED, PartitionKey, Point, PointHeader, PointId};
use crate::error::BackupError;
use crate::extent::PackId;
use crate::repository::Repository;
use crate::state::LostRange;
use crate::time;

const MAX_EXPIRED_RANGES: usize = 100;

/// Regular expressions for whole names.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImportSelection {
    /// The topics to copy. The default is all.
    pub topics: Option<String>,
    /// The topics to leave out.
    pub excluded_topics: Option<String>,
    /// The groups to copy. The default is all.
    pub groups: Option<String>,
    /// The groups to leave out.
    pub excluded_groups: Option<String>,
}

/// How the cluster that restores an imported point treats ACLs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AclEnforcement {
    /// It allows requests that no ACL allows.
    Missing,
    /// It denies them.
    Strict,
    /// The user accepts that clients may get more access than on the source.
    Waived,
}

/// An import's notes on one point. The default assumes the worst, and stands in for lost notes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImportNotes {
    /// `None` if the notes are lost.
    pub selection: Option<ImportSelection>,
    /// Whether the source has reported that it has no authorizer.
    pub has_no_authorizer: bool,
    /// Whether an ACL that denies access is left out.
    pub lacks_denials: bool,
    /// The last complete point up to this one that has each transaction whole or not at all.
    pub last_atomic_point: Option<PointId>,
    /// The last complete point up to this one that can split a transaction.
    pub last_split_point: Option<PointId>,
    /// Describes what the point lacks.
    pub left_out: Vec<String>,
    /// The latest ranges that the source deleted before they were copied.
    pub expired: Vec<LostRange>,
    /// The number of such offsets since the import began.
    pub expired_offsets: u64,
    /// When the end offsets were requested.
    pub(super) sampled_at: TimestampMs,
    /// Until then, no other agent takes over.
    pub(super) lease_until: TimestampMs,
    /// The partitions that are behind. All others have every record that was committed by `sampled_at`.
    pub(super) behind: BTreeMap<PartitionKey, CompactionGuard>,
}

impl ImportNotes {
    /// A warning if a transaction can be committed in some partitions of this point, and aborted in others.
    pub fn split_warning(&self, point: PointId) -> Option<String> {
        if self.last_atomic_point == Some(point) {
            return None;
        }

        let advice = match self.last_atomic_point {
            Some(atomic) => format!("The last point that splits none is {}", time::format(atomic.time)),
            None => "To get a point that splits none, stop the producers and run backup cut-over".to_owned(),
        };
        Some(format!(
            "the restore point of {} was imported under load, so it can split a transaction between \
             partitions, or between its records and its group offsets. {advice}",
            time::format(point.time)
        ))
    }

    /// A warning if records expired on the source before they were copied.
    pub fn expiry_warning(&self) -> Option<String> {
        self.expired.last().map(|latest| {
            format!(
                "the source deleted {} offsets before the import read them, most recently in {latest}",
                self.expired_offsets
            )
        })
    }

    fn warnings(&self, point: PointId) -> Vec<String> {
        let left_out = self.left_out.iter().map(|finding| format!("the import has left out {finding}"));
        self.split_warning(point).into_iter().chain(self.expiry_warning()).chain(left_out).collect()
    }

    /// Why a restore could widen access, and how to prevent that.
    fn access_risk(&self, enforcement: AclEnforcement) -> Option<&'static str> {
        match enforcement {
            AclEnforcement::Missing if !self.has_no_authorizer => Some(
                "may restrict access with ACLs, but this cluster does not enforce them. Enable the \
                 authorizer without permissive mode and without allow.everyone.if.no.acl.found",
            ),
            AclEnforcement::Strict if self.lacks_denials => Some(
                "denies access with ACLs that Ottla does not support, and that backup list names. Replace \
                 them on the source",
            ),
            _ => None,
        }
    }

    pub(super) fn record_expired(&mut self, ranges: &[LostRange]) {
        for range in ranges {
            let count = range.offsets.end.0.abs_diff(range.offsets.start.0);
            self.expired_offsets = self.expired_offsets.saturating_add(count);
        }
        self.expired.extend_from_slice(ranges);
        self.expired.drain(..self.expired.len().saturating_sub(MAX_EXPIRED_RANGES));
    }
}

impl Repository {
    /// The notes on a catalog's point, or `None` if this backup is not imported.
    ///
    /// # Errors
    /// The store failed.
    pub async fn import_notes(&self, catalog: &Catalog) -> Result<Option<ImportNotes>, BackupError> {
        if !self.is_imported(&catalog.header).await? {
            return Ok(None);
        }
        self.read_import_notes(&catalog.header).await.map(Some)
    }

    /// Checks that a point may be restored, and returns the warnings about an imported one.
    ///
    /// # Errors
    /// The restore could give clients access that they lack on the source, or the store failed.
    pub async fn check_imported_point(
        &self,
        point: PointId,
        enforcement: AclEnforcement,
    ) -> Result<Vec<String>, BackupError> {
        let notes = self.checked_notes(point, enforcement).await?;
        Ok(notes.map(|notes| notes.warnings(point)).unwrap_or_default())
    }

    /// Like [`Self::check_imported_point`], for the restore of a single topic.
    ///
    /// # Errors
    /// The same.
    pub async fn check_imported_topic(
        &self,
        point: PointId,
        enforcement: AclEnforcement,
    ) -> Result<Vec<String>, BackupError> {
        let Some(notes) = self.checked_notes(point, enforcement).await? else { return Ok(Vec::new()) };
        let mut warnings = notes.warnings(point);
        if !notes.has_no_authorizer {
            let warning = "the source's ACLs are not restored with a single topic: check whom the wildcard \
                           and prefix ACLs of this cluster let read it";
            warnings.push(warning.to_owned());
        }
        Ok(warnings)
    }

    async fn checked_notes(
        &self,
        point: PointId,
        enforcement: AclEnforcement,
    ) -> Result<Option<ImportNotes>, BackupError> {
        let header = self.header_of(point).await?;
        if !self.is_imported(&header).await? {
            return Ok(None);
        }

        let notes = self.read_import_notes(&header).await?;
        match notes.access_risk(enforcement) {
            None => Ok(Some(notes)),
            Some(risk) => Err(BackupError::Refused(format!(
                "cluster {} {risk}, or set ottla.restore.allow.without.acls=true \
                 (spec.restore.allowWithoutAcls on Kubernetes)",
                self.cluster_id
            ))),
        }
    }

    /// A point whose object is lost can be restored only from a catalog of its own.
    async fn header_of(&self, id: PointId) -> Result<PointHeader, BackupError> {
        match self.read::<Point>(&self.point_key(id.sequence)).await {
            Err(BackupError::Damaged(_)) => {}
            point => return Ok(point?.header),
        }
        match self.read::<Catalog>(&self.catalog_key(id)).await {
            Err(BackupError::Damaged(_)) => Ok(PointHeader::default()),
            catalog => Ok(catalog?.header),
        }
    }

    /// The notes also identify a backup whose point was salvaged without a header.
    pub(super) async fn is_imported(&self, header: &PointHeader) -> Result<bool, BackupError> {
        Ok(header.next_producer_id == IMPORTED
            || !self.import_notes_after(PackId::default()).await?.items.is_empty())
    }

    pub(super) async fn read_import_notes(&self, header: &PointHeader) -> Result<ImportNotes, BackupError> {
        match self.read(&self.import_notes_key(notes_id(header))).await {
            Err(BackupError::Damaged(_)) => Ok(ImportNotes::default()),
            notes => notes,
        }
    }
}

pub(super) fn notes_id(header: &PointHeader) -> PackId {
    PackId { sequence: header.id.sequence, nonce: header.writer }
}
