//! `kafka-consumer-groups --delete` and `--delete-offsets`.

use std::collections::BTreeMap;

use ottla_wire::Str;
use ottla_wire::messages::offset_delete_request::{OffsetDeleteRequestPartition, OffsetDeleteRequestTopic};
use ottla_wire::messages::{DeleteGroupsRequest, OffsetDeleteRequest};
use serde_json::json;

use super::{complain, named_partitions};
use crate::client::{Client, ClientError, Refusal, check};
use crate::output::{Output, joined, or, row, width};
use crate::partition::{TopicPartition, numbers_by_topic};

/// Deletes each group that can be deleted.
pub async fn groups(client: &Client, groups: &[Str], out: Output) -> anyhow::Result<()> {
    let (mut deleted, mut failed) = (Vec::new(), Vec::new());
    for group in groups {
        let request = DeleteGroupsRequest { groups_names: vec![group.clone()], ..Default::default() };
        let answer = client
            .ask_coordinator(group, &request, |it| it.results.first().map_or(0, |it| it.error_code))
            .await;
        let check_all = |it: &ottla_wire::messages::DeleteGroupsResponse| {
            it.results.iter().try_for_each(|it| check(it.error_code, it.error_message.as_ref()))
        };
        let error = answer.and_then(|answer| Ok(check_all(&answer)?)).err().map(|error| error.to_string());
        out.json(&json!({"group": &**group, "error": error}));
        match error {
            None => deleted.push(format!("'{group}'")),
            Some(error) => failed.push(format!("* Group '{group}' could not be deleted due to: {error}")),
        }
    }
    if failed.is_empty() {
        out.text(format!("Deletion of requested consumer groups ({}) was successful.", deleted.join(", ")));
        return Ok(());
    }
    complain(out, format!("Deletion of some consumer groups failed:\n{}", joined(failed, "\n")))?;
    if !deleted.is_empty() {
        out.text(format!("\nThese consumer groups were deleted successfully: {}", deleted.join(", ")));
    }
    Ok(())
}

/// Deletes a group's offsets in these topics. A topic that does not exist has the partition -1 in the table.
pub async fn offsets(client: &Client, group: &Str, topics: &[String], out: Output) -> anyhow::Result<()> {
    let (mut partitions, mut errors) = (Vec::new(), BTreeMap::new());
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
