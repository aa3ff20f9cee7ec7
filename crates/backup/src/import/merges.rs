//! Merges small extents, and moves extents out of mostly unused packs. A *pack* is a backup object with
//! record batches, and an *extent* is one partition's part of a pack. It reads the store, not the source.

use std::ops::Range;

use bytes::Bytes;
use futures::future::{BoxFuture, ready};
use ottla_log::Offset;

use crate::catalog::PartitionKey;
use crate::error::BackupError;
use crate::extent::{Extent, PackId, total_bytes};
use crate::pack_writer::PackWriter;
use crate::repository::Repository;
use crate::restore::{DownloadTarget, PartitionPlan, download};

/// Consecutive extents of a partition that become one.
pub(super) type ExtentRun<'a> = (PartitionKey, &'a [Extent]);

#[derive(Default)]
pub(super) struct MergeResults {
    pub(super) merged: Vec<(PartitionKey, Vec<Extent>)>,
    pub(super) damaged_packs: Vec<PackId>,
}

/// The content of each run, and the offsets of its damaged extent.
struct RunContents(Vec<(Vec<u8>, Option<Range<Offset>>)>);

/// Sorts the oldest runs first, and those in the same pack by their position, so that they share requests.
pub(super) fn sort_runs(runs: &mut [ExtentRun<'_>]) {
    runs.sort_by_key(|(_, run)| run.last().map(|extent| (extent.pack, extent.position)));
}

/// The number of leading runs that fit into memory together, and at least one.
pub(super) fn runs_within(runs: &[ExtentRun<'_>], max_bytes: u64) -> usize {
    let mut bytes = 0;
    let fitting = runs.iter().take_while(|(_, run)| {
        bytes += total_bytes(*run);
        bytes <= max_bytes
    });
    fitting.count().max(1).min(runs.len())
}

impl MergeResults {
    pub(super) async fn merge(
        &mut self,
        repository: &Repository,
        packs: &mut PackWriter<'_>,
        runs: &[ExtentRun<'_>],
    ) -> Result<(), BackupError> {
        let plan = |(_, run): &ExtentRun<'_>| PartitionPlan {
            extents: run.iter().filter(|extent| extent.bytes > 0).cloned().collect(),
            ..PartitionPlan::default()
        };
        let plans: Vec<_> = runs.iter().map(plan).collect();
        let ranges: Vec<_> = plans.iter().map(|plan| (plan, Offset::ZERO..Offset::MAX)).collect();
        let mut contents = RunContents(vec![Default::default(); runs.len()]);
        download(repository, &ranges, &mut contents).await?;

        for ((key, run), (content, damaged)) in runs.iter().zip(contents.0) {
            let Some(first) = run.first() else { continue };
            if let Some(offsets) = damaged {
                let extent = run.iter().find(|extent| extent.offsets.end > offsets.start);
                self.damaged_packs.extend(extent.map(|extent| extent.pack));
                continue;
            }

            let level = first.level.saturating_add(u8::from(run.len() > 1));
            let mut merged = Extent { level, ..Extent::at(first.offsets.start) };
            run.iter().for_each(|part| merged.merge(part));
            self.merged.push((*key, vec![packs.append(merged, &content).await]));
        }
        Ok(())
    }
}

impl DownloadTarget for RunContents {
    fn append(&mut self, index: usize, batches: Bytes) -> Result<(), BackupError> {
        if let Some((content, _)) = self.0.get_mut(index) {
            content.extend_from_slice(&batches);
        }
        Ok(())
    }

    fn accept_loss(
        &mut self,
        index: usize,
        offsets: Range<Offset>,
        corruption: BackupError,
    ) -> BoxFuture<'_, Result<(), BackupError>> {
        if let Some((_, damaged)) = self.0.get_mut(index) {
            *damaged = Some(offsets);
        }
        Box::pin(ready(Err(corruption)))
    }
}
