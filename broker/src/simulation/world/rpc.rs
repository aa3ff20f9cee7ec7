//! Sends and delivers the requests and responses between nodes.

use std::pin::Pin;

use ottla_common::clock::{self, Millis};
use ottla_common::peer::PeerError;
use ottla_quorum::{Inbound, QuorumRequest, ReplicaKey, RequestFailure};

use super::SimulatedCluster;
use crate::broker::member::{BrokerState, HeartbeatAttempt};
use crate::replication::test_support;
use crate::simulation::checker::Violation;
use crate::simulation::node::{InboundRequest, node_of};
use crate::simulation::packet::{Call, CallKind, Caller, Packet, RpcRequest, RpcResponse};

const HEARTBEAT_INTERVAL_MS: i64 = 500;

impl SimulatedCluster {
    pub(super) fn send_quorum_requests(&mut self, node_index: usize) {
        let Some(process) = &mut self.nodes[node_index].process else { return };
        for (to, correlation, request) in process.controller.take_sent() {
            let is_snapshot = matches!(request, QuorumRequest::FetchSnapshot(_));
            self.checker.counters.snapshots += u64::from(is_snapshot);
            let kind = CallKind::Quorum { peer_id: to.id, correlation };
            self.send_request(node_index, node_of(&to.host), kind, RpcRequest::Quorum(Box::new(request)));
        }
    }

    pub(super) fn send_request(&mut self, node_index: usize, to: i32, kind: CallKind, rpc: RpcRequest) {
        let node = &mut self.nodes[node_index];
        let from = node.id;
        let incarnation = node.incarnation;
        let Some(process) = &mut node.process else { return };
        process.next_call += 1;
        let caller = Caller { node: from, incarnation, call: process.next_call };
        process.calls.insert(process.next_call, Call { kind, to, deadline: self.now + rpc.timeout_ms() });

        let packet = Packet::Request(caller, rpc);
        if from == to {
            self.network.schedule_delivery(self.now + 1, to, packet);
        } else {
            let link = (from, to);
            self.network.send_maybe_twice(&mut self.rng, &self.conditions, self.now, link, packet);
        }
    }

    pub(super) fn send_response(&mut self, node_index: usize, caller: Caller, reply: RpcResponse) {
        let from = self.nodes[node_index].id;
        let to = caller.node;
        let packet = Packet::Response(caller, reply);
        if from == to {
            self.network.schedule_delivery(self.now + 1, to, packet);
        } else {
            self.network.send(&mut self.rng, &self.conditions, self.now, (from, to), packet);
        }
    }

    pub(super) fn deliver(&mut self, to: i32, packet: Packet) -> Result<(), Violation> {
        let node_index = usize::try_from(to - 1).unwrap();
        let node = &self.nodes[node_index];
        if node.process.is_some() && node.paused_until > self.now {
            self.network.schedule_delivery(node.paused_until, to, packet);
            return Ok(());
        }

        node.set_clock(self.now);
        match packet {
            Packet::Request(caller, rpc) => {
                let numbers = [4, to.into(), caller.node.into()];
                self.trace
                    .record(self.now, &numbers, || format!("{} sends to {to}: {}", caller.node, rpc.name()));
                if node.process.is_none() {
                    if !node.drops_packets {
                        self.send_response(node_index, caller, RpcResponse::Disconnected);
                    }
                    return Ok(());
                }
                self.handle_request(node_index, caller, rpc);
            }
            Packet::Response(caller, reply) => {
                self.trace.record(self.now, &[5, to.into()], || format!("{to} receives a response"));
                if caller.incarnation == node.incarnation {
                    self.handle_response(node_index, caller.call, reply, RequestFailure::Disconnected);
                }
            }
            Packet::BrokerDown(id, epoch) => {
                let Some(process) = &mut self.nodes[node_index].process else { return Ok(()) };
                let handle = process.controller.handle().clone();
                let since = clock::monotonic_ms();
                let future = async move {
                    drop(handle.fence_dead_broker(id, epoch, since).await);
                    RpcResponse::Disconnected
                };
                let no_caller = Caller { node: to, incarnation: 0, call: 0 };
                process.inbound.push(InboundRequest {
                    caller: no_caller,
                    vote: None,
                    future: Box::pin(future),
                });
            }
        }
        self.run_node(node_index)
    }

    fn handle_request(&mut self, node_index: usize, caller: Caller, rpc: RpcRequest) {
        let Some(process) = &mut self.nodes[node_index].process else { return };
        let handle = process.controller.handle().clone();
        let vote = requested_vote(&rpc);
        let future: Pin<Box<dyn Future<Output = RpcResponse> + Send>> = match rpc {
            RpcRequest::Quorum(request) => Box::pin(async move {
                let response = handle.quorum_request(*request).await;
                response.map_or(RpcResponse::Disconnected, |response| RpcResponse::Quorum(Box::new(response)))
            }),
            RpcRequest::Register(request) => Box::pin(async move {
                RpcResponse::Register(Box::new(handle.broker_registration(*request, 4).await))
            }),
            RpcRequest::Heartbeat(request) => {
                let arrived = clock::monotonic_ms();
                Box::pin(async move {
                    RpcResponse::Heartbeat(Box::new(handle.broker_heartbeat(*request, arrived).await))
                })
            }
            RpcRequest::AlterPartition(request) => Box::pin(async move {
                RpcResponse::AlterPartition(Box::new(handle.alter_partition(*request, 3).await))
            }),
            RpcRequest::AssignDirs(request) => Box::pin(async move {
                RpcResponse::AssignDirs(Box::new(handle.assign_replicas_to_dirs(*request).await))
            }),
            RpcRequest::Fetch(request) => {
                let Some(broker) = &mut process.broker else {
                    return self.send_response(node_index, caller, RpcResponse::Disconnected);
                };
                if let Some(reply) = broker.handle_fetch(caller, *request) {
                    self.send_response(node_index, caller, reply);
                }
                return;
            }
            RpcRequest::ListOffsets(requests) => {
                let Some(broker) = &process.broker else {
                    return self.send_response(node_index, caller, RpcResponse::Disconnected);
                };
                let bounds = requests.map(|request| test_support::list_offsets(&broker.partitions, &request));
                return self.send_response(node_index, caller, RpcResponse::ListOffsets(Box::new(bounds)));
            }
        };

        process.inbound.push(InboundRequest { caller, vote, future });
    }

    fn handle_response(&mut self, node_index: usize, call: u64, reply: RpcResponse, failure: RequestFailure) {
        let Some(process) = &mut self.nodes[node_index].process else { return };
        let Some(Call { kind, .. }) = process.calls.remove(&call) else { return };
        let now = Millis(clock::monotonic_ms());
        let disconnected = || PeerError("gone".into());
        let reply = Some(reply).filter(|reply| !matches!(reply, RpcResponse::Disconnected));

        match kind {
            CallKind::Quorum { peer_id: from, correlation } => {
                process.controller.deliver_response(match reply {
                    Some(RpcResponse::Quorum(response)) => {
                        Inbound::Response { from, correlation, response: *response }
                    }
                    _ => Inbound::Failed { from, correlation, failure },
                });
            }
            CallKind::Register => {
                let result = match reply {
                    Some(RpcResponse::Register(response)) => Ok(*response),
                    _ => Err(disconnected()),
                };
                let state = process.membership.on_registration_response(result, &process.desired, now);
                process.heartbeat_in_flight = false;
                process.heartbeat_at = now.0 + if state == BrokerState::Unregistered { 100 } else { 20 };
            }
            CallKind::Heartbeat(desired) => {
                let result = match reply {
                    Some(RpcResponse::Heartbeat(response)) => Ok(*response),
                    _ => Err(disconnected()),
                };
                if let Some(broker) = &mut process.broker
                    && let Ok(response) = &result
                {
                    broker.engine.disks.on_heartbeat_response(
                        &desired,
                        response.clone(),
                        self.checker.latest_image.offset(),
                    );
                }

                let has_active_peers =
                    process.membership.has_active_peers(&process.controller.handle().image());
                process.membership.on_heartbeat_response(
                    result,
                    HeartbeatAttempt { desired: &desired, sent_at: now, has_active_peers },
                    now,
                );
                process.heartbeat_in_flight = false;
                let interval = std::time::Duration::from_millis(HEARTBEAT_INTERVAL_MS.unsigned_abs());
                let pause = process.membership.next_heartbeat_delay(&process.desired, interval).as_millis();
                process.heartbeat_at = now.0 + i64::try_from(pause).unwrap();
            }
            CallKind::Broker(requester) => {
                if let Some(broker) = &mut process.broker {
                    broker.engine.on_response(requester, reply);
                }
            }
        }
    }

    /// Fails the node's calls that have timed out.
    pub(super) fn expire_calls(&mut self, node_index: usize) {
        let Some(process) = &self.nodes[node_index].process else { return };
        let expired =
            process.calls.iter().filter(|(_, call)| call.deadline <= self.now).map(|(call, _)| *call);
        for call in expired.collect::<Vec<_>>() {
            self.handle_response(node_index, call, RpcResponse::Disconnected, RequestFailure::TimedOut);
        }
    }
}

fn requested_vote(rpc: &RpcRequest) -> Option<(i32, ReplicaKey)> {
    let RpcRequest::Quorum(request) = rpc else { return None };
    let QuorumRequest::Vote(request) = &**request else { return None };
    let partition = request.topics.first()?.partitions.first()?;
    let key = ReplicaKey::new(partition.replica_id, partition.replica_directory_id);
    (!partition.pre_vote).then_some((partition.replica_epoch, key))
}
