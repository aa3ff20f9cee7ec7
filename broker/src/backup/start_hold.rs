//! Keeps a new cluster from serving while its user has to decide about a restore. The broker keeps running,
//! and publishes the reason in the metadata log, where the operator reads it.

use ottla_backup::coordinator::BackupCluster as _;
use ottla_backup::protocol::MetadataChange;
use ottla_backup::state::{self, CLUSTER, HoldReason, STARTED_EMPTY, StateEntry, UNCHECKED_NAME};
use ottla_backup::{BackupError, NamedBackup};
use ottla_quorum::MetadataImage;
use tracing::warn;

use super::changes::check_empty;
use super::run::FailureLog;
use super::service::BackupService;

/// Why this broker does not serve yet.
pub(super) type Hold = (HoldReason, String);

/// What this broker has last published.
#[derive(Default)]
pub(super) struct PublishedHold(Option<Hold>);

impl BackupService {
    /// Returns once a cluster that has never served may start empty. If its store has a backup with its name,
    /// a GitOps tool has probably created it again after a disaster, and clients must not write to it.
    pub(super) async fn await_empty_start(&self) {
        let mut published = PublishedHold::default();
        let mut failure_log = FailureLog::new("failed to look for an earlier backup of this cluster");
        while let Some(name) = self.unchecked_name(&self.image()) {
            if let Err(error) = self.check_name(&name, &mut published).await {
                failure_log.record_and_back_off(Some(&error)).await;
            }
        }

        // A failure is harmless, because the operator ignores the entries of a cluster that serves.
        drop(self.publish_hold(&mut published, None).await);
    }

    /// Publishes why this broker does not serve, or that nothing holds it any more.
    pub(super) async fn publish_hold(
        &self,
        published: &mut PublishedHold,
        hold: Option<Hold>,
    ) -> Result<(), BackupError> {
        if published.0 == hold {
            return Ok(());
        }

        if let Some((_, message)) = &hold {
            warn!("this cluster serves no client: {message}");
        }
        let entry = state::hold_entry(&self.image(), self.partitions.context().node_id, hold.as_ref());
        self.cluster.commit_change(MetadataChange::State(vec![entry])).await?;
        published.0 = hold;
        Ok(())
    }

    /// The name is stored, because a `KafkaCluster` that is created again on the same volumes looks old to
    /// the operator.
    fn unchecked_name(&self, image: &MetadataImage) -> Option<String> {
        let is_set = |key| state::get::<String>(image, CLUSTER, key).is_some();
        if self.setup.restore.is_some() || is_set(state::PLAN) || is_set(STARTED_EMPTY) {
            return None;
        }
        state::get(image, CLUSTER, UNCHECKED_NAME)
            .or(self.setup.name.clone())
            .filter(|_| check_empty(image).is_ok())
    }

    /// Returns once the question is settled.
    async fn check_name(&self, name: &str, published: &mut PublishedHold) -> Result<(), BackupError> {
        let hold = if self.is_enabled() && !self.setup.starts_empty {
            self.look_for_backup(name, published).await?
        } else {
            None
        };

        if hold.is_some() {
            self.publish_hold(published, hold).await?;
        } else {
            let entries = vec![
                StateEntry::set(CLUSTER, STARTED_EMPTY, &""),
                StateEntry::remove(CLUSTER, UNCHECKED_NAME),
            ];
            self.cluster.commit_change(MetadataChange::State(entries)).await?;
        }
        self.wait_for_image(&|image| self.unchecked_name(image).is_none()).await;
        Ok(())
    }

    async fn look_for_backup(
        &self,
        name: &str,
        published: &mut PublishedHold,
    ) -> Result<Option<Hold>, BackupError> {
        let image = self.image();
        if !state::has_never_served(&image) {
            let entry = StateEntry::set(CLUSTER, UNCHECKED_NAME, &name);
            self.cluster.commit_change(MetadataChange::State(vec![entry])).await?;
        }

        let location = self.location(Some(&image.cluster_id))?;
        match location.named_backups(|other| other == Some(name)).await {
            Ok(backups) => Ok(backup_exists(&backups, &image.cluster_id, &location.name)),
            Err(error) => {
                // Only the first cause, because each message of a store can differ.
                if published.0.is_none() {
                    self.publish_hold(published, Some(store_unanswered(&error))).await?;
                }
                Err(error)
            }
        }
    }
}

fn backup_exists(backups: &[NamedBackup], own_id: &str, location: &str) -> Option<Hold> {
    let others = backups.iter().filter(|backup| backup.cluster_id != own_id && !backup.is_superseded);
    let ids = Vec::from_iter(others.map(|backup| backup.cluster_id.as_str())).join(", ");
    let message = format!(
        "{location} has the backup of an earlier cluster with this name (cluster ID {ids}). To restore it, run \
         kubectl ottla restore cluster. To start without its records, set spec.backup.startEmpty"
    );
    (!ids.is_empty()).then_some((HoldReason::BackupExists, message))
}

fn store_unanswered(error: &BackupError) -> Hold {
    let message = format!(
        "its store may have the backup of an earlier cluster with this name, and does not answer: {error}. \
         Correct the KafkaObjectStore. To start without this check, set spec.backup.startEmpty"
    );
    (HoldReason::StoreUnanswered, message)
}
