//! A share partition on its leader: loads its state from the share coordinator and persists each update.
//!
//! If an update cannot be persisted, the in-memory state is dropped. The next fetch loads the persisted
//! state, as a new leader would.

use std::sync::{Arc, Weak};

use ottla_common::clock;
use ottla_coordinators::share_state::{
    Acknowledgement, DeliverySettings, OffsetRange, SharePartition, SharePartitionKey, ShareStateUpdate,
    UNSET_START_OFFSET, state_batches,
};
use ottla_log::TimestampMs;
use ottla_wire::{ErrorCode, Str};
use parking_lot::Mutex;
use tracing::warn;

use super::{MAX_BACKOFF, SharePartitionManager};
use crate::config::OffsetReset;
use crate::partition::{Isolation, Partition, Waiter};

/// One share group's in-memory state for a partition that this broker leads.
#[derive(Debug)]
pub struct HostedSharePartition {
    pub(super) manager: Arc<SharePartitionManager>,
    pub(super) key: SharePartitionKey,
    pub(super) partition: Arc<Partition>,
    /// The leader epoch with which the state was read. It stays valid while this broker leads.
    leader_epoch: i32,
    inner: Mutex<Inner>,
    /// One fetch reads at a time, since all would read the same records.
    pub(super) read_lock: tokio::sync::Mutex<()>,
    /// Allows one update in flight. The next update includes all changes made in the meantime.
    write_lock: tokio::sync::Mutex<()>,
}

#[derive(Debug, Default)]
struct Inner {
    phase: Phase,
    /// Fetches that wait for a record to become available.
    waiters: Vec<Weak<Waiter>>,
    /// Whether a background task is persisting changes and writing DLQ records.
    is_flushing: bool,
    /// The start offset that the share coordinator has.
    stored_start: i64,
    /// The state must be read again before the next write.
    needs_verification: bool,
}

#[derive(Debug, Default)]
enum Phase {
    #[default]
    Loading,
    /// The loaded state and its state epoch.
    Ready(SharePartition, i32),
    /// Loading failed. Members receive this error.
    LoadFailed(ErrorCode),
    /// Persisting an update failed.
    WriteFailed(ErrorCode),
}

impl HostedSharePartition {
    /// Starts loading the state in the background.
    pub(super) fn load(
        manager: Arc<SharePartitionManager>,
        key: SharePartitionKey,
        partition: Arc<Partition>,
    ) -> Arc<Self> {
        let leader_epoch = partition.leadership().epoch;
        let (inner, read_lock, write_lock) = Default::default();
        let hosted = Arc::new(Self { manager, key, partition, leader_epoch, inner, read_lock, write_lock });

        let weak = Arc::downgrade(&hosted);
        tokio::spawn(async move {
            while let Some(hosted) = weak.upgrade().filter(|hosted| hosted.is_valid()) {
                let _permit = hosted.manager.load_permits.acquire().await;
                match Box::pin(hosted.read_state()).await {
                    // Retry, because clients do not expect this error in a fetch response.
                    Err(ErrorCode::CoordinatorNotAvailable) => tokio::time::sleep(MAX_BACKOFF).await,
                    loaded => {
                        return hosted.set_phase(
                            loaded.unwrap_or_else(|error| Phase::LoadFailed(hosted.client_error(error))),
                        );
                    }
                }
            }
        });
        hosted
    }

    /// Whether it is loaded or loading, and this broker has led the partition ever since.
    pub fn is_valid(&self) -> bool {
        matches!(self.inner.lock().phase, Phase::Loading | Phase::Ready(..))
            && self.partition.leads_since(self.leader_epoch)
    }

    /// The error, if loading the state failed.
    pub fn load_error(&self) -> Option<ErrorCode> {
        if let Phase::LoadFailed(error) = self.inner.lock().phase { Some(error) } else { None }
    }

    /// The name of the partition's topic.
    pub fn topic(&self) -> &Str {
        &self.partition.name().topic
    }

    /// Counts bytes sent to a member.
    pub fn count_bytes_out(&self, bytes: usize) {
        self.partition.count_bytes_out(bytes);
    }

    /// Applies a member's acknowledgements. The response must wait for [`HostedSharePartition::persist`].
    ///
    /// # Errors
    /// The member has not acquired the records.
    pub fn acknowledge(
        &self,
        member: &Str,
        spans: &[OffsetRange<Acknowledgement>],
        settings: &DeliverySettings,
    ) -> Result<(), ErrorCode> {
        let result =
            self.update_records(settings, |records, now| records.acknowledge(member, spans, settings, now));
        result.unwrap_or(Err(ErrorCode::InvalidRecordState))
    }

    /// Waits until all changes so far are persisted.
    ///
    /// # Errors
    /// The changes may not have been persisted, and are discarded from memory.
    pub async fn persist(self: &Arc<Self>) -> Result<(), ErrorCode> {
        let stored = self.persist_changes().await;
        self.flush_in_background();
        stored
    }

    /// Registers `waiter` to be woken when records may be available. Returns the next lock expiry on the
    /// monotonic clock.
    pub fn watch(&self, waiter: &Arc<Waiter>, settings: &DeliverySettings) -> Option<i64> {
        let mut inner = self.inner.lock();
        inner.waiters.retain(|waiter| waiter.strong_count() > 0);
        inner.waiters.push(Arc::downgrade(waiter));
        let (is_full, deadline) = match &inner.phase {
            Phase::Ready(records, _) => (records.next_offset(settings).is_none(), records.next_deadline()),
            _ => (false, None),
        };
        drop(inner);

        if !is_full {
            let isolation = isolation(settings);
            self.partition.watch(Arc::downgrade(waiter), isolation, self.partition.wakeup_count(isolation));
        }
        deadline
    }

    /// Whether the group has finished processing every readable record, and that state is persisted.
    pub(super) fn is_drained(&self, settings: &DeliverySettings) -> bool {
        let inner = self.inner.lock();
        let Phase::Ready(records, _) = &inner.phase else { return false };
        let is_settled = records.next_deadline().is_none() && !inner.needs_flush();
        let next = records.next_offset(settings).filter(|_| is_settled);
        drop(inner);

        next.is_some_and(|next| self.readable_end(settings).is_some_and(|end| next >= end)) && self.is_valid()
    }

    pub(super) fn is_held_by(&self, member: &Str) -> bool {
        self.with_state(|records, _| records.is_held_by(member)).unwrap_or(false)
    }

    /// Releases the records whose acquisition lock has expired. Returns the next expiry.
    pub(super) fn expire(self: &Arc<Self>, settings: &DeliverySettings) -> Option<i64> {
        let next = self.update_records(settings, |records, _| records.next_deadline());
        self.flush_in_background();
        next?
    }

    pub(super) fn release(self: &Arc<Self>, member: &Str, settings: &DeliverySettings) {
        self.update_records(settings, |records, _| records.release(member, settings));
        self.flush_in_background();
    }

    /// Schedules a check that the share coordinator still has the state that was loaded.
    pub(super) fn verify(self: &Arc<Self>) {
        self.inner.lock().needs_verification = true;
        if self.with_state(|records, _| records.force_update()).is_ok() {
            self.flush_in_background();
        }
    }

    /// Applies lock expiry and the log start offset, then runs `change`. `None` if the state is not loaded.
    pub(super) fn update_records<T>(
        &self,
        settings: &DeliverySettings,
        change: impl FnOnce(&mut SharePartition, i64) -> T,
    ) -> Option<T> {
        let now = clock::monotonic_ms();
        let log_start = self.partition.log_start_offset().0;
        let mut inner = self.inner.lock();
        let Phase::Ready(records, _) = &mut inner.phase else { return None };

        let before = records.next_offset(settings).unwrap_or(i64::MAX);
        records.expire_locks(settings, now);
        records.advance_to_log_start(log_start);
        let result = change(records, now);

        if records.next_offset(settings).is_some_and(|next| next < before) {
            inner.wake();
        }
        Some(result)
    }

    /// Spawns a task, if needed, to persist the changes that no request waits for and to write DLQ records.
    pub(super) fn flush_in_background(self: &Arc<Self>) {
        let mut inner = self.inner.lock();
        // If a write is in progress, its caller runs this again afterward.
        if !inner.is_flushing && inner.needs_flush() && self.write_lock.try_lock().is_ok() {
            inner.is_flushing = true;
            let hosted = Arc::clone(self);
            tokio::spawn(async move {
                let succeeded = Box::pin(hosted.flush_once()).await.is_ok();
                hosted.inner.lock().is_flushing = false;
                if succeeded {
                    hosted.flush_in_background();
                }
            });
        }
    }

    async fn flush_once(&self) -> Result<(), ErrorCode> {
        self.persist_changes().await?;
        for span in self.with_state(|records, _| records.pending_dlq_records())? {
            let settings = self.manager.delivery_settings(&self.key.group);
            self.send_dead_letters(span, &settings).await?;
            self.update_records(&settings, |records, _| records.on_dlq_written(span));
        }
        Ok(())
    }

    async fn persist_changes(&self) -> Result<(), ErrorCode> {
        let (target_version, _) = self.with_state(|records, _| records.versions())?;
        let _guard = self.write_lock.lock().await;
        let due = self.with_state(|records, epoch| {
            (records.versions().1 < target_version).then(|| (records.pending_update(), epoch))
        })?;
        let Some((update, state_epoch)) = due else { return Ok(()) };

        match self.write(state_epoch, &update).await {
            Ok(()) => self.with_state(|records, _| records.on_stored(update.version)),
            Err(error) => {
                let error = self.client_error(error);
                self.set_phase(Phase::WriteFailed(error));
                Err(error)
            }
        }
    }

    /// A re-created group reuses state epochs, so the share coordinator cannot fence a write that is based on
    /// the deleted group's state. Such a write would make the new group skip records.
    async fn write(&self, state_epoch: i32, update: &ShareStateUpdate) -> Result<(), ErrorCode> {
        let needs_verification = std::mem::take(&mut self.inner.lock().needs_verification);
        if needs_verification {
            let stored = Box::pin(self.manager.persister.read(&self.key, self.leader_epoch)).await?;
            if (stored.state_epoch, stored.start_offset) != (state_epoch, self.inner.lock().stored_start) {
                return Err(ErrorCode::FencedStateEpoch);
            }
        }

        self.manager.persister.write(&self.key, (self.leader_epoch, state_epoch), update).await?;
        self.inner.lock().stored_start = update.start;
        Ok(())
    }

    async fn read_state(&self) -> Result<Phase, ErrorCode> {
        let stored = self.manager.persister.read(&self.key, self.leader_epoch).await?;
        let start = if stored.start_offset == UNSET_START_OFFSET {
            self.first_offset().await?
        } else {
            stored.start_offset
        };
        let records = SharePartition::new(start, &state_batches!(stored.state_batches));

        if stored.start_offset == UNSET_START_OFFSET {
            // Persist the start offset. Otherwise the next leader would choose again and skip the records
            // appended in between.
            self.manager
                .persister
                .write(&self.key, (self.leader_epoch, stored.state_epoch), &records.pending_update())
                .await?;
        }

        self.inner.lock().stored_start = start;
        Ok(Phase::Ready(records, stored.state_epoch))
    }

    /// The start offset for a group that has never read this partition.
    async fn first_offset(&self) -> Result<i64, ErrorCode> {
        let partition = Arc::clone(&self.partition);
        let end = self.partition.high_watermark().0;
        match self.manager.delivery_settings(&self.key.group).offset_reset {
            OffsetReset::Earliest => Ok(partition.log_start_offset().0),
            // A new leader's high watermark may be behind for a moment.
            _ if !partition.is_high_watermark_current() => Err(ErrorCode::CoordinatorNotAvailable),
            OffsetReset::Latest => Ok(end),
            OffsetReset::ByDuration(ms) => {
                let since = TimestampMs(clock::now().0.saturating_sub(ms).max(0));
                let lookup = partition.find_timestamp(since);
                Ok(lookup
                    .await
                    .map_err(|_| ErrorCode::KafkaStorageError)?
                    .map_or(end, |record| record.offset.0.min(end)))
            }
        }
    }

    fn with_state<T>(&self, read: impl FnOnce(&mut SharePartition, i32) -> T) -> Result<T, ErrorCode> {
        match &mut self.inner.lock().phase {
            Phase::Ready(records, state_epoch) => Ok(read(records, *state_epoch)),
            Phase::LoadFailed(error) | Phase::WriteFailed(error) => Err(*error),
            Phase::Loading => Err(ErrorCode::InvalidRecordState),
        }
    }

    fn set_phase(&self, phase: Phase) {
        let mut inner = self.inner.lock();
        let was_ready = matches!(std::mem::replace(&mut inner.phase, phase), Phase::Ready(..));
        inner.wake();
        drop(inner);

        if was_ready {
            // Sessions in which the partition is idle watch only the log.
            self.partition.notify_changed();
        }
    }

    /// Maps a share coordinator error to the error that members receive.
    fn client_error(&self, error: ErrorCode) -> ErrorCode {
        match error {
            ErrorCode::FencedLeaderEpoch | ErrorCode::FencedStateEpoch => ErrorCode::NotLeaderOrFollower,
            ErrorCode::CoordinatorNotAvailable
            | ErrorCode::UnknownTopicOrPartition
            | ErrorCode::KafkaStorageError => error,
            // The partition has never been initialized for this group.
            ErrorCode::InvalidRequest => ErrorCode::UnknownServerError,
            _ => {
                warn!(
                    group = %self.key.group, partition = %self.partition.name(), %error,
                    "the share coordinator rejected a request; the share consumer gets UNKNOWN_SERVER_ERROR"
                );
                ErrorCode::UnknownServerError
            }
        }
    }
}

impl Inner {
    fn wake(&mut self) {
        self.waiters.drain(..).filter_map(|waiter| waiter.upgrade()).for_each(|waiter| waiter.wake());
    }

    fn needs_flush(&self) -> bool {
        let Phase::Ready(records, _) = &self.phase else { return false };
        let (version, stored) = records.versions();
        stored < version || !records.pending_dlq_records().is_empty()
    }
}

impl Drop for HostedSharePartition {
    fn drop(&mut self) {
        self.manager.remove_if_unused(&self.key);
    }
}

pub(super) fn isolation(settings: &DeliverySettings) -> Isolation {
    if settings.reads_committed { Isolation::ReadCommitted } else { Isolation::ReadUncommitted }
}
