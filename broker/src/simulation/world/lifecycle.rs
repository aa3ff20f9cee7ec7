//! Registration, heartbeats, startup and shutdown of the simulated brokers.

use ottla_common::clock;

use super::{SimulatedCluster, random_below};
use crate::broker::member::BrokerState;
use crate::simulation::broker::Broker;
use crate::simulation::checker::{Violation, ensure};
use crate::simulation::packet::{CallKind, RpcRequest};

/// The longest time that a broker delays its shutdown.
const SHUTDOWN_TIMEOUT_MS: i64 = 20_000;
/// How long the administrator waits before restarting a broker whose registration was taken by another
/// incarnation, which still had the replaced disk.
const RESTART_UNREGISTERED_MS: i64 = 10_000;

impl SimulatedCluster {
    /// Runs the broker lifecycle: registration, heartbeats, startup and shutdown.
    pub(super) fn run_lifecycle(&mut self, node_index: usize) -> Result<(), Violation> {
        let now_ms = clock::monotonic_ms();
        let node = &mut self.nodes[node_index];
        let id = node.id;
        let has_disk_fault = node.has_disk_fault();
        let directories = node.log_directories();
        let Some(process) = &mut node.process else { return Ok(()) };

        let image = process.controller.handle().image();
        if process.membership.reset_if_displaced(image.broker(id).map(|broker| &**broker)) {
            process.heartbeat_at = now_ms;
        }
        let epoch = process.membership.epoch();
        if let Some(broker) = process.broker.as_mut().filter(|_| epoch >= 0) {
            broker.epoch = epoch;
        }

        if process.broker.is_none() && epoch >= 0 && image.offset() >= epoch && !process.desired.want_shutdown
        {
            match Broker::load(&process.config, directories, image, epoch, self.settings.scenario) {
                Ok(broker) => {
                    self.checker.counters.resumed_moves += broker.partitions.future_replicas().len() as u64;
                    let with_gaps = broker.partitions.all().into_iter().filter(|it| it.has_unverified_gap());
                    self.checker.counters.unverified_gaps += with_gaps.count() as u64;
                    process.broker = Some(broker);
                }
                Err(error) => {
                    ensure(has_disk_fault, || format!("node {id} cannot load: {error}"))?;
                    self.kill(node_index, false, 500);
                    return Ok(());
                }
            }
            process.desired.want_unfence = true;
            process.heartbeat_at = now_ms;
            return self.check_log_locations(node_index);
        }

        if process.membership.state() == BrokerState::MayStop {
            return self.finish_shutdown(node_index);
        }
        ensure(!matches!(process.membership.state(), BrokerState::Refused(_)), || {
            format!("node {id} is refused")
        })?;
        let is_removed = process.membership.state() == BrokerState::Removed;
        if is_removed && self.now - *process.removed_since.get_or_insert(self.now) > RESTART_UNREGISTERED_MS {
            self.kill(node_index, false, 100);
            return Ok(());
        }

        if process.heartbeat_in_flight || process.heartbeat_at > now_ms {
            return Ok(());
        }
        let leader = process.controller.handle().watch_leadership().borrow().id;
        let Some(leader) = leader.filter(|_| !is_removed) else {
            process.heartbeat_at = now_ms + if is_removed { RESTART_UNREGISTERED_MS } else { 100 };
            return Ok(());
        };

        process.heartbeat_in_flight = true;
        process.desired.force_stop = process.desired.want_shutdown && process.force_stop_at <= self.now;
        let (kind, rpc) = if epoch < 0 {
            (CallKind::Register, RpcRequest::Register(Box::new(process.membership.registration())))
        } else {
            let offset = process.broker.as_ref().map_or(-1, |broker| broker.image.offset());
            let heartbeat = process.membership.heartbeat(&process.desired, offset);
            (CallKind::Heartbeat(process.desired.clone()), RpcRequest::Heartbeat(Box::new(heartbeat)))
        };
        self.send_request(node_index, leader, kind, rpc);
        Ok(())
    }

    /// Starts a controlled shutdown of the node's broker.
    pub(in crate::simulation) fn begin_shutdown(&mut self, node_index: usize) {
        let max_delay_ms = if self.settings.delays_shutdown { SHUTDOWN_TIMEOUT_MS } else { 0 };
        let Some(process) =
            self.nodes[node_index].process.as_mut().filter(|process| !process.desired.want_shutdown)
        else {
            return;
        };
        (process.desired.want_shutdown, process.heartbeat_at, process.force_stop_at) =
            (true, 0, self.now + max_delay_ms);
    }

    /// Completes a controlled shutdown.
    fn finish_shutdown(&mut self, node_index: usize) -> Result<(), Violation> {
        let now = self.now;
        let id = self.nodes[node_index].id;
        let Some(process) = &mut self.nodes[node_index].process else { return Ok(()) };
        let since = *process.shutdown_allowed_at.get_or_insert(now);
        process.heartbeat_at = clock::monotonic_ms() + 50;
        let has_seen_shutdown =
            process.broker.as_ref().is_none_or(|broker| broker.image.active_broker(id).is_none());
        if !has_seen_shutdown && now - since < 1_000 {
            return Ok(());
        }

        if let Some(broker) = &process.broker {
            broker.partitions.close(broker.epoch, 1, clock::now());
        }
        let resigned = process.controller.resign();
        self.send_quorum_requests(node_index);

        let downtime_ms = 100 + random_below(&mut self.rng, 3_000);
        let node = &mut self.nodes[node_index];
        let has_disk_fault = node.has_disk_fault();
        let Some(process) = node.process.take() else { return Ok(()) };
        let closed = resigned.and_then(|()| process.controller.close());
        (node.restart_at, node.due) = (now + downtime_ms, i64::MAX);

        self.checker.counters.stops += 1;
        self.trace.record(now, &[3, id.into()], || format!("node {id} has stopped"));
        ensure(has_disk_fault || closed.is_ok(), || format!("node {id} does not close: {closed:?}"))
    }
}
