//! Decides on which thread a fetch reads. The async worker reads the partitions that can be served from
//! memory. When a partition needs disk I/O, the blocking pool reads it and the next few, under a permit for
//! that disk.

use ottla_wire::ErrorCode;

use super::super::RequestContext;
use super::reading::{DiskAccess, FetchLimits, FetchResult, read_partitions};
use super::{preferred, remote};
use crate::blocking;
use crate::broker::Broker;
use crate::fetch_session::FetchTarget;

/// Keeps a fetch of many uncached partitions from holding a disk's permit for long.
const PARTITIONS_PER_PERMIT: usize = 8;

/// Reads the partitions in the order of the request. The first one with records returns at least one batch,
/// whatever its size. The others return only what still fits.
pub(super) async fn read(
    broker: &Broker,
    context: &RequestContext,
    targets: &[FetchTarget],
    limits: &FetchLimits,
) -> FetchResult {
    let preferred = |target: &FetchTarget| {
        let partition = target.partition.as_ref().ok().filter(|_| limits.is_rack_aware(broker))?;
        preferred::replica(broker, context, partition, target.params.offset, &limits.rack)
    };

    let mut result = FetchResult::of(targets);
    loop {
        let rest = |read| targets.iter().skip(read).map(|target| (target, preferred(target)));
        let read_before = result.responses.len();
        let Some(device) = read_partitions(&mut result, rest(read_before), limits, DiskAccess::None) else {
            remote::start_downloads(broker, context, &mut result, targets, limits);
            return result;
        };

        let next_targets = rest(result.responses.len()).take(PARTITIONS_PER_PERMIT);
        let next_targets = next_targets.map(|(target, preferred)| (target.clone(), preferred)).collect();
        match Box::pin(read_from_disk(result, next_targets, limits.clone(), device)).await {
            Ok(extended_result) => result = extended_result,
            Err(_) => return FetchResult::failed(targets, ErrorCode::KafkaStorageError),
        }
    }
}

async fn read_from_disk(
    mut result: FetchResult,
    targets: Vec<(FetchTarget, Option<i32>)>,
    limits: FetchLimits,
    device: u64,
) -> std::io::Result<FetchResult> {
    let is_follower = limits.replica.is_some();
    let read = move || {
        let targets = targets.iter().map(|(target, preferred)| (target, *preferred));
        read_partitions(&mut result, targets, &limits, DiskAccess::Device(device));
        Ok(result)
    };

    if is_follower {
        blocking::follower_read(device, read).await
    } else {
        blocking::disk_read(device, read).await
    }
}
