//! Ottla's own requests for backup and restore.

use super::admin::Admin;
use ottla_backup::{
    BackupError,
    protocol::{
        BackupCall as _, BackupStatus, CreateRestorePointRequest, DefinitionUpdate, SetBackupNameRequest,
        StatusRequest, TopicRestore, TopicRestored,
    },
};
use std::time::Duration;

const TOPIC_RESTORE_TIMEOUT: Duration = Duration::from_mins(10);
const RESTORE_POINT_TIMEOUT: Duration = Duration::from_mins(10);
const DEFINITION_TIMEOUT: Duration = Duration::from_mins(2);
const SET_NAME_TIMEOUT: Duration = Duration::from_mins(2);

impl Admin {
    /// The backup status of the connected broker. It is empty if the broker rejects the request.
    pub async fn backup_status(&self) -> Option<BackupStatus> {
        Some(
            StatusRequest::result_of(&self.send(&StatusRequest.into_kafka()).await.ok()?).unwrap_or_default(),
        )
    }

    /// Creates a restore point that covers all committed records, and returns its time.
    ///
    /// # Errors
    /// The broker is not the backup coordinator, or the restore point is incomplete.
    pub async fn create_restore_point(&self) -> Result<String, BackupError> {
        let response = self
            .0
            .send_mutation_unpooled(&CreateRestorePointRequest.into_kafka(), RESTORE_POINT_TIMEOUT)
            .await;
        CreateRestorePointRequest::result_of(&response.map_err(BackupError::unavailable)?)
            .map(ottla_backup::time::format)
    }

    /// Sets the backup's name.
    ///
    /// # Errors
    /// An object store request failed.
    pub async fn set_backup_name(&self, name: String) -> Result<(), BackupError> {
        let response =
            self.0.send_mutation_unpooled(&SetBackupNameRequest(name).into_kafka(), SET_NAME_TIMEOUT).await;
        SetBackupNameRequest::result_of(&response.map_err(BackupError::unavailable)?)
    }

    /// Stores parts of the cluster's definition, and waits for a restore point that has them.
    ///
    /// # Errors
    /// The broker is not the backup coordinator, or the store failed.
    pub async fn update_definition(&self, update: DefinitionUpdate) -> Result<(), BackupError> {
        let request = update.into_kafka();
        let response = self.0.send_mutation_unpooled(&request, DEFINITION_TIMEOUT).await;
        DefinitionUpdate::result_of(&response.map_err(BackupError::unavailable)?)
    }

    /// Starts or continues the restore of a topic, and returns why the last attempt failed. The request may
    /// outlast the Lease, which is safe because it never changes an existing topic.
    pub fn restore_topic(&self, request: TopicRestore) -> Option<String> {
        let key = format!("{request:?}");
        let connection = self.0.clone();
        self.0.restores().advance(&key, async move {
            let topic = request.new_name.clone();
            let request = request.into_kafka();
            let response = connection.send_mutation_unpooled(&request, TOPIC_RESTORE_TIMEOUT).await;
            let restored: TopicRestored =
                TopicRestore::result_of(&response.map_err(|error| error.to_string())?)
                    .map_err(|error| error.to_string())?;
            tracing::info!(topic, point = ottla_backup::time::format(restored.point), "restored a topic");
            Ok((topic, restored))
        })
    }

    /// The topics whose restore has succeeded since the last call.
    pub fn take_restored(&self) -> Vec<(String, TopicRestored)> {
        self.0.restores().take_restored()
    }
}
