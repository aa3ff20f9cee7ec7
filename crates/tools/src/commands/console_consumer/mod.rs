//! `kafka-console-consumer` and `kafka-console-share-consumer`.

mod console;
mod format;
mod share;

use std::collections::BTreeMap;
use std::hash::{BuildHasher as _, RandomState};
use std::time::Duration;

use clap::{ArgGroup, Parser};
use ottla_config::JavaRegex;

use super::Tool;
use crate::arguments::ensure_usage;
use crate::client::{EARLIEST, LATEST};
use crate::consumer::{Consumer, ConsumerRecord, Position, Subscription};
use crate::java;
use crate::output::Output;
use crate::partition::TopicPartition;
use crate::properties::Properties;
use crate::signals::Signals;
use console::{ConsoleOptions, RecordSource};
pub(super) use format::Deserializer;
pub use share::ConsoleShareConsumer;

/// How long to wait for the group coordinator when closing the consumer.
pub(super) const CLOSE_TIMEOUT: Duration = Duration::from_secs(30);

/// Prints the records of topics.
#[derive(Debug, Parser)]
#[command(group = ArgGroup::new("topics").required(true))]
pub struct ConsoleConsumer {
    /// Topic name
    #[arg(long, group = "topics")]
    topic: Option<String>,
    /// A regular expression for topics
    #[arg(long, group = "topics", value_name = "REGEX", value_parser = java::pattern)]
    include: Option<JavaRegex>,
    /// Start at the earliest offset if the group has no committed offset
    #[arg(long)]
    from_beginning: bool,
    /// Read this partition, without a group
    #[arg(long, value_name = "NUMBER", conflicts_with = "include")]
    partition: Option<i32>,
    /// Offset to start at: a number, earliest or latest
    #[arg(long, requires = "partition", conflicts_with = "from_beginning", value_parser = parse_position)]
    offset: Option<Position>,
    /// read_committed skips open and aborted transactions
    #[arg(long, value_name = "LEVEL")]
    isolation_level: Option<String>,
    /// Skip records that cannot be printed instead of exiting
    #[arg(long)]
    skip_message_on_error: bool,
    #[command(flatten)]
    console: ConsoleOptions,
}

fn parse_position(text: &str) -> Result<Position, &'static str> {
    match &*text.to_lowercase() {
        "earliest" => Ok(Position::Time(EARLIEST)),
        "latest" => Ok(Position::Time(LATEST)),
        number => number
            .parse()
            .ok()
            .filter(|offset| *offset >= 0)
            .map(Position::Offset)
            .ok_or("expected an offset, earliest or latest"),
    }
}

/// Generates a group ID for when the user specifies none.
pub(super) fn random_group_id(prefix: &str) -> String {
    // Avoids aws-lc, whose random number generator takes 45 ms to seed.
    format!("{prefix}-{}", RandomState::new().hash_one(()) % 100_000)
}

impl Tool for ConsoleConsumer {
    async fn run(self, out: Output) -> anyhow::Result<()> {
        let console = &self.console;
        console.warn_deprecated("consumer.config", out);
        let properties = self.properties()?;
        let format = console.format(out)?;
        let mut signals = Signals::catch()?;
        let consumer = Consumer::new(&properties, self.subscription())?;
        let mut source = RewindingConsumer { consumer, unflushed_from: BTreeMap::new() };

        let mut count = 0;
        let printing = console.print(&mut source, &format, self.skip_message_on_error, &mut count);
        let printed = signals.interruptible(printing).await;

        let closed = signals.interruptible(source.consumer.close(CLOSE_TIMEOUT)).await;
        console.print_summary(count, out);
        printed.and(closed.map(drop))
    }
}

impl ConsoleConsumer {
    fn properties(&self) -> anyhow::Result<Properties> {
        let mut properties = self.console.properties()?;
        let has_group = properties.raw("group.id").is_some();
        ensure_usage!(
            !has_group || self.partition.is_none(),
            "--partition cannot be used with a consumer group"
        );
        let has_other_reset = properties.text("auto.offset.reset").is_some_and(|policy| policy != "earliest");
        ensure_usage!(
            !(self.from_beginning && has_other_reset),
            "--from-beginning conflicts with auto.offset.reset"
        );

        if !has_group {
            properties.set("group.id", random_group_id("console-consumer"));
            properties.set_default("enable.auto.commit", false);
        }
        properties.set_if_some("auto.offset.reset", self.from_beginning.then_some("earliest"));
        properties.set_if_some("isolation.level", self.isolation_level.as_ref());
        properties.set_default("client.id", "console-consumer");
        Ok(properties)
    }

    fn subscription(&self) -> Subscription {
        let topic = self.topic.as_deref().unwrap_or_default().into();
        let start =
            self.offset.unwrap_or(Position::Time(if self.from_beginning { EARLIEST } else { LATEST }));
        match (&self.include, self.partition) {
            (Some(pattern), _) => Subscription::Pattern(pattern.clone()),
            (_, Some(partition)) => Subscription::Partition(TopicPartition::new(&topic, partition), start),
            _ => Subscription::Topic(topic),
        }
    }
}

/// A consumer that commits only the records that have reached standard output.
struct RewindingConsumer {
    consumer: Consumer,
    /// The first offsets of the last poll. All earlier records are flushed.
    unflushed_from: BTreeMap<TopicPartition, i64>,
}

impl RecordSource for RewindingConsumer {
    fn next(&mut self) -> anyhow::Result<Option<ConsumerRecord>> {
        self.consumer.next()
    }

    async fn wait(&mut self) -> anyhow::Result<()> {
        self.unflushed_from.clear();
        self.consumer.poll().await?;
        self.unflushed_from = self.consumer.buffered_offsets();
        Ok(())
    }

    fn on_output_closed(&mut self) {
        self.consumer.rewind(std::mem::take(&mut self.unflushed_from));
    }
}
