//! Members of classic groups. They join, sync, send heartbeats, commit, leave or crash, and rediscover the
//! coordinator when it moves.
//!
//! The group leader gives each member an assignment that names the leader, the generation and the member.

use std::collections::BTreeMap;

use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use ottla_coordinators::group::classic::{
    Identity, Join, JoinRefused, Joined, Leaving, Protocol, Sync, Synced,
};
use ottla_coordinators::group::shard::{Commit, CommitPartition, Shard};
use ottla_coordinators::placement::OFFSETS_TOPIC;
use ottla_wire::{ErrorCode, Str, Uuid};

use super::checker::{Violation, ensure};
use super::coordinator::{SimulatedCoordinator, heard, only};
use super::node::Node;
use super::topics::TOPIC;
use super::world::{World, below};

const GROUPS: usize = 2;
/// The maximum number of members per group.
const MEMBERS: usize = 3;
const RESPONSE_TIMEOUT_MS: i64 = 10_000;

#[derive(Default)]
pub(super) struct Members {
    seats: Vec<Seat>,
    named: u64,
    asked: Vec<PendingRequest>,
}

/// A slot that one member at a time can occupy.
struct Seat {
    group: Str,
    is_taken: bool,
    next_at: i64,
    /// The number of the current request. Responses to earlier requests are stale.
    asking: u64,
    member: Member,
}

#[derive(Default)]
struct Member {
    /// Empty until the coordinator assigns an ID.
    id: Str,
    generation: i32,
    standing: Standing,
}

#[derive(Default)]
enum Standing {
    #[default]
    Outside,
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

enum Heard {
    Joined(Result<Joined, JoinRefused>),
    Synced(Synced),
    Done,
}

struct PendingRequest {
    seat: usize,
    number: u64,
    node: i32,
    life: u64,
    /// The coordinator's leader epoch.
    leader_epoch: i32,
    until: i64,
    what: MemberRequest,
    answer: BoxFuture<'static, Result<Heard, ErrorCode>>,
}

impl Members {
    fn fill(&mut self) {
        let group = |slot_index: usize| Str::from(format!("m{}", slot_index % GROUPS));
        let slot = |slot_index: usize| Seat {
            group: group(slot_index),
            is_taken: false,
            next_at: 0,
            asking: 0,
            member: Member::default(),
        };
        self.seats = (0..GROUPS * MEMBERS).map(slot).collect();
    }

    /// Returns the reason if a group has not converged. All its members must be assigned in the same
    /// generation.
    pub(super) fn lack(&self) -> Option<String> {
        let mut generations = BTreeMap::new();
        for slot in self.seats.iter().filter(|slot| slot.is_taken) {
            let group = &slot.group;
            let member = &slot.member;
            if !matches!(member.standing, Standing::Assigned) {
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

fn who_assigned(leader: &Str, generation: i32, member: &Str) -> Bytes {
    Bytes::from(format!("{leader}/{generation}/{member}"))
}

impl World {
    /// Runs every member whose next action is due.
    pub(super) fn members_act(&mut self) -> Result<(), Violation> {
        if self.client.members.seats.is_empty() {
            self.client.members.fill();
        }

        for slot in 0..self.client.members.seats.len() {
            if self.client.members.seats[slot].next_at <= self.now {
                self.member_acts(slot)?;
            }
        }
        Ok(())
    }

    fn member_acts(&mut self, slot_index: usize) -> Result<(), Violation> {
        let chance = self.rng.below(100);
        let next_at = self.now + 200 + below(&mut self.rng, 1_500);
        let faulty = self.faulty;
        let slot = &mut self.client.members.seats[slot_index];
        slot.next_at = next_at;
        if !slot.is_taken {
            slot.is_taken = faulty && chance < 40;
            (slot.member, slot.asking) = (Member::default(), 0);
            return Ok(());
        }

        let request = match &slot.member.standing {
            // The member crashes without sending LeaveGroup.
            _ if faulty && chance < 3 => {
                slot.is_taken = false;
                self.books.counters.member_deaths += 1;
                return Ok(());
            }
            Standing::Outside => MemberRequest::Join,
            Standing::Joined(_) => MemberRequest::Sync,
            Standing::Assigned if faulty && chance < 6 => MemberRequest::Leave,
            Standing::Assigned if chance < 40 => {
                let next = self.client.offsets.entry(slot.group.clone()).or_insert(0);
                *next += 1;
                MemberRequest::Commit(*next)
            }
            Standing::Assigned => MemberRequest::Heartbeat,
        };

        let leader = self.books.truth.partition(OFFSETS_TOPIC, 0).map_or(-1, |state| state.leader);
        let any = self.up_and_running();
        let chosen = self.nodes.iter().position(|node| node.id == leader).filter(|_| !self.rng.one_in(5));
        match chosen.or(any) {
            Some(node) => self.member_asks(slot_index, node, request),
            None => Ok(()),
        }
    }

    fn member_asks(
        &mut self,
        slot_index: usize,
        node_index: usize,
        request: MemberRequest,
    ) -> Result<(), Violation> {
        let now = self.now;
        let members = &mut self.client.members;
        members.named += 1;
        let slot = &mut members.seats[slot_index];
        let number = members.named;

        let node = &mut self.nodes[node_index];
        node.set_clock(now);
        let Some(broker) = running(node, now) else { return Ok(()) };
        let Some(leader_epoch) = broker.groups.leader_epoch(&slot.group) else { return Ok(()) };

        let response = slot.ask(&mut broker.groups, &request, number);
        slot.asking = number;
        if matches!(request, MemberRequest::Join | MemberRequest::Sync) {
            slot.next_at = now + RESPONSE_TIMEOUT_MS;
        }
        if matches!(request, MemberRequest::Leave) {
            slot.is_taken = false;
        }

        let id = node.id;
        let incarnation = node.life;
        let until = now + RESPONSE_TIMEOUT_MS;
        members.asked.push(PendingRequest {
            seat: slot_index,
            number,
            node: id,
            life: incarnation,
            leader_epoch,
            until,
            what: request,
            answer: response,
        });
        self.touch(node_index)
    }

    /// Polls the members' pending requests to a node, and handles the completed ones.
    pub(super) fn members_hear(&mut self, node_index: usize) -> Result<(), Violation> {
        let id = self.nodes[node_index].id;
        let incarnation = self.nodes[node_index].life;
        let is_up = self.nodes[node_index].up.is_some();

        let mut next = 0;
        while let Some(pending) = self.client.members.asked.get_mut(next) {
            let is_lost =
                pending.until < self.now || (pending.node == id && (pending.life != incarnation || !is_up));
            let response = match is_lost {
                true => None,
                false if pending.node != id => {
                    next += 1;
                    continue;
                }
                false => match heard(&mut pending.answer) {
                    None => {
                        next += 1;
                        continue;
                    }
                    response => response,
                },
            };

            let pending = self.client.members.asked.swap_remove(next);
            self.member_hears(&pending, response)?;
        }
        Ok(())
    }

    fn member_hears(
        &mut self,
        pending: &PendingRequest,
        response: Option<Result<Heard, ErrorCode>>,
    ) -> Result<(), Violation> {
        let now = self.now;
        let slot = &mut self.client.members.seats[pending.seat];
        let is_current = slot.is_taken && slot.asking == pending.number;
        if is_current {
            slot.next_at = slot.next_at.min(now + 50 + below(&mut self.rng, 400));
        }

        let group = slot.group.clone();
        let Some(response) = response else { return Ok(()) };
        let error = match &response {
            Ok(Heard::Joined(Err(rejection))) => Some(rejection.error),
            other => other.as_ref().err().copied(),
        };

        if error.is_none() {
            self.books.coordinates(pending.node, pending.leader_epoch)?;
        }
        if let (MemberRequest::Leave, None) = (&pending.what, error) {
            self.books.counters.departures += 1;
        }
        if let (MemberRequest::Commit(offset), None) = (&pending.what, error) {
            self.books.counters.member_commits += 1;
            self.check_commit(&group, *offset)?;
            self.books.committed(group, *offset);
            return Ok(());
        }

        if !is_current {
            return Ok(());
        }

        match response {
            Ok(Heard::Joined(Ok(joined))) => {
                self.books.led(&group, pending.leader_epoch, &joined)?;
                slot.member.join(joined);
            }
            Ok(Heard::Joined(Err(rejection))) if rejection.error == ErrorCode::MemberIdRequired => {
                slot.member.id = rejection.member_id;
            }
            Ok(Heard::Synced(synced)) => {
                slot.member.standing = Standing::Assigned;
                let member = &slot.member;
                self.books.assigned(&group, member.generation, &member.id, &synced.assignment)?;
            }
            _ => slot.member.refused(error),
        }
        Ok(())
    }
}

/// The node's broker, unless it is down or paused.
fn running(node: &mut Node, now: i64) -> Option<&mut super::broker::Broker> {
    if node.paused_until > now {
        return None;
    }
    node.up.as_mut()?.broker.as_mut()
}

impl Seat {
    fn ask(
        &self,
        groups: &mut SimulatedCoordinator<Shard>,
        request: &MemberRequest,
        number: u64,
    ) -> BoxFuture<'static, Result<Heard, ErrorCode>> {
        let group = self.group.clone();
        let member = &self.member;
        let member_id = member.id.clone();
        let generation = member.generation;

        let results = match request {
            MemberRequest::Join => {
                let join = member.joining(number);
                let response = groups
                    .ask(&self.group, move |shard, context, reply| shard.join(&group, join, reply, context));
                return response.map(|joined| joined.map(Heard::Joined)).boxed();
            }
            MemberRequest::Sync => {
                let sync = member.syncing();
                let response = groups
                    .ask(&self.group, move |shard, context, reply| shard.sync(&group, sync, reply, context));
                return response.map(|synced| synced.map(Heard::Synced)).boxed();
            }
            MemberRequest::Heartbeat => groups.ask(&self.group, move |shard, context, reply| {
                let from = Identity { member_id: &member_id, instance_id: None };
                reply.send(shard.heartbeat(&group, from, generation, context).map(|()| Vec::new()));
            }),
            MemberRequest::Leave => groups.ask(&self.group, move |shard, context, reply| {
                reply.send(Ok(shard.leave(&group, &[Leaving { member_id, instance_id: None }], context)));
            }),
            MemberRequest::Commit(offset) => {
                let commit = member.committing(group, *offset);
                groups.ask(&self.group, |shard, context, reply| {
                    let results = shard.commit(commit, context);
                    context.answer(reply, results);
                })
            }
        };

        results.map(|results| only(results).map(|()| Heard::Done)).boxed()
    }
}

impl Member {
    fn committing(&self, group: Str, offset: i64) -> Commit {
        Commit {
            group,
            member_id: self.id.clone(),
            instance_id: None,
            generation: self.generation,
            retention_ms: None,
            knows_consumer_groups: true,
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

    fn joining(&self, number: u64) -> Join {
        Join {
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

    fn join(&mut self, joined: Joined) {
        self.id = joined.member_id;
        self.generation = joined.generation;
        self.standing = Standing::Joined(joined.members.into_iter().map(|member| member.member_id).collect());
    }

    fn syncing(&self) -> Sync {
        let all = match &self.standing {
            Standing::Joined(all) => all.as_slice(),
            _ => &[],
        };
        let assignment = |member: &Str| (member.clone(), who_assigned(&self.id, self.generation, member));
        Sync {
            member_id: self.id.clone(),
            instance_id: None,
            generation: self.generation,
            protocol_type: None,
            protocol_name: None,
            assignments: all.iter().map(assignment).collect(),
        }
    }

    /// Handles an error as a real client does.
    fn refused(&mut self, error: Option<ErrorCode>) {
        match error {
            Some(ErrorCode::UnknownMemberId) => *self = Self::default(),
            Some(ErrorCode::RebalanceInProgress | ErrorCode::IllegalGeneration) => {
                self.standing = Standing::Outside;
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
    led: BTreeMap<(Str, i32, i32), Str>,
    /// The leader that computed each generation's assignment.
    assigned: BTreeMap<(Str, i32), Str>,
}

impl super::checker::Books {
    /// Checks that only one coordinator responds in each leader epoch.
    fn coordinates(&mut self, node: i32, leader_epoch: i32) -> Result<(), Violation> {
        let known = *self.generations.coordinators.entry(leader_epoch).or_insert(node);
        ensure(known == node, || format!("{known} and {node} coordinate in epoch {leader_epoch}"))
    }

    /// Checks a JoinGroup response: a generation has one leader, and only the leader gets the member list.
    fn led(&mut self, group: &Str, leader_epoch: i32, joined: &Joined) -> Result<(), Violation> {
        let key = (group.clone(), leader_epoch, joined.generation);
        let known = self.generations.led.entry(key).or_insert_with(|| joined.leader.clone());
        ensure(*known == joined.leader, || {
            format!("generation {} of {group} is led by {known} and {}", joined.generation, joined.leader)
        })?;

        let leads = joined.leader == joined.member_id;
        ensure(leads != joined.members.is_empty(), || {
            format!(
                "{} of {group} is told of {} members, {} leads",
                joined.member_id,
                joined.members.len(),
                known
            )
        })
    }

    /// Checks a SyncGroup response: the assignment is for this member and from the generation's leader.
    fn assigned(
        &mut self,
        group: &Str,
        generation: i32,
        member: &Str,
        found: &Bytes,
    ) -> Result<(), Violation> {
        if self.is_void(OFFSETS_TOPIC) {
            return Ok(());
        }

        let text = String::from_utf8_lossy(found);
        let assignor = text.split('/').next().unwrap_or_default();
        let known = self.generations.assigned.entry((group.clone(), generation)).or_insert_with(|| {
            self.counters.generations += 1;
            Str::from(assignor)
        });

        let is_expected = *found == who_assigned(known, generation, member);
        ensure(is_expected, || {
            format!("{member} of {group} gets {text:?} in {generation}, which {known} has assigned")
        })
    }
}
