//! Members of classic groups. They join, sync, send heartbeats, commit, leave or crash, and rediscover the
//! coordinator when it moves.
//!
//! The group leader gives each member an assignment that names the leader, the generation and the member.

use std::collections::BTreeMap;

use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use ottla_coordinators::group::classic::{
    JoinRejection, JoinRequest, JoinResponse, LeavingMember, MemberRef, Protocol, SyncRequest, SyncResponse,
};
use ottla_coordinators::group::shard::{CommitOffsets, CommitPartition, Shard};
use ottla_coordinators::placement::OFFSETS_TOPIC;
use ottla_wire::{ErrorCode, Str, Uuid};

use super::checker::{Violation, ensure};
use super::coordinator::{SimulatedCoordinator, poll_once, single_result};
use super::node::Node;
use super::topics::TOPIC;
use super::world::{SimulatedCluster, random_below};

const GROUPS: usize = 2;
/// The maximum number of members per group.
const MEMBERS: usize = 3;
const RESPONSE_TIMEOUT_MS: i64 = 10_000;

#[derive(Default)]
pub(super) struct Members {
    slots: Vec<MemberSlot>,
    request_count: u64,
    pending: Vec<PendingRequest>,
}

/// A slot that one member at a time can occupy.
struct MemberSlot {
    group: Str,
    is_occupied: bool,
    next_at: i64,
    /// The number of the current request. Responses to earlier requests are stale.
    current_request: u64,
    member: Member,
}

#[derive(Default)]
struct Member {
    /// Empty until the coordinator assigns an ID.
    id: Str,
    generation: i32,
    state: MemberState,
}

#[derive(Default)]
enum MemberState {
    #[default]
    Unjoined,
    /// Contains the IDs of all members if this member is the leader.
    Joined(Vec<Str>),
    Assigned,
}

enum MemberRequest {
    Join,
    Sync,
    Heartbeat,
    Commit(i64),
    Leave,
}

enum MemberResponse {
    Joined(Result<JoinResponse, JoinRejection>),
    Synced(SyncResponse),
    Done,
}

struct PendingRequest {
    slot: usize,
    number: u64,
    node: i32,
    incarnation: u64,
    /// The coordinator's leader epoch.
    leader_epoch: i32,
    deadline: i64,
    request: MemberRequest,
    response: BoxFuture<'static, Result<MemberResponse, ErrorCode>>,
}

impl Members {
    fn create_slots(&mut self) {
        let group = |slot_index: usize| Str::from(format!("m{}", slot_index % GROUPS));
        let slot = |slot_index: usize| MemberSlot {
            group: group(slot_index),
            is_occupied: false,
            next_at: 0,
            current_request: 0,
            member: Member::default(),
        };
        self.slots = (0..GROUPS * MEMBERS).map(slot).collect();
    }

    /// Returns the reason if a group has not converged. All its members must be assigned in the same
    /// generation.
    pub(super) fn unconverged(&self) -> Option<String> {
        let mut generations = BTreeMap::new();
        for slot in self.slots.iter().filter(|slot| slot.is_occupied) {
            let group = &slot.group;
            let member = &slot.member;
            if !matches!(member.state, MemberState::Assigned) {
                return Some(format!("member {:?} of {group} has no assignment", member.id));
            }
            let known = *generations.entry(group.clone()).or_insert(member.generation);
            if known != member.generation {
                return Some(format!("{group} has members in generations {known} and {}", member.generation));
            }
        }
        None
    }
}

fn encode_assignment(leader: &Str, generation: i32, member: &Str) -> Bytes {
    Bytes::from(format!("{leader}/{generation}/{member}"))
}

impl SimulatedCluster {
    /// Runs every member whose next action is due.
    pub(super) fn run_members(&mut self) -> Result<(), Violation> {
        if self.client.members.slots.is_empty() {
            self.client.members.create_slots();
        }

        for slot in 0..self.client.members.slots.len() {
            if self.client.members.slots[slot].next_at <= self.now {
                self.run_member(slot)?;
            }
        }
        Ok(())
    }

    fn run_member(&mut self, slot_index: usize) -> Result<(), Violation> {
        let chance = self.rng.below(100);
        let next_at = self.now + 200 + random_below(&mut self.rng, 1_500);
        let faults_enabled = self.faults_enabled;
        let slot = &mut self.client.members.slots[slot_index];
        slot.next_at = next_at;
        if !slot.is_occupied {
            slot.is_occupied = faults_enabled && chance < 40;
            (slot.member, slot.current_request) = (Member::default(), 0);
            return Ok(());
        }

        let request = match &slot.member.state {
            // The member crashes without sending LeaveGroup.
            _ if faults_enabled && chance < 3 => {
                slot.is_occupied = false;
                self.checker.counters.member_deaths += 1;
                return Ok(());
            }
            MemberState::Unjoined => MemberRequest::Join,
            MemberState::Joined(_) => MemberRequest::Sync,
            MemberState::Assigned if faults_enabled && chance < 6 => MemberRequest::Leave,
            MemberState::Assigned if chance < 40 => {
                let next = self.client.offsets.entry(slot.group.clone()).or_insert(0);
                *next += 1;
                MemberRequest::Commit(*next)
            }
            MemberState::Assigned => MemberRequest::Heartbeat,
        };

        let leader = self.checker.latest_image.partition(OFFSETS_TOPIC, 0).map_or(-1, |state| state.leader);
        let any = self.random_running_node();
        let chosen = self.nodes.iter().position(|node| node.id == leader).filter(|_| !self.rng.one_in(5));
        match chosen.or(any) {
            Some(node) => self.send_member_request(slot_index, node, request),
            None => Ok(()),
        }
    }

    fn send_member_request(
        &mut self,
        slot_index: usize,
        node_index: usize,
        request: MemberRequest,
    ) -> Result<(), Violation> {
        let now = self.now;
        let members = &mut self.client.members;
        members.request_count += 1;
        let slot = &mut members.slots[slot_index];
        let number = members.request_count;

        let node = &mut self.nodes[node_index];
        node.set_clock(now);
        let Some(broker) = running_broker(node, now) else { return Ok(()) };
        let Some(leader_epoch) = broker.groups.leader_epoch(&slot.group) else { return Ok(()) };

        let response = slot.send(&mut broker.groups, &request, number);
        slot.current_request = number;
        if matches!(request, MemberRequest::Join | MemberRequest::Sync) {
            slot.next_at = now + RESPONSE_TIMEOUT_MS;
        }
        if matches!(request, MemberRequest::Leave) {
            slot.is_occupied = false;
        }

        let id = node.id;
        let incarnation = node.incarnation;
        let deadline = now + RESPONSE_TIMEOUT_MS;
        members.pending.push(PendingRequest {
            slot: slot_index,
            number,
            node: id,
            incarnation,
            leader_epoch,
            deadline,
            request,
            response,
        });
        self.run_node(node_index)
    }

    /// Polls the members' pending requests to a node, and handles the completed ones.
    pub(super) fn poll_member_requests(&mut self, node_index: usize) -> Result<(), Violation> {
        let id = self.nodes[node_index].id;
        let incarnation = self.nodes[node_index].incarnation;
        let is_up = self.nodes[node_index].process.is_some();

        let mut next = 0;
        while let Some(pending) = self.client.members.pending.get_mut(next) {
            let is_lost = pending.deadline < self.now
                || (pending.node == id && (pending.incarnation != incarnation || !is_up));
            let response = match is_lost {
                true => None,
                false if pending.node != id => {
                    next += 1;
                    continue;
                }
                false => match poll_once(&mut pending.response) {
                    None => {
                        next += 1;
                        continue;
                    }
                    response => response,
                },
            };

            let pending = self.client.members.pending.swap_remove(next);
            self.on_member_response(&pending, response)?;
        }
        Ok(())
    }

    fn on_member_response(
        &mut self,
        pending: &PendingRequest,
        response: Option<Result<MemberResponse, ErrorCode>>,
    ) -> Result<(), Violation> {
        let now = self.now;
        let slot = &mut self.client.members.slots[pending.slot];
        let is_current = slot.is_occupied && slot.current_request == pending.number;
        if is_current {
            slot.next_at = slot.next_at.min(now + 50 + random_below(&mut self.rng, 400));
        }

        let group = slot.group.clone();
        let Some(response) = response else { return Ok(()) };
        let error = match &response {
            Ok(MemberResponse::Joined(Err(rejection))) => Some(rejection.error),
            other => other.as_ref().err().copied(),
        };

        if error.is_none() {
            self.checker.check_coordinator(pending.node, pending.leader_epoch)?;
        }
        if let (MemberRequest::Leave, None) = (&pending.request, error) {
            self.checker.counters.departures += 1;
        }
        if let (MemberRequest::Commit(offset), None) = (&pending.request, error) {
            self.checker.counters.member_commits += 1;
            self.check_commit(&group, *offset)?;
            self.checker.record_commit(group, *offset);
            return Ok(());
        }

        if !is_current {
            return Ok(());
        }

        match response {
            Ok(MemberResponse::Joined(Ok(joined))) => {
                self.checker.check_join(&group, pending.leader_epoch, &joined)?;
                slot.member.on_joined(joined);
            }
            Ok(MemberResponse::Joined(Err(rejection))) if rejection.error == ErrorCode::MemberIdRequired => {
                slot.member.id = rejection.member_id;
            }
            Ok(MemberResponse::Synced(synced)) => {
                slot.member.state = MemberState::Assigned;
                let member = &slot.member;
                self.checker.check_assignment(&group, member.generation, &member.id, &synced.assignment)?;
            }
            _ => slot.member.on_error(error),
        }
        Ok(())
    }
}

/// The node's broker, unless it is down or paused.
fn running_broker(node: &mut Node, now: i64) -> Option<&mut super::broker::Broker> {
    if node.paused_until > now {
        return None;
    }
    node.process.as_mut()?.broker.as_mut()
}

impl MemberSlot {
    fn send(
        &self,
        groups: &mut SimulatedCoordinator<Shard>,
        request: &MemberRequest,
        number: u64,
    ) -> BoxFuture<'static, Result<MemberResponse, ErrorCode>> {
        let group = self.group.clone();
        let member = &self.member;
        let member_id = member.id.clone();
        let generation = member.generation;

        let results = match request {
            MemberRequest::Join => {
                let join = member.join_request(number);
                let response = groups.submit(&self.group, move |shard, context, reply| {
                    shard.join(&group, join, reply, context);
                });
                return response.map(|joined| joined.map(MemberResponse::Joined)).boxed();
            }
            MemberRequest::Sync => {
                let sync = member.sync_request();
                let response = groups.submit(&self.group, move |shard, context, reply| {
                    shard.sync(&group, sync, reply, context);
                });
                return response.map(|synced| synced.map(MemberResponse::Synced)).boxed();
            }
            MemberRequest::Heartbeat => groups.submit(&self.group, move |shard, context, reply| {
                let from = MemberRef { member_id: &member_id, instance_id: None };
                reply.send(shard.heartbeat(&group, from, generation, context).map(|()| Vec::new()));
            }),
            MemberRequest::Leave => groups.submit(&self.group, move |shard, context, reply| {
                reply.send(Ok(shard.leave(
                    &group,
                    &[LeavingMember { member_id, instance_id: None }],
                    context,
                )));
            }),
            MemberRequest::Commit(offset) => {
                let commit = member.commit_request(group, *offset);
                groups.submit(&self.group, |shard, context, reply| {
                    let results = shard.commit(commit, context);
                    context.respond(reply, results);
                })
            }
        };

        results.map(|results| single_result(results).map(|()| MemberResponse::Done)).boxed()
    }
}

impl Member {
    fn commit_request(&self, group: Str, offset: i64) -> CommitOffsets {
        CommitOffsets {
            group,
            member_id: self.id.clone(),
            instance_id: None,
            generation: self.generation,
            retention_ms: None,
            supports_member_epochs: true,
            partitions: vec![CommitPartition {
                topic: TOPIC.into(),
                topic_id: Uuid::from_bytes([7; 16]),
                partition: 0,
                offset,
                leader_epoch: -1,
                metadata: Str::default(),
            }],
        }
    }

    fn join_request(&self, number: u64) -> JoinRequest {
        JoinRequest {
            member_id: self.id.clone(),
            fresh_member_id: Str::from(format!("member-{number}")),
            instance_id: None,
            client_id: "client".into(),
            client_host: "/127.0.0.1".into(),
            protocol_type: "consumer".into(),
            protocols: vec![Protocol { name: "range".into(), metadata: Bytes::new() }],
            session_timeout_ms: 8_000,
            rebalance_timeout_ms: 6_000,
            requires_known_member_id: true,
            supports_skip_assignment: true,
            reason: None,
        }
    }

    fn on_joined(&mut self, joined: JoinResponse) {
        self.id = joined.member_id;
        self.generation = joined.generation;
        self.state = MemberState::Joined(joined.members.into_iter().map(|member| member.member_id).collect());
    }

    fn sync_request(&self) -> SyncRequest {
        let all = match &self.state {
            MemberState::Joined(all) => all.as_slice(),
            _ => &[],
        };
        let assignment =
            |member: &Str| (member.clone(), encode_assignment(&self.id, self.generation, member));
        SyncRequest {
            member_id: self.id.clone(),
            instance_id: None,
            generation: self.generation,
            protocol_type: None,
            protocol_name: None,
            assignments: all.iter().map(assignment).collect(),
        }
    }

    /// Handles an error as a real client does.
    fn on_error(&mut self, error: Option<ErrorCode>) {
        match error {
            Some(ErrorCode::UnknownMemberId) => *self = Self::default(),
            Some(ErrorCode::RebalanceInProgress | ErrorCode::IllegalGeneration) => {
                self.state = MemberState::Unjoined;
            }
            _ => {}
        }
    }
}

/// The history of the classic groups' generations.
#[derive(Default)]
pub(super) struct Generations {
    /// The coordinator for each leader epoch of `__consumer_offsets`.
    coordinators: BTreeMap<i32, i32>,
    /// The group leader by group, leader epoch and generation. The key includes the epoch because a
    /// generation is not persisted until it has an assignment.
    leaders: BTreeMap<(Str, i32, i32), Str>,
    /// The leader that computed each generation's assignment.
    assigned: BTreeMap<(Str, i32), Str>,
}

impl super::checker::Checker {
    /// Checks that only one coordinator responds in each leader epoch.
    fn check_coordinator(&mut self, node: i32, leader_epoch: i32) -> Result<(), Violation> {
        let known = *self.generations.coordinators.entry(leader_epoch).or_insert(node);
        ensure(known == node, || format!("{known} and {node} coordinate in epoch {leader_epoch}"))
    }

    /// Checks a JoinGroup response: a generation has one leader, and only the leader gets the member list.
    fn check_join(&mut self, group: &Str, leader_epoch: i32, joined: &JoinResponse) -> Result<(), Violation> {
        let key = (group.clone(), leader_epoch, joined.generation);
        let known = self.generations.leaders.entry(key).or_insert_with(|| joined.leader.clone());
        ensure(*known == joined.leader, || {
            format!("generation {} of {group} is led by {known} and {}", joined.generation, joined.leader)
        })?;

        let is_leader = joined.leader == joined.member_id;
        ensure(is_leader != joined.members.is_empty(), || {
            format!(
                "{} of {group} received {} members, and the leader is {}",
                joined.member_id,
                joined.members.len(),
                known
            )
        })
    }

    /// Checks a SyncGroup response: the assignment is for this member and from the generation's leader.
    fn check_assignment(
        &mut self,
        group: &Str,
        generation: i32,
        member: &Str,
        assignment: &Bytes,
    ) -> Result<(), Violation> {
        if self.is_exempt(OFFSETS_TOPIC) {
            return Ok(());
        }

        let text = String::from_utf8_lossy(assignment);
        let assignor = text.split('/').next().unwrap_or_default();
        let known = self.generations.assigned.entry((group.clone(), generation)).or_insert_with(|| {
            self.counters.generations += 1;
            Str::from(assignor)
        });

        let is_expected = *assignment == encode_assignment(known, generation, member);
        ensure(is_expected, || {
            format!("{member} of {group} gets {text:?} in {generation}, which {known} has assigned")
        })
    }
}
