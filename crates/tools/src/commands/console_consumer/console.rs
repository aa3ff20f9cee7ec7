//! The options and the print loop that both console consumers share.

use std::collections::BTreeSet;
use std::io::{self, BufWriter, Write};
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use tokio::time::timeout;

use super::format::RecordFormatter;
use crate::arguments::{BrokerConnectionArgs, ensure_usage};
use crate::consumer::ConsumerRecord;
use crate::output::{Output, record_write};
use crate::properties::Properties;

/// A consumer that supplies records to the print loop.
pub trait RecordSource {
    /// Returns the next buffered record.
    fn next(&mut self) -> anyhow::Result<Option<ConsumerRecord>>;

    /// Waits for more records. Standard output is flushed before each call.
    async fn wait(&mut self) -> anyhow::Result<()>;

    /// Called after each record. A record that could not be formatted was skipped.
    fn on_processed(&mut self, _record: &ConsumerRecord, _is_formatted: bool) {}

    /// Called when standard output is closed. The records since the last wait may have been lost.
    fn on_output_closed(&mut self);
}

/// The options shared by the console consumer and the console share consumer.
#[derive(Debug, Args)]
pub struct ConsoleOptions {
    #[command(flatten)]
    brokers: BrokerConnectionArgs,
    /// Consumer group to join and commit offsets for
    #[arg(long)]
    group: Option<String>,
    /// Exit after this many records
    #[arg(long, value_name = "COUNT")]
    max_messages: Option<i64>,
    /// Exit if no record arrives for this long
    #[arg(long, value_name = "MS")]
    timeout_ms: Option<i64>,
    /// A property of the consumer; may be repeated
    #[arg(long, value_name = "KEY=VALUE")]
    command_property: Vec<String>,
    /// One of Kafka's formatters, such as org.apache.kafka.tools.consumer.OffsetsMessageFormatter
    #[arg(long, value_name = "CLASS", default_value = "DefaultMessageFormatter")]
    formatter: String,
    /// Formatter property, such as print.key=true; also print.timestamp, .partition, .offset, .delivery,
    /// .headers, .value, key.separator, line.separator, headers.separator, null.literal
    #[arg(long, value_name = "KEY=VALUE")]
    formatter_property: Vec<String>,
    /// File with formatter properties
    #[arg(long, value_name = "FILE")]
    formatter_config: Option<PathBuf>,
    /// One of Kafka's deserializers for keys, such as LongDeserializer
    #[arg(long, value_name = "CLASS")]
    key_deserializer: Option<String>,
    /// One of Kafka's deserializers for values
    #[arg(long, value_name = "CLASS")]
    value_deserializer: Option<String>,
    /// Print shutdown_complete at the end
    #[arg(long)]
    enable_systest_events: bool,
    /// Deprecated: use --command-property
    #[arg(long, value_name = "KEY=VALUE", conflicts_with = "command_property")]
    consumer_property: Vec<String>,
    /// Deprecated: use --command-config
    #[arg(long = "consumer.config", value_name = "FILE", conflicts_with = "command_config")]
    consumer_config: Option<PathBuf>,
    /// Deprecated: use --formatter-property
    #[arg(long, value_name = "KEY=VALUE", conflicts_with = "formatter_property")]
    property: Vec<String>,
}

impl ConsoleOptions {
    /// Warns about deprecated options. `config` is the config file option, which differs between the two
    /// tools.
    pub fn warn_deprecated(&self, config: &str, out: Output) {
        let renamed = [
            (!self.consumer_property.is_empty(), "consumer-property", "command-property"),
            (self.consumer_config.is_some(), config, "command-config"),
            (!self.property.is_empty(), "property", "formatter-property"),
        ];
        renamed
            .iter()
            .filter(|option| option.0)
            .for_each(|(_, old, new)| out.deprecated("Option", old, "is", new));
    }

    /// The consumer properties, including `--group`.
    pub fn properties(&self) -> anyhow::Result<Properties> {
        let from_file = self.brokers.properties_or(self.consumer_config.as_deref())?;
        let mut properties =
            from_file.clone().with(self.command_property.iter().chain(&self.consumer_property));

        let groups = [self.group.as_deref(), from_file.raw("group.id"), properties.raw("group.id")];
        let groups = BTreeSet::from_iter(groups.into_iter().flatten());
        ensure_usage!(groups.len() <= 1, "--group and the group.id property name different groups");
        properties.set_if_some("group.id", self.group.as_ref());
        Ok(properties)
    }

    /// Builds the record formatter.
    pub fn format(&self, out: Output) -> anyhow::Result<RecordFormatter> {
        let mut properties = Properties::from_file(self.formatter_config.as_deref())?;
        properties.set_if_some("key.deserializer", self.key_deserializer.as_ref());
        properties.set_if_some("value.deserializer", self.value_deserializer.as_ref());
        let properties = properties.with(self.formatter_property.iter().chain(&self.property));
        Ok(RecordFormatter::new(&self.formatter, &properties, out == Output::Json)?)
    }

    /// Prints records until `--max-messages` is reached, `--timeout-ms` expires or standard output is closed.
    /// A record that cannot be formatted is an error, unless `skip_errors` is set.
    pub async fn print(
        &self,
        source: &mut impl RecordSource,
        format: &RecordFormatter,
        skip_errors: bool,
        count: &mut i64,
    ) -> anyhow::Result<()> {
        let mut stdout = BufWriter::with_capacity(1 << 16, io::stdout().lock());
        let outcome = self.write_records(&mut stdout, source, format, skip_errors, count).await;

        // The source also commits the earlier records after an error, so they must have been written.
        let is_output_open = !matches!(outcome, Ok(false)) && record_write(stdout.flush());
        if !is_output_open {
            source.on_output_closed();
        }
        outcome.map(drop)
    }

    /// Returns false if a write failed.
    async fn write_records(
        &self,
        stdout: &mut impl Write,
        source: &mut impl RecordSource,
        format: &RecordFormatter,
        skip_errors: bool,
        count: &mut i64,
    ) -> anyhow::Result<bool> {
        let idle_timeout = self.timeout_ms.and_then(|ms| u64::try_from(ms).ok());
        let idle_timeout = idle_timeout.map_or(Duration::MAX, Duration::from_millis);
        let mut line = Vec::new();
        let mut is_output_open = true;

        while is_output_open && self.max_messages.is_none_or(|max| max < 0 || *count < max) {
            let record = match source.next()? {
                Some(record) => record,
                None if !record_write(stdout.flush()) => return Ok(false),
                None => match timeout(idle_timeout, receive(source)).await {
                    Ok(record) => record?,
                    Err(_) => break,
                },
            };
            *count += 1;

            line.clear();
            let formatted = format.write(&record, &mut line);
            let is_formatted = formatted.is_ok();
            match formatted {
                Ok(()) => is_output_open = record_write(stdout.write_all(&line)),
                Err(error) if skip_errors => {
                    stderrln!(
                        "skipping the record of {} at offset {}: {error}",
                        record.partition,
                        record.record.offset
                    );
                }
                Err(error) => return Err(error),
            }
            source.on_processed(&record, is_formatted);
        }

        Ok(is_output_open)
    }

    /// Prints the final record count.
    pub fn print_summary(&self, count: i64, out: Output) {
        stderrln!("Processed a total of {count} messages");
        if self.enable_systest_events {
            out.text("shutdown_complete");
        }
    }
}

async fn receive(source: &mut impl RecordSource) -> anyhow::Result<ConsumerRecord> {
    loop {
        source.wait().await?;
        if let Some(record) = source.next()? {
            return Ok(record);
        }
    }
}
