//! Appends the batches of a request, and decides how long they wait for a slow disk (decision 34).

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use tokio::time::Instant;

use super::batches::{AcceptedBatch, PartitionBatch, ProduceBatches};
use super::{LARGE_REQUEST_BYTES, timed};
use crate::blocking;
use crate::broker::Broker;
use crate::partition::{AppendMode, Partition, ProduceError, WriteKind};
use crate::request::FatalRequestError;

/// From this weighted size of compressed data on, decompression would delay an async worker's other clients.
const DECOMPRESSION_OFFLOAD_THRESHOLD: usize = 256 * 1024;

/// The conditions under which a request stops waiting for a log.
#[derive(Clone, Copy)]
pub(super) struct WaitLimit<'a> {
    broker: &'a Broker,
    deadline: Option<Instant>,
}

impl<'a> WaitLimit<'a> {
    pub(super) fn of(broker: &'a Broker, batches: &ProduceBatches) -> Self {
        Self { broker, deadline: batches.deadline }
    }

    pub(super) fn is_reached(self, partition: &Partition) -> bool {
        let resources = &self.broker.resources;
        let starves_other_disks = resources.memory.is_contended() && partition.context().has_several_disks();

        self.has_timed_out()
            || partition.has_other_leader()
            || (partition.is_disk_paused() && (starves_other_disks || resources.stopping.is_cancelled()))
    }

    /// Rejects a batch whose wait limit was reached.
    pub(super) fn reject(self, accepted: &AcceptedBatch) -> ProduceError {
        let error = if self.has_timed_out() { ProduceError::TimedOut } else { ProduceError::Stalled };
        accepted.partition.reject(&accepted.records, error)
    }

    fn has_timed_out(self) -> bool {
        self.deadline.is_some_and(|deadline| deadline <= Instant::now())
    }
}

/// Appends the batches of a request of `size` bytes. Nonblocking appends run first, one log directory at a
/// time. Appends that would block then run concurrently. Also returns the time spent in nonblocking appends.
pub(super) async fn append(
    broker: &Broker,
    mut batches: ProduceBatches,
    size: usize,
) -> Result<(ProduceBatches, Duration), FatalRequestError> {
    let limit = WaitLimit::of(broker, &batches);
    let kind = write_kind(&batches, size);
    let mut spent = Duration::ZERO;

    while let Some(directory) = batches.next_directory() {
        let should_abort = || batches.untried().any(|accepted| limit.is_reached(&accepted.partition));
        let Some(permit) = directory.write_permit(kind, should_abort).await else {
            batches.try_each(|accepted| {
                limit.is_reached(&accepted.partition).then(|| Err(limit.reject(accepted)))
            });
            continue;
        };

        let append = move || timed(|| batches.append_in(&directory));
        let took;
        (batches, took) = match kind {
            WriteKind::Ordinary => broker.partitions.context().run_appends(append),
            _ => {
                blocking::run_holding_permit(permit, append).await.map_err(|_| FatalRequestError::Stopping)?
            }
        };
        spent += took;
    }

    let postponed = batches.iter_mut().filter(|batch| batch.is_postponed());
    join_all(postponed.map(|batch| append_queued(batch, limit))).await;
    Ok((batches, spent))
}

fn write_kind(batches: &ProduceBatches, size: usize) -> WriteKind {
    if size >= LARGE_REQUEST_BYTES {
        WriteKind::Large
    } else if batches.decompression_cost() >= DECOMPRESSION_OFFLOAD_THRESHOLD {
        WriteKind::Compressed
    } else {
        WriteKind::Ordinary
    }
}

async fn append_queued(batch: &mut PartitionBatch, limit: WaitLimit<'_>) {
    let Ok(accepted) = &batch.accepted else { return };
    let queued = accepted.clone();

    let append = move |_: &Arc<Partition>| queued.append(AppendMode::MayBlock);
    let outcome = accepted.partition.run_queued(|| limit.is_reached(&accepted.partition), append).await;
    batch.complete(outcome.unwrap_or_else(|| Err(limit.reject(accepted))));
}
