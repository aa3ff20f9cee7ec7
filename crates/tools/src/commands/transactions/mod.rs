//! `kafka-transactions`.

mod hanging;

use anyhow::Context as _;
use clap::{Parser, Subcommand};
use ottla_wire::Str;
use ottla_wire::messages::ListTransactionsRequest;
use ottla_wire::messages::describe_transactions_response::TransactionState;
use serde_json::{Value, json};

use super::Tool;
use crate::arguments::Brokers;
use crate::client::Client;
use crate::java;
use crate::output::{Output, joined, width};
use crate::partition::TopicPartition;

/// Describes transactions and producers, and aborts hanging transactions.
#[derive(Debug, Parser)]
#[command(infer_long_args = true)]
pub struct Transactions {
    #[command(flatten)]
    brokers: Brokers,
    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// List the transactional IDs, each with the state of its last transaction
    List {
        /// List only transactions that have been running for longer than this
        #[arg(long, value_name = "MS", default_value_t = -1)]
        duration_filter: i64,
        /// List only IDs that fully match this regular expression
        #[arg(long, value_name = "REGEX")]
        transactional_id_pattern: Option<String>,
    },
    /// Show the coordinator's state for a transactional ID
    Describe {
        /// Transactional ID
        #[arg(long, value_name = "ID")]
        transactional_id: String,
    },
    /// Show the producer state of a partition
    DescribeProducers {
        #[command(flatten)]
        partition: Named,
        /// Query this replica instead of the leader
        #[arg(long, value_name = "ID")]
        broker_id: Option<i32>,
    },
    /// Abort a hanging transaction in one partition, bypassing its coordinator
    Abort(hanging::Abort),
    /// Find hanging transactions: open in a partition, but never to be completed by a coordinator
    FindHanging(hanging::Find),
    /// Abort the open transaction of a transactional ID through its coordinator, and fence its producer
    #[command(name = "forceTerminateTransaction")]
    ForceTerminate {
        /// Transactional ID
        #[arg(long = "transactionalId", value_name = "ID")]
        transactional_id: String,
    },
}

#[derive(Debug, clap::Args)]
struct Named {
    /// Topic name
    #[arg(long)]
    topic: String,
    /// Partition number
    #[arg(long, value_name = "NUMBER")]
    partition: i32,
}

impl Named {
    fn name(&self) -> TopicPartition {
        TopicPartition::new(&self.topic.as_str().into(), self.partition)
    }
}

impl Tool for Transactions {
    async fn run(self, out: Output) -> anyhow::Result<()> {
        let client = self.brokers.client()?;
        match self.action {
            Action::List { duration_filter, transactional_id_pattern } => {
                let transactional_id_pattern = transactional_id_pattern.map(Str::from);
                list(
                    &client,
                    &ListTransactionsRequest {
                        duration_filter,
                        transactional_id_pattern,
                        ..Default::default()
                    },
                    out,
                )
                .await
            }
            Action::Describe { transactional_id } => describe(&client, &transactional_id.into(), out).await,
            Action::DescribeProducers { partition, broker_id } => {
                describe_producers(&client, partition.name(), broker_id, out).await
            }
            Action::Abort(abort) => abort.run(&client).await,
            Action::FindHanging(find) => find.run(&client, out).await,
            Action::ForceTerminate { transactional_id } => {
                let taken = client.take_over(&transactional_id.as_str().into(), client.timeout_ms()).await;
                taken
                    .map(drop)
                    .with_context(|| format!("failed to terminate the transaction of {transactional_id}"))
            }
        }
    }
}

async fn list(client: &Client, request: &ListTransactionsRequest, out: Output) -> anyhow::Result<()> {
    let rows = client.transactions(request).await?.into_iter().map(|(coordinator, it)| {
        [
            json!(&*it.transactional_id),
            json!(coordinator),
            json!(it.producer_id),
            json!(&*it.transaction_state),
        ]
    });
    table(["TransactionalId", "Coordinator", "ProducerId", "TransactionState"], rows, out);
    Ok(())
}

async fn describe(client: &Client, id: &Str, out: Output) -> anyhow::Result<()> {
    let (coordinator, it) = client.transaction(id).await.with_context(|| format!("transactional id {id}"))?;
    let began = Some(it.transaction_start_time_ms).filter(|time| *time >= 0);

    let columns = [
        ("CoordinatorId", json!(coordinator)),
        ("TransactionalId", json!(&**id)),
        ("ProducerId", json!(it.producer_id)),
        ("ProducerEpoch", json!(it.producer_epoch)),
        ("TransactionState", json!(&*it.transaction_state)),
        ("TransactionTimeoutMs", json!(it.transaction_timeout_ms)),
        ("CurrentTransactionStartTimeMs", json!(began)),
        ("TransactionDurationMs", json!(began.map(|time| java::now() - time))),
        ("TopicPartitions", partitions_of(&it).iter().map(ToString::to_string).collect()),
    ];
    table(columns.each_ref().map(|it| it.0), [columns.map(|it| it.1)], out);
    Ok(())
}

async fn describe_producers(
    client: &Client,
    partition: TopicPartition,
    broker: Option<i32>,
    out: Output,
) -> anyhow::Result<()> {
    let rows = client.producers(&[partition], broker).await?.into_values().flatten().map(|it| {
        let start = Some(it.current_txn_start_offset).filter(|offset| *offset >= 0);
        [
            json!(it.producer_id),
            json!(it.producer_epoch),
            json!(it.coordinator_epoch),
            json!(it.last_sequence),
            json!(it.last_timestamp),
            json!(start),
        ]
    });

    let head = [
        "ProducerId",
        "ProducerEpoch",
        "LatestCoordinatorEpoch",
        "LastSequence",
        "LastTimestamp",
        "CurrentTransactionStartOffset",
    ];
    table(head, rows, out);
    Ok(())
}

/// The partitions that have not received the transaction's marker yet, sorted.
fn partitions_of(transaction: &TransactionState) -> Vec<TopicPartition> {
    let topics = transaction.topics.iter();
    let mut all: Vec<_> = topics
        .flat_map(|it| it.partitions.iter().map(|number| TopicPartition::new(&it.topic, *number)))
        .collect();
    all.sort();
    all
}

/// Prints padded, tab-terminated cells, or one JSON object per row.
fn table<const N: usize>(head: [&str; N], rows: impl IntoIterator<Item = [Value; N]>, out: Output) {
    let mut lines = vec![head.map(str::to_owned)];
    for row in rows {
        lines.push(row.each_ref().map(cell));
        let names = head.map(|name| java::field_name(&name.replace("(min)", "Minutes")));
        out.json(&names.into_iter().zip(row).collect());
    }

    let widths: [_; N] = std::array::from_fn(|at| width(lines.iter().filter_map(|line| line.get(at)), 0));
    for line in &lines {
        out.text(joined(line.iter().zip(widths).map(|(cell, width)| format!("{cell:<width$}\t")), ""));
    }
}

fn cell(value: &Value) -> String {
    match value {
        Value::Null => "None".to_owned(),
        Value::String(text) => text.clone(),
        Value::Array(items) => joined(items.iter().map(cell), ","),
        other => other.to_string(),
    }
}
