//! Decides on which thread a fetch reads. The worker thread reads the partitions that need no files. From the
//! first one that does, the blocking pool continues in the same order, under a permit for that disk.

use std::sync::Arc;

use ottla_wire::ErrorCode;

use super::super::RequestContext;
use super::preferred;
use super::reading::{DiskAccess, Limits, Reading, pass};
use crate::blocking;
use crate::broker::Broker;
use crate::fetch_session::FetchTarget;

/// Reads the partitions in the order of the request. The first one with records returns at least one batch,
/// whatever its size. The others return only what still fits.
pub(super) async fn read(
    broker: &Broker,
    context: &RequestContext,
    targets: &[FetchTarget],
    limits: &Limits,
) -> Reading {
    let preferred = |target: &FetchTarget| {
        let partition = target.partition.as_ref().ok().filter(|_| limits.prefers_own_rack(broker))?;
        preferred::replica(broker, context, partition, target.wanted.offset, &limits.rack)
    };

    let mut reading = Reading::of(targets);
    let rows = targets.iter().map(|target| (target, preferred(target)));
    let Some(device) = pass(&mut reading, rows, limits, DiskAccess::None) else { return reading };

    let rest = targets.iter().skip(reading.answers.len()).map(|target| (target.clone(), preferred(target)));
    let read = read_from_disks(reading, Arc::new((rest.collect(), limits.clone())), device);
    Box::pin(read).await.unwrap_or_else(|_| Reading::failed(targets, ErrorCode::KafkaStorageError))
}

/// The partitions that are still to be read, each with its preferred replica, and the request's limits.
type RemainingFetch = (Vec<(FetchTarget, Option<i32>)>, Limits);

async fn read_from_disks(
    mut reading: Reading,
    rest: Arc<RemainingFetch>,
    first: u64,
) -> std::io::Result<Reading> {
    let (read_before, is_follower) = (reading.answers.len(), rest.1.replica.is_some());
    let mut next = Some(first);

    while let Some(device) = next {
        let rest = Arc::clone(&rest);
        let read = move || {
            let (rows, limits) = &*rest;
            let rows = rows.iter().skip(reading.answers.len() - read_before);
            let rows = rows.map(|(target, preferred)| (target, *preferred));
            Ok((pass(&mut reading, rows, limits, DiskAccess::Device(device)), reading))
        };
        (next, reading) = if is_follower {
            blocking::followers_read(device, read).await?
        } else {
            blocking::disk_read(device, read).await?
        };
    }
    Ok(reading)
}
