//! `kafka-consumer-groups`.

mod delete;
mod describe;
mod plan;
mod reset;

use anyhow::Context as _;
use clap::{ArgGroup, Parser};
use ottla_wire::Str;
use ottla_wire::messages::list_groups_response::ListedGroup;
use serde_json::json;

use super::Tool;
use crate::arguments::{Nodes, Usage, demand};
use crate::client::Client;
use crate::output::{Output, row, width};
use crate::partition::TopicPartition;

const STATES: &str = "PreparingRebalance CompletingRebalance Stable Dead Empty Assigning Reconciling";
const TYPES: &str = "Classic Consumer";

/// Lists, describes and deletes consumer groups, and moves their offsets.
#[derive(Debug, Parser)]
#[command(group = ArgGroup::new("action").required(true), group = ArgGroup::new("groups"))]
#[command(mut_arg("bootstrap_controller", |it| it.hide(true).conflicts_with("action")))]
pub struct ConsumerGroups {
    #[command(flatten)]
    nodes: Nodes,
    /// List the groups
    #[arg(long, group = "action", conflicts_with_all = ["group", "topic"])]
    list: bool,
    /// Show the groups' offsets and lag, their members, or their state
    #[arg(long, group = "action", requires = "groups", conflicts_with = "topic")]
    describe: bool,
    /// Delete groups that have no members
    #[arg(long, group = "action", requires = "groups", conflicts_with = "topic")]
    delete: bool,
    /// Move the offsets of groups that have no members
    #[arg(long, group = "action", requires = "groups")]
    reset_offsets: bool,
    /// Delete a group's offsets in topics that it does not read any more
    #[arg(long, group = "action", requires_all = ["group", "topic"])]
    delete_offsets: bool,
    /// Say whether a subscription may have this pattern
    #[arg(long, group = "action", value_name = "REGEX")]
    validate_regex: Option<String>,
    /// A group; may be repeated
    #[arg(long, group = "groups")]
    group: Vec<String>,
    /// Each group
    #[arg(long, group = "groups")]
    all_groups: bool,
    /// A topic, or some of its partitions, as in orders:0,1; may be repeated
    #[arg(long)]
    topic: Vec<String>,
    /// With --describe: the groups' state. With --list: their states, or only groups in these
    #[arg(long, value_name = "STATE,...", num_args = 0..=1, default_missing_value = "")]
    #[arg(conflicts_with_all = ["delete", "reset_offsets", "delete_offsets", "members", "offsets"])]
    state: Option<String>,
    /// With --list: their types, or only groups of these
    #[arg(long = "type", value_name = "TYPE,...", num_args = 0..=1, default_missing_value = "")]
    kind: Option<String>,
    #[command(flatten)]
    shown: describe::Shown,
    #[command(flatten)]
    reset: reset::Reset,
    /// How long each request is tried
    #[arg(long, value_name = "MS", default_value_t = 30_000)]
    timeout: u32,
}

impl Tool for ConsumerGroups {
    const FAILURE: Option<&str> = Some("\nError: Executing consumer group command failed due to ");
    const FAILED: u8 = 0;

    async fn run(self, out: Output) -> anyhow::Result<()> {
        if let Some(pattern) = &self.validate_regex {
            validate(pattern, out);
            return Ok(());
        }
        demand!(self.list || self.kind.is_none(), "--type goes with --list");
        demand!(
            self.describe || !self.shown.is_given(),
            "--members, --offsets and --verbose go with --describe"
        );
        demand!(
            self.list || self.state.as_ref().is_none_or(String::is_empty),
            "--state takes a value with --list alone"
        );
        let mut client = self.nodes.client()?;
        client.patience = std::time::Duration::from_millis(self.timeout.into());
        if self.list {
            return self.list(&client, out).await;
        }
        let groups = self.chosen(&client).await?;
        match &groups[..] {
            _ if self.describe => self.shown.describe(&client, &groups, self.state.is_some(), out).await,
            _ if self.delete => delete::groups(&client, &groups, out).await,
            _ if self.reset_offsets => {
                self.reset.run(&client, &groups, (&self.topic, self.group.len() == 1), out).await
            }
            [group] => delete::offsets(&client, group, &self.topic, out).await,
            _ => Err(Usage("--delete-offsets takes one --group".to_owned()).into()),
        }
    }
}

impl ConsumerGroups {
    async fn chosen(&self, client: &Client) -> anyhow::Result<Vec<Str>> {
        let mut groups: Vec<Str> = match self.all_groups {
            true => consumer_groups(client).await?.into_iter().map(|group| group.group_id).collect(),
            false => self.group.iter().map(|group| group.as_str().into()).collect(),
        };
        groups.sort();
        groups.dedup();
        Ok(groups)
    }

    async fn list(&self, client: &Client, out: Output) -> anyhow::Result<()> {
        let (states, types) = (
            chosen_words("--state", self.state.as_deref(), STATES)?,
            chosen_words("--type", self.kind.as_deref(), TYPES)?,
        );
        let mut groups = consumer_groups(client).await?;
        groups.retain(|it| states.is_empty() || states.contains(&&*it.group_state));
        groups.retain(|it| types.is_empty() || types.contains(&&*group_type(it)));
        let widths = [width(groups.iter().map(|it| &*it.group_id), 15) + 10, 20, 20];
        let is_table = self.kind.is_some() || self.state.is_some();
        let line = |id: &str, kind: &str, state: &str| {
            let cells = [Some(id), self.kind.as_ref().map(|_| kind), self.state.as_ref().map(|_| state)];
            row(cells.into_iter().flatten(), if is_table { &widths } else { &[] })
        };
        if is_table {
            out.text(line("GROUP", "TYPE", "STATE"));
        }
        for group in &groups {
            let (id, kind, state) = (&*group.group_id, group_type(group), &*group.group_state);
            out.result(&json!({"group": id, "type": kind, "state": state}), line(id, &kind, state));
        }
        Ok(())
    }
}

/// The type of a group as Kafka prints it: brokers send it in lower case.
pub(super) fn group_type(group: &ListedGroup) -> String {
    let mut letters = group.group_type.chars();
    letters.next().into_iter().flat_map(char::to_uppercase).chain(letters).collect()
}

/// Whether a group reads topics, or only keeps offsets.
pub(super) fn has_consumers(group: &ListedGroup) -> bool {
    matches!(&*group.protocol_type, "" | "consumer")
}

async fn consumer_groups(client: &Client) -> anyhow::Result<Vec<ListedGroup>> {
    Ok(client.groups().await?.into_iter().filter(has_consumers).collect())
}

fn chosen_words(option: &str, text: Option<&str>, known: &'static str) -> Result<Vec<&'static str>, Usage> {
    let find = |word: &str| known.split(' ').find(|it| it.eq_ignore_ascii_case(word.trim()));
    let found: Option<_> = text.unwrap_or_default().split_terminator(',').map(find).collect();
    found.ok_or_else(|| Usage(format!("{option} takes some of {known}")))
}

fn validate(pattern: &str, out: Output) {
    let fault = regex::Regex::new(pattern)
        .err()
        .map(|error| error.to_string().rsplit("error: ").take(1).collect::<String>());
    let verdict = fault.as_ref().map_or("valid".to_owned(), |fault| format!("invalid: {fault}"));
    out.result(
        &json!({"regex": pattern, "error": fault}),
        format!("The regular expression `{pattern}` is {verdict}."),
    );
}

/// The partitions of `orders` or `orders:0,1`.
async fn named_partitions(client: &Client, text: &str) -> anyhow::Result<Vec<TopicPartition>> {
    let Some((topic, numbers)) = text.split_once(':') else {
        return Ok(client.topics(&[text.into()]).await?.iter().flat_map(|topic| topic.names()).collect());
    };
    let read: Result<_, _> =
        numbers.split(',').map(|it| it.parse().map(|it| TopicPartition::new(&topic.into(), it))).collect();
    read.ok().with_context(|| Usage(format!("--topic {text}: write TOPIC, or TOPIC:0,1")))
}

/// Tells of a failure after which the tool goes on. With JSON it ends instead.
fn complain(out: Output, message: String) -> anyhow::Result<()> {
    out.text(format!("\nError: {message}"));
    if out == Output::Json { Err(anyhow::Error::msg(message)) } else { Ok(()) }
}
