//! Writes keyed records and checks compaction. Below the cleaner checkpoint, a log must have at most one
//! record per key, even after it was truncated and written again.

use std::collections::BTreeSet;

use bytes::Bytes;
use ottla_common::clock;
use ottla_log::{AppendOrigin, Offset};
use ottla_wire::batch::{Batch, BatchBuilder, Record, RecordIter};

use super::checker::{Violation, ensure};
use super::topics::COMPACTED_TOPIC;
use super::world::SimulatedCluster;
use crate::partition::{Partition, RequiredAcks};
use crate::replication::test_support::read_raw_batches;

const KEYS: usize = 5;

impl SimulatedCluster {
    /// Writes values or tombstones for random keys to the current leader.
    pub(super) fn produce_keyed(&mut self) -> Result<(), Violation> {
        let leader = self.checker.latest_image.partition(COMPACTED_TOPIC, 0).map_or(-1, |state| state.leader);
        let Some(node_index) = self.nodes.iter().position(|node| node.id == leader) else { return Ok(()) };
        let node = &self.nodes[node_index];
        if node.paused_until > self.now {
            return Ok(());
        }

        node.set_clock(self.now);
        let broker = node.process.as_ref().and_then(|process| process.broker.as_ref());
        let Some(partition) = broker.and_then(|broker| broker.partitions.find(COMPACTED_TOPIC, 0)) else {
            return Ok(());
        };

        let mut batch = BatchBuilder::new(0);
        for _ in 0..=self.rng.below(2) {
            let key = Some(Bytes::from(format!("key-{}", self.rng.below(KEYS))));
            let value = (!self.rng.one_in(4)).then(|| Bytes::from_static(b"value"));
            batch.push(Record { timestamp: clock::now().0, key, value, ..Record::default() });
        }

        let written =
            partition.append(batch.build(), AppendOrigin::Client, RequiredAcks::Leader, clock::now());
        self.trace
            .record(self.now, &[17, leader.into()], || format!("{COMPACTED_TOPIC} on {leader}: {written:?}"));
        self.run_node(node_index)
    }
}

/// Checks that no key occurs twice below the cleaner checkpoint.
pub(super) fn check_cleaned(node: i32, partition: &Partition) -> Result<(), Violation> {
    let Some(cleaned) = partition.cleaned_up_to() else { return Ok(()) };

    let mut seen = BTreeSet::new();
    for raw in read_raw_batches(partition, partition.log_start_offset(), cleaned) {
        let batch = Batch::parse(&raw).unwrap();
        for record in RecordIter::new(&batch.header, batch.body()).map(Result::unwrap) {
            let is_new = Offset(record.offset) >= cleaned || seen.insert(record.key.clone());
            ensure(is_new, || {
                let name = partition.name();
                let key = &record.key;
                let offset = record.offset;
                format!("{name} on {node} is clean up to {cleaned}, and has {key:?} again at {offset}")
            })?;
        }
    }
    Ok(())
}
