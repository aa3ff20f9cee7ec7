//! Keeps a second agent from taking over a backup while the first one runs.
//!
//! The lease only prevents two agents from fencing each other in turn. The conditional write of each point
//! keeps the chain intact, whatever the clocks say.

use ottla_common::clock::Millis;

use super::notes::ImportNotes;
use super::source::SourceCluster;
use crate::catalog::{PointHeader, PointId};
use crate::codec::encode;
use crate::error::BackupError;
use crate::repository::Repository;

/// The object with the nonce of the last agent that has stopped gracefully.
const RELEASED: &str = "import/released";
const SLACK_MS: i64 = 5000;

/// Watches the newest point of another agent.
#[derive(Debug, Default)]
pub(super) struct LeaseWatch {
    /// The point, and when it was first seen.
    head: Option<(PointId, Millis)>,
}

impl LeaseWatch {
    pub(super) fn head(&self) -> Option<PointId> {
        self.head.map(|(id, _)| id)
    }

    /// Whether the writer of the newest point may still be running.
    pub(super) async fn is_held(
        &mut self,
        repository: &Repository,
        source: &dyn SourceCluster,
        head: &PointHeader,
        notes: &ImportNotes,
    ) -> Result<bool, BackupError> {
        self.head.take_if(|(id, _)| *id != head.id);
        let (_, seen_at) = *self.head.get_or_insert((head.id, source.monotonic()));

        // The second condition ends the lease of an agent whose clock was ahead.
        let duration_ms = notes.lease_until.0.saturating_sub(notes.sampled_at.0);
        if source.now() >= notes.lease_until || source.monotonic().since(seen_at) >= duration_ms {
            return Ok(false);
        }

        Ok(!is_released(repository, head).await?)
    }
}

/// Whether the writer of this point has stopped gracefully.
pub(super) async fn is_released(repository: &Repository, head: &PointHeader) -> Result<bool, BackupError> {
    match repository.read::<u64>(&repository.key(RELEASED)).await {
        Err(BackupError::Damaged(_)) => Ok(false),
        released => Ok(released? == head.writer),
    }
}

/// The length of a lease after a point that took `work_ms`.
pub(super) fn duration_ms(interval_ms: i64, work_ms: i64) -> i64 {
    let margin_ms = 2 * interval_ms.min(SLACK_MS) + SLACK_MS;
    work_ms.saturating_mul(3).saturating_add(interval_ms).saturating_add(margin_ms)
}

pub(super) async fn release(repository: &Repository, writer: u64) -> Result<(), BackupError> {
    repository.write(&repository.key(RELEASED), encode(&writer)).await
}
