//! Labels backups with their cluster's name, so that a cluster that was recreated empty can detect its
//! predecessor's backup.

use std::collections::BTreeSet;

use crate::codec::encode;
use crate::error::BackupError;
use crate::protocol::EarlierBackup;
use crate::repository::Repository;

/// A key's last part must fit into a file name.
const MAX_NAME_BYTES: usize = 160;

impl Repository {
    /// Stores this backup's name, and returns the other backups in its location that have the same name or no
    /// name. The list is empty for a restored cluster.
    ///
    /// # Errors
    /// The name is invalid, this backup has no restore point yet, or the store failed.
    pub async fn record_name(&self, name: &str) -> Result<Vec<EarlierBackup>, BackupError> {
        check_name(name)?;
        let is_restored = self.parent().await?.is_some();

        // The names are part of the keys, so that one listing returns the names of all clusters.
        let directory = format!("{}backups/names/", self.location.prefix);
        let entries = BTreeSet::from_iter(self.location.list_names(&directory).await?);
        let own_entry = format!("{}.{name}", self.cluster_id);
        if !entries.contains(&own_entry) {
            self.write(&format!("{directory}{own_entry}"), encode(&())).await?;
        }
        if is_restored {
            return Ok(Vec::new());
        }

        let clusters = self.location.clusters().await?;
        let named_clusters: BTreeSet<&str> =
            entries.iter().filter_map(|entry| Some(entry.split_once('.')?.0)).collect();
        let others = clusters.into_iter().filter(|id| *id != self.cluster_id);
        Ok(others
            .map(|id| EarlierBackup { is_named: entries.contains(&format!("{id}.{name}")), cluster_id: id })
            .filter(|backup| backup.is_named || !named_clusters.contains(backup.cluster_id.as_str()))
            .collect())
    }
}

fn check_name(name: &str) -> Result<(), BackupError> {
    let is_plain = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-.".contains(&byte));
    if is_plain && (1..=MAX_NAME_BYTES).contains(&name.len()) {
        return Ok(());
    }
    Err(BackupError::Refused(format!(
        "a backup's name must have 1 to {MAX_NAME_BYTES} letters, digits, dashes and dots"
    )))
}
