//! Brokers that failed while they led partitions, and since when they are back, by the times in the log.
//!
//! Clients find such a broker again only when they next try it. A broker that was told to stop gave its
//! leadership away before, so clients have not missed it, and one that was only paused has kept their
//! connections. Neither images nor snapshots have this: it matters for some seconds only.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::image::{ApplyError, LEADER_UNCHANGED, MetadataImage};
use crate::record::MetadataRecord;

/// See the module.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReturnedBrokers {
    since: Arc<BTreeMap<i32, i64>>,
    missed: Arc<BTreeSet<i32>>,
    /// Those of `missed` that have registered again.
    restarted: Arc<BTreeSet<i32>>,
    /// Who lost leadership in the batch that is being read.
    deposed: BTreeSet<i32>,
    /// Who has come back in it.
    back: BTreeSet<i32>,
}

/// What has to be known of the image before a record is applied.
#[derive(Clone, Copy, Debug)]
enum Before {
    /// The partition had this leader.
    Led(i32),
    /// The broker was active or was not.
    Served(i32, bool),
    /// Nothing that matters here.
    Nothing,
}

impl ReturnedBrokers {
    /// Since when the broker is back, in ms since 1970; `None` if it was not missed.
    pub fn since(&self, id: i32) -> Option<i64> {
        self.since.get(&id).copied()
    }

    /// Applies the record to the image, and notes which brokers fail and which come back.
    ///
    /// # Errors
    /// The record does not fit; nothing has changed then.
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

    /// The records since the last time were one batch, written at this time.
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
        let served = |id| Before::Served(id, image.active_broker(id).is_some());
        match record {
            MetadataRecord::PartitionChange(change) if change.leader != LEADER_UNCHANGED => {
                let topic = image.topics.by_id(&change.topic_id);
                let partition = topic.and_then(|topic| topic.partitions.get(&change.partition_id));
                partition.map_or(Before::Nothing, |partition| Before::Led(partition.leader))
            }
            MetadataRecord::RegisterBroker(record) => served(record.broker_id),
            MetadataRecord::BrokerRegistrationChange(record) => served(record.broker_id),
            MetadataRecord::FenceBroker(record) => served(record.id),
            MetadataRecord::UnfenceBroker(record) => served(record.id),
            _ => Before::Nothing,
        }
    }

    /// A broker that is fenced loses what it leads in the same batch.
    fn after(&mut self, before: Before, image: &MetadataImage) {
        match before {
            Before::Led(leader) => {
                self.deposed.insert(leader);
            }
            Before::Served(id, served) => match (served, image.active_broker(id).is_some()) {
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
