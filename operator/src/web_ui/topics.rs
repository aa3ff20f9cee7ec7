//! The list of a cluster's topics: those in Kafka, and the `KafkaTopic`s whose topic does not exist.

use super::{
    Sources, json,
    list::{ListPage, ListQuery, ListRow, RowState},
};
use crate::{topic::resource::Topic, triggers::ClusterKey};
use axum::response::Response;
use ottla_api::reasons::Reason;
use ottla_quorum::image::TopicImage;
use serde::Serialize;
use std::collections::HashSet;

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct TopicList<'a> {
    /// The operator has read all `KafkaTopic`s.
    has_resources: bool,
    /// The operator has current metadata from the controllers.
    has_metadata: bool,
    #[serde(flatten)]
    page: ListPage<'a, TopicDetails>,
}

#[derive(Serialize)]
struct TopicDetails {
    /// `None` if the topic is not in the metadata.
    partitions: Option<PartitionCounts>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct PartitionCounts {
    count: usize,
    /// The lowest number of replicas of any partition.
    replicas: usize,
    offline: usize,
    under_replicated: usize,
}

/// The requested page. Every client may see it, because it has no messages.
pub fn respond(key: &ClusterKey, query: &ListQuery, sources: &Sources) -> Response {
    let image = sources.context.metadata.image(key);
    let resources = sources.topics.lock().of(key);
    let has_resources = sources.topics.lock().is_complete;

    let existing = |name: &str| image.as_ref()?.topics.by_name(name).map(|topic| &**topic);
    let mut rows: Vec<_> = resources
        .iter()
        .map(|resource| row(resource.topic_name(), Some(resource), existing(resource.topic_name())))
        .collect();

    let managed: HashSet<_> = rows.iter().map(|row| row.name).collect();
    let topics = image.iter().flat_map(|image| image.topics.iter());
    let unmanaged = topics.filter(|topic| !managed.contains(&*topic.name));
    rows.extend(unmanaged.map(|topic| row(&topic.name, None, Some(topic))));

    json(&TopicList { has_resources, has_metadata: image.is_some(), page: ListPage::select(rows, query) })
}

/// The number of `KafkaTopic`s with a problem. `None` until the operator has read all of them.
pub fn count_problems(key: &ClusterKey, sources: &Sources) -> Option<usize> {
    let store = sources.topics.lock();
    store
        .is_complete
        .then(|| store.of(key).iter().filter(|topic| resource_state(topic).0.is_problem()).count())
}

fn row<'a>(
    name: &'a str,
    resource: Option<&'a Topic>,
    topic: Option<&TopicImage>,
) -> ListRow<'a, TopicDetails> {
    let partitions = topic.map(count_partitions);
    let health = match &partitions {
        Some(counts) if counts.offline > 0 => RowState::Offline,
        Some(counts) if counts.under_replicated > 0 => RowState::UnderReplicated,
        _ => RowState::Ready,
    };
    let (state, reason) = resource.map_or((RowState::Ready, None), resource_state);

    ListRow {
        name,
        resource: resource.map(|resource| &*resource.name),
        state: state.min(health),
        reason,
        details: TopicDetails { partitions },
    }
}

fn resource_state(resource: &Topic) -> (RowState, Option<&'static str>) {
    let status = &resource.status_digest;
    if !status.is_for_generation(resource.generation) {
        return (RowState::Pending, None);
    }
    let state = RowState::of_conditions(resource.is_applied(), status.is_degraded());
    (state, status.reason().map(Reason::as_str))
}

fn count_partitions(topic: &TopicImage) -> PartitionCounts {
    let all = || topic.partitions.values();
    PartitionCounts {
        count: topic.partitions.len(),
        replicas: all().map(|partition| partition.replicas.len()).min().unwrap_or(0),
        offline: all().filter(|partition| partition.leader < 0).count(),
        under_replicated: all()
            .filter(|partition| partition.replicas.iter().any(|replica| !partition.isr.contains(replica)))
            .count(),
    }
}
