//! `kafka-streams-groups --describe`.

use ottla_wire::Str;
use ottla_wire::messages::streams_group_describe_response::{Assignment, DescribedGroup, TaskIds};
use serde_json::{Value, json};

use super::{describe_group, topology};
use crate::client::{Client, EARLIEST, LATEST, Node, Result};
use crate::commands::AlreadyReported;
use crate::commands::group_common::GroupOptions;
use crate::commands::group_common::table::{auto_sized, fixed, table};
use crate::output::{Output, joined, or};

/// The status that means that the broker's plugin failed to return the topology description.
const UNREADABLE: i8 = 2;

/// Shows the offsets, the members or the state of each group.
pub async fn groups(client: &Client, ids: &[Str], options: &GroupOptions, out: Output) -> anyhow::Result<()> {
    for id in ids {
        let mut group = describe_group(client, id, false).await?;
        group.members.sort_by(|one, other| one.member_id.cmp(&other.member_id));
        let lines = match () {
            () if options.state.is_some() => {
                state(&group, &client.coordinator(id).await?, options.verbose, out)
            }
            () if options.members => members(&group, options.verbose, out),
            () => offsets(client, &group, options.verbose, out).await?,
        };

        if !group.members.is_empty() {
            out.text(lines.join("\n"));
        } else if options.state.is_some() {
            out.text(format!("\nError: Streams group '{id}' has no active members.\n{}", lines.join("\n")));
        }
    }
    Ok(())
}

/// Shows the description of each group's topology.
pub async fn topologies(client: &Client, ids: &[Str], out: Output) -> anyhow::Result<()> {
    let mut missing = Vec::new();
    for id in ids {
        let group = describe_group(client, id, true).await?;
        if let Some(text) = group.topology_description.as_ref().map(topology::format_description) {
            out.result(&json!({"group": &**id, "topology": text}), &text);
            continue;
        }

        out.text(match group.topology_description_status {
            UNREADABLE => {
                format!("\nError: The broker cannot read the topology description of streams group '{id}'.")
            }
            _ => format!("\nError: No topology description is stored for streams group '{id}'."),
        });
        missing.push(id);
    }

    if missing.is_empty() {
        Ok(())
    } else {
        Err(AlreadyReported(format!(
            "the brokers returned no topology description for {}",
            joined(missing, ", ")
        ))
        .into())
    }
}

fn state(group: &DescribedGroup, node: &Node, verbose: bool, out: Output) -> Vec<String> {
    let columns = [
        auto_sized("GROUP", 15),
        auto_sized("COORDINATOR (ID)", 25),
        auto_sized("ASSIGNOR", 15),
        fixed("STATE", 25),
        fixed("GROUP-EPOCH", 15).only_if(verbose),
        fixed("TARGET-ASSIGNMENT-EPOCH", 25).only_if(verbose),
        fixed("#MEMBERS", 0),
    ];

    out.json(&json!({
        "group": &*group.group_id, "coordinator": node.id, "assignor": group.assignor_name.as_deref(),
        "state": &*group.group_state, "groupEpoch": group.group_epoch,
        "targetAssignmentEpoch": group.assignment_epoch, "members": group.members.len(),
    }));
    let cells = [
        group.group_id.to_string(),
        format!("{}:{} ({})", node.host, node.port, node.id),
        or(group.assignor_name.as_ref(), ""),
        group.group_state.to_string(),
        group.group_epoch.to_string(),
        group.assignment_epoch.to_string(),
        group.members.len().to_string(),
    ];
    table(&columns, &[cells])
}

fn members(group: &DescribedGroup, verbose: bool, out: Output) -> Vec<String> {
    let columns = [
        auto_sized("GROUP", 15),
        fixed("TARGET-ASSIGNMENT-EPOCH", 25).only_if(verbose),
        fixed("TOPOLOGY-EPOCH", 14).only_if(verbose),
        auto_sized("MEMBER", 15),
        fixed("MEMBER-PROTOCOL", 15).only_if(verbose),
        fixed("MEMBER-EPOCH", 15).only_if(verbose),
        auto_sized("PROCESS", 15),
        auto_sized("CLIENT-ID", 15),
        fixed("ASSIGNMENTS", 0),
    ];

    let mut rows = Vec::new();
    for member in &group.members {
        out.json(&json!({
            "group": &*group.group_id, "member": &*member.member_id, "epoch": member.member_epoch, "process": &*member.process_id,
            "clientId": &*member.client_id, "host": &*member.client_host, "assignment": tasks_as_json(&member.assignment),
            "targetAssignment": tasks_as_json(&member.target_assignment),
        }));
        let target =
            if verbose { tasks_as_text("TARGET-", &member.target_assignment) } else { String::new() };
        rows.push([
            group.group_id.to_string(),
            group.assignment_epoch.to_string(),
            or(group.topology.as_ref().map(|topology| topology.epoch), "-"),
            member.member_id.to_string(),
            if member.is_classic { "classic" } else { "streams" }.to_owned(),
            member.member_epoch.to_string(),
            member.process_id.to_string(),
            member.client_id.to_string(),
            tasks_as_text("", &member.assignment) + &target,
        ]);
    }

    table(&columns, &rows)
}

fn roles(assignment: &Assignment) -> [(&'static str, &Vec<TaskIds>); 3] {
    [
        ("active", &assignment.active_tasks),
        ("standby", &assignment.standby_tasks),
        ("warmup", &assignment.warmup_tasks),
    ]
}

/// Formats tasks as `ACTIVE: 0:[0,1]; 1:[0]; STANDBY: 1:[1]; `.
fn tasks_as_text(prefix: &str, assignment: &Assignment) -> String {
    let mut text = String::new();
    for (role, tasks) in roles(assignment).into_iter().filter(|(_, tasks)| !tasks.is_empty()) {
        let tasks =
            tasks.iter().map(|ids| format!("{}:[{}]; ", ids.subtopology_id, joined(&ids.partitions, ",")));
        text += &format!("{prefix}{}: {}", role.to_uppercase(), joined(tasks, ""));
    }
    text
}

fn tasks_as_json(assignment: &Assignment) -> Value {
    let by_subtopology = |tasks: &[TaskIds]| -> Value {
        tasks.iter().map(|ids| (&*ids.subtopology_id, json!(ids.partitions))).collect()
    };
    roles(assignment).into_iter().map(|(role, tasks)| (role, by_subtopology(tasks))).collect()
}

/// The text output lists the partitions of active tasks. JSON also lists other source partitions with a
/// committed offset, so that it shows the lag of a stopped application.
async fn offsets(client: &Client, group: &DescribedGroup, verbose: bool, out: Output) -> Result<Vec<String>> {
    let columns = [
        auto_sized("GROUP", 15),
        auto_sized("TOPIC", 15),
        fixed("PARTITION", 10),
        fixed("CURRENT-OFFSET", 15).only_if(verbose),
        fixed("LEADER-EPOCH", 15).only_if(verbose),
        fixed("LOG-END-OFFSET", 15).only_if(verbose),
        fixed("OFFSET-LAG", if verbose { 15 } else { 0 }),
    ];

    let id = &group.group_id;
    let mut partitions = topology::active_partitions(group);
    let committed = client.committed_offsets(id).await?;
    partitions.extend(
        committed
            .keys()
            .filter(|partition| out == Output::Json && topology::is_source(group, &partition.topic))
            .cloned(),
    );

    // Skip leaderless partitions, for which ListOffsets would be retried until the timeout.
    let mut with_leader = client.partitions(&partitions).await?;
    with_leader.retain(|_, metadata| metadata.as_ref().is_ok_and(|partition| partition.leader.is_some()));
    let starts = client.offsets_at(with_leader.keys(), EARLIEST, false).await?;
    let ends = client.offsets_at(with_leader.keys(), LATEST, false).await?;

    let mut rows = Vec::new();
    for topic_partition in &partitions {
        let [start, end] = [&starts, &ends]
            .map(|offsets| offsets.get(topic_partition).and_then(|result| result.clone().ok()));
        let (offset, epoch) = committed
            .get(topic_partition)
            .map_or((None, None), |commit| (Some(commit.offset), commit.leader_epoch));
        let lag = end.zip(offset.or(start)).map(|(end, offset)| end.saturating_sub(offset));
        out.json(&topic_partition.json_with(json!({
            "group": &**id, "currentOffset": offset, "leaderEpoch": epoch, "logEndOffset": end, "lag": lag,
        })));
        let topic = topic_partition.topic.to_string();
        let partition = topic_partition.partition.to_string();
        rows.push([
            id.to_string(),
            topic,
            partition,
            or(offset, "-"),
            or(epoch, "-"),
            or(end, "-"),
            or(lag, "-"),
        ]);
    }

    Ok(table(&columns, &rows))
}
