//! `kafka-transactions`.

mod hanging;

use anyhow::Context as _;
use clap::{Parser, Subcommand};
use ottla_wire::Str;
use ottla_wire::messages::ListTransactionsRequest;
use ottla_wire::messages::describe_transactions_response::TransactionState;
use serde_json::{Value, json};

use super::Tool;
use crate::arguments::BrokerConnectionArgs;
use crate::client::Client;
use crate::java;
use crate::output::{Output, joined, width};
use crate::partition::TopicPartition;

/// Describes transactions and producers, and aborts hanging transactions.
#[derive(Debug, Parser)]
#[command(infer_long_args = true)]
pub struct Transactions {
    #[command(flatten)]
    brokers: BrokerConnectionArgs,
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
        partition: PartitionArgs,
        /// Query this replica instead of the leader
        #[arg(long, value_name = "ID")]
        broker_id: Option<i32>,
    },
    /// Abort a hanging transaction in one partition, bypassing its coordinator
    Abort(hanging::AbortOptions),
    /// Find hanging transactions: open in a partition, but never to be completed by a coordinator
    FindHanging(hanging::FindHangingOptions),
    /// Abort the open transaction of a transactional ID through its coordinator, and fence its producer
    #[command(name = "forceTerminateTransaction")]
    ForceTerminate {
        /// Transactional ID
        #[arg(long = "transactionalId", value_name = "ID")]
        transactional_id: String,
    },
}

#[derive(Debug, clap::Args)]
struct PartitionArgs {
    /// Topic name
    #[arg(long)]
    topic: String,
    /// Partition number
    #[arg(long, value_name = "NUMBER")]
    partition: i32,
}

impl PartitionArgs {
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
                let result =
                    client.init_producer_id(&transactional_id.as_str().into(), client.timeout_ms()).await;
                result
                    .map(drop)
                    .with_context(|| format!("failed to terminate the transaction of {transactional_id}"))
            }
        }
    }
}

async fn list(client: &Client, request: &ListTransactionsRequest, out: Output) -> anyhow::Result<()> {
    let rows = client.transactions(request).await?.into_iter().map(|(coordinator, transaction)| {
        [
            json!(&*transaction.transactional_id),
            json!(coordinator),
            json!(transaction.producer_id),
            json!(&*transaction.transaction_state),
        ]
    });
    table(["TransactionalId", "Coordinator", "ProducerId", "TransactionState"], rows, out);
    Ok(())
}

async fn describe(client: &Client, id: &Str, out: Output) -> anyhow::Result<()> {
    let (coordinator, transaction) =
        client.transaction(id).await.with_context(|| format!("transactional id {id}"))?;
    let start_ms = Some(transaction.transaction_start_time_ms).filter(|time| *time >= 0);

    let columns = [
        ("CoordinatorId", json!(coordinator)),
        ("TransactionalId", json!(&**id)),
        ("ProducerId", json!(transaction.producer_id)),
        ("ProducerEpoch", json!(transaction.producer_epoch)),
        ("TransactionState", json!(&*transaction.transaction_state)),
        ("TransactionTimeoutMs", json!(transaction.transaction_timeout_ms)),
        ("CurrentTransactionStartTimeMs", json!(start_ms)),
        ("TransactionDurationMs", json!(start_ms.map(|time| java::now() - time))),
        ("TopicPartitions", partitions_of(&transaction).iter().map(ToString::to_string).collect()),
    ];
    table(columns.each_ref().map(|column| column.0), [columns.map(|column| column.1)], out);
    Ok(())
}

async fn describe_producers(
    client: &Client,
    partition: TopicPartition,
    broker: Option<i32>,
    out: Output,
) -> anyhow::Result<()> {
    let rows = client.producers(&[partition], broker).await?.into_values().flatten().map(|producer| {
        let start = Some(producer.current_txn_start_offset).filter(|offset| *offset >= 0);
        [
            json!(producer.producer_id),
            json!(producer.producer_epoch),
            json!(producer.coordinator_epoch),
            json!(producer.last_sequence),
            json!(producer.last_timestamp),
            json!(start),
        ]
    });

    let header = [
        "ProducerId",
        "ProducerEpoch",
        "LatestCoordinatorEpoch",
        "LastSequence",
        "LastTimestamp",
        "CurrentTransactionStartOffset",
    ];
    table(header, rows, out);
    Ok(())
}

/// The partitions that have not received the transaction's marker yet, sorted.
fn partitions_of(transaction: &TransactionState) -> Vec<TopicPartition> {
    let topics = transaction.topics.iter();
    let mut all: Vec<_> = topics
        .flat_map(|topic| topic.partitions.iter().map(|number| TopicPartition::new(&topic.topic, *number)))
        .collect();
    all.sort();
    all
}

/// Prints padded, tab-terminated cells, or one JSON object per row.
fn table<const N: usize>(header: [&str; N], rows: impl IntoIterator<Item = [Value; N]>, out: Output) {
    let mut lines = vec![header.map(str::to_owned)];
    for row in rows {
        lines.push(row.each_ref().map(cell));
        let names = header.map(|name| java::field_name(&name.replace("(min)", "Minutes")));
        out.json(&names.into_iter().zip(row).collect());
    }

    let widths: [_; N] =
        std::array::from_fn(|index| width(lines.iter().filter_map(|line| line.get(index)), 0));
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
