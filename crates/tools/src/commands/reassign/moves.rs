//! Starts reassignments and log directory moves, and reports their progress.

use std::collections::BTreeMap;

use anyhow::ensure;
use ottla_wire::Str;
use ottla_wire::messages::alter_partition_reassignments_request::{ReassignablePartition, ReassignableTopic};
use ottla_wire::messages::alter_replica_log_dirs_request::{AlterReplicaLogDir, AlterReplicaLogDirTopic};
use ottla_wire::messages::{AlterPartitionReassignmentsRequest, AlterReplicaLogDirsRequest};
use serde_json::json;

use super::plan::Plan;
use crate::client::{Client, Places, Replica, Result, check};
use crate::output::{Output, joined};
use crate::partition::{TopicPartition, by_topic};

/// Sets the target replicas of partitions. `None` cancels a reassignment.
pub async fn reassign<'a>(
    client: &Client,
    wanted: impl Iterator<Item = (&'a TopicPartition, Option<Vec<i32>>)>,
    allow_replication_factor_change: bool,
) -> anyhow::Result<()> {
    let entries = wanted.map(|(it, replicas)| {
        (it, ReassignablePartition { partition_index: it.partition, replicas, ..Default::default() })
    });
    let topics =
        by_topic(entries, |name, partitions| ReassignableTopic { name, partitions, ..Default::default() });
    let timeout_ms = client.timeout_ms();
    let answer = client
        .ask(&AlterPartitionReassignmentsRequest {
            timeout_ms,
            allow_replication_factor_change,
            topics,
            ..Default::default()
        })
        .await?;
    check(answer.error_code, answer.error_message.as_ref())?;

    let mut refused = Vec::new();
    for topic in &answer.responses {
        let named = |it: &ottla_wire::messages::alter_partition_reassignments_response::ReassignablePartitionResponse| {
            check(it.error_code, it.error_message.as_ref()).err().map(|refusal| format!("{}-{}: {refusal}", topic.name, it.partition_index))
        };
        refused.extend(topic.partitions.iter().filter_map(named));
    }
    ensure!(refused.is_empty(), "the controller rejected the reassignment\n{}", refused.join("\n"));
    Ok(())
}

/// Moves replicas to log directories. Retries, because a broker learns about a new replica with a delay.
pub async fn relocate(client: &Client, directories: &BTreeMap<Replica, Str>, out: Output) -> Result<()> {
    for (Replica(broker, it), path) in directories {
        let topics = vec![AlterReplicaLogDirTopic {
            name: it.topic.clone(),
            partitions: vec![it.partition],
            ..Default::default()
        }];
        let request = AlterReplicaLogDirsRequest {
            dirs: vec![AlterReplicaLogDir { path: path.clone(), topics, ..Default::default() }],
            ..Default::default()
        };

        let attempt = async || {
            let answer = client.ask_node(*broker, &request).await?;
            Ok(answer
                .results
                .iter()
                .flat_map(|topic| &topic.partitions)
                .try_for_each(|it| check(it.error_code, None))?)
        };
        client.retry(attempt).await?;

        let text = format!(
            "Successfully started moving log directory to {path} for replica {it} with broker {broker} "
        );
        out.result(&it.with(json!({"broker": broker, "logDir": &**path, "started": true})), text);
    }
    Ok(())
}

/// Fetches the log directories of the replicas for which the plan specifies one.
pub async fn places(client: &Client, plan: &Plan) -> Result<BTreeMap<Replica, Places>> {
    let mut all = client.places(&Vec::from_iter(plan.directories.keys().map(|replica| replica.0))).await?;
    all.retain(|replica, _| plan.directories.contains_key(replica));
    Ok(all)
}

/// Prints the progress of a plan. Returns true if the cluster has no reassignment in progress, and each
/// replica with a planned directory is online and not being moved.
pub async fn verify(client: &Client, plan: &Plan, out: Output) -> Result<bool> {
    let moving = client.reassignments().await?;
    out.text("Status of partition reassignment:");
    for ((it, found), wanted) in
        client.partitions(plan.replicas.keys()).await?.into_iter().zip(plan.replicas.values())
    {
        let replicas = found.map(|it| it.replicas).unwrap_or_default();
        let (state, text) = match () {
            () if moving.contains_key(&it) => {
                ("moving", format!("Reassignment of partition {it} is still in progress."))
            }
            () if replicas == *wanted => {
                ("completed", format!("Reassignment of partition {it} is completed."))
            }
            () => {
                let has = joined(&replicas, ",");
                let wants = joined(wanted, ",");
                (
                    "elsewhere",
                    format!(
                        "There is no active reassignment of partition {it}, but replica set is {has} rather than {wants}."
                    ),
                )
            }
        };
        out.result(&it.with(json!({"state": state, "replicas": replicas, "targetReplicas": wanted})), text);
    }

    let found = places(client, plan).await?;
    let mut lines = Vec::new();
    for (replica, wanted) in &plan.directories {
        let Places { current, future } = found.get(replica).cloned().unwrap_or_default();
        let json = json!({"broker": replica.0, "logDir": current.as_deref(), "futureLogDir": future.as_deref(), "targetLogDir": &**wanted});
        out.json(&replica.1.with(json));
        lines.push(state_of_directory(replica, wanted, current, future));
    }
    out.text(lines.join("\n"));

    let rests = |replica| found.get(replica).is_some_and(|it| it.current.is_some() && it.future.is_none());
    Ok(moving.is_empty() && plan.directories.keys().all(rests))
}

fn state_of_directory(replica: &Replica, wanted: &Str, current: Option<Str>, future: Option<Str>) -> String {
    let Replica(broker, it) = replica;
    match (current, future) {
        (None, _) => format!(
            "Partition {it} is not found in any live log dir on broker {broker}. There is likely an offline log directory on the broker."
        ),
        (_, Some(future)) if future == *wanted => {
            format!("Reassignment of replica {replica} is still in progress.")
        }
        (_, Some(future)) => format!(
            "Partition {it} on broker {broker} is being moved to log dir {future} instead of {wanted}."
        ),
        (Some(current), None) if current == *wanted => {
            format!("Reassignment of replica {replica} completed successfully.")
        }
        (Some(current), None) => format!(
            "Partition {it} on broker {broker} is not being moved from log dir {current} to {wanted}."
        ),
    }
}
