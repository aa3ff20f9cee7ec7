//! Creates topics when clients first request them (`auto.create.topics.enable`).

use std::sync::Arc;
use std::time::Duration;

use ottla_quorum::MetadataImage;
use ottla_security::{Operation, Resource};
use ottla_wire::messages::CreateTopicsRequest;
use ottla_wire::messages::create_topics_request::CreatableTopic;
use ottla_wire::{ErrorCode, Str};
use tracing::{debug, info};

use super::{RequestContext, audit, forward};
use crate::broker::Broker;
use crate::coordinator::internal_topic;
use crate::quota::Mute;

/// The CreateTopics version to use. It supports every error code.
const VERSION: i16 = 7;
/// How long the client waits for the topic. Creation continues after that.
const CREATE_TIMEOUT: Duration = Duration::from_secs(2);

/// Creates the topics with the broker's defaults. Returns the topics that still do not exist, with their
/// errors.
pub async fn create(
    broker: &Arc<Broker>,
    context: &RequestContext,
    names: Vec<Str>,
) -> Vec<(Str, ErrorCode)> {
    let allowed = |name: &Str| {
        broker.allows_cluster_wide(context, Operation::Create)
            || broker.allows(context, Operation::Create, Resource::Topic(name))
    };
    let (allowed, forbidden): (Vec<_>, Vec<_>) = names.into_iter().partition(allowed);
    let mut errors: Vec<_> =
        forbidden.into_iter().map(|name| (name, ErrorCode::TopicAuthorizationFailed)).collect();

    let pending_names: Vec<Str> = allowed.clone();
    // The topics are created on the client's behalf, but without throttling its connection.
    let context = RequestContext { api_version: VERSION, mute: Mute::default(), ..context.clone() };
    let creation = tokio::spawn(create_allowed(Arc::clone(broker), context, allowed));
    match tokio::time::timeout(CREATE_TIMEOUT, creation).await {
        Ok(Ok(failed)) => errors.extend(failed),
        _ => errors.extend(pending_names.into_iter().map(|name| (name, ErrorCode::LeaderNotAvailable))),
    }

    errors
}

async fn create_allowed(
    broker: Arc<Broker>,
    context: RequestContext,
    names: Vec<Str>,
) -> Vec<(Str, ErrorCode)> {
    let topics = names.iter().map(|name| creatable(&broker, name)).collect();
    let request = CreateTopicsRequest { topics, timeout_ms: 30_000, ..Default::default() };
    let response = forward::handle(&broker, &context, request).await;
    audit::log_auto_created(&broker.node, &context, &response);

    let has_created_topics = |image: &MetadataImage| {
        let mut created = response.topics.iter().filter(|topic| topic.error_code == 0);
        created.all(|topic| image.topics.by_name(&topic.name).is_some())
    };
    // If the controller is on another node, this broker's metadata may lag. Wait for it to catch up, but no
    // longer than the client waits.
    drop(tokio::time::timeout(CREATE_TIMEOUT, broker.wait_for_metadata(has_created_topics)).await);

    let mut errors = Vec::new();
    for topic in response.topics {
        match ErrorCode::try_from(topic.error_code).unwrap_or(ErrorCode::UnknownServerError) {
            ErrorCode::None => info!(topic = %topic.name, "auto-created topic"),
            ErrorCode::TopicAlreadyExists => {}
            // The client cannot handle the quota error, so return one that makes it retry.
            ErrorCode::ThrottlingQuotaExceeded => {
                errors.push((topic.name, ErrorCode::UnknownTopicOrPartition));
            }
            error => {
                debug!(topic = %topic.name, %error, "failed to auto-create topic");
                errors.push((topic.name, error));
            }
        }
    }

    errors
}

/// As in Kafka, a default that is set on this broker wins. -1 leaves it to the controller.
fn creatable(broker: &Broker, name: &Str) -> CreatableTopic {
    let defaults = &broker.config.topics;
    let is_set = |key| broker.config.settings.is_set(key);
    internal_topic(name, &broker.config, &broker.image().cluster).unwrap_or_else(|| CreatableTopic {
        name: name.clone(),
        num_partitions: if is_set("num.partitions") { defaults.num_partitions } else { -1 },
        replication_factor: if is_set("default.replication.factor") {
            defaults.replication_factor
        } else {
            -1
        },
        ..Default::default()
    })
}
