//! Finds and aborts hanging transactions (KIP-664): transactions that are open in a partition, but for which
//! no coordinator will ever write a marker.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Context as _;
use clap::{ArgGroup, Args};
use ottla_wire::ErrorCode;
use ottla_wire::messages::ListTransactionsRequest;
use serde_json::json;

use super::{PartitionArgs, partitions_of, table};
use crate::arguments::UsageError;
use crate::client::{AbortMarker, Client};
use crate::java;
use crate::output::Output;
use crate::partition::TopicPartition;

const MINUTE_MS: i64 = 60_000;

/// The options of `find-hanging`.
#[derive(Debug, Args)]
#[command(group = ArgGroup::new("scope").required(true).multiple(true))]
pub struct FindHangingOptions {
    /// Search the replicas on this broker
    #[arg(long, group = "scope", value_name = "ID")]
    broker_id: Option<i32>,
    /// Search this topic
    #[arg(long, group = "scope")]
    topic: Option<String>,
    /// Search this partition of the topic
    #[arg(long, value_name = "NUMBER", requires = "topic")]
    partition: Option<i32>,
    /// Report only producers that have been idle for longer than this
    #[arg(long, value_name = "MINUTES", default_value_t = 15)]
    max_transaction_timeout: i32,
}

impl FindHangingOptions {
    pub async fn run(self, client: &Client, out: Output) -> anyhow::Result<()> {
        let producers = client.producers(&self.partitions(client).await?, self.broker_id).await?;
        let now = java::now();
        let timeout_ms = i64::from(self.max_transaction_timeout) * MINUTE_MS;
        let all = producers
            .iter()
            .flat_map(|(partition, producers)| producers.iter().map(move |producer| (partition, producer)));
        let candidates: Vec<_> = all
            .filter(|(_, producer)| {
                producer.current_txn_start_offset >= 0
                    && now.saturating_sub(producer.last_timestamp) > timeout_ms
            })
            .collect();

        let tracked_by_producer =
            tracked_partitions(client, candidates.iter().map(|(_, producer)| producer.producer_id).collect())
                .await?;
        let hanging = candidates.into_iter().filter(|(partition, producer)| {
            tracked_by_producer
                .get(&producer.producer_id)
                .is_none_or(|tracked_by_producer| !tracked_by_producer.contains(partition))
        });

        let rows = hanging.map(|(partition, producer)| {
            [
                json!(&*partition.topic),
                json!(partition.partition),
                json!(producer.producer_id),
                json!(producer.producer_epoch),
                json!(producer.coordinator_epoch),
                json!(producer.current_txn_start_offset),
                json!(producer.last_timestamp),
                json!(now.saturating_sub(producer.last_timestamp) / MINUTE_MS),
            ]
        });
        let header = [
            "Topic",
            "Partition",
            "ProducerId",
            "ProducerEpoch",
            "CoordinatorEpoch",
            "StartOffset",
            "LastTimestamp",
            "Duration(min)",
        ];
        table(header, rows, out);
        Ok(())
    }

    async fn partitions(&self, client: &Client) -> anyhow::Result<Vec<TopicPartition>> {
        let topics = match (self.topic.as_deref(), self.partition) {
            (Some(topic), Some(partition)) => return Ok(vec![TopicPartition::new(&topic.into(), partition)]),
            (Some(topic), None) => client.topics(&[topic.into()]).await?,
            (None, _) => client.all_topics().await?,
        };

        let all = topics.iter().flat_map(|topic| topic.topic_partitions().zip(topic.partitions.values()));
        let on_broker =
            all.filter(|(_, partition)| self.broker_id.is_none_or(|id| partition.replicas.contains(&id)));
        Ok(on_broker.map(|(name, _)| name).collect())
    }
}

/// For each producer, the partitions to which its coordinator will still send a marker.
async fn tracked_partitions(
    client: &Client,
    producers: BTreeSet<i64>,
) -> anyhow::Result<BTreeMap<i64, Vec<TopicPartition>>> {
    let mut by_producer = BTreeMap::new();
    // An empty filter would list all transactions.
    if producers.is_empty() {
        return Ok(by_producer);
    }

    let request =
        ListTransactionsRequest { producer_id_filters: Vec::from_iter(producers), ..Default::default() };
    for (_, listing) in client.transactions(&request).await? {
        match client.transaction(&listing.transactional_id).await {
            Err(error) if error.has_code(ErrorCode::TransactionalIdNotFound) => {}
            description => drop(by_producer.insert(listing.producer_id, partitions_of(&description?.1))),
        }
    }
    Ok(by_producer)
}

/// The options of `abort`.
#[derive(Debug, Args)]
pub struct AbortOptions {
    #[command(flatten)]
    partition: PartitionArgs,
    /// Offset of the transaction's first record, as shown by find-hanging
    #[arg(long, value_name = "OFFSET")]
    start_offset: Option<i64>,
    /// Producer ID of the transaction, instead of --start-offset
    #[arg(long, value_name = "ID")]
    producer_id: Option<i64>,
    /// Producer epoch, with --producer-id
    #[arg(long, value_name = "EPOCH")]
    producer_epoch: Option<i16>,
    /// Coordinator epoch, with --producer-id
    #[arg(long, value_name = "EPOCH")]
    coordinator_epoch: Option<i32>,
}

impl AbortOptions {
    pub async fn run(self, client: &Client) -> anyhow::Result<()> {
        let partition = self.partition.name();
        let marker = match (self.start_offset, self.producer_id, self.producer_epoch, self.coordinator_epoch)
        {
            (Some(offset), ..) => marker_for_start_offset(client, &partition, offset).await?,
            (_, Some(producer_id), Some(producer_epoch), Some(coordinator_epoch)) => {
                AbortMarker { producer_id, producer_epoch, coordinator_epoch }
            }
            _ => {
                let message =
                    "specify --start-offset, or --producer-id, --producer-epoch and --coordinator-epoch";
                return Err(UsageError(message.to_owned()).into());
            }
        };

        // The epoch is -1 if no marker was ever written for the producer. Valid coordinator epochs start at
        // 0.
        let marker = AbortMarker { coordinator_epoch: marker.coordinator_epoch.max(0), ..marker };
        client
            .abort(&partition, marker)
            .await
            .with_context(|| format!("failed to abort the transaction in {partition}"))
    }
}

async fn marker_for_start_offset(
    client: &Client,
    partition: &TopicPartition,
    offset: i64,
) -> anyhow::Result<AbortMarker> {
    let mut producers =
        client.producers(std::slice::from_ref(partition), None).await?.into_values().flatten();
    let producer_state =
        producers.find(|producer| offset >= 0 && producer.current_txn_start_offset == offset);
    let producer_state = producer_state.with_context(|| {
        format!(
            "no open transaction begins at offset {offset} of {partition}; describe-producers shows \
             the start offsets"
        )
    })?;

    Ok(AbortMarker {
        producer_id: producer_state.producer_id,
        producer_epoch: producer_state.producer_epoch.try_into()?,
        coordinator_epoch: producer_state.coordinator_epoch,
    })
}
