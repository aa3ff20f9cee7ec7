//! Paginated listings of a backup's restore points, packs (record data objects) and catalogs (index
//! snapshots). Their number grows with the backup's age, so they are never listed in full.

use std::ops::Range;

use ottla_log::TimestampMs;

use crate::catalog::PointId;
use crate::error::BackupError;
use crate::extent::PackId;
use crate::repository::Repository;

/// The page size of cloud object stores.
pub(crate) const PAGE_KEYS: usize = 1000;
/// Later than every point.
pub(crate) const ANY_TIME: TimestampMs = TimestampMs(i64::MAX);

/// Consecutive objects, in the order of their sequence numbers.
pub(crate) struct ListingPage<T> {
    /// Empty only at the end of the listing.
    pub(crate) items: Vec<T>,
    pub(crate) has_more: bool,
}

impl<T: Clone> ListingPage<T> {
    /// Ends the listing before the first object that matches.
    pub(crate) fn end_at(&mut self, is_end: impl Fn(&T) -> bool) {
        if let Some(count) = self.items.iter().position(is_end) {
            self.items.truncate(count);
            self.has_more = false;
        }
    }

    /// The last object, if another page follows.
    pub(crate) fn continues_after(&self) -> Option<T> {
        self.items.last().filter(|_| self.has_more).cloned()
    }
}

impl Repository {
    /// The objects that follow the key `after`. Names that `parse` rejects belong to other programs.
    pub(crate) async fn page<T>(
        &self,
        directory: &str,
        mut after: String,
        parse: fn(&str) -> Option<T>,
    ) -> Result<ListingPage<T>, BackupError> {
        let directory = self.key(directory);
        loop {
            let page = self.store().list_page(&directory, Some(after.as_str()), PAGE_KEYS).await?;
            let items: Vec<T> = page
                .objects
                .iter()
                .filter_map(|object| parse(object.key.strip_prefix(&directory)?))
                .collect();
            match page.next {
                Some(next) if items.is_empty() => after = next,
                next => return Ok(ListingPage { items, has_more: next.is_some() }),
            }
        }
    }

    pub(crate) async fn packs_after(&self, pack: PackId) -> Result<ListingPage<PackId>, BackupError> {
        self.page("packs/", self.pack_key(pack), parse_pack).await
    }

    pub(crate) async fn import_notes_after(&self, id: PackId) -> Result<ListingPage<PackId>, BackupError> {
        let parse = |name: &str| parse_pack(name.split_once('/')?.1);
        self.page("import/notes/", self.import_notes_key(id), parse).await
    }

    pub(crate) async fn points_after(&self, sequence: u64) -> Result<ListingPage<u64>, BackupError> {
        self.page("points/", self.point_key(sequence), parse_point).await
    }

    pub(crate) async fn catalogs_from(&self, sequence: u64) -> Result<ListingPage<PointId>, BackupError> {
        self.page("catalogs/", self.key(&format!("catalogs/{sequence:012}")), parse_catalog).await
    }

    /// The start of the restore window.
    pub(crate) async fn oldest_catalog(&self) -> Result<Option<PointId>, BackupError> {
        Ok(self.catalogs_from(0).await?.items.first().copied())
    }

    /// The last catalog up to `time` among these points, by an exponential search over pages.
    /// Unless the time is [`ANY_TIME`], the clock must not have been set back between the points.
    pub(crate) async fn last_catalog(
        &self,
        mut sequences: Range<u64>,
        time: TimestampMs,
    ) -> Result<Option<PointId>, BackupError> {
        let mut best_match = None;
        let mut page_span = 0_u64;
        let mut stride = 0_u64;
        while !sequences.is_empty() {
            let width = sequences.end - sequences.start;
            let from = sequences.start + if width <= page_span { 0 } else { stride.min(width / 2) };
            let page = self.catalogs_from(from).await?;

            let last = page.items.iter().rfind(|id| sequences.contains(&id.sequence) && id.time <= time);
            let Some((first, last)) = page.items.first().zip(last) else {
                sequences.end = from;
                continue;
            };
            best_match = Some(*last);
            if !page.has_more || page.items.last() != Some(last) {
                break;
            }

            sequences.start = last.sequence + 1;
            page_span = last.sequence.saturating_sub(first.sequence);
            stride = stride.saturating_mul(2).max(page_span);
        }
        Ok(best_match)
    }

    /// Finds the newest sequence number by listing after `known`, so that a missing point is not mistaken for
    /// the end.
    pub(crate) async fn last_sequence(&self, mut known: u64) -> Result<u64, BackupError> {
        loop {
            let page = self.points_after(known).await?;
            match page.items.last().filter(|last| **last > known) {
                Some(last) if page.has_more => known = *last,
                last => return Ok(last.copied().unwrap_or(known)),
            }
        }
    }
}

fn parse_pack(name: &str) -> Option<PackId> {
    let (sequence, nonce) = name.split_once('-').filter(|(_, nonce)| nonce.len() == 16)?;
    Some(PackId { sequence: parse_sequence(sequence)?, nonce: u64::from_str_radix(nonce, 16).ok()? })
}

fn parse_point(name: &str) -> Option<u64> {
    parse_sequence(name.split_once('/')?.1)
}

fn parse_catalog(name: &str) -> Option<PointId> {
    let (sequence, time) = name.split_once('-')?;
    Some(PointId { sequence: parse_sequence(sequence)?, time: TimestampMs(time.parse().ok()?) })
}

/// Accepts only zero-padded numbers, because no others sort numerically.
pub(crate) fn parse_sequence(digits: &str) -> Option<u64> {
    digits.parse().ok().filter(|_| digits.len() == 12)
}
