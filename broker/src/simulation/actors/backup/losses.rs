//! Compares a restore that skips lost packs (the objects that store record batches) with a complete restore.

use std::ops::Range;

use bytes::Bytes;
use futures::future::{BoxFuture, ready};
use ottla_backup::restore::{DownloadTarget, PartitionPlan, download};
use ottla_backup::{BackupError, Repository};
use ottla_log::Offset;
use ottla_wire::batch::{Batch, batches};

#[derive(Default)]
struct DamagedReplica {
    batches: Vec<Batch>,
    lost: Vec<Range<Offset>>,
}

/// The last offset of a batch with records, and the key of the marker that ends its transaction.
type BatchOutcome = (Offset, Option<Bytes>);

impl DownloadTarget for DamagedReplica {
    fn append(&mut self, _: usize, content: Bytes) -> Result<(), BackupError> {
        self.batches.extend(batches(&content).map(Result::unwrap));
        Ok(())
    }

    fn accept_loss(
        &mut self,
        _: usize,
        offsets: Range<Offset>,
        _: BackupError,
    ) -> BoxFuture<'_, Result<(), BackupError>> {
        self.lost.push(offsets);
        Box::pin(ready(Ok(())))
    }
}

/// Checks that exactly the offsets reported as lost are missing, and that no transaction changes its outcome.
/// Returns whether any offsets were lost.
pub(super) async fn check_damaged_restore(
    repository: &Repository,
    plan: &PartitionPlan,
    intact: &[Batch],
) -> Result<bool, BackupError> {
    let mut replica = DamagedReplica::default();
    for result in download(repository, &[(plan, plan.offsets.clone())], &mut replica).await? {
        result?;
    }
    if replica.lost.is_empty() {
        return Ok(false);
    }

    let mut expected = outcomes(intact, plan.offsets.start);
    expected.retain(|(offset, _)| !replica.lost.iter().any(|range| range.contains(offset)));
    let actual = outcomes(&replica.batches, plan.offsets.start);
    let is_ordered =
        replica.batches.is_sorted_by(|one, next| one.header.next_offset() <= next.header.base_offset);
    if actual != expected || !is_ordered {
        let lost = replica.lost;
        return Err(BackupError::Damaged(format!("without {lost:?} a log has {actual:?}, not {expected:?}")));
    }
    Ok(true)
}

fn outcomes(log_batches: &[Batch], start: Offset) -> Vec<BatchOutcome> {
    let mut outcomes = Vec::new();
    for (at, batch) in log_batches.iter().enumerate() {
        let header = &batch.header;
        if header.is_control() || header.record_count == 0 || header.last_offset() < start.0 {
            continue;
        }

        let later = if header.is_transactional() { &log_batches[at..] } else { &[] };
        let mut markers = later
            .iter()
            .filter(|batch| batch.header.is_control() && batch.header.producer_id == header.producer_id);
        let key = markers.find_map(|marker| marker.records().unwrap().next()?.unwrap().key);
        outcomes.push((Offset(header.last_offset()), key));
    }
    outcomes
}
