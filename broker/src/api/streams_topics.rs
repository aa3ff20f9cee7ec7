//! Validates the topics of a streams topology, and creates its internal topics.

use std::collections::BTreeSet;
use std::sync::Arc;

use ottla_common::clock;
use ottla_controller::check_topic_name;
use ottla_coordinators::group::modern::GroupError;
use ottla_coordinators::group::record::copy_str;
use ottla_coordinators::group::streams::{Subtopology, TopicInfo};
use ottla_security::{Operation, Resource};
use ottla_wire::messages::CreateTopicsRequest;
use ottla_wire::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use ottla_wire::{ErrorCode, Str};

use super::modern_groups::{GroupApiError, authorize_topics};
use super::{RequestContext, audit, forward};
use crate::broker::Broker;
use crate::partition::is_internal;
use crate::quota::Mute;

/// The CreateTopics version to use. It supports every error code.
const VERSION: i16 = 7;
/// The time allowed for a created topic to appear in this broker's metadata.
const PROPAGATION_DELAY_MS: i64 = 500;

/// Checks that the subtopologies' topic names are valid, and that the client may describe the topics.
pub(super) fn check(
    broker: &Broker,
    context: &RequestContext,
    subtopologies: &[Subtopology],
) -> Result<(), GroupApiError> {
    let names: BTreeSet<&Str> = subtopologies.iter().flat_map(names_of).collect();
    if let Some(name) = names.iter().find(|name| is_internal(name) || check_topic_name(name).is_err()) {
        let message = format!(
            "A topology cannot have a topic named {name}. The name is invalid, or is that of one of Kafka's \
             internal topics."
        );
        return Err(GroupError(ErrorCode::StreamsInvalidTopology, message).into());
    }

    Ok(authorize_topics(broker, context, names)?)
}

/// All topics that a subtopology names.
pub(super) fn names_of(subtopology: &Subtopology) -> impl Iterator<Item = &Str> {
    let internal = subtopology.repartition_source_topics.iter().chain(&subtopology.state_changelog_topics);
    subtopology
        .source_topics
        .iter()
        .chain(&subtopology.repartition_sink_topics)
        .chain(internal.map(|topic| &topic.name))
}

/// Creates the topics in the background, on the client's behalf. Failed topics are retried after
/// `backoff_ms`. Returns the authorization error or an earlier attempt's error, if any.
pub(super) fn create(
    broker: &Arc<Broker>,
    context: &RequestContext,
    mut topics: Vec<TopicInfo>,
    backoff_ms: i64,
) -> Option<String> {
    let can_create_any = broker.allows_cluster_wide(context, Operation::Create);
    let can_create = |topic: &&TopicInfo| {
        can_create_any || broker.allows(context, Operation::Create, Resource::Topic(&topic.name))
    };
    if let Some(topic) = topics.iter().find(|topic| !can_create(topic)) {
        return Some(format!("The client is not authorized to create {}.", topic.name));
    }

    let failed = |topic: &TopicInfo| {
        Some(format!(
            "Failed to create {}: {}",
            topic.name,
            broker.streams_topic_attempts.failure(&topic.name)?
        ))
    };
    let failure = topics.iter().find_map(failed);

    let now = clock::monotonic_ms();
    broker.streams_topic_attempts.begin(&mut topics, |topic| &topic.name, now, now + backoff_ms);
    if !topics.is_empty() {
        let client_id = context.client_id.as_ref().map(copy_str);
        let context =
            RequestContext { api_version: VERSION, mute: Mute::default(), client_id, ..context.clone() };
        tokio::spawn(send_create_topics(Arc::clone(broker), context, topics));
    }

    failure
}

async fn send_create_topics(broker: Arc<Broker>, context: RequestContext, topics: Vec<TopicInfo>) {
    let topics = topics.into_iter().map(creatable).collect();
    let request = CreateTopicsRequest { topics, timeout_ms: 30_000, ..Default::default() };
    let response = forward::handle(&broker, &context, request).await;
    audit::log_auto_created(&broker.node, &context, &response);

    for topic in response.topics {
        let has_failed =
            ![ErrorCode::None.code(), ErrorCode::TopicAlreadyExists.code()].contains(&topic.error_code);
        let reason = || {
            topic
                .error_message
                .as_ref()
                .map_or_else(|| format!("error {}", topic.error_code).into(), copy_str)
        };
        broker.streams_topic_attempts.end(
            &topic.name,
            has_failed.then(reason),
            clock::monotonic_ms() + PROPAGATION_DELAY_MS,
        );
    }
}

fn creatable(topic: TopicInfo) -> CreatableTopic {
    let configs = topic.topic_configs.into_iter();
    CreatableTopic {
        name: topic.name,
        num_partitions: topic.partitions,
        replication_factor: if topic.replication_factor == 0 { -1 } else { topic.replication_factor },
        configs: configs
            .map(|config| CreatableTopicConfig {
                name: config.key,
                value: Some(config.value),
                ..Default::default()
            })
            .collect(),
        ..Default::default()
    }
}
