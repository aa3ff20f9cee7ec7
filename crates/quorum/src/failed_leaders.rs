//! Tracks the brokers that failed while leading partitions, and when they came back, using log timestamps.
//!
//! Clients only reach such a broker again on their next reconnect attempt. This does not apply after a
//! controlled shutdown, which moves leadership away first, or after a pause, which keeps connections open.
//! The state matters only for a few seconds, so it is not part of images or snapshots.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::image::{ApplyError, LEADER_UNCHANGED, MetadataImage};
use crate::record::MetadataRecord;

/// The time at which each failed partition leader became active again after a restart.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RestartedLeaders {
    returned_at: Arc<BTreeMap<i32, i64>>,
    failed: Arc<BTreeSet<i32>>,
    /// The brokers in `failed` that have registered again.
    restarted: Arc<BTreeSet<i32>>,
    /// The brokers that lost a partition leadership in the current batch.
    lost_leadership: BTreeSet<i32>,
    /// The brokers that became active in the current batch.
    activated: BTreeSet<i32>,
}

/// The relevant state of the image before a record is applied.
#[derive(Clone, Copy, Debug)]
enum PriorState {
    /// The partition had this leader.
    Leader(i32),
    /// A broker's ID, and whether it was active.
    Broker(i32, bool),
    Irrelevant,
}

impl RestartedLeaders {
    /// When the broker came back, in ms since the Unix epoch. `None` unless it failed as a leader and
    /// restarted.
    pub fn active_since(&self, id: i32) -> Option<i64> {
        self.returned_at.get(&id).copied()
    }

    /// The brokers that have come back, each with its [`Self::active_since`].
    pub fn returns(&self) -> impl Iterator<Item = (i32, i64)> {
        self.returned_at.iter().map(|(id, at)| (*id, *at))
    }

    /// Applies the record to the image, and tracks which brokers fail or come back.
    ///
    /// # Errors
    /// The record is inconsistent with the image. Nothing is changed in that case.
    pub fn apply(&mut self, record: &MetadataRecord, image: &mut MetadataImage) -> Result<(), ApplyError> {
        let before = Self::prior_state(record, image);
        image.apply(record)?;
        self.track_change(before, image);

        if let MetadataRecord::RegisterBroker(record) = record
            && self.failed.contains(&record.broker_id)
        {
            Arc::make_mut(&mut self.restarted).insert(record.broker_id);
        }
        Ok(())
    }

    /// Ends the current batch, which was written at `timestamp`.
    pub fn end_batch(&mut self, timestamp: i64) {
        self.lost_leadership.clear();
        for id in std::mem::take(&mut self.activated) {
            if Arc::make_mut(&mut self.failed).remove(&id) && Arc::make_mut(&mut self.restarted).remove(&id) {
                Arc::make_mut(&mut self.returned_at).insert(id, timestamp);
            } else if self.returned_at.contains_key(&id) {
                Arc::make_mut(&mut self.returned_at).remove(&id);
            }
        }
    }

    fn prior_state(record: &MetadataRecord, image: &MetadataImage) -> PriorState {
        let broker_state = |id| PriorState::Broker(id, image.active_broker(id).is_some());
        match record {
            MetadataRecord::PartitionChange(change) if change.leader != LEADER_UNCHANGED => {
                let topic = image.topics.by_id(&change.topic_id);
                let partition = topic.and_then(|topic| topic.partitions.get(&change.partition_id));
                partition.map_or(PriorState::Irrelevant, |partition| PriorState::Leader(partition.leader))
            }
            MetadataRecord::RegisterBroker(record) => broker_state(record.broker_id),
            MetadataRecord::BrokerRegistrationChange(record) => broker_state(record.broker_id),
            MetadataRecord::FenceBroker(record) => broker_state(record.id),
            MetadataRecord::UnfenceBroker(record) => broker_state(record.id),
            _ => PriorState::Irrelevant,
        }
    }

    /// Relies on a broker being fenced in the same batch that removes its leaderships.
    fn track_change(&mut self, before: PriorState, image: &MetadataImage) {
        match before {
            PriorState::Leader(leader) => {
                self.lost_leadership.insert(leader);
            }
            PriorState::Broker(id, was_active) => match (was_active, image.active_broker(id).is_some()) {
                (true, false) if self.lost_leadership.contains(&id) => {
                    Arc::make_mut(&mut self.failed).insert(id);
                }
                (false, true) => {
                    self.activated.insert(id);
                }
                _ => {}
            },
            PriorState::Irrelevant => {}
        }
    }
}
