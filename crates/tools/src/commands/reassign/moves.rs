//! Starts reassignments and log directory moves, and reports their progress.

use std::collections::BTreeMap;

use anyhow::ensure;
use ottla_wire::Str;
use ottla_wire::messages::alter_partition_reassignments_request::{ReassignablePartition, ReassignableTopic};
use ottla_wire::messages::alter_replica_log_dirs_request::{AlterReplicaLogDir, AlterReplicaLogDirTopic};
use ottla_wire::messages::{AlterPartitionReassignmentsRequest, AlterReplicaLogDirsRequest};
use serde_json::json;

use super::plan::ReassignmentPlan;
use crate::client::{Client, Replica, ReplicaLogDirs, Result, check};
use crate::output::{Output, joined};
use crate::partition::{TopicPartition, by_topic};

/// Sets the target replicas of partitions. `None` cancels a reassignment.
pub async fn reassign<'a>(
    client: &Client,
    targets: impl Iterator<Item = (&'a TopicPartition, Option<Vec<i32>>)>,
    allow_replication_factor_change: bool,
) -> anyhow::Result<()> {
    let entries = targets.map(|(partition, replicas)| {
        (
            partition,
            ReassignablePartition { partition_index: partition.partition, replicas, ..Default::default() },
        )
    });
    let topics =
        by_topic(entries, |name, partitions| ReassignableTopic { name, partitions, ..Default::default() });
    let timeout_ms = client.timeout_ms();
    let response = client
        .send(&AlterPartitionReassignmentsRequest {
            timeout_ms,
            allow_replication_factor_change,
            topics,
            ..Default::default()
        })
        .await?;
    check(response.error_code, response.error_message.as_ref())?;

    let mut errors = Vec::new();
    for topic in &response.responses {
        let describe_error = |result: &ottla_wire::messages::alter_partition_reassignments_response::ReassignablePartitionResponse| {
            check(result.error_code, result.error_message.as_ref()).err().map(|error| format!("{}-{}: {error}", topic.name, result.partition_index))
        };
        errors.extend(topic.partitions.iter().filter_map(describe_error));
    }
    ensure!(errors.is_empty(), "the controller rejected the reassignment\n{}", errors.join("\n"));
    Ok(())
}

/// Moves replicas to log directories. Retries, because a broker learns about a new replica with a delay.
pub async fn alter_log_dirs(
    client: &Client,
    directories: &BTreeMap<Replica, Str>,
    out: Output,
) -> Result<()> {
    for (Replica(broker, partition), path) in directories {
        let topics = vec![AlterReplicaLogDirTopic {
            name: partition.topic.clone(),
            partitions: vec![partition.partition],
            ..Default::default()
        }];
        let request = AlterReplicaLogDirsRequest {
            dirs: vec![AlterReplicaLogDir { path: path.clone(), topics, ..Default::default() }],
            ..Default::default()
        };

        let attempt = async || {
            let response = client.send_to_node(*broker, &request).await?;
            Ok(response
                .results
                .iter()
                .flat_map(|topic| &topic.partitions)
                .try_for_each(|result| check(result.error_code, None))?)
        };
        client.retry(attempt).await?;

        let text = format!(
            "Successfully started moving log directory to {path} for replica {partition} with broker {broker} "
        );
        out.result(&partition.json_with(json!({"broker": broker, "logDir": &**path, "started": true})), text);
    }
    Ok(())
}

/// Fetches the log directories of the replicas for which the plan specifies one.
pub async fn fetch_log_dirs(
    client: &Client,
    plan: &ReassignmentPlan,
) -> Result<BTreeMap<Replica, ReplicaLogDirs>> {
    let mut all =
        client.replica_log_dirs(&Vec::from_iter(plan.directories.keys().map(|replica| replica.0))).await?;
    all.retain(|replica, _| plan.directories.contains_key(replica));
    Ok(all)
}

/// Prints the progress of a plan. Returns true if the cluster has no reassignment in progress, and each
/// replica with a planned directory is online and not being moved.
pub async fn verify(client: &Client, plan: &ReassignmentPlan, out: Output) -> Result<bool> {
    let in_progress = client.reassignments().await?;
    out.text("Status of partition reassignment:");
    for ((partition, actual_state), target) in
        client.partitions(plan.replicas.keys()).await?.into_iter().zip(plan.replicas.values())
    {
        let replicas = actual_state.map(|metadata| metadata.replicas).unwrap_or_default();
        let (state, text) = match () {
            () if in_progress.contains_key(&partition) => {
                ("moving", format!("Reassignment of partition {partition} is still in progress."))
            }
            () if replicas == *target => {
                ("completed", format!("Reassignment of partition {partition} is completed."))
            }
            () => {
                let actual = joined(&replicas, ",");
                let expected = joined(target, ",");
                (
                    "elsewhere",
                    format!(
                        "There is no active reassignment of partition {partition}, but replica set is {actual} rather than {expected}."
                    ),
                )
            }
        };
        out.result(
            &partition.json_with(json!({"state": state, "replicas": replicas, "targetReplicas": target})),
            text,
        );
    }

    let actual_state = fetch_log_dirs(client, plan).await?;
    let mut lines = Vec::new();
    for (replica, target) in &plan.directories {
        let ReplicaLogDirs { current, future } = actual_state.get(replica).cloned().unwrap_or_default();
        let json = json!({"broker": replica.0, "logDir": current.as_deref(), "futureLogDir": future.as_deref(), "targetLogDir": &**target});
        out.json(&replica.1.json_with(json));
        lines.push(state_of_directory(replica, target, current, future));
    }
    out.text(lines.join("\n"));

    let is_settled = |replica| {
        actual_state.get(replica).is_some_and(|dirs| dirs.current.is_some() && dirs.future.is_none())
    };
    Ok(in_progress.is_empty() && plan.directories.keys().all(is_settled))
}

fn state_of_directory(replica: &Replica, target: &Str, current: Option<Str>, future: Option<Str>) -> String {
    let Replica(broker, partition) = replica;
    match (current, future) {
        (None, _) => format!(
            "Partition {partition} is not found in any live log dir on broker {broker}. There is likely an offline log directory on the broker."
        ),
        (_, Some(future)) if future == *target => {
            format!("Reassignment of replica {replica} is still in progress.")
        }
        (_, Some(future)) => format!(
            "Partition {partition} on broker {broker} is being moved to log dir {future} instead of {target}."
        ),
        (Some(current), None) if current == *target => {
            format!("Reassignment of replica {replica} completed successfully.")
        }
        (Some(current), None) => format!(
            "Partition {partition} on broker {broker} is not being moved from log dir {current} to {target}."
        ),
    }
}
