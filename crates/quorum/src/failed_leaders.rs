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
pub struct ReturnedBrokers {
    since: Arc<BTreeMap<i32, i64>>,
    missed: Arc<BTreeSet<i32>>,
    /// The brokers in `failed` that have registered again.
    restarted: Arc<BTreeSet<i32>>,
    /// The brokers that lost a partition leadership in the current batch.
    deposed: BTreeSet<i32>,
    /// The brokers that became active in the current batch.
    back: BTreeSet<i32>,
}

/// The relevant state of the image before a record is applied.
#[derive(Clone, Copy, Debug)]
enum Before {
    /// The partition had this leader.
    Led(i32),
    /// A broker's ID, and whether it was active.
    Served(i32, bool),
    Nothing,
}

impl ReturnedBrokers {
    /// When the broker came back, in ms since the Unix epoch. `None` unless it failed as a leader and
    /// restarted.
    pub fn since(&self, id: i32) -> Option<i64> {
        self.since.get(&id).copied()
    }

    /// Applies the record to the image, and tracks which brokers fail or come back.
    ///
    /// # Errors
    /// The record is inconsistent with the image. Nothing is changed in that case.
    pub fn apply(&mut self, record: &MetadataRecord, image: &mut MetadataImage) -> Result<(), ApplyError> {
        let before = Self::before(record, image);
        image.apply(record)?;
        self.after(before, image);

        if let MetadataRecord::RegisterBroker(record) = record
            && self.missed.contains(&record.broker_id)
        {
            Arc::make_mut(&mut self.restarted).insert(record.broker_id);
        }
        Ok(())
    }

    /// Ends the current batch, which was written at `timestamp`.
    pub fn batch_ends(&mut self, timestamp: i64) {
        self.deposed.clear();
        for id in std::mem::take(&mut self.back) {
            if Arc::make_mut(&mut self.missed).remove(&id) && Arc::make_mut(&mut self.restarted).remove(&id) {
                Arc::make_mut(&mut self.since).insert(id, timestamp);
            } else if self.since.contains_key(&id) {
                Arc::make_mut(&mut self.since).remove(&id);
            }
        }
    }

    fn before(record: &MetadataRecord, image: &MetadataImage) -> Before {
        let broker_state = |id| Before::Served(id, image.active_broker(id).is_some());
        match record {
            MetadataRecord::PartitionChange(change) if change.leader != LEADER_UNCHANGED => {
                let topic = image.topics.by_id(&change.topic_id);
                let partition = topic.and_then(|topic| topic.partitions.get(&change.partition_id));
                partition.map_or(Before::Nothing, |partition| Before::Led(partition.leader))
            }
            MetadataRecord::RegisterBroker(record) => broker_state(record.broker_id),
            MetadataRecord::BrokerRegistrationChange(record) => broker_state(record.broker_id),
            MetadataRecord::FenceBroker(record) => broker_state(record.id),
            MetadataRecord::UnfenceBroker(record) => broker_state(record.id),
            _ => Before::Nothing,
        }
    }

    /// Relies on a broker being fenced in the same batch that removes its leaderships.
    fn after(&mut self, before: Before, image: &MetadataImage) {
        match before {
            Before::Led(leader) => {
                self.deposed.insert(leader);
            }
            Before::Served(id, was_active) => match (was_active, image.active_broker(id).is_some()) {
                (true, false) if self.deposed.contains(&id) => {
                    Arc::make_mut(&mut self.missed).insert(id);
                }
                (false, true) => {
                    self.back.insert(id);
                }
                _ => {}
            },
            Before::Nothing => {}
        }
    }
}
