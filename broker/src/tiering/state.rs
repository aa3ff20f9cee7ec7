//! This broker's materialized view of the two internal topics of tiered storage: remote segment metadata, and
//! claims (the nonces that prove ownership of the bucket prefix, and the brokers' reports on the store).

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use ottla_log::Offset;
use ottla_log::record_reader;
use ottla_tiering::metadata::{self, CLAIMS_TOPIC, MetadataError, MetadataEvent};
use ottla_tiering::sharing::{StoreReport, StoreReports};
use ottla_tiering::{PartitionId, RemoteLog};
use ottla_wire::Uuid;
use ottla_wire::batch::{Batch, batches};
use parking_lot::Mutex;
use tokio::sync::watch;
use tracing::error;

use super::TaskError;
use crate::partition::TopicPartition;

/// The number of claims kept in memory, which covers several weeks.
const MAX_CLAIMS: usize = 50_000;
/// The maximum decompressed size of a batch.
const MAX_BATCH: usize = 16 << 20;

/// A partition of an internal topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum StatePartition {
    /// This partition of `__remote_log_metadata`.
    Metadata(i32),
    /// The only partition of `__ottla_store_claims`.
    Claims,
}

impl StatePartition {
    pub(super) fn name(self) -> TopicPartition {
        match self {
            Self::Metadata(index) => TopicPartition::new(metadata::TOPIC, index),
            Self::Claims => TopicPartition::new(CLAIMS_TOPIC, 0),
        }
    }
}

/// The ID of a topic, and the next offset to consume.
pub(super) type Position = (Uuid, Offset);

/// The state of all partitions that this broker subscribes to.
#[derive(Default)]
pub struct StateView {
    logs: Mutex<BTreeMap<StatePartition, ConsumedLog>>,
    advanced: watch::Sender<()>,
}

#[derive(Default)]
struct ConsumedLog {
    position: Position,
    /// The consumer has caught up once. From then on, the view has every segment that a local replica relies
    /// on.
    is_loaded: bool,
    /// A record was damaged or had an unknown version.
    is_partial: bool,
    remote: BTreeMap<PartitionId, Arc<RemoteLog>>,
    claims: VecDeque<Uuid>,
    store_reports: StoreReports,
}

impl StateView {
    pub(super) fn subscribe(&self, log: StatePartition) {
        self.logs.lock().entry(log).or_default();
    }

    /// The subscriptions, and how far each is consumed.
    pub fn positions(&self) -> Vec<(StatePartition, Position)> {
        self.logs.lock().iter().map(|(log, consumed)| (*log, consumed.position)).collect()
    }

    /// Clears the state and seeks to `position`, if the current position is still `from`.
    pub(super) fn reset(&self, log: StatePartition, from: Position, position: Position) {
        if let Some(consumed) = self.logs.lock().get_mut(&log).filter(|consumed| consumed.position == from) {
            *consumed = ConsumedLog { position, ..ConsumedLog::default() };
        }
        self.advanced.send_replace(());
    }

    /// Waits until everything below this position is consumed.
    pub async fn wait_for_position(&self, log: StatePartition, (topic_id, offset): Position) {
        let mut advanced = self.advanced.subscribe();
        let has_reached =
            |consumed: &ConsumedLog| consumed.position.0 == topic_id && consumed.position.1 >= offset;
        while !self.logs.lock().get(&log).is_some_and(has_reached) && advanced.changed().await.is_ok() {}
    }

    pub(super) fn set_loaded(&self, log: StatePartition) {
        self.logs.lock().entry(log).or_default().is_loaded = true;
    }

    pub(super) fn is_loaded(&self, log: StatePartition) -> bool {
        self.logs.lock().get(&log).is_some_and(|consumed| consumed.is_loaded)
    }

    /// A partition's remote segments, once `log` is loaded.
    pub(super) fn remote_log(&self, log: StatePartition, partition: PartitionId) -> Option<Arc<RemoteLog>> {
        let logs = self.logs.lock();
        let consumed = logs.get(&log).filter(|consumed| consumed.is_loaded)?;
        let mut remote = consumed.remote.get(&partition).cloned().unwrap_or_default();
        if consumed.is_partial {
            Arc::make_mut(&mut remote).is_partial = true;
        }
        Some(remote)
    }

    /// The partitions that have remote segments.
    pub(super) fn partitions(&self, log: StatePartition) -> Vec<PartitionId> {
        self.logs.lock().get(&log).iter().flat_map(|consumed| consumed.remote.keys().copied()).collect()
    }

    pub(super) fn has_ownership_nonce(&self, nonce: Uuid) -> bool {
        self.logs
            .lock()
            .get(&StatePartition::Claims)
            .is_some_and(|consumed| consumed.claims.iter().rev().any(|claim| *claim == nonce))
    }

    pub(super) fn with_store_reports<R>(&self, read: impl FnOnce(&StoreReports) -> R) -> R {
        read(&self.logs.lock().entry(StatePartition::Claims).or_default().store_reports)
    }

    /// Applies the batches that were fetched at `from`. Adds the affected partitions to `changed`.
    pub(super) fn apply(
        &self,
        log: StatePartition,
        mut from: Position,
        records: &Bytes,
        changed: &mut BTreeSet<PartitionId>,
    ) -> Result<(), TaskError> {
        // The last batch may be cut off.
        for batch in batches(records).map_while(Result::ok) {
            let values = values(&batch).map_err(|error| {
                TaskError::Unavailable(format!("{} is damaged at offset {}: {error}", log.name(), from.1))
            })?;

            let mut logs = self.logs.lock();
            let Some(consumed) = logs.get_mut(&log).filter(|consumed| consumed.position == from) else {
                break;
            };
            changed.extend(values.into_iter().filter_map(|value| consumed.apply(log, value)));
            from.1 = Offset(batch.header.next_offset());
            consumed.position = from;
            self.advanced.send_replace(());
        }
        Ok(())
    }
}

impl ConsumedLog {
    fn apply(&mut self, log: StatePartition, value: Bytes) -> Option<PartitionId> {
        if log == StatePartition::Claims {
            if let Some(report) = StoreReport::decode(&value) {
                self.store_reports.apply(report);
                return None;
            }

            self.claims.drain(..self.claims.len().saturating_sub(MAX_CLAIMS));
            self.claims.push_back(str::from_utf8(&value).ok()?.parse().ok()?);
            return None;
        }

        let event = MetadataEvent::decode(value).unwrap_or_else(|error| {
            error!(partition = %log.name(), offset = %self.position.1, %error, "skipped an invalid remote \
                log metadata record; make sure that only brokers can write to this topic");
            self.is_partial |= !matches!(error, MetadataError::Frame(_));
            None
        })?;

        let partition = event.partition();
        let remote = Arc::make_mut(self.remote.entry(partition).or_default());
        remote.apply(event);
        if remote.all().len() == 0 {
            self.remote.remove(&partition);
        }
        Some(partition)
    }
}

fn values(batch: &Batch) -> Result<Vec<Bytes>, Box<dyn std::error::Error>> {
    batch.verify_crc()?;
    let values = record_reader::records(batch, MAX_BATCH)?
        .filter_map(|record| record.map(|record| record.value).transpose());
    Ok(values.collect::<Result<_, _>>()?)
}
