//! Changes and ends the retention holds of restored topics. The logs decide what a hold keeps.

use ottla_backup::BackupError;
use ottla_backup::coordinator::BackupCluster as _;
use ottla_backup::protocol::{MetadataChange, ProblemKind, RetentionHoldChange};
use ottla_backup::state::{self, HOLD_EPOCH, HOLD_UNTIL, StateEntry};
use ottla_backup::time;
use tracing::info;

use super::service::BackupService;

impl BackupService {
    /// Handles `BackupRequest::ChangeRetentionHold`.
    ///
    /// # Errors
    /// The time has passed, there is no hold to extend, or the controller is not available.
    pub async fn change_holds(&self, change: RetentionHoldChange) -> Result<Vec<String>, BackupError> {
        if let Some(until) = change.until.filter(|it| *it <= self.cluster.now()) {
            let until = time::format(until);
            return Err(BackupError::Refused(format!(
                "{until} has passed: choose a later time, or end the hold"
            )));
        }

        let image = self.cluster.fresh_image().await?;
        let mut topics: Vec<_> = image.topics.iter().map(|it| it.name.to_string()).collect();
        topics.retain(|it| change.topic.as_ref().is_none_or(|wanted| wanted == it));
        topics.retain(|it| state::held_below_epoch(&image, it).is_some());
        if topics.is_empty() && change.until.is_some() {
            let message = "no such topic has a retention hold: raise retention.ms to keep records for longer";
            return Err(BackupError::Refused(message.to_owned()));
        }

        let entry = |topic: &String| match change.until {
            Some(until) => StateEntry::set(topic, HOLD_UNTIL, &until),
            None => StateEntry::remove(topic, HOLD_UNTIL),
        };
        let entries: Vec<_> = topics.iter().map(entry).collect();
        self.cluster.change(MetadataChange::State(entries)).await?;
        Ok(topics)
    }

    /// Ends the holds whose time has passed, unless the brokers disagree about the time.
    pub(super) async fn expire_holds(&self) -> Result<(), BackupError> {
        if self.coordinator_status.lock().other_problems.contains_key(&ProblemKind::WrongClock) {
            return Ok(());
        }

        let image = self.image();
        let now = self.cluster.now();
        let mut entries = Vec::new();
        for (topic, _) in state::holds(&image).into_iter().filter(|(_, until)| *until <= now) {
            entries.push(StateEntry::remove(&topic, HOLD_UNTIL));
        }
        if !entries.is_empty() {
            info!(topics = entries.len(), "retention resumes for restored topics");
        }

        for (topic, _) in state::topics_with::<i32>(&image, HOLD_EPOCH) {
            if state::held_below_epoch(&image, &topic).is_none() {
                entries.push(StateEntry::remove(&topic, HOLD_EPOCH));
            }
        }
        if entries.is_empty() { Ok(()) } else { self.cluster.change(MetadataChange::State(entries)).await }
    }
}
