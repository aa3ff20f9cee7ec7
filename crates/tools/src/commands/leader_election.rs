//! `kafka-leader-election`.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use anyhow::ensure;
use clap::{ArgGroup, Parser};
use ottla_wire::ErrorCode;
use ottla_wire::messages::ElectLeadersRequest;
use ottla_wire::messages::elect_leaders_request::TopicPartitions;
use serde::Deserialize;
use serde_json::json;

use super::Tool;
use crate::arguments::BrokerConnectionArgs;
use crate::client::{Client, ServerError, check};
use crate::output::{Output, joined};
use crate::partition::{TopicPartition, indexes_by_topic};
use crate::properties::read_json;

/// Triggers leader elections for partitions.
#[derive(Debug, Parser)]
#[command(group = ArgGroup::new("scope").required(true))]
pub struct LeaderElection {
    #[command(flatten)]
    brokers: BrokerConnectionArgs,
    /// Deprecated: use --command-config
    #[arg(long = "admin.config", value_name = "FILE", conflicts_with = "command_config")]
    admin_config: Option<PathBuf>,
    /// preferred: the first replica, if it is in sync. unclean: any replica of a partition without a leader,
    /// which may lose records
    #[arg(long, value_name = "TYPE", ignore_case = true, value_parser = ["preferred", "unclean"])]
    election_type: String,
    /// Topic of the partition
    #[arg(long, group = "scope", requires = "partition")]
    topic: Option<String>,
    /// Partition number
    #[arg(long, value_name = "NUMBER", conflicts_with_all = ["all_topic_partitions", "path_to_json_file"])]
    partition: Option<i32>,
    /// Elect leaders for all partitions
    #[arg(long, group = "scope")]
    all_topic_partitions: bool,
    /// JSON file of partitions: {"partitions": [{"topic": "orders", "partition": 0}]}
    #[arg(long, group = "scope", value_name = "FILE")]
    path_to_json_file: Option<PathBuf>,
}

#[derive(Deserialize)]
struct File {
    partitions: Vec<Entry>,
}

#[derive(Deserialize)]
struct Entry {
    topic: String,
    partition: i32,
}

impl Tool for LeaderElection {
    async fn run(self, out: Output) -> anyhow::Result<()> {
        let partitions = self.partitions()?;
        let properties = self.brokers.properties_or(self.admin_config.as_deref())?;
        if self.admin_config.is_some() {
            out.deprecated("Option", "admin.config", "has been", "command-config");
        }

        let client = Client::new(&properties)?;
        let kind = self.election_type.to_uppercase();
        let topic = |topic, partitions| TopicPartitions { topic, partitions, ..Default::default() };
        let request = ElectLeadersRequest {
            election_type: (kind == "UNCLEAN").into(),
            topic_partitions: partitions.map(|partitions| indexes_by_topic(&partitions, topic)),
            timeout_ms: client.timeout_ms(),
            ..Default::default()
        };
        let response = client.send(&request).await?;
        check(response.error_code, None)?;

        let outcomes = response.replica_election_results.iter().flat_map(|topic| {
            let results = topic.partition_result.iter();
            results.map(|result| {
                (
                    TopicPartition::new(&topic.topic, result.partition_id),
                    check(result.error_code, result.error_message.as_ref()),
                )
            })
        });
        show(&outcomes.collect(), &kind, out)
    }
}

impl LeaderElection {
    /// The selected partitions, or `None` for all.
    fn partitions(&self) -> anyhow::Result<Option<BTreeSet<TopicPartition>>> {
        let entries = match (&self.path_to_json_file, self.topic.clone().zip(self.partition)) {
            (Some(path), _) => read_json::<File>(path)?.partitions,
            (_, Some((topic, partition))) => vec![Entry { topic, partition }],
            _ => return Ok(None),
        };

        let unique: BTreeSet<_> = entries
            .iter()
            .map(|entry| TopicPartition::new(&entry.topic.as_str().into(), entry.partition))
            .collect();
        ensure!(unique.len() == entries.len(), "the file lists a partition twice");
        Ok(Some(unique))
    }
}

fn show(
    outcomes: &BTreeMap<TopicPartition, Result<(), ServerError>>,
    kind: &str,
    out: Output,
) -> anyhow::Result<()> {
    let mut elected = Vec::new();
    let mut not_needed = Vec::new();
    let mut failed = Vec::new();
    for (partition, outcome) in outcomes {
        let error = outcome.as_ref().err().filter(|error| error.code != ErrorCode::ElectionNotNeeded);
        out.json(
            &partition
                .json_with(json!({"elected": outcome.is_ok(), "error": error.map(ServerError::to_string)})),
        );
        match error {
            Some(error) => {
                failed.push(format!(
                    "Error completing leader election ({kind}) for partition: {partition}: {error}"
                ));
            }
            None if outcome.is_ok() => elected.push(partition),
            None => not_needed.push(partition),
        }
    }

    if !elected.is_empty() {
        out.text(format!(
            "Successfully completed leader election ({kind}) for partitions {}",
            joined(elected, ", ")
        ));
    }
    if !not_needed.is_empty() {
        out.text(format!("Valid replica already elected for partitions {}", joined(not_needed, ", ")));
    }
    for line in failed.iter() {
        out.text(line);
    }
    ensure!(failed.is_empty(), "{} of the elections failed", failed.len());
    Ok(())
}
