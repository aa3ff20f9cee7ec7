//! `kafka-consumer-groups --describe`.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use ottla_wire::Str;
use serde_json::json;

use crate::client::{Client, CommittedOffset, Group, LATEST, Member, Result};
use crate::commands::group_common::GroupOptions;
use crate::commands::group_common::table::{auto_sized, fixed, format_partitions, table};
use crate::output::{Output, or};
use crate::partition::TopicPartition;

/// A group's committed offset in a partition, with the log end offset and the assigned member.
struct PartitionLag<'a> {
    partition: TopicPartition,
    member: Option<&'a Member>,
    committed: Option<CommittedOffset>,
    log_end_offset: Option<i64>,
}

/// Shows the offsets, the members or the state of each group.
pub async fn describe(
    client: &Client,
    ids: &[Str],
    options: &GroupOptions,
    out: Output,
) -> anyhow::Result<()> {
    let mut groups = Vec::new();
    for id in ids {
        groups.push(client.group(id).await?);
    }

    for group in &groups {
        match &*group.state {
            "Stable" => {}
            "Empty" => stderrln!("\nConsumer group '{}' has no active members.", group.id),
            _ => stderrln!("\nWarning: Consumer group '{}' is rebalancing.", group.id),
        }

        match () {
            () if options.state.is_some() => show_state(group, options.verbose, out),
            () if options.members => show_members(group, options.verbose, out),
            () => show_offsets(&group.id, &progress(client, group).await?, options.verbose, out),
        }
    }
    Ok(())
}

fn show_offsets(group: &str, progress: &[PartitionLag<'_>], verbose: bool, out: Output) {
    let columns = [
        auto_sized("GROUP", 15),
        auto_sized("TOPIC", 15),
        fixed("PARTITION", 10),
        fixed("LEADER-EPOCH", 15).only_if(verbose),
        fixed("CURRENT-OFFSET", 15),
        fixed("LOG-END-OFFSET", 15),
        fixed("LAG", 15),
        auto_sized("CONSUMER-ID", 15),
        auto_sized("HOST", 15),
        fixed("CLIENT-ID", 0),
    ];

    let mut rows = Vec::new();
    for PartitionLag { partition, member, committed, log_end_offset } in progress {
        let offset = committed.map(|commit| commit.offset);
        let epoch = committed.and_then(|commit| commit.leader_epoch);
        let lag = log_end_offset.zip(offset).map(|(log_end_offset, offset)| log_end_offset - offset);
        let id = member.map(|member| &*member.id);
        let host = member.map(|member| &*member.host);
        let client = member.map(|member| &*member.client_id);

        out.json(&partition.json_with(json!({
            "group": group, "leaderEpoch": epoch, "currentOffset": offset, "logEndOffset": log_end_offset, "lag": lag,
            "consumerId": id, "host": host, "clientId": client,
        })));
        rows.push([
            group.to_owned(),
            partition.topic.to_string(),
            partition.partition.to_string(),
            or(epoch, "-"),
            or(offset, "-"),
            or(*log_end_offset, "-"),
            or(lag, "-"),
            or(id, "-"),
            or(host, "-"),
            or(client, "-"),
        ]);
    }

    if !rows.is_empty() {
        out.text(format!("\n{}", table(&columns, &rows).join("\n")));
    }
}

fn show_members(group: &Group, verbose: bool, out: Output) {
    let has_static = group.members.iter().any(|member| member.instance_id.is_some());
    let columns = [
        auto_sized("GROUP", 15),
        auto_sized("CONSUMER-ID", 15),
        auto_sized("GROUP-INSTANCE-ID", 17).only_if(has_static),
        auto_sized("HOST", 15),
        auto_sized("CLIENT-ID", 15),
        fixed("#PARTITIONS", 15),
        fixed("CURRENT-EPOCH", 15).only_if(verbose),
        auto_sized("CURRENT-ASSIGNMENT", 20).only_if(verbose),
        fixed("TARGET-EPOCH", 15).only_if(verbose),
        auto_sized("TARGET-ASSIGNMENT", 20).only_if(verbose),
    ];

    let mut rows = Vec::new();
    for member in &group.members {
        let assigned: Vec<_> =
            member.assignment.iter().map(|partition| partition.json_with(json!({}))).collect();
        out.json(&json!({
                "group": &*group.id, "consumerId": &*member.id, "groupInstanceId": member.instance_id.as_deref(),
                "host": &*member.host, "clientId": &*member.client_id, "epoch": member.epoch, "assignment": assigned,
            }));
        rows.push([
            group.id.to_string(),
            member.id.to_string(),
            or(member.instance_id.as_ref(), ""),
            member.host.to_string(),
            member.client_id.to_string(),
            member.assignment.len().to_string(),
            or(member.epoch, "-"),
            format_partitions(&member.assignment, "-"),
            or(group.epochs.map(|(_, target)| target), "-"),
            format_partitions(&member.target_assignment, "-"),
        ]);
    }

    out.text("");
    for line in table(&columns, &rows).iter() {
        out.text(format!("{line}{}", if verbose { "" } else { " " }));
    }
}

fn show_state(group: &Group, verbose: bool, out: Output) {
    let columns = [
        auto_sized("GROUP", 15),
        auto_sized("COORDINATOR (ID)", 25),
        fixed("ASSIGNMENT-STRATEGY", 20),
        fixed("STATE", 20),
        fixed("GROUP-EPOCH", 15).only_if(verbose),
        fixed("TARGET-ASSIGNMENT-EPOCH", 25).only_if(verbose),
        fixed("#MEMBERS", 0),
    ];

    let node = &group.coordinator;
    let (epoch, target) = group.epochs.unzip();
    let assignor = Some(&*group.assignor).filter(|name| !name.is_empty());
    let cells = [
        group.id.to_string(),
        format!("{}:{}  ({})", node.host, node.port, node.id),
        or(assignor, "-"),
        group.state.to_string(),
        or(epoch, "-"),
        or(target, "-"),
        group.members.len().to_string(),
    ];

    let json = json!({
        "group": &*group.id, "coordinator": node.id, "assignmentStrategy": assignor, "state": &*group.state,
        "groupEpoch": epoch, "targetAssignmentEpoch": target, "members": group.members.len(),
    });
    out.result(&json, format!("\n{}", table(&columns, &[cells]).join("\n")));
}

/// Orders the rows by member, largest assignment first. Unassigned partitions come last.
async fn progress<'a>(client: &Client, group: &'a Group) -> Result<Vec<PartitionLag<'a>>> {
    let mut committed = client.committed_offsets(&group.id).await?;
    let mut members: Vec<_> = group.members.iter().collect();
    members.sort_by_key(|member| Reverse(member.assignment.len()));
    let assigned = members
        .into_iter()
        .flat_map(|member| member.assignment.iter().map(move |partition| (partition.clone(), Some(member))));
    let mut rows: Vec<_> =
        assigned.map(|(partition, member)| (committed.remove(&partition), partition, member)).collect();
    rows.extend(committed.into_iter().map(|(partition, committed)| (Some(committed), partition, None)));

    // Skip leaderless partitions, for which ListOffsets would be retried until the timeout.
    let mut with_leader = client.partitions(rows.iter().map(|(_, partition, _)| partition)).await?;
    with_leader.retain(|_, metadata| metadata.as_ref().is_ok_and(|partition| partition.leader.is_some()));
    let ends: BTreeMap<_, _> = client.offsets_at(with_leader.keys(), LATEST, false).await?;

    let progress = rows.into_iter().map(|(committed, partition, member)| {
        let log_end_offset = ends.get(&partition).and_then(|log_end_offset| log_end_offset.clone().ok());
        PartitionLag { partition, member, committed, log_end_offset }
    });
    Ok(progress.collect())
}
