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
        let partition = target.partition.as_ref().ok().filter(|_| limits.prefers_own_rack(broker))?;
        preferred::replica(broker, context, partition, target.params.offset, &limits.rack)
    };

    let mut reading = FetchResult::of(targets);
    loop {
        let rest = |read| targets.iter().skip(read).map(|target| (target, preferred(target)));
        let read_before = reading.responses.len();
        let Some(device) = read_partitions(&mut reading, rest(read_before), limits, DiskAccess::None) else {
            remote::start_downloads(broker, context, &mut reading, targets, limits);
            return reading;
        };

        let rows = rest(reading.responses.len()).take(PARTITIONS_PER_PERMIT);
        let rows = rows.map(|(target, preferred)| (target.clone(), preferred)).collect();
        match Box::pin(read_from_disk(reading, rows, limits.clone(), device)).await {
            Ok(continued) => reading = continued,
            Err(_) => return FetchResult::failed(targets, ErrorCode::KafkaStorageError),
        }
    }
}

async fn read_from_disk(
    mut reading: FetchResult,
    rows: Vec<(FetchTarget, Option<i32>)>,
    limits: FetchLimits,
    device: u64,
) -> std::io::Result<FetchResult> {
    let is_follower = limits.replica.is_some();
    let read = move || {
        let rows = rows.iter().map(|(target, preferred)| (target, *preferred));
        read_partitions(&mut reading, rows, &limits, DiskAccess::Device(device));
        Ok(reading)
    };

    if is_follower {
        blocking::follower_read(device, read).await
    } else {
        blocking::disk_read(device, read).await
    }
}
