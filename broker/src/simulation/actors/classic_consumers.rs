//! Consumers that use the classic protocol, in a classic or a consumer group. They rebalance eagerly: they
//! revoke all partitions before they rejoin.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use ottla_coordinators::group::classic::{
    JoinRequest, JoinResponse, JoinedMember, LeavingMember, MemberRef, Protocol, SyncRequest,
};
use ottla_coordinators::group::modern::Partitions;
use ottla_wire::messages::consumer_protocol_assignment::TopicPartition;
use ottla_wire::messages::{ConsumerProtocolAssignment, ConsumerProtocolSubscription};
use ottla_wire::records::{decode_value, encode_value};
use ottla_wire::{ErrorCode, Str};

use super::SimHandle;
use super::consumers::{REBALANCE_TIMEOUT_MS, call_coordinator, random_topics};
use super::ownership::GROUP;
use crate::simulation::topics::{TOPIC, TXN_DATA_TOPIC, partitions_of};

/// Runs one member until it leaves or crashes.
pub(super) async fn run_member(sim: &SimHandle, slot: usize, name: Str) {
    let topics = random_topics(sim);
    let subscribed = topics.iter().flat_map(|topic| partitions_of(topic)).collect();
    sim.0.ownership.borrow_mut().slots.get_mut(&slot).unwrap().subscribed = subscribed;

    let mut id = Str::default();
    let mut generation = None;
    for attempt in 0.. {
        let outcome = match generation {
            Some(generation) => heartbeat(sim, id.clone(), generation).await.map(|()| generation),
            None => {
                rebalance(sim, slot, &mut id, join_request(format!("{name}-{attempt}").into(), &topics)).await
            }
        };
        match outcome {
            Ok(current_generation) => generation = Some(current_generation),
            Err(error) if error.is_retriable() => {}
            Err(error) => {
                id = if error == ErrorCode::UnknownMemberId { Str::default() } else { id };
                generation = None;
                sim.0.ownership.borrow_mut().retain_owned(slot, |_| false);
            }
        }

        sim.sleep(if generation.is_some() { 700 } else { 100 }).await;
        if sim.fault_one_in(40) {
            break;
        }
    }

    sim.0.ownership.borrow_mut().retain_owned(slot, |_| false);
    if sim.random_below(3) > 0 {
        let leaving = [LeavingMember { member_id: id, instance_id: None }];
        let _ = call_coordinator(sim, move |shard, context, reply| {
            reply.send(Ok(shard.leave(&GROUP.into(), &leaving, context)));
        })
        .await;
    }
}

async fn heartbeat(sim: &SimHandle, id: Str, generation: i32) -> Result<(), ErrorCode> {
    let response = call_coordinator(sim, move |shard, context, reply| {
        reply.send(shard.heartbeat(
            &GROUP.into(),
            MemberRef { member_id: &id, instance_id: None },
            generation,
            context,
        ));
    });
    response.await.map(drop)
}

/// Sends JoinGroup and SyncGroup, and acquires the assigned partitions. Returns the generation.
async fn rebalance(sim: &SimHandle, slot: usize, id: &mut Str, join: JoinRequest) -> Result<i32, ErrorCode> {
    let join = JoinRequest { member_id: id.clone(), ..join };
    let (joined, _) =
        call_coordinator(sim, |shard, context, reply| shard.join(&GROUP.into(), join, reply, context))
            .await?;
    let JoinResponse { generation, members, .. } = joined.map_err(|rejection| {
        if rejection.error == ErrorCode::MemberIdRequired {
            *id = rejection.member_id;
        }
        rejection.error
    })?;
    sim.0.ownership.borrow_mut().slots.get_mut(&slot).unwrap().member_id = id.clone();

    let member_id = id.clone();
    let assignments = assign(&members);
    let sync = SyncRequest {
        member_id,
        instance_id: None,
        generation,
        protocol_type: None,
        protocol_name: None,
        assignments,
    };
    let (synced, snapshot) =
        call_coordinator(sim, |shard, context, reply| shard.sync(&GROUP.into(), sync, reply, context))
            .await?;

    let assigned =
        decode_value::<ConsumerProtocolAssignment>(synced.assignment).unwrap_or_default().assigned_partitions;
    let to_partitions = |topic: &TopicPartition| {
        partitions_of(&topic.topic).filter(|(_, index)| topic.partitions.contains(index)).collect::<Vec<_>>()
    };
    sim.0.ownership.borrow_mut().acquire(
        slot,
        &assigned.iter().flat_map(to_partitions).collect::<Partitions>(),
        &snapshot,
    );
    Ok(generation)
}

fn join_request(fresh_member_id: Str, topics: &BTreeSet<Str>) -> JoinRequest {
    let subscription =
        ConsumerProtocolSubscription { topics: topics.iter().cloned().collect(), ..Default::default() };
    JoinRequest {
        member_id: Str::default(),
        fresh_member_id,
        instance_id: None,
        client_id: Str::default(),
        client_host: Str::default(),
        protocol_type: "consumer".into(),
        protocols: vec![Protocol {
            name: "roundrobin".into(),
            metadata: encode_value(&subscription, 1).unwrap(),
        }],
        session_timeout_ms: 6_000,
        rebalance_timeout_ms: REBALANCE_TIMEOUT_MS,
        requires_known_member_id: true,
        supports_skip_assignment: false,
        reason: None,
    }
}

/// The group leader's assignor: distributes each topic round-robin among its subscribers.
fn assign(members: &[JoinedMember]) -> BTreeMap<Str, Bytes> {
    let mut assignments = BTreeMap::<Str, ConsumerProtocolAssignment>::new();
    for topic in [TOPIC, TXN_DATA_TOPIC].map(Str::from) {
        let subscribes = |member: &&JoinedMember| {
            decode_value::<ConsumerProtocolSubscription>(member.metadata.clone())
                .unwrap()
                .topics
                .contains(&topic)
        };
        for ((_, partition), member) in partitions_of(&topic).zip(members.iter().filter(subscribes).cycle()) {
            let assigned = TopicPartition { topic: topic.clone(), partitions: vec![partition] };
            assignments.entry(member.member_id.clone()).or_default().assigned_partitions.push(assigned);
        }
    }

    assignments.into_iter().map(|(id, assignment)| (id, encode_value(&assignment, 1).unwrap())).collect()
}
