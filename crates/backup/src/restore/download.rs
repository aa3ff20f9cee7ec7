//! Downloads many partitions concurrently, each in offset order. A *pack* is a backup object with record
//! batches, and an *extent* is one partition's part of a pack. Adjacent extents share a request.

use std::ops::Range;

use bytes::Bytes;
use futures::future::{BoxFuture, join_all, ready};
use futures::{FutureExt, StreamExt, stream};
use ottla_log::Offset;

use super::partition::PartitionPlan;
use crate::error::BackupError;
use crate::extent::{Extent, PackId};
use crate::repository::Repository;

/// The largest gap between two extents that is cheaper to download than to skip with another request.
const MAX_SKIPPED_BYTES: u64 = 256 << 10;
/// A window is a group of requests that run together.
const WINDOW_BYTES: u64 = 16 << 20;
const WINDOW_REQUESTS: usize = 16;
const CONCURRENT_WINDOWS: usize = 4;

/// Receives downloaded batches. Partitions are identified by their index in the requested list. It may block.
pub trait DownloadTarget: Send {
    /// Appends the next batches. The first and the last can lie outside the requested range.
    ///
    /// # Errors
    /// The batches cannot be stored. This ends the partition's download.
    fn append(&mut self, index: usize, batches: Bytes) -> Result<(), BackupError>;

    /// Called if the records at these offsets are missing or corrupt. `Ok` skips them, and an error ends the
    /// partition's download.
    fn accept_loss(
        &mut self,
        _index: usize,
        _offsets: Range<Offset>,
        corruption: BackupError,
    ) -> BoxFuture<'_, Result<(), BackupError>> {
        ready(Err(corruption)).boxed()
    }

    /// Called after the partition's last batch.
    ///
    /// # Errors
    /// They cannot be stored.
    fn finish(&mut self, _index: usize) -> Result<(), BackupError> {
        Ok(())
    }
}

/// One GET.
struct PackRead {
    pack: PackId,
    range: Range<u64>,
    /// Each extent, with the index of its partition.
    extents: Vec<(usize, Extent)>,
}

/// The index of each extent's partition, its first offset, and its content.
type DownloadedExtents = Vec<(usize, Offset, Result<Bytes, BackupError>)>;

/// Downloads a range of each partition, and returns the result of each. Damage fails only its own partition.
///
/// # Errors
/// The store is not available.
pub async fn download(
    repository: &Repository,
    ranges: &[(&PartitionPlan, Range<Offset>)],
    target: &mut dyn DownloadTarget,
) -> Result<Vec<Result<(), BackupError>>, BackupError> {
    let finish = |target: &mut dyn DownloadTarget, index: usize| {
        let added = ranges.get(index).map(|(plan, _)| Bytes::copy_from_slice(&plan.added_batches));
        target.append(index, added.unwrap_or_default()).and_then(|()| target.finish(index))
    };

    let mut remaining = Vec::new();
    for (index, (plan, range)) in ranges.iter().enumerate() {
        let count = plan.extents_in(range).len();
        remaining.push(if count == 0 { finish(target, index).map(|()| 0) } else { Ok(count) });
    }

    let start = |window| repository.spawn_transfer(read_window(repository.clone(), window));
    let mut windows = stream::iter(group_into_windows(plan_requests(ranges)))
        .map(start)
        .buffered(CONCURRENT_WINDOWS)
        .boxed();
    while let Some(window) = windows.next().await {
        for (index, offset, content) in window? {
            let Some(state) = remaining.get_mut(index) else { continue };
            let Ok(count) = *state else { continue };

            let content = match (content, ranges.get(index)) {
                (Err(corruption), Some((plan, range))) => {
                    let mut lost = plan.extent_offsets_at(offset);
                    lost.end = lost.end.min(range.end);
                    let accepted = target.accept_loss(index, lost, corruption).await;
                    accepted.and_then(|()| plan.replacement(offset, range.end))
                }
                (content, _) => content,
            };

            let appended = content.and_then(|batches| target.append(index, batches));
            *state = appended
                .and_then(|()| if count == 1 { finish(target, index) } else { Ok(()) })
                .map(|()| count - 1);
        }

        if remaining.iter().all(|state| !matches!(state, Ok(1..))) {
            break;
        }
    }

    Ok(remaining.into_iter().map(|state| state.map(drop)).collect())
}

/// Orders the extents as they were uploaded, except where a partition needs one earlier.
fn plan_requests(ranges: &[(&PartitionPlan, Range<Offset>)]) -> Vec<PackRead> {
    let mut ordered = Vec::new();
    for (index, (plan, range)) in ranges.iter().enumerate() {
        let mut rank = (PackId { sequence: u64::MAX, nonce: 0 }, 0);
        for extent in plan.extents_in(range).iter().rev() {
            rank = rank.min((extent.pack, extent.position));
            ordered.push((rank, index, extent));
        }
    }
    ordered.sort_unstable_by_key(|(rank, index, extent)| (*rank, *index, extent.offsets.start));

    let mut requests: Vec<PackRead> = Vec::new();
    for (_, index, extent) in ordered {
        let is_near = |last: &PackRead| {
            extent.position.checked_sub(last.range.end).is_some_and(|gap| gap <= MAX_SKIPPED_BYTES)
        };
        match requests.last_mut().filter(|last| last.pack == extent.pack && is_near(last)) {
            Some(last) => {
                last.range.end = extent.range().end;
                last.extents.push((index, extent.clone()));
            }
            None => requests.push(PackRead {
                pack: extent.pack,
                range: extent.range(),
                extents: vec![(index, extent.clone())],
            }),
        }
    }

    requests
}

fn group_into_windows(requests: Vec<PackRead>) -> Vec<Vec<PackRead>> {
    let mut windows = Vec::<Vec<_>>::new();
    let mut bytes = 0_u64;
    for request in requests {
        let size = request.range.end - request.range.start;
        bytes = bytes.saturating_add(size);
        match windows.last_mut().filter(|window| window.len() < WINDOW_REQUESTS && bytes <= WINDOW_BYTES) {
            Some(window) => window.push(request),
            None => {
                windows.push(vec![request]);
                bytes = size;
            }
        }
    }

    windows
}

fn read_window(
    repository: Repository,
    window: Vec<PackRead>,
) -> BoxFuture<'static, Result<DownloadedExtents, BackupError>> {
    async move {
        let reads: Vec<_> =
            window.iter().map(|read| repository.read_range(read.pack, read.range.clone())).collect();
        let contents = join_all(reads).await;

        let mut downloaded = Vec::new();
        for (request, content) in window.iter().zip(contents) {
            let content = match content {
                Err(error) if !matches!(error, BackupError::Damaged(_)) => return Err(error),
                content => content,
            };

            for (index, extent) in &request.extents {
                let batches = content.clone().and_then(|body| {
                    let at = |position: u64| {
                        usize::try_from(position - request.range.start).unwrap_or(usize::MAX).min(body.len())
                    };
                    repository.verify_extent(extent, body.slice(at(extent.position)..at(extent.range().end)))
                });
                let batches = if extent.bytes == 0 { Ok(Bytes::new()) } else { batches };
                downloaded.push((*index, extent.offsets.start, batches));
            }
        }

        Ok(downloaded)
    }
    .boxed()
}
