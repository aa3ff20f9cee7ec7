//! Labels backups with their cluster's name, so that a cluster that was created again can find its
//! predecessor's backup.

use std::collections::{BTreeMap, BTreeSet};

use crate::codec::encode;
use crate::error::BackupError;
use crate::repository::{BackupLocation, Repository};

/// A key's last part must fit into a file name.
const MAX_NAME_BYTES: usize = 160;

/// A backup in a location.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NamedBackup {
    /// The cluster that wrote it.
    pub cluster_id: String,
    /// `NAMESPACE.CLUSTER`, if an operator has named it.
    pub name: Option<String>,
    /// Whether a cluster that was restored from it has a backup here too.
    pub is_superseded: bool,
}

impl Repository {
    /// Stores this backup's name.
    ///
    /// # Errors
    /// The name is invalid, or the store failed.
    pub async fn record_name(&self, name: &str) -> Result<(), BackupError> {
        check_name(name)?;
        // The names are part of the keys, so that one listing returns the names of all clusters.
        let key = format!("{}{}.{name}", self.location.names_directory(), self.cluster_id);
        if self.store().stat(&key).await?.is_none() {
            self.write(&key, encode(&())).await?;
        }
        Ok(())
    }
}

impl BackupLocation {
    /// The backups for which `is_wanted` accepts the name.
    ///
    /// # Errors
    /// The store failed.
    pub async fn named_backups(
        &self,
        is_wanted: impl Fn(Option<&str>) -> bool,
    ) -> Result<Vec<NamedBackup>, BackupError> {
        let entries = self.list_names(&self.names_directory()).await?;
        let names: BTreeMap<&str, &str> = entries.iter().filter_map(|entry| entry.split_once('.')).collect();

        let mut backups = Vec::new();
        let mut parents = BTreeSet::new();
        for cluster_id in self.clusters().await? {
            let name = names.get(cluster_id.as_str()).copied();
            if is_wanted(name) {
                match self.repository(&cluster_id).parent().await {
                    Err(BackupError::Damaged(_)) => {}
                    parent => parents.extend(parent?),
                }
                backups.push(NamedBackup { cluster_id, name: name.map(str::to_owned), is_superseded: false });
            }
        }

        for backup in backups.iter_mut() {
            backup.is_superseded = parents.contains(&backup.cluster_id);
        }
        Ok(backups)
    }

    fn names_directory(&self) -> String {
        format!("{}backups/names/", self.prefix)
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
