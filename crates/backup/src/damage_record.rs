//! The record of a backup's damage. A repair makes only later restore points intact, so the record stays in
//! effect until the earlier ones have expired.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::catalog::PointId;
use crate::codec::encode;
use crate::error::BackupError;
use crate::repository::Repository;
use crate::time;

const OBJECT: &str = "damage";

/// The latest damage that a coordinator has found.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DamageRecord {
    /// Names a missing or corrupt object.
    pub cause: String,
    /// The first point that needs no damaged object. `None` until the repair has ended.
    pub first_intact: Option<PointId>,
}

impl DamageRecord {
    /// Whether all damaged points have expired, given the `oldest` point.
    pub(crate) fn has_expired(&self, oldest: Option<PointId>) -> bool {
        self.first_intact.is_some_and(|first| oldest >= Some(first))
    }
}

impl fmt::Display for DamageRecord {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.first_intact {
            Some(first) => write!(f, "restore points before {} may be damaged", time::format(first.time))?,
            None => write!(f, "all restore points may be damaged")?,
        }
        write!(f, ": {}", self.cause)
    }
}

impl Repository {
    /// The known damage of the points that have not expired.
    ///
    /// # Errors
    /// The store failed.
    pub async fn damage(&self) -> Result<Option<DamageRecord>, BackupError> {
        let record = match self.read_if_present::<DamageRecord>(&self.key(OBJECT)).await {
            Err(BackupError::Damaged(cause)) => Some(DamageRecord { cause, first_intact: None }),
            record => record?,
        };
        let Some(record) = record else { return Ok(None) };
        Ok((!record.has_expired(self.oldest_catalog().await?)).then_some(record))
    }

    pub(crate) async fn has_damage_record(&self) -> Result<bool, BackupError> {
        Ok(self.store().stat(&self.key(OBJECT)).await?.is_some())
    }

    pub(crate) async fn record_damage(&self, record: &DamageRecord) -> Result<(), BackupError> {
        self.write(&self.key(OBJECT), encode(record)).await
    }
}
