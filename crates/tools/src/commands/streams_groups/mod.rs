//! `kafka-streams-groups`.

mod describe;
mod topology;

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context as _, ensure};
use clap::Parser;
use ottla_wire::messages::StreamsGroupDescribeRequest;
use ottla_wire::messages::streams_group_describe_response::DescribedGroup;
use ottla_wire::{ErrorCode, Str};
use serde_json::json;

use super::Tool;
use super::group_common::{
    GroupKind, GroupOptions, Offsets, ResetFile, delete, fetch_committed, ignore_not_found, is_active,
    report_error,
};
use crate::arguments::{BrokerConnectionArgs, ensure_usage};
use crate::client::{Client, Result, ServerError, check};
use crate::output::{Output, joined};
use crate::partition::TopicPartition;

const KIND: GroupKind = GroupKind::Streams;

/// Lists, describes and deletes streams groups, and resets their offsets.
#[derive(Debug, Parser)]
#[command(mut_arg("topic", |arg| arg.long("input-topic")))]
#[command(mut_arg("all_topics", |arg| arg.long("all-input-topics").help("Use every input topic in which the group has offsets")))]
pub struct StreamsGroups {
    #[command(flatten)]
    brokers: BrokerConnectionArgs,
    /// With --describe: show the topology, if the brokers store its description
    #[arg(long, conflicts_with_all = ["members", "offsets", "state"])]
    topology: bool,
    /// With --reset-offsets and --execute: delete this topic, too; may be repeated
    #[arg(long, value_name = "TOPIC")]
    delete_internal_topic: Vec<String>,
    /// With --delete, or with --reset-offsets and --execute: delete the changelog and repartition topics, too
    #[arg(long)]
    delete_all_internal_topics: bool,
    #[command(flatten)]
    actions: GroupOptions,
}

impl Tool for StreamsGroups {
    const ERROR_PREFIX: Option<&str> = Some("\nError: Executing streams group command failed due to ");

    async fn run(self, out: Output) -> anyhow::Result<()> {
        self.check()?;

        let options = &self.actions;
        let client = &options.apply_timeout(self.brokers.client()?);
        if options.list {
            return options.show_list(client, KIND, out).await;
        }

        let groups = options.selected_groups(client, KIND).await?;
        match () {
            () if self.topology => describe::topologies(client, &groups, out).await,
            () if options.describe => describe::groups(client, &groups, options, out).await,
            () if options.delete => self.delete(client, &groups, out).await,
            () if options.reset_offsets => self.reset(client, &groups, out).await,
            () => self.delete_offsets(client, &options.only_group()?, out).await,
        }
    }
}

/// Describes a streams group. Fails with `GroupIdNotFound` if it does not exist.
async fn describe_group(
    client: &Client,
    id: &Str,
    include_topology_description: bool,
) -> Result<DescribedGroup> {
    let request = StreamsGroupDescribeRequest {
        group_ids: vec![id.clone()],
        include_topology_description,
        ..Default::default()
    };
    let mut response = client
        .send_to_coordinator(id, &request, |response| {
            response.groups.first().map_or(0, |group| group.error_code)
        })
        .await?;

    let group = response.groups.pop().unwrap_or_default();
    check(group.error_code, group.error_message.as_ref())?;
    Ok(group)
}

/// The partitions of input topics in which a group has offsets.
async fn input_partitions(client: &Client, id: &Str, current: &Offsets) -> Result<Vec<TopicPartition>> {
    let group = describe_group(client, id, false).await?;
    Ok(current.keys().filter(|partition| topology::is_input(&group, &partition.topic)).cloned().collect())
}

/// The internal topics that are safe to delete. Skips, with a warning, topics whose names do not follow the
/// Kafka Streams naming scheme.
fn internal_topics(group: &DescribedGroup, out: Output) -> Vec<Str> {
    let id = &group.group_id;
    let mut topics = topology::internal_topics(group);
    for topic in topics.extract_if(.., |topic| !topology::is_named_as_internal(topic, id)) {
        out.warning(format!(
            "\nError: The internal topic '{topic}' is not inferred as internal and thus will not be deleted with the group '{id}'."
        ));
    }
    topics
}

/// Deletes a group's topics. Returns the topics that failed, each with its error.
async fn delete_topics(
    client: &Client,
    group: &str,
    topics: Vec<Str>,
    out: Output,
) -> Result<Vec<(Str, ServerError)>> {
    let mut failed = Vec::new();
    if !topics.is_empty() {
        for (topic, outcome) in client.delete_topics(topics).await? {
            let error = outcome.err();
            let message = error.as_ref().map(ToString::to_string);
            out.json(&json!({"group": group, "internalTopic": &*topic, "error": message}));
            failed.extend(error.map(|error| (topic, error)));
        }
    }
    Ok(failed)
}

impl StreamsGroups {
    fn check(&self) -> anyhow::Result<()> {
        let options = &self.actions;
        let reset = &self.actions.reset;
        ensure_usage!(options.describe || !self.topology, "--topology requires --describe");
        ensure_usage!(
            options.reset_offsets || !(reset.dry_run || reset.execute),
            "--dry-run and --execute require --reset-offsets"
        );
        ensure_usage!(
            !options.delete_offsets || reset.all_topics || !options.topic.is_empty(),
            "specify --input-topic or --all-input-topics"
        );
        ensure_usage!(
            !self.delete_all_internal_topics || options.delete || reset.execute,
            "--delete-all-internal-topics requires --delete, or --reset-offsets with --execute"
        );
        ensure_usage!(
            self.delete_internal_topic.is_empty() || self.delete_all_internal_topics || reset.execute,
            "--delete-internal-topic requires --reset-offsets with --execute"
        );
        options.check(KIND)
    }

    async fn delete(&self, client: &Client, groups: &[Str], out: Output) -> anyhow::Result<()> {
        // Collect the internal topics first, because deleting a group also deletes its topology.
        let mut to_delete = Vec::new();
        for id in groups.iter().filter(|_| self.delete_all_internal_topics) {
            let group = ignore_not_found(describe_group(client, id, false).await)?
                .filter(|group| group.members.is_empty());
            to_delete.extend(group.map(|group| (id, internal_topics(&group, out))));
        }

        let deletion = delete::groups(client, KIND, groups).await?;
        to_delete
            .retain(|(id, topics)| !topics.is_empty() && deletion.deleted().any(|deleted| deleted == *id));
        let names = joined(to_delete.iter().map(|entry| entry.0), "', '");

        let mut failures = Vec::new();
        for (id, topics) in to_delete {
            let failed = delete_topics(client, id, topics, out).await?;
            for (topic, _) in failed.iter() {
                out.text(format!("Failed to delete internal topic: {topic}"));
            }
            failures.extend(failed.first().map(|(_, reason)| {
                format!("* Internal topics of the streams group '{id}' could not be deleted due to: {reason}")
            }));
        }

        deletion.print(out)?;
        if !failures.is_empty() {
            let message =
                format!("Deletion of some associated internal topics failed:\n{}", failures.join("\n"));
            ensure!(out == Output::Text, message);
            out.text(message);
        } else if !names.is_empty() {
            out.text(format!(
                "Deletion of associated internal topics of the streams groups ('{names}') was successful."
            ));
        }
        Ok(())
    }

    async fn delete_offsets(&self, client: &Client, group: &Str, out: Output) -> anyhow::Result<()> {
        if !self.actions.reset.all_topics {
            return delete::offsets(client, group, Vec::new(), &self.actions.topic, out).await;
        }

        let partitions = input_partitions(client, group, &fetch_committed(client, group).await?).await?;
        delete::offsets(client, group, partitions, &[], out).await
    }

    async fn reset(&self, client: &Client, groups: &[Str], out: Output) -> anyhow::Result<()> {
        let file = self.actions.read_reset_file(groups)?;

        let mut plans = Vec::new();
        let mut to_reset = BTreeMap::new();
        let mut all_internal = BTreeSet::new();
        for id in groups {
            let group = ignore_not_found(describe_group(client, id, false).await)
                .with_context(|| format!("failed to describe group '{id}'"))?;
            let state = group.as_ref().map_or("Dead", |group| &group.group_state);
            let offsets = if is_active(id, state, out)? {
                None
            } else {
                self.plan_offsets(client, id, file.as_ref(), out).await?
            };
            all_internal.extend(group.iter().flat_map(topology::internal_topics));

            // A skipped group keeps its offsets, so it still needs its state.
            if let Some(group) = group.filter(|_| offsets.is_some()) {
                to_reset.insert(id, group);
            }
            plans.push((id, offsets.unwrap_or_default()));
        }

        let last = groups.iter().rfind(|id| to_reset.contains_key(id));
        let delete_state = async |id: &Str| {
            let Some(group) = to_reset.get(id) else { return Ok(()) };
            let topics = self.topics_to_delete(group, &all_internal, last == Some(id), out);
            delete_topics_after_reset(client, group, topics, out).await
        };
        self.actions.apply_plans(client, KIND, &plans, out, delete_state).await
    }

    /// `all_internal` has the internal topics of all selected groups. Only its own group's reset deletes one.
    /// Any other named topic is deleted once, with the last group.
    fn topics_to_delete(
        &self,
        group: &DescribedGroup,
        all_internal: &BTreeSet<Str>,
        is_last: bool,
        out: Output,
    ) -> Vec<Str> {
        if self.delete_all_internal_topics {
            return internal_topics(group, out);
        }

        let own = topology::internal_topics(group);
        let named = self.delete_internal_topic.iter().map(|topic| topic.as_str().into());
        named.filter(|topic| own.contains(topic) || (is_last && !all_internal.contains(topic))).collect()
    }

    /// Returns `None` if the group is skipped. The reason has then been printed.
    async fn plan_offsets(
        &self,
        client: &Client,
        group: &Str,
        file: Option<&ResetFile>,
        out: Output,
    ) -> anyhow::Result<Option<Offsets>> {
        let options = &self.actions;
        let current = fetch_committed(client, group).await?;
        let all = if options.reset.all_topics {
            input_partitions(client, group, &current).await?
        } else {
            Vec::new()
        };
        let mut partitions = options.partitions_to_reset(client, all).await?;

        client.partitions(&partitions).await?.into_values().try_for_each(|metadata| metadata.map(drop))?;
        let has_other_topics = !partitions.iter().all(|partition| current.contains_key(partition));
        if has_other_topics {
            report_error(out, format!("One or more topics are not part of the group '{group}'."))?;
            partitions.clear();
        }

        let offsets = options.plan_reset(client, group, file, &partitions, &current, out).await?;
        let is_skipped = offsets.is_empty() && (has_other_topics || file.is_some());
        Ok((!is_skipped).then_some(offsets))
    }
}

async fn delete_topics_after_reset(
    client: &Client,
    group: &DescribedGroup,
    topics: Vec<Str>,
    out: Output,
) -> anyhow::Result<()> {
    let id = &group.group_id;
    let failed = delete_topics(client, id, topics, out).await.with_context(|| {
        format!(
            "group '{id}' has its new offsets, but may still have its internal topics; delete them before \
             you restart the application"
        )
    })?;
    if failed.is_empty() {
        return Ok(());
    }

    let failures = joined(failed.iter().map(|(topic, reason)| format!("{topic}: {reason}")), "; ");
    let message = format!("Deleting internal topics for group '{id}' failed due to {failures}");

    // An earlier reset may have deleted them, and repeating it must reach the remaining groups.
    let own = topology::internal_topics(group);
    let is_gone = |(topic, error): &(Str, ServerError)| {
        error.code == ErrorCode::UnknownTopicOrPartition && own.contains(topic)
    };
    if failed.iter().all(is_gone) {
        out.warning(format!("\nError: {message}"));
        return Ok(());
    }
    report_error(out, message)
}
