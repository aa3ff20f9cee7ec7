//! `kafka-groups`.

use clap::Parser;
use serde_json::json;

use super::Tool;
use super::group_common::{group_type, is_consumer_group};
use crate::arguments::BrokerConnectionArgs;
use crate::output::{Output, row, width};

/// Lists groups of all types.
#[derive(Debug, Parser)]
pub struct Groups {
    #[command(flatten)]
    brokers: BrokerConnectionArgs,
    /// List the groups
    #[arg(long, required = true)]
    list: bool,
    /// List only groups of this type
    #[arg(long, value_name = "TYPE", ignore_case = true, value_parser = ["classic", "consumer", "share", "streams"], conflicts_with = "kind")]
    group_type: Option<String>,
    /// List only groups with this protocol, such as connect
    #[arg(long, conflicts_with = "kind")]
    protocol: Option<String>,
    /// Only consumer groups, of either type
    #[arg(long, group = "kind")]
    consumer: bool,
    /// Only share groups
    #[arg(long, group = "kind")]
    share: bool,
    /// Only streams groups
    #[arg(long, group = "kind")]
    streams: bool,
}

impl Tool for Groups {
    const ERROR_PREFIX: Option<&str> = Some("Error while executing groups command : ");

    async fn run(self, out: Output) -> anyhow::Result<()> {
        let kind = self
            .group_type
            .as_deref()
            .or(self.share.then_some("share"))
            .or(self.streams.then_some("streams"));
        let mut groups = self.brokers.client()?.groups().await?;
        groups.retain(|group| kind.is_none_or(|kind| kind.eq_ignore_ascii_case(&group.group_type)));
        groups
            .retain(|group| self.protocol.as_deref().is_none_or(|protocol| group.protocol_type == protocol));
        groups.retain(|group| !self.consumer || is_consumer_group(group));

        let widths =
            [width(groups.iter().flat_map(|group| [&*group.group_id, &*group.protocol_type]), 20); 3];
        out.text(row(["GROUP", "TYPE", "PROTOCOL"], &widths));
        for group in &groups {
            let id = &*group.group_id;
            let kind = group_type(group);
            let protocol = &*group.protocol_type;
            out.result(
                &json!({"group": id, "type": kind, "protocol": protocol}),
                row([id, &kind, protocol, ""], &widths),
            );
        }
        Ok(())
    }
}
