//! `kafka-console-share-consumer`.

use clap::Parser;

use super::CLOSE_TIMEOUT;
use super::console::{ConsoleOptions, RecordSource};
use crate::commands::Tool;
use crate::consumer::{AcknowledgeResult, AcknowledgeType, ConsumerRecord, ShareConsumer};
use crate::output::Output;
use crate::signals::Signals;

/// The default group ID and client ID.
const DEFAULT_ID: &str = "console-share-consumer";

/// Consumes records in a share group, prints them and acknowledges them.
#[derive(Debug, Parser)]
#[command(mut_arg("consumer_config", |arg| arg.long("consumer-config")))]
pub struct ConsoleShareConsumer {
    /// Topic name
    #[arg(long)]
    topic: String,
    /// Reject each record, so that it is not delivered again
    #[arg(long, conflicts_with = "release")]
    reject: bool,
    /// Release each record, so that it is delivered again
    #[arg(long)]
    release: bool,
    /// Reject records that cannot be printed instead of exiting
    #[arg(long)]
    reject_message_on_error: bool,
    #[command(flatten)]
    console: ConsoleOptions,
}

/// A share consumer with the acknowledge type to use for each printed record.
struct AcknowledgingConsumer(ShareConsumer, AcknowledgeType);

impl Tool for ConsoleShareConsumer {
    async fn run(self, out: Output) -> anyhow::Result<()> {
        let console = &self.console;
        console.warn_deprecated("consumer-config", out);
        let mut properties = console.properties()?;
        let format = console.format(out)?;
        properties.set_default("group.id", DEFAULT_ID);
        properties.set_default("client.id", DEFAULT_ID);
        let ack_type = match () {
            () if self.reject => AcknowledgeType::Reject,
            () if self.release => AcknowledgeType::Release,
            () => AcknowledgeType::Accept,
        };

        let mut signals = Signals::catch()?;
        let mut consumer = AcknowledgingConsumer(ShareConsumer::new(&properties, &self.topic)?, ack_type);
        let mut count = 0;
        let printing = console.print(&mut consumer, &format, self.reject_message_on_error, &mut count);
        let printed = signals.interruptible(printing).await;

        let closed = signals.interruptible(consumer.0.close(CLOSE_TIMEOUT)).await;
        closed.iter().flatten().for_each(AcknowledgeResult::warn);
        console.print_summary(count, out);
        printed.and(closed.map(drop))
    }
}

impl RecordSource for AcknowledgingConsumer {
    fn next(&mut self) -> anyhow::Result<Option<ConsumerRecord>> {
        self.0.next()
    }

    async fn wait(&mut self) -> anyhow::Result<()> {
        self.0.poll().await?.iter().for_each(AcknowledgeResult::warn);
        Ok(())
    }

    fn on_processed(&mut self, record: &ConsumerRecord, is_formatted: bool) {
        self.0.acknowledge(record, if is_formatted { self.1 } else { AcknowledgeType::Reject });
    }

    fn on_output_closed(&mut self) {
        self.0.discard_pending_acks();
    }
}
