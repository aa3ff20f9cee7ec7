//! Records the history of a run, and checks each new observation against the invariants.
//!
//! **When the durability guarantee applies.** Without fsync, an acknowledged record must survive as long as
//! one replica in the ISR or ELR has lost neither its unsynced writes nor its disk since the acknowledgement,
//! or since it joined. With durable acknowledgements, it must survive as long as one of them has kept its
//! disk. Once no such replica is left, the partition is *exempt*: its records are no longer checked.
//!
//! With ELR, there is only one exemption: every eligible replica has also stopped uncleanly. The checker
//! works out for itself which replicas are eligible (`last_replica`).

use std::collections::{BTreeMap, BTreeSet};

use ottla_coordinators::placement::{OFFSETS_TOPIC, SHARE_STATE_TOPIC};
use ottla_log::Offset;
use ottla_quorum::image::PartitionImage;
use ottla_quorum::{MetadataImage, Quorum, ReplicaKey, min_isr};
use ottla_wire::Str;
use ottla_wire::batch::BatchHeader;

use super::last_replica::EligibleReplicas;
use super::members::Generations;
use super::policy_changes::LatestOffsets;
use super::topics::{CHANGING_TOPIC, COMPACTED_TOPIC, TXN_DATA_TOPIC};
use super::{Counters, Settings};
use crate::partition::{Partition, TopicPartition};
use crate::replication::test_support::read_raw_batches;

/// The description of a violated invariant.
pub(super) type Violation = String;

/// Returns a violation unless `condition` is true.
pub(super) fn ensure(condition: bool, describe: impl FnOnce() -> Violation) -> Result<(), Violation> {
    if condition { Ok(()) } else { Err(describe()) }
}

pub(super) type PartitionId = (Str, i32);

/// A batch's next offset, leader epoch and content digest.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Batch {
    next_offset: i64,
    epoch: i32,
    digest: u64,
}

/// The known history of one partition.
#[derive(Default)]
pub(super) struct PartitionHistory {
    /// The batches that were seen below a high watermark, by base offset.
    committed: BTreeMap<i64, Batch>,
    max_high_watermark: i64,
    /// The batches acknowledged to clients, by base offset: next offset and content digest.
    acked: BTreeMap<i64, (i64, u64)>,
    /// The committed ISR and ELR, or the last known leader if both are empty.
    electable: BTreeSet<i32>,
    /// The electable replicas that have not lost data.
    intact: BTreeSet<i32>,
    eligible: EligibleReplicas,
    pub(super) is_exempt: bool,
    /// The last known leader, while the ISR is empty.
    last_known_leader: BTreeSet<i32>,
    /// The offset up to which a leader has deleted records. Records below it are not checked. A replica that
    /// has not persisted its log start offset exposes them again after a crash, and they may belong to an
    /// epoch that the leader no longer knows.
    log_start_offset: i64,
    /// The offset up to which each node's log has been compared.
    compared_up_to: BTreeMap<i32, i64>,
    /// The latest leader epoch whose leader was checked.
    checked_epoch: i32,
    /// The most recently seen last stable offset, by leader epoch.
    last_stable_offsets: BTreeMap<i32, Offset>,
}

/// A shutdown that the controller has permitted.
pub(super) struct PlannedShutdown {
    pub(super) node: i32,
    /// No fault overlaps with the shutdown.
    pub(super) is_fault_free: bool,
}

#[derive(Default)]
pub(super) struct Checker {
    pub(super) durable: bool,
    /// Whether a partition is exempt only once every eligible replica has stopped uncleanly.
    expects_elr: bool,
    /// Whether retention deletes old records.
    has_retention: bool,
    /// Whether compaction removes markers, so that replicas of the transactional topic have different
    /// batches. `TransactionModel` then compares their visible records instead.
    cleans_markers: bool,
    pub(super) counters: Counters,
    quorum_leaders: BTreeMap<i32, i32>,
    votes: BTreeMap<(ReplicaKey, i32), ReplicaKey>,
    images: BTreeMap<i64, MetadataImage>,
    /// The newest committed metadata on any node.
    pub(super) latest_image: MetadataImage,
    leaders: BTreeMap<(Str, i32, i32), i32>,
    pub(super) histories: BTreeMap<PartitionId, PartitionHistory>,
    /// Each group's highest acknowledged offset commit for partition 0 of the main test topic.
    pub(super) group_offsets: BTreeMap<Str, i64>,
    /// The acknowledged records of the topic whose cleanup policy changes.
    pub(super) acked_keys: LatestOffsets,
    pub(super) generations: Generations,
    pub(super) planned_shutdown: Option<PlannedShutdown>,
    /// The brokers that lost data, each with its broker epoch at the time. Until such a broker registers
    /// again, a leader that adds it to the ISR does not know about the loss.
    data_loss_epochs: BTreeMap<i32, i64>,
    /// The broker epoch in which each node last stopped uncleanly.
    unclean_stop_epochs: BTreeMap<i32, i64>,
    /// The broker epoch of the clean shutdown marker with which each node last started, or -1.
    pub(super) clean_shutdown_epochs: BTreeMap<i32, i64>,
}

fn digest(batch: &[u8]) -> u64 {
    // Skip the base offset, length and leader epoch, which belong to the log rather than the records.
    let mut digest = 0xcbf2_9ce4_8422_2325_u64;
    for chunk in batch.get(16..).unwrap_or_default().chunks(8) {
        let mut word = [0; 8];
        word[..chunk.len()].copy_from_slice(chunk);
        digest = (digest ^ u64::from_be_bytes(word)).wrapping_mul(0x0000_0100_0000_01b3).rotate_left(23);
    }
    digest
}

impl Checker {
    pub(super) fn new(settings: &Settings) -> Self {
        let Settings { fsyncs_before_ack, has_retention, cleans_markers, .. } = *settings;
        let expects_elr = settings.elr || settings.scenario.strands_leaders();
        Self { durable: fsyncs_before_ack, expects_elr, has_retention, cleans_markers, ..Self::default() }
    }

    /// Checks that a voter grants at most one vote per epoch.
    pub(super) fn check_vote(
        &mut self,
        voter: ReplicaKey,
        epoch: i32,
        candidate: ReplicaKey,
    ) -> Result<(), Violation> {
        let known = *self.votes.entry((voter, epoch)).or_insert(candidate);
        ensure(known == candidate, || {
            format!("{} votes in epoch {epoch} for {} and {}", voter.id, known.id, candidate.id)
        })
    }

    /// Checks a node's quorum state. Returns its committed offset.
    pub(super) fn check_quorum(
        &mut self,
        id: i32,
        quorum: &Quorum,
        previous_offset: i64,
    ) -> Result<i64, Violation> {
        if quorum.is_leader() {
            let epoch = quorum.epoch();
            let counters = &mut self.counters;
            let known = *self.quorum_leaders.entry(epoch).or_insert_with(|| {
                counters.elections += 1;
                id
            });
            ensure(known == id, || format!("epoch {epoch} of the quorum is led by {known} and {id}"))?;
        }

        let image = quorum.committed_image();
        let offset = image.offset();
        ensure(offset >= previous_offset, || {
            format!("node {id} went back from metadata {previous_offset} to {offset}")
        })?;
        if offset > previous_offset {
            let known_image = self.images.entry(offset).or_insert_with(|| image.clone());
            ensure(known_image == image, || format!("node {id} has diverging metadata at offset {offset}"))?;
            if offset > self.latest_image.offset() {
                self.record_image(image.clone())?;
            }
        }
        Ok(offset)
    }

    /// Checks and records newly committed metadata.
    fn record_image(&mut self, image: MetadataImage) -> Result<(), Violation> {
        self.record_registrations(&image);
        for topic in image.topics.iter() {
            let configs = image.configs.topic(&topic.name);
            let configured_min_isr = configs.get(min_isr::KEY).map_or(2, |value| value.parse().unwrap());
            for (index, state) in &topic.partitions {
                let id = (topic.name.clone(), *index);
                let before = self.latest_image.partition(&topic.name, *index);
                let is_unfenced = state.leader < 0
                    || image.cluster.brokers.get(&state.leader).is_some_and(|broker| !broker.fenced);
                ensure(is_unfenced, || {
                    format!("{}-{index} is led by {}, which is fenced", topic.name, state.leader)
                })?;

                if let Some(before) = before {
                    self.counters.shrinks += u64::from(state.isr.len() < before.isr.len());
                    self.counters.isr_expansions += u64::from(state.isr.len() > before.isr.len());
                    let moved = state.leader >= 0 && state.leader != before.leader;
                    self.counters.leader_changes += u64::from(moved);
                    let is_done = before.is_reassigning() && !state.is_reassigning();
                    self.counters.reassignments += u64::from(is_done);
                    let grows = before.replicas.len() == 1 && state.replicas.len() > 1;
                    self.counters.replication_factor_increases_from_one += u64::from(grows);
                }

                if state.leader >= 0 {
                    let key = (topic.name.clone(), *index, state.leader_epoch);
                    let known = *self.leaders.entry(key).or_insert(state.leader);
                    ensure(known == state.leader, || {
                        format!("{id:?}: epoch {} is led by {known} and {}", state.leader_epoch, state.leader)
                    })?;
                }

                let min_isr = state.replicas.len().min(2);
                if let Some(stop) = self.planned_shutdown.as_ref().filter(|stop| stop.is_fault_free) {
                    ensure(state.isr.len() >= min_isr, || {
                        format!("{id:?} is below its min ISR while only {} is down", stop.node)
                    })?;
                }

                let has_lost_data = |node: i32| {
                    let registered = image.cluster.brokers.get(&node).map(|broker| broker.epoch);
                    registered.is_some() && registered == self.data_loss_epochs.get(&node).copied()
                };
                let new = || PartitionHistory {
                    is_exempt: &*topic.name == COMPACTED_TOPIC,
                    ..PartitionHistory::default()
                };
                let history = self.histories.entry(id).or_insert_with(new);
                history.update_electable(state, has_lost_data);

                let is_clean = |node: i32| {
                    let registered = image.cluster.brokers.get(&node).map(|broker| broker.epoch);
                    history.intact.contains(&node)
                        && registered != self.unclean_stop_epochs.get(&node).copied()
                };
                history.eligible.update(state, configured_min_isr, is_clean);
            }
        }

        self.latest_image = image;
        self.update_exemptions();
        Ok(())
    }

    /// A graceful shutdown is unclean too if it left no marker, as on a full or failed disk.
    fn record_registrations(&mut self, image: &MetadataImage) {
        for (id, before) in &self.latest_image.cluster.brokers {
            let has_registered = image.broker(*id).is_some_and(|broker| broker.epoch != before.epoch);
            if has_registered && self.clean_shutdown_epochs.get(id) != Some(&before.epoch) {
                for history in self.histories.values_mut() {
                    history.eligible.clean.remove(id);
                }
            }
        }
    }

    /// Records that the node has crashed, or has lost data.
    pub(super) fn record_unclean_stop(&mut self, node: i32) {
        if let Some(broker) = self.latest_image.broker(node) {
            self.unclean_stop_epochs.insert(node, broker.epoch);
        }

        for history in self.histories.values_mut() {
            history.eligible.clean.remove(&node);
        }
        self.update_exemptions();
    }

    /// Whether partition 0 of the topic has another eligible replica that has not stopped uncleanly.
    pub(super) fn has_other_clean_replica(&self, topic: &str, node: i32) -> bool {
        let history = self.histories.get(&(Str::from(topic), 0));
        history.is_some_and(|history| history.eligible.clean.iter().any(|id| *id != node))
    }

    fn update_exemptions(&mut self) {
        for (id, history) in &mut self.histories {
            let is_guaranteed = self.expects_elr && !history.eligible.clean.is_empty();
            if !history.is_exempt && history.intact.is_empty() && !is_guaranteed {
                history.is_exempt = true;
                self.counters.exempt_partitions += 1;
                if &*id.0 == OFFSETS_TOPIC {
                    self.group_offsets.clear();
                }
            }
        }
    }

    /// Whether a partition would become exempt if the node lost its data.
    pub(super) fn would_exempt(&self, node: i32, affected: impl Fn(&PartitionId) -> bool) -> bool {
        let depends_on_node =
            |history: &PartitionHistory| !history.is_exempt && history.intact.iter().all(|id| *id == node);
        self.histories.iter().any(|(id, history)| affected(id) && depends_on_node(history))
    }

    /// Records that the node has lost its unsynced writes.
    pub(super) fn record_power_loss(&mut self, node: i32) {
        if !self.durable {
            self.record_data_loss(node, |_| true);
        }
    }

    /// Records that the node has lost data of the `affected` partitions.
    pub(super) fn record_data_loss(&mut self, node: i32, affected: impl Fn(&PartitionId) -> bool) {
        if let Some(broker) = self.latest_image.cluster.brokers.get(&node) {
            self.data_loss_epochs.insert(node, broker.epoch);
        }

        for (_, history) in self.histories.iter_mut().filter(|(id, _)| affected(id)) {
            history.intact.remove(&node);
        }
        self.record_unclean_stop(node);
    }

    /// Records that a replica has moved to another directory, so that its log is compared again.
    pub(super) fn record_move(&mut self, node: i32, name: &TopicPartition) {
        if let Some(history) = self.histories.get_mut(&(name.topic.clone(), name.partition)) {
            history.compared_up_to.remove(&node);
        }
    }

    /// Records that the node has restarted, so that all of its logs are compared again.
    pub(super) fn record_start(&mut self, node: i32) {
        for history in self.histories.values_mut() {
            history.compared_up_to.remove(&node);
        }
    }

    /// Records that a batch was acknowledged to a client.
    pub(super) fn record_ack(&mut self, id: &PartitionId, base: i64, next: i64, batch: &bytes::Bytes) {
        let Some(history) = self.histories.get_mut(id) else { return };
        self.counters.acked += 1;
        history.acked.insert(base, (next, digest(batch)));
        if &*id.0 == CHANGING_TOPIC {
            self.acked_keys.add(batch, base);
        }
    }

    /// Records that a leader has deleted the records before an offset.
    pub(super) fn record_deletion(&mut self, id: &PartitionId, before: i64) {
        let Some(history) = self.histories.get_mut(id) else { return };
        self.counters.deletions += 1;
        history.log_start_offset = history.log_start_offset.max(before);
    }

    /// Records that an offset commit was acknowledged.
    pub(super) fn record_commit(&mut self, group: Str, offset: i64) {
        self.counters.commits += 1;
        if !self.is_exempt(OFFSETS_TOPIC) {
            let known = self.group_offsets.entry(group).or_insert(offset);
            *known = (*known).max(offset);
        }
    }

    /// Whether `image` has the current leader and leader epoch of the offsets partition, and that partition
    /// is not exempt.
    pub(super) fn has_current_offsets_leader(&self, image: &MetadataImage) -> bool {
        let leader_of = |image: &MetadataImage| {
            image.partition(OFFSETS_TOPIC, 0).map(|state| (state.leader, state.leader_epoch))
        };
        leader_of(image) == leader_of(&self.latest_image) && !self.is_exempt(OFFSETS_TOPIC)
    }

    /// Whether partition 0 of the topic is exempt from the durability checks.
    pub(super) fn is_exempt(&self, topic: &str) -> bool {
        self.is_partition_exempt(topic, 0)
    }

    /// Whether the partition is exempt from the durability checks.
    pub(super) fn is_partition_exempt(&self, topic: &str, index: i32) -> bool {
        self.histories.get(&(Str::from(topic), index)).is_some_and(|history| history.is_exempt)
    }

    /// The highest high watermark of each partition.
    pub(super) fn max_high_watermarks(&self) -> BTreeMap<PartitionId, i64> {
        self.histories.iter().map(|(id, history)| (id.clone(), history.max_high_watermark)).collect()
    }

    /// Checks that a restored log has exactly the committed batches in `offsets`, and that only deleted
    /// batches are missing before them.
    pub(super) fn check_restored(
        &self,
        id: &PartitionId,
        offsets: std::ops::Range<i64>,
        restored: &[&ottla_wire::batch::Batch],
    ) -> Result<(), Violation> {
        if (self.cleans_markers && &*id.0 == TXN_DATA_TOPIC) || offsets.is_empty() {
            return Ok(());
        }

        let history = &self.histories[id];
        let mut next = offsets.start;
        ensure(next <= history.log_start_offset, || format!("{id:?} is restored only from {next} on"))?;

        for batch in restored {
            let base = batch.header.base_offset;
            let epoch = batch.header.partition_leader_epoch;
            let actual =
                Batch { next_offset: batch.header.next_offset(), epoch, digest: digest(&batch.bytes) };
            let is_committed =
                base < history.log_start_offset || history.committed.get(&base) == Some(&actual);
            ensure(is_committed && (base..actual.next_offset).contains(&next), || {
                format!("{id:?} has {actual:?} at {next}")
            })?;
            next = actual.next_offset;
        }

        ensure(next == offsets.end, || format!("{id:?} is restored up to {next} of {offsets:?}"))
    }

    /// Checks a node's replica of a partition.
    pub(super) fn check_partition(&mut self, node: i32, partition: &Partition) -> Result<(), Violation> {
        let id = (partition.name().topic.clone(), partition.name().partition);
        let leadership = partition.leadership();
        let key = (id.0.clone(), id.1, leadership.epoch);
        if leadership.is_leader {
            let known = *self.leaders.entry(key).or_insert(node);
            let epoch = leadership.epoch;
            ensure(known == node, || format!("{id:?}: epoch {epoch} is led by {known} and {node}"))?;
        }

        let newest = self.latest_image.partition(&id.0, id.1).map(|state| (state.leader, state.leader_epoch));
        let Some(history) = self.histories.get_mut(&id).filter(|history| !history.is_exempt) else {
            return Ok(());
        };
        if partition.directory().is_offline() {
            return Ok(());
        }

        if leadership.is_leader {
            history
                .check_last_stable_offset(partition)
                .map_err(|reason| format!("{id:?}: leader {node} {reason}"))?;
        }
        if self.cleans_markers && &*id.0 == TXN_DATA_TOPIC {
            return Ok(());
        }

        let leads = leadership.is_leader && newest == Some((node, leadership.epoch));
        let is_new_leader = leads && history.checked_epoch < leadership.epoch;
        if is_new_leader {
            history.checked_epoch = leadership.epoch;
        }
        // Its replicas compact independently, so their batches cannot be compared.
        if &*id.0 == CHANGING_TOPIC {
            return if is_new_leader { self.acked_keys.check_stored_in(node, partition) } else { Ok(()) };
        }

        let start = partition.log_start_offset().0;
        let high_watermark = partition.high_watermark().0;
        let max_start = if self.has_retention && &*id.0 != OFFSETS_TOPIC {
            history.max_high_watermark
        } else {
            history.log_start_offset
        };
        // The share coordinator prunes its own log. The share group's checks cover the remaining records.
        ensure(start <= max_start || &*id.0 == SHARE_STATE_TOPIC, || {
            format!("{id:?} on {node} begins at {start}, but may only begin at or before {max_start}")
        })?;
        if leadership.is_leader {
            history.log_start_offset = history.log_start_offset.max(start);
        }

        let from = history.compared_up_to.get(&node).copied().unwrap_or(0).min(high_watermark);
        let from = from.max(start).max(history.log_start_offset);
        let mut to = from;
        if from < high_watermark {
            let log_batches = batches(partition, from, high_watermark);
            to = history
                .compare(from, &log_batches, true)
                .map_err(|reason| format!("{id:?} on {node}: {reason}"))?;
        }
        history.compared_up_to.insert(node, to);

        if is_new_leader {
            history.check_leader(partition).map_err(|reason| format!("{id:?}: leader {node} {reason}"))?;
        }
        Ok(())
    }
}

/// Base offsets and batches of a log.
fn batches(partition: &Partition, from: i64, to: i64) -> Vec<(i64, Batch)> {
    let batch = |bytes: &bytes::Bytes| {
        let header = BatchHeader::parse(bytes).unwrap();
        let epoch = header.partition_leader_epoch;
        let content = digest(bytes);
        (header.base_offset, Batch { next_offset: header.next_offset(), epoch, digest: content })
    };
    read_raw_batches(partition, Offset(from), Offset(to)).iter().map(batch).collect()
}

impl PartitionHistory {
    fn update_electable(&mut self, state: &PartitionImage, has_lost_data: impl Fn(i32) -> bool) {
        let mut electable: BTreeSet<i32> = state.isr.iter().chain(&state.elr).copied().collect();
        if electable.is_empty() {
            electable.extend(&state.last_known_elr);
        }
        if electable == self.electable {
            self.last_known_leader = state.last_known_elr.iter().copied().collect();
            return;
        }

        let is_new = self.electable.is_empty();
        if is_new || !self.intact.is_empty() {
            // The last known leader has not caught up with any replica. It is elected again only because all
            // eligible replicas came back from an unclean shutdown (KIP-966).
            let caught_up = |id: &i32| {
                !self.electable.contains(id) && !self.last_known_leader.contains(id) && !has_lost_data(*id)
            };
            let joined: Vec<i32> = state.isr.iter().chain(&state.elr).copied().filter(caught_up).collect();
            self.intact.extend(joined);
        }

        self.intact.retain(|id| electable.contains(id));
        self.electable = electable;
        self.last_known_leader = state.last_known_elr.iter().copied().collect();
    }

    /// Compares a range of a log with the history, and returns its end offset. If `committed`, batches beyond
    /// the history are added to it.
    fn compare(
        &mut self,
        from: i64,
        log_batches: &[(i64, Batch)],
        committed: bool,
    ) -> Result<i64, Violation> {
        let mut position = from;
        for (base, batch) in log_batches {
            if *base < self.log_start_offset {
                // A fully or partly deleted batch is not checked. The next batch starts at its end.
                if committed {
                    self.max_high_watermark = self.max_high_watermark.max(batch.next_offset);
                }
                position = batch.next_offset;
                continue;
            }

            match self.committed.get(base) {
                Some(known) => {
                    ensure(known == batch, || format!("has {batch:?} at {base}, elsewhere it is {known:?}"))?;
                }
                None if *base < self.max_high_watermark => {
                    return Err(format!("has a diverging batch at {base}"));
                }
                None if committed => {
                    let expected = self.max_high_watermark.max(self.log_start_offset);
                    ensure(*base == expected, || format!("commits {base}, others end at {expected}"))?;
                    self.check_acked(*base, batch)?;
                    self.committed.insert(*base, *batch);
                    self.max_high_watermark = batch.next_offset;
                }
                None => self.check_acked(*base, batch)?,
            }
            position = batch.next_offset;
        }
        Ok(position)
    }

    fn check_acked(&self, base: i64, batch: &Batch) -> Result<(), Violation> {
        let mut acked = self.acked.range(base..batch.next_offset);
        let same = acked
            .all(|(at, (next, content))| (*at, *next, *content) == (base, batch.next_offset, batch.digest));
        ensure(same, || format!("has {batch:?} at {base}, something else was acknowledged there"))
    }

    /// Checks that the last stable offset never exceeds the high watermark, or decreases within a leader
    /// epoch.
    fn check_last_stable_offset(&mut self, partition: &Partition) -> Result<(), Violation> {
        let last_stable = partition.last_stable_offset();
        let high_watermark = partition.high_watermark();
        let before =
            self.last_stable_offsets.insert(partition.leadership().epoch, last_stable).unwrap_or(last_stable);
        ensure(before <= last_stable && last_stable <= high_watermark, || {
            format!("moved its LSO from {before} to {last_stable}, with high watermark {high_watermark}")
        })
    }

    /// Checks that a new leader has every committed and every acknowledged batch.
    fn check_leader(&mut self, partition: &Partition) -> Result<(), Violation> {
        let end = partition.log_end_offset().0;
        ensure(end >= self.max_high_watermark, || {
            format!("ends at {end}, {} was committed", self.max_high_watermark)
        })?;

        let log_batches = batches(partition, partition.log_start_offset().0.max(self.log_start_offset), end);
        self.compare(0, &log_batches, false)?;

        let last = self.acked.last_key_value().map_or(0, |(_, (next, _))| *next);
        ensure(end >= last, || format!("ends at {end}, {last} was acknowledged"))
    }
}
