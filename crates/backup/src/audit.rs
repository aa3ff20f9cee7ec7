//! Finds objects that the newest restore point needs but the store has lost, so that the brokers can upload
//! them again. A *pack* is an object with record batches, an *extent* is one partition's part of a pack, and
//! a *catalog* is a snapshot of the backup's index. Each pass also checks some earlier points.

use std::collections::BTreeSet;
use std::ops::Range;

use futures::future::join_all;

use crate::catalog::Catalog;
use crate::error::BackupError;
use crate::extent::{Extent, PackId};
use crate::history_audit::{HistoryAudit, HistoryReport};
use crate::listing::PAGE_KEYS;
use crate::repository::Repository;

/// Matches the store client's limit on concurrent requests.
pub(crate) const CONCURRENT_CHECKS: usize = 64;

/// One step of a scan of all referenced packs. It may run while later restore points are created.
pub struct Audit {
    repository: Repository,
    /// In ascending order.
    packs: Vec<PackId>,
    /// The maximum number of list requests.
    max_pages: usize,
    /// The sequence numbers from the last catalog to the newest point.
    point_sequences: Range<u64>,
    /// Extents that may be corrupt. They are downloaded, because a listing does not show corruption.
    suspect_extents: Vec<Extent>,
    history: Option<HistoryAudit>,
}

/// The result of an [`Audit`], for the coordinator.
#[derive(Debug, Default)]
pub struct AuditReport {
    pub(crate) missing_packs: Vec<PackId>,
    /// The packs and positions of the suspects that are intact.
    pub(crate) verified: Vec<(PackId, u64)>,
    pub(crate) has_missing_point: bool,
    /// The last checked pack, unless the pass has ended.
    pub(crate) cursor: Option<PackId>,
    /// A failure to check earlier points must not hold up the repair of the newest.
    pub(crate) history: Option<Result<HistoryReport, BackupError>>,
}

impl Audit {
    pub(crate) fn new(
        repository: Repository,
        newest: &Catalog,
        last_catalog: u64,
        after: PackId,
        max_pages: usize,
        suspect_extents: Vec<Extent>,
        history: Option<HistoryAudit>,
    ) -> Self {
        // Select one more pack than this step can list, so that running out of packs marks the end of the
        // pass.
        let count = max_pages * PAGE_KEYS + 1;
        let mut packs = BTreeSet::new();
        for pack in newest.packs().filter(|pack| *pack > after) {
            if packs.len() < count {
                packs.insert(pack);
            } else if packs.last() > Some(&pack) && packs.insert(pack) {
                packs.pop_last();
            }
        }

        Self {
            repository,
            packs: packs.into_iter().collect(),
            max_pages,
            point_sequences: last_catalog..newest.id().sequence,
            suspect_extents,
            history,
        }
    }

    /// Checks the packs, and at the end of a pass also the points since the last catalog.
    ///
    /// # Errors
    /// The store failed.
    pub async fn run(self) -> Result<AuditReport, BackupError> {
        let (checked, mut missing_packs) = self.repository.find_unlisted(&self.packs, self.max_pages).await?;
        let mut verified = Vec::new();
        for extent in &self.suspect_extents {
            match self.repository.read_extent(extent).await {
                Ok(_) => verified.push((extent.pack, extent.position)),
                Err(BackupError::Damaged(_)) => missing_packs.push(extent.pack),
                Err(error) => return Err(error),
            }
        }
        missing_packs.sort_unstable();
        missing_packs.dedup();
        if !missing_packs.is_empty() && self.has_expired(self.point_sequences.end).await? {
            missing_packs.clear();
        }

        if checked < self.packs.len() || checked > self.max_pages * PAGE_KEYS {
            let cursor = self.packs.get(checked.saturating_sub(1)).copied();
            return Ok(AuditReport { missing_packs, verified, cursor, ..AuditReport::default() });
        }

        let has_missing_point =
            self.has_missing_point().await? && !self.has_expired(self.point_sequences.start).await?;
        let history = match &self.history {
            Some(history) => Some(history.run(&self.repository).await),
            None => None,
        };
        Ok(AuditReport { missing_packs, verified, has_missing_point, cursor: None, history })
    }

    /// Whether a garbage collection has overtaken this audit. The objects that it has deleted are no damage.
    async fn has_expired(&self, sequence: u64) -> Result<bool, BackupError> {
        Ok(self.repository.oldest_catalog().await?.is_some_and(|oldest| oldest.sequence > sequence))
    }

    async fn has_missing_point(&self) -> Result<bool, BackupError> {
        let mut last = self.point_sequences.start;
        while last < self.point_sequences.end {
            let page = self.repository.points_after(last).await?;
            let consecutive = page
                .items
                .into_iter()
                .zip(last + 1..)
                .take_while(|(sequence, next)| sequence == next)
                .count();
            if consecutive == 0 {
                return Ok(true);
            }
            last += consecutive as u64;
        }

        Ok(false)
    }
}

impl AuditReport {
    /// Whether the next audit starts with the first pack again.
    pub fn ends_pass(&self) -> bool {
        self.cursor.is_none()
    }

    /// Why the earlier points could not be checked.
    pub fn history_error(&self) -> Option<&BackupError> {
        self.history.as_ref()?.as_ref().err()
    }

    /// How many packs of the newest point were found to be missing.
    pub fn missing_packs(&self) -> usize {
        self.missing_packs.len()
    }
}

impl Repository {
    /// Checks sorted packs with at most `pages` list requests, each starting at the next unchecked pack.
    /// Returns the number of packs checked, and the missing ones.
    pub(crate) async fn find_unlisted(
        &self,
        packs: &[PackId],
        pages: usize,
    ) -> Result<(usize, Vec<PackId>), BackupError> {
        let mut missing = Vec::new();
        let mut remaining = packs;
        for _ in 0..pages {
            let Some(first) = remaining.first() else { break };
            let page = self.packs_after(predecessor(*first)).await?;
            let count =
                remaining.partition_point(|pack| page.continues_after().is_none_or(|last| *pack <= last));
            let (covered, rest) = remaining.split_at(count.max(1));
            remaining = rest;

            // Not every store lists a new object at once.
            let unlisted: Vec<_> =
                covered.iter().copied().filter(|pack| page.items.binary_search(pack).is_err()).collect();
            missing.extend(self.find_missing(&unlisted).await?);
        }
        Ok((packs.len() - remaining.len(), missing))
    }

    /// Checks each pack with a separate request, and returns the missing ones.
    pub(crate) async fn find_missing(&self, packs: &[PackId]) -> Result<Vec<PackId>, BackupError> {
        let mut missing = Vec::new();
        for packs in packs.chunks(CONCURRENT_CHECKS) {
            let checks: Vec<_> = packs.iter().map(|pack| self.has_pack(*pack)).collect();
            let results = join_all(checks).await;
            for (pack, exists) in packs.iter().zip(results) {
                if !exists? {
                    missing.push(*pack);
                }
            }
        }

        Ok(missing)
    }

    async fn has_pack(&self, pack: PackId) -> Result<bool, BackupError> {
        Ok(self.store().stat(&self.pack_key(pack)).await?.is_some())
    }
}

fn predecessor(pack: PackId) -> PackId {
    match pack.nonce.checked_sub(1) {
        Some(nonce) => PackId { nonce, ..pack },
        None => PackId { sequence: pack.sequence.saturating_sub(1), nonce: u64::MAX },
    }
}
