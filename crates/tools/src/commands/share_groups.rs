//! `kafka-share-groups`.

use std::collections::BTreeMap;

use anyhow::ensure;
use clap::Parser;
use ottla_wire::Str;
use serde_json::json;

use super::group_common::table::{auto_sized, fixed, format_partitions, table};
use super::group_common::{
    GroupKind, GroupOptions, Offsets, delete, ignore_not_found, report_error, warn_of_partial_reset,
};
use super::{AlreadyReported, Tool};
use crate::arguments::{BrokerConnectionArgs, ensure_usage};
use crate::client::{Client, ClientError, Group, ShareStartOffset};
use crate::output::{Output, or};
use crate::partition::TopicPartition;

const KIND: GroupKind = GroupKind::Share;

/// Lists, describes and deletes share groups, and resets their offsets.
#[derive(Debug, Parser)]
#[command(mut_arg("shift_by", |arg| arg.hide(true).conflicts_with("action")))]
#[command(mut_arg("by_duration", |arg| arg.hide(true).conflicts_with("action")))]
#[command(mut_arg("all_topics", |arg| arg.conflicts_with_all(["topic", "from_file"])))]
#[command(mut_arg("from_file", |arg| arg.conflicts_with("topic")))]
pub struct ShareGroups {
    #[command(flatten)]
    brokers: BrokerConnectionArgs,
    #[command(flatten)]
    actions: GroupOptions,
}

impl Tool for ShareGroups {
    const ERROR_PREFIX: Option<&str> = Some("\nError: Executing share group command failed due to ");
    const FAILURE_EXIT_CODE: u8 = 0;

    async fn run(self, out: Output) -> anyhow::Result<()> {
        let options = &self.actions;
        ensure_usage!(!options.delete_offsets || !options.topic.is_empty(), "--delete-offsets needs --topic");
        options.check(KIND)?;

        let client = &options.apply_timeout(self.brokers.client()?);
        match () {
            () if options.list => options.show_list(client, KIND, out).await,
            () if options.describe => self.describe(client, out).await,
            () if options.delete => {
                delete::groups(client, KIND, &options.selected_groups(client, KIND).await?).await?.print(out)
            }
            () if options.reset_offsets => self.reset(client, &options.only_group()?, out).await,
            () => self.delete_offsets(client, &options.only_group()?, out).await,
        }
    }
}

impl ShareGroups {
    async fn describe(&self, client: &Client, out: Output) -> anyhow::Result<()> {
        let options = &self.actions;
        let mut groups = Vec::new();
        for id in options.selected_groups(client, KIND).await? {
            groups.push(client.share_group(&id).await?);
        }

        for group in &groups {
            if group.state == "Empty" && (options.members || options.state.is_some()) {
                stderrln!("\nShare group '{}' has no active members.", group.id);
            }
            match () {
                () if options.members => show_members(group, options.verbose, out),
                () if options.state.is_some() => show_state(group, options.verbose, out),
                () => show_offsets(
                    &group.id,
                    &client.share_start_offsets(&group.id).await?,
                    options.verbose,
                    out,
                ),
            }
        }
        Ok(())
    }

    async fn reset(&self, client: &Client, group: &Str, out: Output) -> anyhow::Result<()> {
        let options = &self.actions;
        let description = ignore_not_found(client.share_group(group).await)?;
        if description.as_ref().is_some_and(|group| !group.members.is_empty()) {
            return Err(AlreadyReported(format!(
                "share group {group} has active members: stop them before you reset its offsets"
            ))
            .into());
        }

        let starts =
            if description.is_some() { client.share_start_offsets(group).await? } else { BTreeMap::new() };
        let current: Offsets =
            starts.iter().filter_map(|(partition, start)| Some((partition.clone(), start.offset?))).collect();
        let partitions = options.partitions_to_reset(client, starts.into_keys().collect()).await?;
        let file = options.read_reset_file(std::slice::from_ref(group))?;
        let offsets = options.plan_reset(client, group, file.as_ref(), &partitions, &current, out).await?;

        if options.reset.execute && !offsets.is_empty() {
            client
                .alter_share_offsets(group, &offsets)
                .await
                .inspect_err(|_| warn_of_partial_reset(group))?;
        }
        options.show_plans(KIND, (!offsets.is_empty()).then_some((group, offsets)).as_slice(), out);
        Ok(())
    }

    async fn delete_offsets(&self, client: &Client, group: &Str, out: Output) -> anyhow::Result<()> {
        let mut topics: Vec<Str> = self.actions.topic.iter().map(|topic| topic.as_str().into()).collect();
        topics.sort();
        topics.dedup();

        let mut outcomes = match client.delete_share_offsets(group, &topics).await {
            Err(ClientError::Server(group_error)) => {
                report_error(out, group_error.to_string())?;
                topics.into_iter().map(|topic| (topic, Err(group_error.clone()))).collect()
            }
            outcomes => outcomes?,
        };
        outcomes.sort_by(|one, other| one.0.cmp(&other.0));

        let mut rows = Vec::new();
        for (topic, outcome) in &outcomes {
            let error = outcome.as_ref().err().map(ToString::to_string);
            out.json(&json!({"topic": &**topic, "error": error}));
            rows.push([
                topic.to_string(),
                error.map_or("Successful".to_owned(), |message| format!("Error: {message}")),
            ]);
        }
        show(&table(&[auto_sized("TOPIC", 15), fixed("STATUS", 0)], &rows), out);

        ensure!(
            out == Output::Text || outcomes.iter().all(|outcome| outcome.1.is_ok()),
            "failed to delete some offsets"
        );
        Ok(())
    }
}

fn show(lines: &[String], out: Output) {
    out.text(format!("\n{}", lines.join("\n")));
}

fn show_offsets(
    group: &str,
    starts: &BTreeMap<TopicPartition, ShareStartOffset>,
    verbose: bool,
    out: Output,
) {
    if starts.is_empty() {
        return out.text(format!("\nShare group '{group}' has no offset information."));
    }

    let columns = [
        auto_sized("GROUP", 15),
        auto_sized("TOPIC", 15),
        fixed("PARTITION", 10),
        fixed("LEADER-EPOCH", 13).only_if(verbose),
        fixed("START-OFFSET", 13),
        fixed("LAG", 0),
    ];

    let mut rows = Vec::new();
    for (topic_partition, &ShareStartOffset { offset, leader_epoch, lag }) in starts {
        out.json(&topic_partition.json_with(
            json!({"group": group, "leaderEpoch": leader_epoch, "startOffset": offset, "lag": lag}),
        ));
        let topic = topic_partition.topic.to_string();
        let partition = topic_partition.partition.to_string();
        rows.push([group.to_owned(), topic, partition, or(leader_epoch, "-"), or(offset, "-"), or(lag, "-")]);
    }
    show(&table(&columns, &rows), out);
}

fn show_members(group: &Group, verbose: bool, out: Output) {
    let columns = [
        auto_sized("GROUP", 15),
        auto_sized("CONSUMER-ID", 15),
        auto_sized("HOST", 15),
        auto_sized("CLIENT-ID", 15),
        fixed("#PARTITIONS", 12),
        fixed("MEMBER-EPOCH", 13).only_if(verbose),
        fixed("ASSIGNMENT", 0),
    ];

    let mut rows = Vec::new();
    for member in &group.members {
        let assigned: Vec<_> =
            member.assignment.iter().map(|partition| partition.json_with(json!({}))).collect();
        out.json(&json!({
            "group": &*group.id, "consumerId": &*member.id, "host": &*member.host,
            "clientId": &*member.client_id, "epoch": member.epoch, "assignment": assigned,
        }));
        rows.push([
            group.id.to_string(),
            member.id.to_string(),
            member.host.to_string(),
            member.client_id.to_string(),
            member.assignment.len().to_string(),
            or(member.epoch, "-"),
            format_partitions(&member.assignment, ""),
        ]);
    }

    if !rows.is_empty() {
        show(&table(&columns, &rows), out);
    }
}

fn show_state(group: &Group, verbose: bool, out: Output) {
    let columns = [
        auto_sized("GROUP", 15),
        auto_sized("COORDINATOR (ID)", 25),
        fixed("STATE", 15),
        fixed("GROUP-EPOCH", 12).only_if(verbose),
        fixed("ASSIGNMENT-EPOCH", 17).only_if(verbose),
        fixed("#MEMBERS", 0),
    ];

    let node = &group.coordinator;
    let (epoch, target) = group.epochs.unzip();
    let cells = [
        group.id.to_string(),
        format!("{}:{}  ({})", node.host, node.port, node.id),
        group.state.to_string(),
        or(epoch, "-"),
        or(target, "-"),
        group.members.len().to_string(),
    ];

    out.json(&json!({
        "group": &*group.id, "coordinator": node.id, "state": &*group.state, "groupEpoch": epoch,
        "targetAssignmentEpoch": target, "members": group.members.len(),
    }));
    show(&table(&columns, &[cells]), out);
}
