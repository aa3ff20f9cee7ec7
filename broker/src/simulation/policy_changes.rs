//! A topic whose `cleanup.policy` changes while its replicas move and crash together. Compaction leaves
//! offset gaps in its logs, and recovery must not take them for lost records.

use std::collections::BTreeMap;

use bytes::Bytes;
use ottla_log::testing::{LogInvariant, with_invariant_disabled};
use ottla_wire::batch::{Batch, RecordIter};

use super::checker::{Violation, ensure};
use super::topics::CHANGING_TOPIC;
use super::world::{SimulatedCluster, random_below};
use super::{Counters, DEFAULT_SEED_COUNT, Scenario, assert_detected, run, run_seeds};
use crate::partition::Partition;
use crate::replication::test_support::read_raw_batches;

/// The highest offset of each key. Compaction never lowers one.
#[derive(Default)]
pub(super) struct LatestOffsets(BTreeMap<Option<Bytes>, i64>);

impl LatestOffsets {
    /// Adds the records of a batch that is stored at `base_offset`.
    pub(super) fn add(&mut self, raw: &Bytes, base_offset: i64) {
        let batch = Batch::parse(raw).unwrap();
        for record in RecordIter::new(&batch.header, batch.body()).map(Result::unwrap) {
            let offset = base_offset + record.offset - batch.header.base_offset;
            let latest = self.0.entry(record.key).or_insert(offset);
            *latest = offset.max(*latest);
        }
    }

    /// Checks that the replica has each of these records, or a later one with the same key.
    pub(super) fn check_stored_in(&self, node: i32, partition: &Partition) -> Result<(), Violation> {
        let end = partition.log_end_offset();
        let mut stored = Self::default();
        for raw in read_raw_batches(partition, partition.log_start_offset(), end) {
            stored.add(&raw, Batch::parse(&raw).unwrap().header.base_offset);
        }

        for (key, acked) in &self.0 {
            ensure(stored.0.get(key).is_some_and(|offset| offset >= acked), || {
                format!("{CHANGING_TOPIC} on {node} ends at {end}, and has lost the record at offset {acked}")
            })?;
        }
        Ok(())
    }
}

impl SimulatedCluster {
    /// Writes to the topic, changes its policy or moves its replicas.
    pub(super) fn run_changing_topic(&mut self) -> Result<(), Violation> {
        match self.rng.below(50) {
            0 => self.toggle_cleanup_policy(),
            1..=2 => self.move_changing_topic(),
            3..=32 => self.produce_to(CHANGING_TOPIC, 0),
            _ => Ok(()),
        }
    }

    /// Half of the records share a key, so that compaction removes their batches and keeps the others.
    pub(super) fn changing_topic_key(&mut self, unique: u64) -> Bytes {
        if self.rng.one_in(2) { Bytes::from_static(b"hot") } else { Bytes::from(unique.to_string()) }
    }

    fn toggle_cleanup_policy(&mut self) -> Result<(), Violation> {
        let configs = self.checker.latest_image.configs.topic(CHANGING_TOPIC);
        let is_compacted = configs.get("cleanup.policy").is_some_and(|policy| &**policy == "compact");

        self.checker.counters.policy_changes += 1;
        self.set_topic_config(
            CHANGING_TOPIC,
            "cleanup.policy",
            if is_compacted { "delete" } else { "compact" },
        )
    }

    /// Reassigns the partition to one or two random nodes.
    fn move_changing_topic(&mut self) -> Result<(), Violation> {
        let mut replicas = self.random_replicas();
        replicas.truncate(1 + self.rng.below(2));
        self.request_reassignment(CHANGING_TOPIC, 0, Some(replicas))
    }

    /// Kills all nodes with a replica at the same moment, in half of the cases by cutting their power.
    pub(super) fn crash_all_replicas(&mut self) {
        let Some(state) = self.checker.latest_image.partition(CHANGING_TOPIC, 0) else { return };
        let replicas = state.replicas.clone();
        let cuts_power = self.rng.one_in(2);

        self.checker.counters.crashes_of_all_replicas += 1;
        for node_index in 0..self.nodes.len() {
            if !replicas.contains(&self.nodes[node_index].id) {
                continue;
            }

            let downtime_ms = 10 + random_below(&mut self.rng, 500);
            if cuts_power {
                self.cut_power(node_index, downtime_ms);
            }
            self.kill(node_index, false, downtime_ms);
        }
    }

    /// Checks that every replica of the converged cluster has the acknowledged records.
    pub(super) fn check_changing_topic(&self) -> Result<(), Violation> {
        if self.checker.is_exempt(CHANGING_TOPIC) {
            return Ok(());
        }

        for node in &self.nodes {
            let broker = node.process.as_ref().and_then(|process| process.broker.as_ref());
            if let Some(partition) = broker.and_then(|broker| broker.partitions.find(CHANGING_TOPIC, 0)) {
                self.checker.acked_keys.check_stored_in(node.id, &partition)?;
            }
        }
        Ok(())
    }
}

#[test]
fn policy_changes_moves_and_crashes_of_all_replicas_lose_nothing() {
    let total = run_seeds(Scenario::PolicyChanges, DEFAULT_SEED_COUNT / 10);
    assert!(total.schedules < 50 || total.unverified_gaps > 0, "recovery never met a gap: {total:?}");
}

#[test]
fn detects_recovery_that_truncates_at_every_unexplained_gap() {
    assert_detected("KeepUnexplainedGaps", |seed| {
        // Only these seeds are likely to find it, and the others would take most of the time.
        if !SimulatedCluster::new(seed, Scenario::Baseline, false)?.settings.rolls_with_gaps {
            return Ok(Counters::default());
        }

        let outcome =
            with_invariant_disabled(LogInvariant::KeepUnexplainedGaps, || run(seed, Scenario::Baseline));
        outcome.inspect_err(|violation| assert!(violation.contains("has lost the record"), "{violation}"))
    });
}
