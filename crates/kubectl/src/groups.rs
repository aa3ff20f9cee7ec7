//! `kubectl ottla groups` and `reset-offsets`.

use std::collections::BTreeSet;

use anyhow::ensure;
use serde::Deserialize;

use super::cluster::Cluster;
use super::kubectl::Kubectl;
use super::records::SeekTarget;
use super::terminal::{Confirmation, print_line, table};
use super::tunnel::Tunnel;

/// The group types other than consumer. Each has its own `<type>-groups` tool.
const OTHER_TYPES: [&str; 2] = ["share", "streams"];

#[derive(Debug, Deserialize)]
struct GroupListing {
    group: String,
    r#type: String,
}

/// The group's type, spelled as in the name of its tool.
fn type_of(listing: &GroupListing) -> &'static str {
    OTHER_TYPES.into_iter().find(|kind| kind.eq_ignore_ascii_case(&listing.r#type)).unwrap_or("consumer")
}

#[derive(Debug, Deserialize)]
struct GroupDescription {
    group: String,
    state: String,
    members: usize,
}

/// A group's offsets and lag in one partition.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct GroupPartitionOffsets {
    group: String,
    topic: String,
    partition: i32,
    #[serde(alias = "startOffset")]
    current_offset: Option<i64>,
    new_offset: Option<i64>,
    lag: Option<i64>,
}

pub fn list(kubectl: &Kubectl, cluster: &Cluster) -> anyhow::Result<()> {
    let tunnel = Tunnel::open(kubectl, cluster)?;
    let listings: Vec<GroupListing> = tunnel.run_tool("groups", &["--list"])?;

    let mut all = Vec::new();
    for kind in BTreeSet::from_iter(listings.iter().map(type_of)) {
        all.extend(rows(&tunnel, kind)?);
    }

    all.sort();
    print_line(table(["GROUP", "STATE", "MEMBERS", "LAG", "TOPICS"], all));
    Ok(())
}

fn rows(tunnel: &Tunnel, kind: &str) -> anyhow::Result<Vec<[String; 5]>> {
    let tool = format!("{kind}-groups");
    let groups: Vec<GroupDescription> = tunnel.run_tool(&tool, &["--describe", "--all-groups", "--state"])?;
    let progress: Vec<GroupPartitionOffsets> = tunnel.run_tool(&tool, &["--describe", "--all-groups"])?;

    let rows = groups.into_iter().map(|description| {
        let group_offsets = || progress.iter().filter(|other| other.group == description.group);
        let lag = group_offsets().filter_map(|partition| partition.lag).fold(0, i64::saturating_add);
        let topics =
            Vec::from_iter(BTreeSet::from_iter(group_offsets().map(|partition| &*partition.topic))).join(",");
        let name = if OTHER_TYPES.contains(&kind) {
            format!("{} ({kind})", description.group)
        } else {
            description.group
        };
        [name, description.state, description.members.to_string(), lag.to_string(), topics]
    });
    Ok(rows.collect())
}

#[derive(Debug, clap::Args)]
pub struct ResetOffsets {
    /// Group ID. The group must have no active members
    group: String,
    /// Target position: beginning, end, a duration before now (15m), or a time (2026-01-31T12:00:00Z)
    #[arg(long, value_name = "PLACE")]
    to: SeekTarget,
    /// Reset only this topic, or some of its partitions, such as orders:0,1
    #[arg(long)]
    topic: Option<String>,
    #[command(flatten)]
    confirmation: Confirmation,
}

impl ResetOffsets {
    pub fn run(self, kubectl: &Kubectl, cluster: &Cluster) -> anyhow::Result<()> {
        let tunnel = Tunnel::open(kubectl, cluster)?;
        let group = format!("--group={}", self.group);
        let listings: Vec<GroupListing> = tunnel.run_tool("groups", &["--list"])?;
        let kind = listings.iter().find(|listing| listing.group == self.group).map_or("consumer", type_of);
        let tool = &format!("{kind}-groups");

        let topic = if kind == "streams" { "input-topic" } else { "topic" };
        let scope = self.topic.as_ref().map_or(format!("--all-{topic}s"), |name| format!("--{topic}={name}"));
        let target = match self.to {
            SeekTarget::Beginning => "--to-earliest".to_owned(),
            SeekTarget::End => "--to-latest".to_owned(),
            SeekTarget::Time(time) => format!("--to-datetime={}", time.strftime("%Y-%m-%dT%H:%M:%S%.3f")),
        };
        let reset = |mode| {
            tunnel
                .run_tool::<GroupPartitionOffsets>(tool, &["--reset-offsets", &group, &scope, &target, mode])
        };

        let planned = reset("--dry-run")?;
        ensure!(!planned.is_empty(), "the group has no committed offsets; specify --topic to set them");
        // A group that does not exist yet has no current offsets.
        print_line(preview(&planned, &tunnel.run_tool(tool, &["--describe", &group]).unwrap_or_default()));

        self.confirmation.prompt("Reset these offsets?")?;
        print_line(format!("Reset {} offsets.", reset("--execute")?.len()));
        Ok(())
    }
}

fn preview(planned: &[GroupPartitionOffsets], current: &[GroupPartitionOffsets]) -> String {
    let rows = planned.iter().map(|reset| {
        let committed =
            current.iter().find(|other| (&other.topic, other.partition) == (&reset.topic, reset.partition));
        let from = committed.and_then(|offsets| offsets.current_offset);
        let to = reset.new_offset.unwrap_or_default();
        let effect = match from.map(|from| to.saturating_sub(from)) {
            Some(skipped @ 1..) => format!("skips {skipped}"),
            Some(rewound @ ..=-1) => format!("reads {} again", rewound.unsigned_abs()),
            _ => String::new(),
        };

        let from = from.map_or("-".to_owned(), |offset| offset.to_string());
        [reset.topic.clone(), reset.partition.to_string(), from, to.to_string(), effect]
    });

    table(["TOPIC", "PARTITION", "FROM", "TO", "EFFECT"], rows)
}
