//! `kafka-console-producer`.

mod lines;

use std::io::{BufRead as _, IsTerminal as _};
use std::path::PathBuf;

use anyhow::{Context as _, ensure};
use clap::Parser;
use serde_json::json;
use tokio::sync::mpsc;
use tokio::time::Instant;

use super::Tool;
use crate::arguments::{BrokerConnectionArgs, ensure_usage};
use crate::java;
use crate::output::Output;
use crate::producer::{Producer, Record};
use crate::properties::Properties;
use crate::signals::Signals;
use lines::LineParser;

/// The maximum number of lines that are buffered for the producer.
const READ_AHEAD: usize = 1024;

/// Writes each line of standard input to a topic.
#[derive(Debug, Parser)]
pub struct ConsoleProducer {
    #[command(flatten)]
    brokers: BrokerConnectionArgs,
    /// Topic name
    #[arg(long)]
    topic: String,
    /// Reader property, such as parse.key=true; also key.separator, parse.headers, headers.delimiter,
    /// headers.separator, headers.key.separator, null.marker, ignore.error
    #[arg(long, value_name = "KEY=VALUE")]
    reader_property: Vec<String>,
    /// File with reader properties
    #[arg(long, value_name = "FILE")]
    reader_config: Option<PathBuf>,
    /// Only Kafka's LineMessageReader is supported
    #[arg(long, value_name = "CLASS")]
    line_reader: Option<String>,
    /// Wait for each record's acknowledgment, and exit at the first failure
    #[arg(long)]
    sync: bool,
    /// A property of the producer; may be repeated
    #[arg(long, value_name = "KEY=VALUE")]
    command_property: Vec<String>,
    /// compression.type: none, gzip, snappy, lz4 or zstd
    #[arg(long, value_name = "CODEC", num_args = 0..=1, default_missing_value = "gzip")]
    compression_codec: Option<String>,
    /// acks
    #[arg(long, value_name = "ACKS")]
    request_required_acks: Option<String>,
    /// batch.size
    #[arg(long, value_name = "BYTES")]
    batch_size: Option<u64>,
    /// linger.ms (default: 1000)
    #[arg(long, value_name = "MS")]
    timeout: Option<u64>,
    /// retries (default: 3)
    #[arg(long, value_name = "COUNT")]
    message_send_max_retries: Option<u64>,
    /// retry.backoff.ms
    #[arg(long, value_name = "MS")]
    retry_backoff_ms: Option<u64>,
    /// request.timeout.ms (default: 1500)
    #[arg(long, value_name = "MS")]
    request_timeout_ms: Option<u64>,
    /// metadata.max.age.ms
    #[arg(long, value_name = "MS")]
    metadata_expiry_ms: Option<u64>,
    /// max.block.ms
    #[arg(long, value_name = "MS")]
    max_block_ms: Option<u64>,
    /// buffer.memory
    #[arg(long, value_name = "BYTES")]
    max_memory_bytes: Option<u64>,
    /// Has no effect: the operating system sizes socket buffers
    #[arg(long, value_name = "BYTES")]
    socket_buffer_size: Option<i64>,
    /// Deprecated: use --batch-size
    #[arg(long, value_name = "BYTES")]
    max_partition_memory_bytes: Option<u64>,
    /// Deprecated: use --command-property
    #[arg(long, value_name = "KEY=VALUE", conflicts_with = "command_property")]
    producer_property: Vec<String>,
    /// Deprecated: use --command-config
    #[arg(long = "producer.config", value_name = "FILE", conflicts_with = "command_config")]
    producer_config: Option<PathBuf>,
    /// Deprecated: use --reader-property
    #[arg(long, value_name = "KEY=VALUE", conflicts_with = "reader_property")]
    property: Vec<String>,
}

impl Tool for ConsoleProducer {
    async fn run(self, out: Output) -> anyhow::Result<()> {
        self.warn_deprecated(out);
        ensure_usage!(
            self.line_reader.as_ref().is_none_or(|class| class.ends_with("LineMessageReader")),
            "a custom --line-reader class is not supported"
        );

        let reader_properties = Properties::from_file(self.reader_config.as_deref())?
            .with(self.reader_property.iter().chain(&self.property));
        let parser = LineParser::new(&reader_properties)?;
        let mut producer = Producer::connect(&self.properties()?, &self.topic).await?;
        let mut signals = Signals::catch()?;

        let sent = signals.interruptible(self.send(&mut producer, &parser, out)).await;
        let flushed = signals.interruptible(producer.flush()).await;
        sent.and(flushed).and(self.report(&mut producer, out))
    }
}

impl ConsoleProducer {
    fn warn_deprecated(&self, out: Output) {
        let renamed = [
            (!self.producer_property.is_empty(), "producer-property", "command-property"),
            (self.producer_config.is_some(), "producer.config", "command-config"),
            (!self.property.is_empty(), "property", "reader-property"),
        ];
        renamed
            .iter()
            .filter(|option| option.0)
            .for_each(|(_, old, new)| out.deprecated("Warning:", old, "is", new));

        if self.max_partition_memory_bytes.is_some() {
            out.warning("Warning: --max-partition-memory-bytes is deprecated and will be removed in Apache Kafka 5.0. Use --batch-size instead.");
        }
    }

    fn properties(&self) -> anyhow::Result<Properties> {
        let from_file = self.brokers.properties_or(self.producer_config.as_deref())?;
        let mut properties = from_file.with(self.command_property.iter().chain(&self.producer_property));

        let numbers = [
            ("batch.size", self.max_partition_memory_bytes.or(self.batch_size)),
            ("linger.ms", self.timeout),
            ("retries", self.message_send_max_retries),
            ("retry.backoff.ms", self.retry_backoff_ms),
            ("request.timeout.ms", self.request_timeout_ms),
            ("metadata.max.age.ms", self.metadata_expiry_ms),
            ("max.block.ms", self.max_block_ms),
            ("buffer.memory", self.max_memory_bytes),
        ];
        for (key, value) in numbers {
            properties.set_if_some(key, value);
        }
        properties.set_if_some("acks", self.request_required_acks.as_ref());
        properties.set_if_some("compression.type", self.compression_codec.as_ref());

        let defaults = [
            ("linger.ms", "1000"),
            ("retries", "3"),
            ("request.timeout.ms", "1500"),
            ("client.id", "console-producer"),
        ];
        for (key, value) in defaults {
            properties.set_default(key, value);
        }
        Ok(properties)
    }

    /// Tags each record with its line number.
    async fn send(
        &self,
        producer: &mut Producer<u64>,
        parser: &LineParser,
        out: Output,
    ) -> anyhow::Result<()> {
        let mut lines = read_lines(out);
        let mut number = 0;
        loop {
            let line = match lines.try_recv() {
                Ok(line) => Some(Some(line)),
                Err(_) => producer.drive_until(lines.recv()).await?,
            };
            match line {
                Some(None) => return Ok(()),
                Some(Some(line)) => {
                    number += 1;
                    let bytes = line?;
                    let text = String::from_utf8_lossy(bytes.strip_suffix(b"\r").unwrap_or(&bytes));
                    let parsed = parser.parse(&text).with_context(|| format!("line {number}"))?;
                    let key = parsed.key.map(str::as_bytes);
                    let value = parsed.value.map(str::as_bytes);
                    producer
                        .send(
                            Record { timestamp: java::now(), key, value, headers: &parsed.headers },
                            number,
                            Instant::now(),
                        )
                        .await?;
                }
                None => {}
            }

            if self.sync {
                producer.flush().await?;
            }
            self.report(producer, out)?;
        }
    }

    fn report(&self, producer: &mut Producer<u64>, out: Output) -> anyhow::Result<()> {
        for (line, outcome) in producer.deliveries() {
            match outcome {
                Ok(_) if out == Output::Text => {}
                Ok((partition, offset)) => {
                    out.json(&json!({"line": line, "partition": partition, "offset": offset}));
                }
                Err(reason) => {
                    ensure!(!self.sync, "failed to send line {line}: {reason}");
                    stderrln!("ERROR failed to send line {line}: {reason}");
                    out.json(&json!({"line": line, "error": &*reason}));
                }
            }
        }
        Ok(())
    }
}

/// Reads standard input on a separate thread, because a terminal cannot be polled.
fn read_lines(out: Output) -> mpsc::Receiver<std::io::Result<Vec<u8>>> {
    let (sender, lines) = mpsc::channel(READ_AHEAD);
    std::thread::spawn(move || {
        let is_interactive = std::io::stdin().is_terminal() && std::io::stdout().is_terminal();
        let mut input = std::io::stdin().lock().split(b'\n');
        loop {
            if is_interactive {
                out.text_without_newline(">");
            }
            if input.next().is_none_or(|line| sender.blocking_send(line).is_err()) {
                return;
            }
        }
    });
    lines
}
