//! Chooses the downloads from tiered storage that a fetch starts.
//!
//! A response carries the records of only a few remote partitions. So reading the partitions only collects
//! finished downloads and sums the sizes of running ones. New downloads start afterward, within the fetch's
//! memory budget.

use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};

use ottla_log::Offset;

use super::super::RequestContext;
use super::reading::{FetchLimits, FetchResult};
use crate::broker::Broker;
use crate::fetch_session::{FetchTarget, has_records};
use crate::partition::{Partition, RemoteFetch};

/// The download state of the remote partitions in one read of a fetch.
#[derive(Debug, Default)]
pub(super) struct RemoteDownloads {
    /// The total size of the downloads that are running, finished or in this response.
    reserved_bytes: usize,
    /// The remote reads that have no download yet, each with its index in the fetch's targets.
    unstarted: Vec<(usize, RemoteFetch)>,
}

impl RemoteDownloads {
    /// Counts a partition. Returns the size of its download, if it has one.
    pub(super) fn add(&mut self, index: usize, partition: &Partition, fetch: RemoteFetch) -> Option<usize> {
        let size = partition.remote_tier(fetch.offsets.start).and_then(|tier| tier.download_size(&fetch));
        match size {
            Some(size) => self.reserved_bytes += size,
            None => self.unstarted.push((index, fetch)),
        }
        size
    }

    /// Shuffles the downloads to start. Otherwise a sessionless client that never reorders its partitions
    /// would advance only the first few. The download that the response waits for stays first.
    fn shuffle(&mut self, seed: i32) {
        if let Some(others) = self.unstarted.get_mut(usize::from(self.reserved_bytes == 0)..) {
            let hasher = BuildHasherDefault::<DefaultHasher>::default();
            others.sort_by_cached_key(|(index, _)| hasher.hash_one((seed, *index)));
        }
    }
}

/// Starts the missing downloads. Call it after a complete pass over `targets`.
pub(super) fn start_downloads(
    broker: &Broker,
    context: &RequestContext,
    result: &mut FetchResult,
    targets: &[FetchTarget],
    limits: &FetchLimits,
) {
    if !limits.is_incremental {
        result.downloads.shuffle(context.correlation_id);
    }

    let RemoteDownloads { mut reserved_bytes, unstarted } = std::mem::take(&mut result.downloads);
    for (index, fetch) in unstarted {
        let waits_for_records = result.responses.get(index).is_some_and(|(_, data)| {
            data.error_code == 0 && data.diverging_epoch.end_offset < 0 && data.preferred_read_replica < 0
        });
        let Some(partition) = targets.get(index).and_then(|target| target.partition.as_ref().ok()) else {
            continue;
        };
        let tier = partition.remote_tier(fetch.offsets.start);
        let Some(tier) = tier.filter(|_| waits_for_records) else { continue };

        match tier.start_download(fetch.clone(), reserved_bytes) {
            Some(size) => reserved_bytes += size,
            None => return,
        }
        if let Some(tiering) = &broker.tiering {
            tiering.set_read_owner(partition, &fetch, &context.connection_state);
        }
    }
}

/// Keeps the remote records of a response that is not sent, for the client's next fetch.
pub(super) fn keep_unsent(result: &FetchResult, targets: &[FetchTarget], limits: &FetchLimits) {
    let rows = targets.iter().zip(&result.responses).filter(|(_, (_, data))| has_records(data));
    for (target, _) in rows {
        let Ok(partition) = &target.partition else { continue };
        let offset = partition.remote_fetch_start(Offset(target.params.offset), limits.isolation);
        if let Some(fetch) = partition.remote_fetch(offset, 0, limits.isolation)
            && let Some(tier) = partition.remote_tier(offset)
        {
            tier.keep_unsent(&fetch);
        }
    }
}
