//! Code shared by the tools for consumer groups, share groups and streams groups.

pub mod delete;
mod plan;
mod reset;
pub mod table;

use std::time::Duration;

use anyhow::Context as _;
use clap::{ArgGroup, Args};
use ottla_wire::messages::list_groups_response::ListedGroup;
use ottla_wire::{ErrorCode, Str};
use serde_json::json;

use crate::arguments::{UsageError, ensure_usage};
use crate::client::{Client, ClientError};
use crate::java;
use crate::output::{Output, row, width};
use crate::partition::TopicPartition;
pub use plan::{Offsets, ResetFile};
pub use reset::{is_active, warn_of_partial_reset};

/// The group type that a tool manages.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum GroupKind {
    /// Includes groups that use the classic protocol.
    Consumer,
    Share,
    Streams,
}

impl GroupKind {
    fn name(self) -> &'static str {
        match self {
            Self::Consumer => "consumer",
            Self::Share => "share",
            Self::Streams => "streams",
        }
    }

    fn states(self) -> &'static str {
        match self {
            Self::Consumer => {
                "PreparingRebalance CompletingRebalance Stable Dead Empty Assigning Reconciling"
            }
            Self::Share => "Stable Dead Empty",
            Self::Streams => "Stable Dead Empty Assigning Reconciling NotReady",
        }
    }

    /// All groups of this kind.
    pub async fn groups(self, client: &Client) -> Result<Vec<ListedGroup>, ClientError> {
        let mut groups = client.groups().await?;
        groups.retain(|group| match self {
            Self::Consumer => is_consumer_group(group),
            _ => group.group_type.eq_ignore_ascii_case(self.name()),
        });
        Ok(groups)
    }
}

/// The action and group selection options shared by the group tools.
#[derive(Debug, Args)]
#[command(group = ArgGroup::new("action").required(true), group = ArgGroup::new("groups"))]
pub struct GroupOptions {
    /// List the groups
    #[arg(long, group = "action", conflicts_with_all = ["group", "topic"])]
    pub list: bool,
    /// Show the groups' offsets and lag, their members, or their state
    #[arg(long, group = "action", requires = "groups", conflicts_with = "topic")]
    pub describe: bool,
    /// Delete groups that have no members
    #[arg(long, group = "action", requires = "groups", conflicts_with_all = ["topic", "all_topics"])]
    pub delete: bool,
    /// Reset the offsets of groups that have no members
    #[arg(long, group = "action", requires = "groups")]
    pub reset_offsets: bool,
    /// Delete a group's offsets for topics that it no longer consumes
    #[arg(long, group = "action", requires = "group")]
    pub delete_offsets: bool,
    /// Group ID; may be repeated
    #[arg(long, group = "groups")]
    group: Vec<String>,
    /// Apply to all groups
    #[arg(long, group = "groups")]
    all_groups: bool,
    /// A topic, or some of its partitions, such as orders:0,1; may be repeated
    #[arg(long)]
    pub topic: Vec<String>,
    /// With --describe: show the group state. With --list: show states, or list only groups in these states
    #[arg(long, value_name = "STATE,...", num_args = 0..=1, default_missing_value = "")]
    #[arg(conflicts_with_all = ["delete", "reset_offsets", "delete_offsets", "members", "offsets"])]
    pub state: Option<String>,
    /// With --describe: offsets and lag, which is the default
    #[arg(long, conflicts_with = "members")]
    offsets: bool,
    /// With --describe: the members
    #[arg(long)]
    pub members: bool,
    /// With --describe: epochs and assignments, too
    #[arg(long)]
    pub verbose: bool,
    /// How long to retry each request
    #[arg(long, value_name = "MS", default_value_t = 30_000)]
    timeout: u32,
    #[command(flatten)]
    pub reset: reset::ResetOptions,
}

impl GroupOptions {
    /// Rejects invalid combinations of options.
    pub fn check(&self, kind: GroupKind) -> anyhow::Result<()> {
        ensure_usage!(
            self.describe || !(self.offsets || self.members || self.verbose),
            "--members, --offsets and --verbose require --describe"
        );
        ensure_usage!(
            self.list || self.state.as_ref().is_none_or(String::is_empty),
            "--state takes a value only with --list"
        );

        if self.reset_offsets { self.check_reset(kind) } else { Ok(()) }
    }

    /// Applies `--timeout` to the client.
    pub fn apply_timeout(&self, mut client: Client) -> Client {
        client.api_timeout = Duration::from_millis(self.timeout.into());
        client
    }

    /// The groups that `--group` or `--all-groups` selects, sorted by ID.
    pub async fn selected_groups(&self, client: &Client, kind: GroupKind) -> anyhow::Result<Vec<Str>> {
        let mut groups: Vec<Str> = if self.all_groups {
            kind.groups(client).await?.into_iter().map(|group| group.group_id).collect()
        } else {
            self.group.iter().map(|group| group.as_str().into()).collect()
        };
        groups.sort();
        groups.dedup();
        Ok(groups)
    }

    /// The group ID, for actions that require exactly one.
    pub fn only_group(&self) -> Result<Str, UsageError> {
        match &self.group[..] {
            [group] => Ok(group.as_str().into()),
            _ => Err(UsageError("specify exactly one --group".to_owned())),
        }
    }

    /// Lists the groups, filtered by `--state`.
    pub async fn list_groups(&self, client: &Client, kind: GroupKind) -> anyhow::Result<Vec<ListedGroup>> {
        let states = parse_choices("--state", self.state.as_deref(), kind.states())?;
        let mut groups = kind.groups(client).await?;
        groups.retain(|group| states.is_empty() || states.contains(&&*group.group_state));
        Ok(groups)
    }

    /// Lists share groups or streams groups.
    pub async fn show_list(&self, client: &Client, kind: GroupKind, out: Output) -> anyhow::Result<()> {
        let groups = self.list_groups(client, kind).await?;

        let widths = [width(groups.iter().map(|group| &*group.group_id), 15)];
        if self.state.is_some() {
            out.text(row(["GROUP", "STATE"], &widths));
        }

        for group in &groups {
            let id = &*group.group_id;
            let state = &*group.group_state;
            let text = if self.state.is_some() { row([id, state], &widths) } else { id.to_owned() };
            out.result(&json!({"group": id, "type": group_type(group), "state": state}), text);
        }
        Ok(())
    }
}

/// Maps `GroupIdNotFound` to `None`.
pub fn ignore_not_found<T>(group: Result<T, ClientError>) -> Result<Option<T>, ClientError> {
    group
        .map(Some)
        .or_else(|error| if error.has_code(ErrorCode::GroupIdNotFound) { Ok(None) } else { Err(error) })
}

/// Fetches the committed offsets of a consumer group or streams group.
pub async fn fetch_committed(client: &Client, group: &Str) -> Result<Offsets, ClientError> {
    Ok(client
        .committed_offsets(group)
        .await?
        .into_iter()
        .map(|(partition, committed)| (partition, committed.offset))
        .collect())
}

/// The type of a group as Kafka prints it: brokers send it in lower case.
pub fn group_type(group: &ListedGroup) -> String {
    let mut letters = group.group_type.chars();
    letters.next().into_iter().flat_map(char::to_uppercase).chain(letters).collect()
}

/// Whether this is a consumer group. Includes groups without a protocol type, which only store offsets.
pub fn is_consumer_group(group: &ListedGroup) -> bool {
    matches!(&*group.protocol_type, "" | "consumer")
}

/// Parses a comma-separated option value. Each item must be in the space-separated list `choices`.
pub fn parse_choices(
    option: &str,
    text: Option<&str>,
    choices: &'static str,
) -> Result<Vec<&'static str>, UsageError> {
    let find = |word: &str| choices.split(' ').find(|choice| choice.eq_ignore_ascii_case(word.trim()));
    let selected: Option<_> =
        java::trim_list(text.unwrap_or_default(), ',').split_terminator(',').map(find).collect();
    selected.ok_or_else(|| UsageError(format!("{option} accepts one or more of {choices}")))
}

/// Resolves `orders` or `orders:0,1` to partitions.
async fn resolve_partitions(client: &Client, text: &str) -> anyhow::Result<Vec<TopicPartition>> {
    let Some((topic, numbers)) = text.split_once(':') else {
        return Ok(client
            .topics(&[text.into()])
            .await?
            .iter()
            .flat_map(|topic| topic.topic_partitions())
            .collect());
    };

    let parsed: Result<_, _> = java::trim_list(numbers, ',')
        .split(',')
        .map(|number| number.parse().map(|index| TopicPartition::new(&topic.into(), index)))
        .collect();
    parsed.ok().with_context(|| UsageError(format!("{text}: expected TOPIC or TOPIC:0,1")))
}

/// Prints an error and lets the tool continue. With JSON output, returns the error instead.
pub fn report_error(out: Output, message: String) -> anyhow::Result<()> {
    out.text(format!("\nError: {message}"));
    if out == Output::Json { Err(anyhow::Error::msg(message)) } else { Ok(()) }
}
