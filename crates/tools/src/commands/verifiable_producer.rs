//! `kafka-verifiable-producer`.

use std::path::PathBuf;

use clap::Parser;
use serde_json::{Value, json};
use tokio::time::Instant;

use super::Tool;
use crate::arguments::BrokerConnectionArgs;
use crate::java;
use crate::output::Output;
use crate::producer::{Producer, Record};
use crate::signals::Signals;

/// Produces increasing integers, and prints as JSON whether each was acknowledged.
#[derive(Debug, Parser)]
#[command(infer_long_args = true)]
pub struct VerifiableProducer {
    #[command(flatten)]
    brokers: BrokerConnectionArgs,
    /// Topic name
    #[arg(long)]
    topic: String,
    /// Number of records to produce; -1 is unlimited
    #[arg(long, value_name = "COUNT", default_value_t = -1)]
    max_messages: i64,
    /// Maximum records per second; -1 is unlimited
    #[arg(long, value_name = "RATE", default_value_t = -1)]
    throughput: i32,
    /// acks
    #[arg(long, default_value = "-1", value_parser = ["0", "1", "-1"])]
    acks: String,
    /// Prefix each value with this number and a dot
    #[arg(long, value_name = "NUMBER")]
    value_prefix: Option<i32>,
    /// Cycle keys from 0 up to, but not including, this number
    #[arg(long, value_name = "COUNT")]
    repeating_keys: Option<u64>,
    /// Timestamp of the first record, in ms since 1970
    #[arg(long, value_name = "MS", default_value_t = -1)]
    message_create_time: i64,
    /// Deprecated: use --command-config
    #[arg(long = "producer.config", value_name = "FILE", conflicts_with = "command_config")]
    producer_config: Option<PathBuf>,
}

/// A record's key and its value.
type Tag = (Option<String>, String);

/// Prints a JSON event: the timestamp and name, followed by `fields`.
pub(super) fn print_event(name: &str, fields: &Value) {
    let fields = fields.as_object().into_iter().flatten().map(|(name, value)| format!(",\"{name}\":{value}"));
    Output::Text.text(format!(
        "{{\"timestamp\":{},\"name\":\"{name}\"{}}}",
        java::now(),
        fields.collect::<String>()
    ));
}

impl Tool for VerifiableProducer {
    const HELP_EXIT_CODE: u8 = 0;

    async fn run(self, out: Output) -> anyhow::Result<()> {
        if self.producer_config.is_some() {
            out.deprecated("Option", "producer.config", "has been", "command-config");
        }

        let mut properties = self.brokers.properties_or(self.producer_config.as_deref())?;
        properties.set_default("acks", &self.acks);
        properties.set_default("retries", 0);
        let mut producer = Producer::connect(&properties, &self.topic).await?;
        let mut signals = Signals::catch()?;

        let started_at = Instant::now();
        let mut counts = (0, 0);
        print_event("startup_complete", &json!({}));
        let sent = signals.interruptible(self.send(&mut producer, started_at, &mut counts)).await;
        let flushed = signals.interruptible(producer.flush()).await;

        let sent_count = counts.0;
        let acked = counts.1 + self.report(&mut producer);
        print_event("shutdown_complete", &json!({}));
        let rate = acked as f64 / started_at.elapsed().as_secs_f64();
        print_event(
            "tool_data",
            &json!({"sent": sent_count, "acked": acked, "target_throughput": self.throughput, "avg_throughput": rate}),
        );
        sent.and(flushed)
    }
}

impl VerifiableProducer {
    async fn send(
        &self,
        producer: &mut Producer<Tag>,
        started_at: Instant,
        (sent, acked): &mut (u64, u64),
    ) -> anyhow::Result<()> {
        let shift = if self.message_create_time < 0 { 0 } else { self.message_create_time - java::now() };
        while *sent < u64::try_from(self.max_messages).unwrap_or(u64::MAX) {
            if producer.throttle(self.throughput.into(), started_at, *sent).await? {
                let key =
                    self.repeating_keys.map(|count| sent.checked_rem(count).unwrap_or(*sent).to_string());
                let value =
                    self.value_prefix.map_or_else(|| sent.to_string(), |prefix| format!("{prefix}.{sent}"));
                let timestamp = java::now().saturating_add(shift);
                let record = Record {
                    timestamp,
                    key: key.as_ref().map(String::as_bytes),
                    value: Some(value.as_bytes()),
                    headers: &[],
                };

                *sent += 1;
                producer.send(record, (key.clone(), value.clone()), Instant::now()).await?;
            }
            *acked += self.report(producer);
        }
        Ok(())
    }

    /// Prints an event for each completed send. Returns the number of acknowledged records.
    fn report(&self, producer: &mut Producer<Tag>) -> u64 {
        let report_delivery = |((key, value), outcome): (Tag, crate::producer::SendOutcome)| {
            let topic = &self.topic;
            match &outcome {
                Ok((partition, offset)) => print_event(
                    "producer_send_success",
                    &json!({"key": key, "value": value, "topic": topic, "partition": partition, "offset": offset}),
                ),
                Err(reason) => print_event(
                    "producer_send_error",
                    &json!({"key": key, "value": value, "topic": topic, "exception": null, "message": &**reason}),
                ),
            }
            u64::from(outcome.is_ok())
        };
        producer.deliveries().map(report_delivery).sum()
    }
}
