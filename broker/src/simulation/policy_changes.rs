//! A topic whose `cleanup.policy` changes while its replicas move and crash together. Compaction leaves
//! offset gaps in its logs, and recovery must not take them for lost records. A replica also loses whole
//! segments, and must fetch them again.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use ottla_log::checkpoint::{CLEANER_OFFSET, OffsetCheckpoint, RECOVERY_POINT};
use ottla_log::disk::OpenMode;
use ottla_log::testing::{LogInvariant, with_invariant_disabled};
use ottla_wire::batch::{Batch, RecordIter};

use super::checker::{PartitionId, Violation, ensure};
use super::topics::CHANGING_TOPIC;
use super::world::{SimulatedCluster, random_below};
use super::{DEFAULT_SEED_COUNT, Scenario, assert_fails_within_200_seeds, run, run_seeds};
use crate::partition::{LogDirectory, Partition};
use crate::replication::test_support::read_raw_batches;

/// Once the cleaner has passed this offset, the log has several gaps.
const MIN_CLEANED_OFFSET: i64 = 20;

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
    /// Usually writes to the topic, and sometimes takes the next step toward a dangerous recovery.
    pub(super) fn run_changing_topic(&mut self) -> Result<(), Violation> {
        self.advance_changing_topic()?;
        if self.rng.one_in(3) { Ok(()) } else { self.produce_to(CHANGING_TOPIC, 0) }
    }

    /// Compacts the topic, disables compaction, moves it, and then crashes or damages its replicas.
    /// Independent steps would undo each other, so each waits for the one before, except for a rare move.
    fn advance_changing_topic(&mut self) -> Result<(), Violation> {
        let Some(state) = self.checker.latest_image.partition(CHANGING_TOPIC, 0) else { return Ok(()) };
        let replicas = state.replicas.clone();
        let leader = state.leader;
        let is_moving = state.is_reassigning();

        if self.client.move_source.take_if(|source| !replicas.contains(source)).is_some() {
            self.checker.counters.moves_to_new_replicas += 1;
            if self.rng.one_in(2) {
                self.crash_all_replicas();
            }
            return Ok(());
        }

        if self.rng.one_in(150) {
            return self.move_changing_topic(&replicas);
        }
        if is_moving {
            return Ok(());
        }

        if self.is_changing_topic_compacted() {
            let cleaned = self.changing_replica_on(leader).and_then(|partition| partition.cleaned_up_to());
            let has_gaps = cleaned.is_some_and(|offset| offset.0 >= MIN_CLEANED_OFFSET);
            return if has_gaps && self.rng.one_in(3) { self.set_cleanup_policy("delete") } else { Ok(()) };
        }

        // A move would discard a damaged replica before it is checked. Recovery accepts every gap in a
        // compacted log, so a topic whose replicas lose segments does not return to compaction.
        let has_lost_segment = self.checker.counters.lost_segments > 0;
        match self.rng.below(60) {
            0..=5 if !has_lost_segment => self.move_changing_topic(&replicas)?,
            6..=15 if self.settings.rolls_with_gaps => self.lose_segment(&replicas),
            16 if !self.settings.rolls_with_gaps => self.set_cleanup_policy("compact")?,
            _ => {}
        }
        Ok(())
    }

    /// Half of the records share a key, so that compaction removes their batches and keeps the others.
    pub(super) fn changing_topic_key(&mut self, unique: u64) -> Bytes {
        if self.rng.one_in(2) { Bytes::from_static(b"hot") } else { Bytes::from(unique.to_string()) }
    }

    fn changing_replica_on(&self, id: i32) -> Option<Arc<Partition>> {
        let node = self.nodes.iter().find(|node| node.id == id)?;
        node.process.as_ref()?.broker.as_ref()?.partitions.find(CHANGING_TOPIC, 0)
    }

    fn is_changing_topic_compacted(&self) -> bool {
        let configs = self.checker.latest_image.configs.topic(CHANGING_TOPIC);
        configs.get("cleanup.policy").is_some_and(|policy| &**policy == "compact")
    }

    fn set_cleanup_policy(&mut self, policy: &str) -> Result<(), Violation> {
        self.checker.counters.policy_changes += 1;
        self.set_topic_config(CHANGING_TOPIC, "cleanup.policy", policy)
    }

    /// Reassigns the partition to one or two nodes that have no replica, so that no old log survives.
    fn move_changing_topic(&mut self, replicas: &[i32]) -> Result<(), Violation> {
        let mut targets = self.random_replicas();
        targets.retain(|id| !replicas.contains(id));
        targets.truncate(if self.rng.one_in(3) { 1 } else { 2 });
        if targets.is_empty() {
            return Ok(());
        }

        self.client.move_source = replicas.last().copied();
        self.request_reassignment(CHANGING_TOPIC, 0, Some(targets))
    }

    /// Kills a replica and empties one of its rolled segments, as a power loss can up to release 0.2.0.
    /// A real power cut seldom does that here, because a flush follows each roll within milliseconds.
    fn lose_segment(&mut self, replicas: &[i32]) {
        let id = replicas[self.rng.below(replicas.len())];
        let Some(node_index) = self.nodes.iter().position(|node| node.id == id) else { return };
        let Some(directory) = self.changing_replica_on(id).map(|partition| partition.directory()) else {
            return;
        };
        let is_affected = |partition: &PartitionId| &*partition.0 == CHANGING_TOPIC;
        let node = &self.nodes[node_index];
        if node.has_disk_fault() || !node.is_healthy(&directory) || self.checker.would_exempt(id, is_affected)
        {
            return;
        }

        let segments = segments_above_checkpoints(&directory);
        let Some(path) = segments.get(self.rng.below(segments.len())) else { return };
        self.trace.record(self.now, &[30, id.into()], || format!("node {id} loses {}", path.display()));

        let downtime_ms = 10 + random_below(&mut self.rng, 500);
        self.kill(node_index, false, downtime_ms);
        directory.disk().open(path, OpenMode::Truncate).unwrap().sync().unwrap();
        self.checker.record_data_loss(id, is_affected);
        self.checker.counters.lost_segments += 1;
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
            if let Some(partition) = self.changing_replica_on(node.id) {
                self.checker.acked_keys.check_stored_in(node.id, &partition)?;
            }
        }
        Ok(())
    }
}

/// The files of the changing topic's rolled segments that no checkpoint declares durable.
fn segments_above_checkpoints(directory: &LogDirectory) -> Vec<PathBuf> {
    let checkpointed = |file: &str| {
        let checkpoint = OffsetCheckpoint::new(Arc::clone(directory.disk()), directory.path().join(file));
        let offsets = checkpoint.read().unwrap_or_default();
        offsets.get(&(CHANGING_TOPIC.to_owned(), 0)).map_or(0, |offset| offset.0)
    };
    let durable_end = checkpointed(RECOVERY_POINT).max(checkpointed(CLEANER_OFFSET));

    let dir = directory.path().join(format!("{CHANGING_TOPIC}-0"));
    let mut segments = BTreeMap::new();
    for name in directory.disk().list(&dir).unwrap_or_default() {
        if let Some(base) = name.strip_suffix(".log").and_then(|base| base.parse::<i64>().ok()) {
            segments.insert(base, dir.join(&name));
        }
    }

    // The last one is the active segment.
    segments.pop_last();
    segments.split_off(&durable_end).into_values().collect()
}

#[test]
fn policy_changes_moves_and_crashes_of_all_replicas_lose_nothing() {
    let total = run_seeds(Scenario::PolicyChanges, DEFAULT_SEED_COUNT / 10);
    let events = [total.moves_to_new_replicas, total.lost_segments, total.unverified_gaps];
    assert!(total.schedules < 50 || !events.contains(&0), "an event type was never exercised: {total:?}");
}

#[test]
fn a_recovery_that_truncates_at_every_unexplained_gap_is_found() {
    assert_loses_a_record_without(LogInvariant::KeepUnexplainedGaps);
}

#[test]
fn a_follower_that_keeps_a_hole_is_found() {
    assert_loses_a_record_without(LogInvariant::VerifyGaps);
}

fn assert_loses_a_record_without(invariant: LogInvariant) {
    let scenario = Scenario::PolicyChanges;
    let run_with_bug = |seed| with_invariant_disabled(invariant, || run(seed, scenario));
    assert_fails_within_200_seeds(invariant, scenario, &["has lost the record"], run_with_bug);
}
