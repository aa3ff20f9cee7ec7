//! `kafka-console-share-consumer`.

use clap::Parser;

use super::CLOSING;
use super::console::{Console, Source};
use crate::commands::Tool;
use crate::consumer::{Acknowledged, Consumed, ShareConsumer, Verdict};
use crate::output::Output;
use crate::signals::Signals;

/// The default group ID and client ID.
const NAME: &str = "console-share-consumer";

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
    console: Console,
}

/// A share consumer with the acknowledge type to use for each printed record.
struct Judge(ShareConsumer, Verdict);

impl Tool for ConsoleShareConsumer {
    async fn run(self, out: Output) -> anyhow::Result<()> {
        let console = &self.console;
        console.warn("consumer-config", out);
        let mut properties = console.properties()?;
        let format = console.format(out)?;
        properties.set_default("group.id", NAME);
        properties.set_default("client.id", NAME);
        let ack_type = match () {
            () if self.reject => Verdict::Reject,
            () if self.release => Verdict::Release,
            () => Verdict::Accept,
        };

        let mut signals = Signals::catch()?;
        let mut consumer = Judge(ShareConsumer::new(&properties, &self.topic)?, ack_type);
        let mut count = 0;
        let printing = console.print(&mut consumer, &format, self.reject_message_on_error, &mut count);
        let printed = signals.unless(printing).await;

        let closed = signals.unless(consumer.0.close(CLOSING)).await;
        closed.iter().flatten().for_each(Acknowledged::warn);
        console.end(count, out);
        printed.and(closed.map(drop))
    }
}

impl Source for Judge {
    fn next(&mut self) -> anyhow::Result<Option<Consumed>> {
        self.0.next()
    }

    async fn wait(&mut self) -> anyhow::Result<()> {
        self.0.poll().await?.iter().for_each(Acknowledged::warn);
        Ok(())
    }

    fn done(&mut self, record: &Consumed, is_formatted: bool) {
        self.0.acknowledge(record, if is_formatted { self.1 } else { Verdict::Reject });
    }

    fn unseen(&mut self) {
        self.0.retract();
    }
}
