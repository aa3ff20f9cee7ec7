//! `--delete` and `--delete-offsets`.

use std::collections::BTreeMap;

use ottla_wire::Str;
use ottla_wire::messages::offset_delete_request::{OffsetDeleteRequestPartition, OffsetDeleteRequestTopic};
use ottla_wire::messages::{DeleteGroupsRequest, OffsetDeleteRequest};
use serde_json::json;

use super::{GroupKind, report_error, resolve_partitions};
use crate::client::{Client, ClientError, ServerError, check};
use crate::output::{Output, joined, or, row, width};
use crate::partition::{TopicPartition, indexes_by_topic};

/// The result of deleting groups: each group ID, with the error if its deletion failed.
pub struct DeletionResults(GroupKind, Vec<(Str, Option<String>)>);

/// Deletes the groups, and continues after failures.
pub async fn groups(client: &Client, kind: GroupKind, groups: &[Str]) -> anyhow::Result<DeletionResults> {
    // A coordinator deletes groups of any type, and Kafka's consumer group tool does not check the type.
    let existing_groups = if kind == GroupKind::Consumer { None } else { Some(kind.groups(client).await?) };

    let mut outcomes = Vec::new();
    for group in groups {
        let error = match &existing_groups {
            Some(existing_groups) if existing_groups.iter().all(|listing| listing.group_id != *group) => {
                Some(format!("no {} group with this name exists", kind.name()))
            }
            _ => delete(client, group).await.err().map(|error| error.to_string()),
        };
        outcomes.push((group.clone(), error));
    }

    Ok(DeletionResults(kind, outcomes))
}

async fn delete(client: &Client, group: &Str) -> Result<(), ClientError> {
    let request = DeleteGroupsRequest { groups_names: vec![group.clone()], ..Default::default() };
    let response = client
        .send_to_coordinator(group, &request, |response| {
            response.results.first().map_or(0, |result| result.error_code)
        })
        .await?;
    Ok(response
        .results
        .iter()
        .try_for_each(|result| check(result.error_code, result.error_message.as_ref()))?)
}

impl DeletionResults {
    /// The groups that were deleted.
    pub fn deleted(&self) -> impl Iterator<Item = &Str> {
        self.1.iter().filter(|(_, error)| error.is_none()).map(|(group, _)| group)
    }

    /// Prints the deleted groups and the errors.
    pub fn print(&self, out: Output) -> anyhow::Result<()> {
        let kind = self.0.name();
        let mut failed = Vec::new();
        for (group, error) in &self.1 {
            out.json(&json!({"group": &**group, "error": error}));
            failed.extend(
                error.iter().map(|error| format!("* Group '{group}' could not be deleted due to: {error}")),
            );
        }

        let deleted = joined(self.deleted().map(|group| format!("'{group}'")), ", ");
        if failed.is_empty() {
            let deleted = if deleted.is_empty() && self.0 == GroupKind::Streams { "''" } else { &deleted };
            out.text(format!("Deletion of requested {kind} groups ({deleted}) was successful."));
            return Ok(());
        }

        report_error(out, format!("Deletion of some {kind} groups failed:\n{}", joined(failed, "\n")))?;
        if !deleted.is_empty() {
            let end = if self.0 == GroupKind::Streams { "." } else { "" };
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
        match resolve_partitions(client, topic).await {
            Err(error) if error.is::<ClientError>() => {
                errors.insert(TopicPartition::new(&topic.as_str().into(), -1), Some(error.to_string()));
            }
            resolved => partitions.extend(resolved?),
        }
    }

    let (group_outcome, outcomes) = send_offset_delete(client, group, &partitions).await?;
    let result = match (&group_outcome, outcomes.values().any(Result::is_err)) {
        (Err(group_error), _) => report_error(out, group_error.to_string()),
        (Ok(()), true) => {
            report_error(out, "Encountered some partition-level error, see the follow-up details.".to_owned())
        }
        (Ok(()), false) => {
            out.text(format!("Request succeeded for deleting offsets from group {group}."));
            Ok(())
        }
    };

    errors.extend(partitions.into_iter().map(|partition| {
        let error =
            outcomes.get(&partition).unwrap_or(&group_outcome).as_ref().err().map(ServerError::to_string);
        (partition, error)
    }));
    show(&errors, out);
    result
}

type Outcome = Result<(), ServerError>;

async fn send_offset_delete(
    client: &Client,
    group: &Str,
    partitions: &[TopicPartition],
) -> anyhow::Result<(Outcome, BTreeMap<TopicPartition, Outcome>)> {
    let entry = |partition_index| OffsetDeleteRequestPartition { partition_index };
    let topics = indexes_by_topic(partitions, |name, numbers| OffsetDeleteRequestTopic {
        name,
        partitions: numbers.into_iter().map(entry).collect(),
    });
    let request = OffsetDeleteRequest { group_id: group.clone(), topics };
    let response = client.send_to_coordinator(group, &request, |response| response.error_code).await?;

    let outcomes = response.topics.iter().flat_map(|topic| {
        topic.partitions.iter().map(|partition| {
            (TopicPartition::new(&topic.name, partition.partition_index), check(partition.error_code, None))
        })
    });
    Ok((check(response.error_code, None), outcomes.collect()))
}

fn show(errors: &BTreeMap<TopicPartition, Option<String>>, out: Output) {
    let widths = [width(errors.keys().map(|partition| &*partition.topic), 15), 10, 15];
    out.text(format!("\n{}", row(["TOPIC", "PARTITION", "STATUS"], &widths)));

    for (partition, error) in errors {
        let status = error.as_ref().map_or("Successful".to_owned(), |error| format!("Error: {error}"));
        let cells = [
            partition.topic.to_string(),
            or(Some(partition.partition).filter(|index| *index >= 0), "-"),
            status,
        ];
        out.result(&partition.json_with(json!({"error": error})), row(cells, &widths));
    }
}
