//! `--delete` and `--delete-offsets`.

use std::collections::BTreeMap;

use ottla_wire::Str;
use ottla_wire::messages::offset_delete_request::{OffsetDeleteRequestPartition, OffsetDeleteRequestTopic};
use ottla_wire::messages::{DeleteGroupsRequest, OffsetDeleteRequest};
use serde_json::json;

use super::{Kind, complain, named_partitions};
use crate::client::{Client, ClientError, Refusal, check};
use crate::output::{Output, joined, or, row, width};
use crate::partition::{TopicPartition, numbers_by_topic};

/// The result of deleting groups: each group ID, with the error if its deletion failed.
pub struct Deletion(Kind, Vec<(Str, Option<String>)>);

/// Deletes the groups, and continues after failures.
pub async fn groups(client: &Client, kind: Kind, groups: &[Str]) -> anyhow::Result<Deletion> {
    // A coordinator deletes groups of any type, and Kafka's consumer group tool does not check the type.
    let known = if kind == Kind::Consumer { None } else { Some(kind.groups(client).await?) };

    let mut outcomes = Vec::new();
    for group in groups {
        let error = match &known {
            Some(known) if known.iter().all(|it| it.group_id != *group) => {
                Some(format!("no {} group with this name exists", kind.name()))
            }
            _ => delete(client, group).await.err().map(|error| error.to_string()),
        };
        outcomes.push((group.clone(), error));
    }

    Ok(Deletion(kind, outcomes))
}

async fn delete(client: &Client, group: &Str) -> Result<(), ClientError> {
    let request = DeleteGroupsRequest { groups_names: vec![group.clone()], ..Default::default() };
    let answer = client
        .ask_coordinator(group, &request, |it| it.results.first().map_or(0, |it| it.error_code))
        .await?;
    Ok(answer.results.iter().try_for_each(|it| check(it.error_code, it.error_message.as_ref()))?)
}

impl Deletion {
    /// The groups that were deleted.
    pub fn deleted(&self) -> impl Iterator<Item = &Str> {
        self.1.iter().filter(|(_, error)| error.is_none()).map(|(group, _)| group)
    }

    /// Prints the deleted groups and the errors.
    pub fn tell(&self, out: Output) -> anyhow::Result<()> {
        let kind = self.0.name();
        let mut failed = Vec::new();
        for (group, error) in &self.1 {
            out.json(&json!({"group": &**group, "error": error}));
            failed.extend(
                error.iter().map(|it| format!("* Group '{group}' could not be deleted due to: {it}")),
            );
        }

        let deleted = joined(self.deleted().map(|group| format!("'{group}'")), ", ");
        if failed.is_empty() {
            let deleted = if deleted.is_empty() && self.0 == Kind::Streams { "''" } else { &deleted };
            out.text(format!("Deletion of requested {kind} groups ({deleted}) was successful."));
            return Ok(());
        }

        complain(out, format!("Deletion of some {kind} groups failed:\n{}", joined(failed, "\n")))?;
        if !deleted.is_empty() {
            let end = if self.0 == Kind::Streams { "." } else { "" };
            out.text(format!("\nThese {kind} groups were deleted successfully: {deleted}{end}"));
        }
        Ok(())
    }
}

/// Deletes a group's committed offsets for these partitions and topics. A topic that does not exist is
/// reported with partition -1.
pub async fn offsets(
    client: &Client,
    group: &Str,
    mut partitions: Vec<TopicPartition>,
    topics: &[String],
    out: Output,
) -> anyhow::Result<()> {
    let mut errors = BTreeMap::new();
    for topic in topics {
        match named_partitions(client, topic).await {
            Err(error) if error.is::<ClientError>() => {
                errors.insert(TopicPartition::new(&topic.as_str().into(), -1), Some(error.to_string()));
            }
            found => partitions.extend(found?),
        }
    }

    let (whole, outcomes) = ask(client, group, &partitions).await?;
    let verdict = match (&whole, outcomes.values().any(Result::is_err)) {
        (Err(refusal), _) => complain(out, refusal.to_string()),
        (Ok(()), true) => {
            complain(out, "Encountered some partition-level error, see the follow-up details.".to_owned())
        }
        (Ok(()), false) => {
            out.text(format!("Request succeeded for deleting offsets from group {group}."));
            Ok(())
        }
    };

    errors.extend(partitions.into_iter().map(|it| {
        let error = outcomes.get(&it).unwrap_or(&whole).as_ref().err().map(Refusal::to_string);
        (it, error)
    }));
    show(&errors, out);
    verdict
}

type Outcome = Result<(), Refusal>;

async fn ask(
    client: &Client,
    group: &Str,
    partitions: &[TopicPartition],
) -> anyhow::Result<(Outcome, BTreeMap<TopicPartition, Outcome>)> {
    let entry = |partition_index| OffsetDeleteRequestPartition { partition_index };
    let topics = numbers_by_topic(partitions, |name, numbers| OffsetDeleteRequestTopic {
        name,
        partitions: numbers.into_iter().map(entry).collect(),
    });
    let request = OffsetDeleteRequest { group_id: group.clone(), topics };
    let answer = client.ask_coordinator(group, &request, |it| it.error_code).await?;

    let outcomes = answer.topics.iter().flat_map(|topic| {
        topic
            .partitions
            .iter()
            .map(|it| (TopicPartition::new(&topic.name, it.partition_index), check(it.error_code, None)))
    });
    Ok((check(answer.error_code, None), outcomes.collect()))
}

fn show(errors: &BTreeMap<TopicPartition, Option<String>>, out: Output) {
    let widths = [width(errors.keys().map(|it| &*it.topic), 15), 10, 15];
    out.text(format!("\n{}", row(["TOPIC", "PARTITION", "STATUS"], &widths)));

    for (it, error) in errors {
        let status = error.as_ref().map_or("Successful".to_owned(), |error| format!("Error: {error}"));
        let cells = [it.topic.to_string(), or(Some(it.partition).filter(|it| *it >= 0), "-"), status];
        out.result(&it.with(json!({"error": error})), row(cells, &widths));
    }
}
