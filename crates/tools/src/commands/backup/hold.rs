//! Changes the retention hold of restored topics: the period after a restore in which `retention.ms` is
//! suspended.

use anyhow::Context as _;
use clap::Args;
use ottla_backup::protocol::{BackupCall as _, RetentionHoldChange};
use ottla_backup::time;
use ottla_log::TimestampMs;
use serde_json::json;

use crate::arguments::BrokerConnectionArgs;
use crate::output::Output;

#[derive(Debug, Args)]
pub(super) struct ChangeHold {
    #[command(flatten)]
    brokers: BrokerConnectionArgs,
    /// Change only this topic, instead of all that have a hold
    #[arg(long)]
    topic: Option<String>,
    /// Keep the restored records until this time, such as 2026-12-03T09:30:00Z
    #[arg(long, value_name = "TIME", value_parser = time::parse, required_unless_present = "end")]
    until: Option<TimestampMs>,
    /// End the hold. Records that are older than retention.ms are deleted once the download has finished
    #[arg(long, conflicts_with = "until")]
    end: bool,
}

impl ChangeHold {
    pub(super) async fn run(self, out: Output) -> anyhow::Result<()> {
        let client = self.brokers.client()?;
        let broker = client.cluster(false).await?.1.first().context("the cluster has no broker")?.id;
        let request = RetentionHoldChange { topic: self.topic, until: self.until }.into_kafka();
        let topics = RetentionHoldChange::result_of(&client.send_to_node(broker, &request).await?)?;

        let until = self.until.map(time::format);
        for topic in &topics {
            match &until {
                Some(until) => out.text(format_args!("The retention hold of {topic} ends at {until}.")),
                None => out.text(format_args!("Ended the retention hold of {topic}.")),
            }
        }
        if topics.is_empty() {
            out.warning("No such topic has a retention hold.");
        }
        out.json(&json!({"topics": topics, "until": until, "ended": self.end}));
        Ok(())
    }
}
