//! Checks that all brokers see the coordinator's store and can read from it. A store's name proves neither: a
//! directory may not be mounted, and two servers can have the same bucket.

use std::collections::BTreeMap;

use ottla_common::clock::Millis;

use super::environment::{BackupCluster, call_each, for_all};
use super::sampling::ClusterSample;
use crate::codec::encode;
use crate::error::BackupError;
use crate::protocol::StoreCheckRequest;
use crate::repository::Repository;

/// A mount or a permission can also change while a broker runs.
const RECHECK_MS: i64 = 60_000;

#[derive(Default)]
pub(super) struct StoreChecks {
    /// The epoch and the last result of each unfenced broker.
    brokers: BTreeMap<i32, (i64, CheckResult)>,
    all_checked_at: Option<Millis>,
}

#[derive(Debug, PartialEq, Eq)]
enum CheckResult {
    Passed,
    /// The broker does not know the request, as with Apache Kafka.
    Unsupported,
    /// One timeout or restart is not reported.
    Interrupted,
    /// It may see the same store, so its uploads continue.
    Failed(BackupError),
    /// Its uploads would be missing from the backup.
    OtherStore(BackupError),
}

impl StoreChecks {
    /// Checks the brokers that are new, have restarted or have failed, and periodically all of them.
    pub(super) async fn run(
        &mut self,
        cluster: &dyn BackupCluster,
        repository: &Repository,
        sample: &ClusterSample,
    ) -> Result<(), BackupError> {
        let epoch_of = |id: i32| sample.image.broker(id).filter(|it| !it.fenced).map(|it| it.epoch);
        self.brokers.retain(|id, (epoch, _)| epoch_of(*id) == Some(*epoch));

        let now = cluster.monotonic();
        let checks_all = self.all_checked_at.is_none_or(|at| now.since(at) >= RECHECK_MS);
        let mut due = sample.brokers.clone();
        due.retain(|id| epoch_of(*id).is_some() && (checks_all || !self.is_settled(*id)));
        if due.is_empty() {
            return Ok(());
        }

        let request =
            StoreCheckRequest { location: repository.location.name.clone(), nonce: cluster.nonce() };
        let key = repository.probe_key(request.nonce);
        repository.write(&key, encode(&request.nonce)).await?;
        for (id, response) in call_each(cluster, for_all(&due, &request)).await {
            self.record(id, epoch_of(id).unwrap_or(-1), CheckResult::of(response));
        }
        if checks_all {
            self.all_checked_at = Some(now);
        }

        // The garbage collection reports denied deletes.
        drop(repository.store().delete(&[key]).await);
        Ok(())
    }

    fn is_settled(&self, id: i32) -> bool {
        matches!(self.brokers.get(&id), Some((_, CheckResult::Passed | CheckResult::Unsupported)))
    }

    fn record(&mut self, id: i32, epoch: i64, result: CheckResult) {
        let previous = self.brokers.get(&id).map(|(_, result)| result);
        let result = match (previous, result) {
            // A failed read does not disprove what an earlier one has shown.
            (Some(CheckResult::OtherStore(_)), CheckResult::Failed(_)) => return,
            (
                None | Some(CheckResult::Passed | CheckResult::Unsupported),
                CheckResult::Failed(BackupError::Unavailable(_)),
            ) => CheckResult::Interrupted,
            (_, result) => result,
        };
        self.brokers.insert(id, (epoch, result));
    }

    /// The brokers that must not upload, and why.
    pub(super) fn brokers_with_other_store(&self) -> impl Iterator<Item = (i32, &BackupError)> {
        self.brokers.iter().filter_map(|(id, (_, result))| match result {
            CheckResult::OtherStore(error) => Some((*id, error)),
            _ => None,
        })
    }

    pub(super) fn failure(&self) -> Option<String> {
        self.brokers.iter().find_map(|(id, (_, result))| match result {
            CheckResult::Failed(error) | CheckResult::OtherStore(error) => {
                Some(format!("broker {id} cannot read an object that the backup has just written: {error}"))
            }
            _ => None,
        })
    }

    pub(super) fn warning(&self) -> Option<String> {
        let (id, _) = self.brokers.iter().find(|(_, (_, result))| *result == CheckResult::Unsupported)?;
        Some(format!("broker {id} does not support the check that it sees the same store"))
    }
}

impl CheckResult {
    fn of(response: Result<Option<BackupError>, BackupError>) -> Self {
        match response {
            Ok(None) => Self::Passed,
            Err(BackupError::Refused(_)) => Self::Unsupported,
            Ok(Some(BackupError::Damaged(cause))) => Self::OtherStore(BackupError::Refused(format!(
                "it sees another store than the backup coordinator ({cause}). Give all brokers the same \
                 endpoint, or mount the same shared directory on all of them"
            ))),
            Ok(Some(error)) | Err(error) => Self::Failed(error),
        }
    }
}

impl Repository {
    /// Handles `BackupRequest::CheckStore`.
    ///
    /// # Errors
    /// The store failed, or is not the coordinator's.
    pub async fn check_store(&self, request: &StoreCheckRequest) -> Result<(), BackupError> {
        self.check_location(&request.location)?;

        let key = self.probe_key(request.nonce);
        if self.read::<u64>(&key).await? != request.nonce {
            return Err(BackupError::Damaged(format!("{key} has other content")));
        }
        Ok(())
    }

    fn probe_key(&self, nonce: u64) -> String {
        self.key(&format!("probes/{nonce:016x}"))
    }
}
