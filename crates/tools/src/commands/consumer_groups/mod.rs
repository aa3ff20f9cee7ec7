//! `kafka-consumer-groups`.

mod describe;

use anyhow::Context as _;
use clap::Parser;
use ottla_wire::Str;
use serde_json::json;

use super::Tool;
use super::group_common::{
    GroupKind, GroupOptions, Offsets, delete, fetch_committed, group_type, ignore_not_found, is_active,
    parse_choices,
};
use crate::arguments::{NodeConnectionArgs, ensure_usage};
use crate::client::Client;
use crate::output::{Output, row, width};

const KIND: GroupKind = GroupKind::Consumer;
const TYPES: &str = "Classic Consumer";

/// Lists, describes and deletes consumer groups, and resets their offsets.
#[derive(Debug, Parser)]
#[command(mut_arg("bootstrap_controller", |arg| arg.hide(true).conflicts_with("action")))]
pub struct ConsumerGroups {
    #[command(flatten)]
    nodes: NodeConnectionArgs,
    /// Check whether this regular expression is valid in a subscription
    #[arg(long, group = "action", value_name = "REGEX")]
    validate_regex: Option<String>,
    /// With --list: show group types, or list only groups of these types
    #[arg(long = "type", value_name = "TYPE,...", num_args = 0..=1, default_missing_value = "")]
    kind: Option<String>,
    #[command(flatten)]
    actions: GroupOptions,
}

impl Tool for ConsumerGroups {
    const ERROR_PREFIX: Option<&str> = Some("\nError: Executing consumer group command failed due to ");
    const FAILURE_EXIT_CODE: u8 = 0;

    async fn run(self, out: Output) -> anyhow::Result<()> {
        if let Some(pattern) = &self.validate_regex {
            validate(pattern, out);
            return Ok(());
        }

        let options = &self.actions;
        ensure_usage!(options.list || self.kind.is_none(), "--type requires --list");
        ensure_usage!(!options.delete_offsets || !options.topic.is_empty(), "--delete-offsets needs --topic");
        options.check(KIND)?;

        let client = options.apply_timeout(self.nodes.client()?);
        if options.list {
            return self.list(&client, out).await;
        }

        let groups = options.selected_groups(&client, KIND).await?;
        match () {
            () if options.describe => describe::describe(&client, &groups, options, out).await,
            () if options.delete => delete::groups(&client, KIND, &groups).await?.print(out),
            () if options.reset_offsets => self.reset(&client, &groups, out).await,
            () => delete::offsets(&client, &options.only_group()?, Vec::new(), &options.topic, out).await,
        }
    }
}

impl ConsumerGroups {
    async fn list(&self, client: &Client, out: Output) -> anyhow::Result<()> {
        let types = parse_choices("--type", self.kind.as_deref(), TYPES)?;
        let states = &self.actions.state;
        let mut groups = self.actions.list_groups(client, KIND).await?;
        groups.retain(|group| types.is_empty() || types.contains(&&*group_type(group)));

        let widths = [width(groups.iter().map(|group| &*group.group_id), 15) + 10, 20, 20];
        let is_table = self.kind.is_some() || states.is_some();
        let line = |id: &str, kind: &str, state: &str| {
            let cells = [Some(id), self.kind.as_ref().map(|_| kind), states.as_ref().map(|_| state)];
            row(cells.into_iter().flatten(), if is_table { &widths } else { &[] })
        };

        if is_table {
            out.text(line("GROUP", "TYPE", "STATE"));
        }
        for group in &groups {
            let id = &*group.group_id;
            let kind = group_type(group);
            let state = &*group.group_state;
            out.result(&json!({"group": id, "type": kind, "state": state}), line(id, &kind, state));
        }
        Ok(())
    }

    async fn reset(&self, client: &Client, groups: &[Str], out: Output) -> anyhow::Result<()> {
        let options = &self.actions;
        let file = options.read_reset_file(groups)?;

        let mut plans = Vec::new();
        for group in groups {
            let described = ignore_not_found(client.group(group).await)
                .with_context(|| format!("failed to describe group '{group}'"))?;
            let state = described.map(|group| group.state);
            if is_active(group, state.as_deref().unwrap_or("Dead"), out)? {
                plans.push((group, Offsets::new()));
                continue;
            }

            let current = fetch_committed(client, group).await?;
            let partitions = options.partitions_to_reset(client, current.keys().cloned().collect()).await?;
            let offsets =
                options.plan_reset(client, group, file.as_ref(), &partitions, &current, out).await?;
            plans.push((group, offsets));
        }

        options.apply_plans(client, KIND, &plans, out, async |_| Ok(())).await
    }
}

fn validate(pattern: &str, out: Output) {
    let problem = ottla_config::re2::Pattern::new(pattern)
        .err()
        .map(|error| error.to_string().rsplit("error: ").take(1).collect::<String>());
    let status = problem.as_ref().map_or("valid".to_owned(), |problem| format!("invalid: {problem}"));
    out.result(
        &json!({"regex": pattern, "error": problem}),
        format!("The regular expression `{pattern}` is {status}."),
    );
}
