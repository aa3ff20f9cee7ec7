//! Classic group workloads: offset commits, rebalances of a large group, and many groups.

use std::time::Instant;

use anyhow::Context as _;
use bytes::Bytes;
use ottla_wire::messages::join_group_request::JoinGroupRequestProtocol;
use ottla_wire::messages::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use ottla_wire::messages::sync_group_request::SyncGroupRequestAssignment;
use ottla_wire::messages::{JoinGroupRequest, JoinGroupResponse, OffsetCommitRequest, SyncGroupRequest};
use ottla_wire::{ErrorCode, Str};

use super::{Measurements, TOPIC, Target, call_with_retry};
use crate::connection::Connection;

const COMMITTERS: usize = 16;
const MEMBERS: usize = 1_000;
const REBALANCES: u32 = 10;
const GROUPS: usize = 10_000;

/// Commits offsets for four partitions per request, as fast as the broker responds.
pub(super) fn commits(target: &Target) -> anyhow::Result<Measurements> {
    target.find_coordinator(0)?;

    let end = Instant::now() + target.duration;
    let (counts, seconds, cpu) = target.run_concurrently((0..COMMITTERS).collect(), |client| {
        let mut connection = target.connect()?;
        let mut count = 0_u32;
        while Instant::now() < end {
            commit(&mut connection, format!("commits-{client}").into(), Str::default(), -1)?;
            count += 1;
        }
        Ok(count)
    })?;

    let count = f64::from(counts.into_iter().sum::<u32>());
    Ok(vec![("commits a second".into(), count / seconds), ("CPU-µs a commit".into(), cpu * 1e6 / count)])
}

/// Rebalances repeatedly: all members rejoin with a new subscription and receive their assignments.
pub(super) fn rebalances(target: &Target) -> anyhow::Result<Measurements> {
    let group = Str::from(format!("large-{}", target.round));
    let mut first = target.connect()?;
    // Until the first member rejoins, the group waits for all members that have been assigned an ID.
    let id = call_with_retry(&mut first, &join_request(&group, Str::default(), 0), 3, |response| {
        response.error_code
    })?
    .member_id;

    let mut members = Vec::new();
    for _ in 1..MEMBERS {
        let mut connection = target.connect()?;
        let rejection = connection.call(&join_request(&group, Str::default(), 0), 5)?;
        anyhow::ensure!(
            rejection.error_code == ErrorCode::MemberIdRequired.code(),
            "join: {}",
            rejection.error_code
        );
        members.push((connection, rejection.member_id));
    }
    members.push((first, id));
    rebalance(&group, &mut members, 1)?;

    let run_rebalances =
        |members: &mut Vec<_>| (0..REBALANCES).try_for_each(|round| rebalance(&group, members, round + 2));
    let (_, seconds, _) = target.run_concurrently(vec![&mut members], run_rebalances)?;
    Ok(vec![(format!("rebalances of {MEMBERS} members a second"), f64::from(REBALANCES) / seconds)])
}

/// Measures the memory usage of stable groups with one member and four offsets each.
pub(super) fn memory(target: &Target) -> anyhow::Result<Measurements> {
    target.find_coordinator(0)?;

    target.run_concurrently((0..8).collect(), |client| {
        let mut connection = target.connect()?;
        for group in (client..GROUPS).step_by(8).map(|index| Str::from(format!("group-{index}"))) {
            let joined =
                call_with_retry(&mut connection, &join_request(&group, Str::default(), 0), 3, |response| {
                    response.error_code
                })?;
            call_with_retry(&mut connection, &sync_request(&group, &joined), 3, |response| {
                response.error_code
            })?;
            commit(&mut connection, group, joined.member_id, joined.generation_id)?;
        }
        Ok(())
    })?;

    Ok(vec![(format!("RSS MB with {GROUPS} groups"), target.rss_mb()?)])
}

fn rebalance(group: &Str, members: &mut [(Connection, Str)], subscription: u32) -> anyhow::Result<()> {
    for (connection, id) in members.iter_mut() {
        connection.send(&connection.frame(&join_request(group, id.clone(), subscription), 5)?)?;
    }

    for (connection, _) in members.iter_mut() {
        let joined = connection.receive::<JoinGroupRequest>(5)?;
        anyhow::ensure!(joined.error_code == 0, "join: error code {}", joined.error_code);
        connection.send(&connection.frame(&sync_request(group, &joined), 3)?)?;
    }

    for (connection, _) in members {
        let synced = connection.receive::<SyncGroupRequest>(3)?;
        (synced.error_code == 0 && !synced.assignment.is_empty())
            .then_some(())
            .context("a member has no assignment")?;
    }
    Ok(())
}

fn join_request(group: &Str, member_id: Str, subscription: u32) -> JoinGroupRequest {
    let metadata = Bytes::from(format!("{subscription:040}"));
    JoinGroupRequest {
        group_id: group.clone(),
        session_timeout_ms: 1_800_000,
        rebalance_timeout_ms: 60_000,
        member_id,
        protocol_type: "bench".into(),
        protocols: vec![JoinGroupRequestProtocol { name: "any".into(), metadata, ..Default::default() }],
        ..Default::default()
    }
}

fn sync_request(group: &Str, joined: &JoinGroupResponse) -> SyncGroupRequest {
    let assignment = |member_id| SyncGroupRequestAssignment {
        member_id,
        assignment: Bytes::from_static(&[1; 40]),
        ..Default::default()
    };
    SyncGroupRequest {
        group_id: group.clone(),
        generation_id: joined.generation_id,
        member_id: joined.member_id.clone(),
        assignments: joined.members.iter().map(|member| assignment(member.member_id.clone())).collect(),
        ..Default::default()
    }
}

fn commit(connection: &mut Connection, group_id: Str, member_id: Str, generation: i32) -> anyhow::Result<()> {
    let partition = |partition_index| OffsetCommitRequestPartition {
        partition_index,
        committed_offset: 1,
        ..Default::default()
    };
    let topic = OffsetCommitRequestTopic {
        name: TOPIC.into(),
        partitions: (0..4).map(partition).collect(),
        ..Default::default()
    };
    let request = OffsetCommitRequest {
        group_id,
        member_id,
        generation_id_or_member_epoch: generation,
        topics: vec![topic],
        ..Default::default()
    };

    let first_error = |response: &ottla_wire::messages::OffsetCommitResponse| {
        response
            .topics
            .iter()
            .flat_map(|topic| &topic.partitions)
            .map(|result| result.error_code)
            .find(|code| *code != 0)
            .unwrap_or(0)
    };
    call_with_retry(connection, &request, 8, first_error).map(drop)
}
