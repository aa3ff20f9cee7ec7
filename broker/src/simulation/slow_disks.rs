//! Slow and stalled disks (design decision 34). A stall triggers a handover: the controller moves the
//! leadership of the affected partitions to other replicas.
//!
//! The single-threaded simulation cannot block. A fault instead postpones the work that would wait for the
//! disk, and registers a pending write with the stall detector. Client appends still complete, as they would
//! in the page cache.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures::FutureExt as _;
use futures::future::LocalBoxFuture;
use ottla_common::clock::{self, Millis};
use ottla_log::LogAppendInfo;
use ottla_wire::Uuid;
use ottla_wire::messages::BrokerHeartbeatResponse;

use super::checker::{Violation, ensure};
use super::world::{SimulatedCluster, random_below};
use crate::broker::member::DesiredBrokerState;
use crate::partition::{
    Handover, HandoverProgress, LogDirectory, MetadataBarrier, Partition, ReplicaManager, STALL_TICK,
    TopicPartition,
};

/// The disks of one broker, of which at most one has a fault.
#[derive(Default)]
pub(super) struct SlowDisks {
    fault: Option<Fault>,
    /// The partitions that the broker leads in a stalled directory.
    stalled_leaders: BTreeSet<TopicPartition>,
    /// The partitions from `stalled_leaders` whose ISR the broker has since left.
    handed_over: BTreeSet<TopicPartition>,
    /// The latest epoch of another leader while the partition's directory was stalled.
    new_leader_epochs: BTreeMap<(Uuid, TopicPartition), i32>,
    handovers: BTreeMap<Uuid, Handover>,
    barrier: Option<MetadataBarrier>,
    /// Strips the handover confirmation from heartbeat responses, to emulate a controller that sends none.
    drops_confirmations: bool,
}

struct Fault {
    kind: FaultKind,
    directory: Arc<LogDirectory>,
    until: Millis,
    next_tick: Millis,
    pending_write: Option<LocalBoxFuture<'static, ()>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum FaultKind {
    /// Work that waits for the disk takes this many ms longer.
    Slow(i64),
    /// Flushes and the fetchers' work wait until the fault ends.
    Stalled,
    /// Like `Stalled`, but background tasks and metadata updates also wait.
    Frozen,
}

impl SlowDisks {
    /// The completion time of disk work that would finish at `due` without a fault.
    pub(super) fn delay(&self, due: Millis) -> Millis {
        match &self.fault {
            None => due,
            Some(Fault { kind: FaultKind::Slow(ms), .. }) => due.plus(*ms),
            Some(fault) => due.max(fault.until),
        }
    }

    /// As [`Self::delay`], for work in one directory.
    pub(super) fn delay_in(&self, directory: Option<&Arc<LogDirectory>>, due: Millis) -> Millis {
        let both = self.fault.as_ref().zip(directory);
        if both.is_some_and(|(fault, directory)| Arc::ptr_eq(&fault.directory, directory)) {
            self.delay(due)
        } else {
            due
        }
    }

    /// The earliest time at which background tasks and metadata updates can run.
    pub(super) fn frozen_until(&self) -> Millis {
        self.fault
            .as_ref()
            .filter(|fault| fault.kind == FaultKind::Frozen)
            .map_or(Millis(i64::MIN), |fault| fault.until)
    }

    pub(super) fn next_deadline(&self) -> Option<Millis> {
        self.fault.as_ref().map(|fault| fault.next_tick)
    }

    pub(super) fn have_recovered(&self) -> bool {
        self.fault.is_none() && self.handovers.values().all(|handover| *handover == Handover::Settled)
    }

    /// Checks that a leader that was replaced during a stall does not acknowledge writes with acks=1.
    pub(super) fn check_append(
        &self,
        partition: &Partition,
        appended: &LogAppendInfo,
    ) -> Result<(), Violation> {
        let new_leader_epoch =
            self.new_leader_epochs.get(&(partition.directory().id(), partition.name().clone()));
        let is_replaced = new_leader_epoch.is_some_and(|epoch| *epoch > appended.leader_epoch.0);

        // The only replica in an ISR loses its leadership by fencing, never by a handover.
        let is_wrong = is_replaced && partition.isr().len() > 1 && partition.is_acknowledgeable(appended);
        ensure(!is_wrong, || format!("{} acknowledges a batch after its handover", partition.name()))
    }

    /// Records the metadata offset at which the controller confirmed a handover. Without a confirmation, a
    /// real broker queries the committed offset, which is passed here as `committed`.
    pub(super) fn on_heartbeat_response(
        &mut self,
        sent: &DesiredBrokerState,
        mut response: BrokerHeartbeatResponse,
        committed: i64,
    ) {
        if self.drops_confirmations {
            response.unknown_tagged_fields.clear();
        }

        if let Some(acknowledgment) = sent.stall_report.on_response(&response) {
            let offset = acknowledgment.confirmed_offset.unwrap_or(committed);
            self.barrier = Some(MetadataBarrier { report_version: acknowledgment.report_version, offset });
        }
    }

    fn advance_handovers(&mut self, partitions: &ReplicaManager, report_version: u64, applied_offset: i64) {
        let progress = HandoverProgress { report_version, barrier: self.barrier, applied_offset };
        for directory in partitions.directories() {
            let handover = self.handovers.entry(directory.id()).or_default();
            *handover = handover.next(directory.is_stalled(), progress);
            directory.set_handover(*handover);
        }
    }

    fn tick(&mut self, partitions: &ReplicaManager, now: Millis) -> Result<(), Violation> {
        let Some(fault) = self.fault.as_mut().filter(|fault| fault.next_tick <= now) else { return Ok(()) };
        fault.next_tick = now.plus(i64::try_from(STALL_TICK.as_millis()).unwrap());

        let is_over = fault.until <= now;
        let is_slow = matches!(fault.kind, FaultKind::Slow(_));
        if is_over {
            fault.pending_write.take();
        }
        let sectors_written = if is_slow { now.0.unsigned_abs() } else { 1 };
        partitions.watch_disk(&fault.directory, || Some(sectors_written));

        let is_misclassified =
            (is_over && fault.directory.is_paused()) || (is_slow && fault.directory.is_stalled());
        self.fault.take_if(|_| is_over);
        ensure(!is_misclassified, || "a recovered disk is paused, or a slow one is stalled".to_owned())
    }
}

impl SimulatedCluster {
    pub(super) fn slow_down_disk(&mut self, node_index: usize) -> Result<(), Violation> {
        let node = &mut self.nodes[node_index];
        node.set_clock(self.now);
        let Some(broker) = node.process.as_mut().and_then(|process| process.broker.as_mut()) else {
            return Ok(());
        };
        if broker.engine.disks.fault.is_some() || node.paused_until > self.now {
            return Ok(());
        }

        let directories = broker.partitions.directories();
        let directory = Arc::clone(&directories[self.rng.below(directories.len())]);
        let kind = match self.rng.below(3) {
            0 => FaultKind::Slow(10 + random_below(&mut self.rng, 1_500)),
            1 => FaultKind::Stalled,
            _ => FaultKind::Frozen,
        };
        let now = clock::monotonic();
        let duration_ms = 300 + random_below(&mut self.rng, 14_000);
        self.trace.record(self.now, &[40, node.id.into(), duration_ms], || {
            format!("{} is {kind:?} for {duration_ms} ms", directory.path().display())
        });

        broker.engine.disks.drops_confirmations = self.rng.below(3) == 0;
        let pending_write = Some(begin_write(Arc::clone(&directory)));
        broker.engine.disks.fault =
            Some(Fault { kind, directory, until: now.plus(duration_ms), next_tick: now, pending_write });
        self.run_node(node_index)
    }

    /// Simulates the node's disk watchdog.
    pub(super) fn watch_disks(&mut self, node_index: usize) -> Result<(), Violation> {
        self.record_handovers(node_index);

        let Some(process) = &mut self.nodes[node_index].process else { return Ok(()) };
        let Some(broker) = process.broker.as_mut().filter(|broker| !broker.engine.disks.have_recovered())
        else {
            return Ok(());
        };
        broker.engine.disks.tick(&broker.partitions, clock::monotonic())?;

        if process.desired.stall_report.update(broker.partitions.directories()) {
            process.heartbeat_at = 0;
        }
        broker.engine.disks.advance_handovers(
            &broker.partitions,
            process.desired.stall_report.version,
            broker.image.offset(),
        );

        self.record_disruption();
        Ok(())
    }

    fn record_handovers(&mut self, node_index: usize) {
        let id = self.nodes[node_index].id;
        let image = &self.checker.latest_image;
        let counters = &mut self.checker.counters;
        let Some(broker) =
            self.nodes[node_index].process.as_mut().and_then(|process| process.broker.as_mut())
        else {
            return;
        };
        let disks = &mut broker.engine.disks;
        counters.fetches_during_slow_work +=
            std::mem::take(&mut broker.engine.fetches_during_background_work);

        for partition in broker.partitions.all() {
            let name = partition.name();
            let Some(state) = image.partition(&name.topic, name.partition) else { continue };
            if state.leader != id && partition.directory().is_stalled() {
                disks
                    .new_leader_epochs
                    .insert((partition.directory().id(), name.clone()), state.leader_epoch);
            }

            let was_leader = disks.stalled_leaders.remove(name);
            if state.leader == id && partition.directory().is_stalled() {
                disks.stalled_leaders.insert(name.clone());
            } else if state.isr.contains(&id) {
                counters.stall_rejoins += u64::from(disks.handed_over.remove(name));
            } else if was_leader && state.replicas.contains(&id) && image.active_broker(id).is_some() {
                counters.stall_handovers += u64::from(disks.handed_over.insert(name.clone()));
            }
        }
    }
}

/// Registers a write that stays pending until the result is dropped. A future is used because it can own both
/// the directory and the guard that borrows from it.
fn begin_write(directory: Arc<LogDirectory>) -> LocalBoxFuture<'static, ()> {
    let mut write = Box::pin(async move {
        let _pending = directory.stall_detector().begin_write();
        std::future::pending::<()>().await;
    });
    write.as_mut().now_or_never();
    write
}
