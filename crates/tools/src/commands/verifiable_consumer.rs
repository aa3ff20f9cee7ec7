//! `kafka-verifiable-consumer`.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use bytes::Bytes;
use clap::Parser;
use serde_json::{Value, json};

use super::Tool;
use super::verifiable_producer::print_event;
use crate::arguments::BrokerConnectionArgs;
use crate::consumer::{Consumer, ConsumerRecord, Rebalance, Subscription};
use crate::output::Output;
use crate::partition::TopicPartition;
use crate::properties::Properties;
use crate::signals::{Interrupted, Signals};

/// Records are reported and committed in batches of this size, like `max.poll.records` in Java.
const MAX_POLL_RECORDS: u64 = 500;

/// Consumes a topic in a group, and prints rebalances, records and commits as JSON.
#[derive(Debug, Parser)]
#[command(infer_long_args = true)]
pub struct VerifiableConsumer {
    #[command(flatten)]
    brokers: BrokerConnectionArgs,
    /// Topic name
    #[arg(long)]
    topic: String,
    /// Group ID
    #[arg(long, value_name = "GROUP")]
    group_id: String,
    /// Instance ID, for static membership
    #[arg(long, value_name = "ID")]
    group_instance_id: Option<String>,
    /// classic or consumer
    #[arg(long, value_name = "PROTOCOL")]
    group_protocol: Option<String>,
    /// The coordinator's assignor, for the consumer protocol
    #[arg(long, value_name = "NAME")]
    group_remote_assignor: Option<String>,
    /// Kafka's RangeAssignor or RoundRobinAssignor
    #[arg(long, value_name = "CLASS")]
    assignment_strategy: Option<String>,
    /// Exit after this many records; -1 is unlimited
    #[arg(long, value_name = "COUNT", default_value_t = -1)]
    max_messages: i64,
    /// session.timeout.ms
    #[arg(long, value_name = "MS")]
    session_timeout: Option<u32>,
    /// auto.offset.reset
    #[arg(long, value_name = "POLICY", default_value = "earliest")]
    reset_policy: String,
    /// Commit offsets periodically, without reporting the commits
    #[arg(long)]
    enable_autocommit: bool,
    /// Report each record
    #[arg(long)]
    verbose: bool,
    /// How long to wait for the group coordinator on shutdown
    #[arg(long, value_name = "MS", default_value_t = 30_000)]
    close_timeout: u32,
    /// Deprecated: use --command-config
    #[arg(long = "consumer.config", value_name = "FILE", conflicts_with = "command_config")]
    consumer_config: Option<PathBuf>,
}

impl Tool for VerifiableConsumer {
    const HELP_EXIT_CODE: u8 = 0;

    async fn run(self, out: Output) -> anyhow::Result<()> {
        if self.consumer_config.is_some() {
            out.deprecated("Option", "consumer.config", "has been", "command-config");
        }

        let mut consumer =
            Consumer::new(&self.properties()?, Subscription::Topic(self.topic.as_str().into()))?;
        let mut signals = Signals::catch()?;
        print_event("startup_complete", &json!({}));

        let consume_result = signals.interruptible(self.read(&mut consumer)).await;

        let close = async {
            let revoked = consumer.close(Duration::from_millis(self.close_timeout.into())).await?;
            if !revoked.is_empty() {
                report_partitions("partitions_revoked", &revoked);
            }
            Ok(())
        };
        shut_down(consume_result, signals.interruptible(close)).await
    }
}

fn report_partitions(name: &str, partitions: &[TopicPartition]) {
    print_event(
        name,
        &json!({"partitions": Value::from_iter(partitions.iter().map(|partition| partition.json_with(json!({}))))}),
    );
}

/// Prints a `record_data` event.
pub(super) fn report_record(ConsumerRecord { partition, record, .. }: &ConsumerRecord) {
    let text =
        |field: &Option<Bytes>| field.as_ref().map(|bytes| String::from_utf8_lossy(bytes).into_owned());
    let fields = json!({"key": text(&record.key), "value": text(&record.value), "offset": record.offset});
    print_event("record_data", &partition.json_with(fields));
}

/// Closes a consumer and prints the shutdown events.
pub(super) async fn shut_down(
    consume_result: anyhow::Result<()>,
    close: impl Future<Output = anyhow::Result<()>>,
) -> anyhow::Result<()> {
    let is_interrupted = consume_result.as_ref().is_err_and(anyhow::Error::is::<Interrupted>);
    if is_interrupted {
        print_event("shutdown_requested", &json!({}));
    }

    let closed = close.await;
    print_event("shutdown_complete", &json!({}));
    if !is_interrupted {
        // Kafka's tool prints this event whenever its JVM exits.
        print_event("shutdown_requested", &json!({}));
    }

    consume_result.and(closed)
}

impl VerifiableConsumer {
    fn properties(&self) -> anyhow::Result<Properties> {
        let mut properties = self.brokers.properties_or(self.consumer_config.as_deref())?;
        properties.set("group.id", &self.group_id);
        properties.set("auto.offset.reset", &self.reset_policy);
        properties.set("enable.auto.commit", self.enable_autocommit);
        properties.set_if_some("group.instance.id", self.group_instance_id.as_ref());
        properties.set_if_some("group.protocol", self.group_protocol.as_ref());
        properties.set_if_some("group.remote.assignor", self.group_remote_assignor.as_ref());
        properties.set_if_some("partition.assignment.strategy", self.assignment_strategy.as_ref());
        properties.set_if_some("session.timeout.ms", self.session_timeout);
        Ok(properties)
    }

    async fn read(&self, consumer: &mut Consumer) -> anyhow::Result<()> {
        let mut remaining = u64::try_from(self.max_messages).unwrap_or(u64::MAX);
        while remaining > 0 {
            match consumer.poll().await? {
                Some(Rebalance::Assigned(partitions)) => {
                    report_partitions("partitions_assigned", &partitions);
                }
                Some(Rebalance::Revoked(partitions)) => report_partitions("partitions_revoked", &partitions),
                None => {}
            }

            let ranges = self.consume_buffered(consumer, remaining.min(MAX_POLL_RECORDS))?;
            let count: u64 = ranges.values().map(|(count, ..)| count).sum();
            if count == 0 {
                continue;
            }

            remaining -= count;
            let summaries = ranges.iter().map(|(partition, (count, min, max))| {
                partition.json_with(json!({"count": count, "minOffset": min, "maxOffset": max}))
            });
            print_event(
                "records_consumed",
                &json!({"count": count, "partitions": Value::from_iter(summaries)}),
            );

            if !self.enable_autocommit {
                let offsets = Value::from_iter(ranges.iter().map(|(partition, (.., max))| {
                    partition.json_with(json!({"offset": max.saturating_add(1)}))
                }));
                match consumer.commit().await {
                    Ok(()) => print_event("offsets_committed", &json!({"offsets": offsets, "success": true})),
                    Err(error) => print_event(
                        "offsets_committed",
                        &json!({"offsets": offsets, "success": false, "error": error.to_string()}),
                    ),
                }
            }
        }
        Ok(())
    }

    /// Consumes up to `limit` buffered records. Returns the count, first offset and last offset per
    /// partition.
    fn consume_buffered(
        &self,
        consumer: &mut Consumer,
        limit: u64,
    ) -> anyhow::Result<BTreeMap<TopicPartition, (u64, i64, i64)>> {
        let mut ranges = BTreeMap::new();
        for _ in 0..limit {
            let Some(consumed) = consumer.next()? else { break };
            if self.verbose {
                report_record(&consumed);
            }

            let ConsumerRecord { partition, record, .. } = consumed;
            let (count, _, last) = ranges.entry(partition).or_insert((0, record.offset, 0));
            (*count, *last) = (*count + 1, record.offset);
        }
        Ok(ranges)
    }
}
