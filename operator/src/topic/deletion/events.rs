//! Events on the `KafkaCluster` about topics whose resources were deleted.

use super::plan::{self, DeletionContext};
use crate::{
    context::{Context, report},
    kafka::KafkaError,
};
use kube::{Resource, ResourceExt, runtime::events::EventType};
use ottla_api::{
    KafkaCluster,
    reasons::{
        cluster::TOPIC_DELETION_HELD,
        events::{TOPIC_DELETED, TOPIC_NOT_DELETED, TOPICS_RETAINED},
    },
};
use std::collections::BTreeSet;

/// The maximum number of topics listed in an event.
const MAX_LISTED_TOPICS: usize = 5;

pub async fn report_retained(cluster: &KafkaCluster, topics: &BTreeSet<String>, context: &Context) {
    let topic_list = topics.iter().take(MAX_LISTED_TOPICS).map(String::as_str).collect::<Vec<_>>().join(", ");
    let more = if topics.len() > MAX_LISTED_TOPICS { " and others" } else { "" };
    let note = format!(
        "kept {} topic(s) without a KafkaTopic, because the KafkaCluster or the CRD was re-created, or a tenant's namespace was deleted: {topic_list}{more}. Apply their KafkaTopics to manage them again",
        topics.len()
    );
    tracing::info!(cluster = cluster.name_any(), "{note}");
    report::event(context, &cluster.object_ref(&()), EventType::Normal, TOPICS_RETAINED, note).await;
}

pub async fn report_confirmation_required(
    cluster: &KafkaCluster,
    topics: &BTreeSet<String>,
    confirmation: &str,
    deletion_context: &DeletionContext,
    context: &Context,
) {
    let count = topics.len();
    let topic_list = abbreviate(topics);
    let reason = if !topics.is_disjoint(&deletion_context.without_point) {
        "their last records are not in the backup (see the condition BackupCurrent)".to_owned()
    } else if deletion_context.is_over_limit(count) {
        format!(
            "more than {} KafkaTopics (spec.topicDeletion.maxUnconfirmed) were deleted within a minute or await confirmation",
            deletion_context.limit()
        )
    } else if deletion_context.is_forbidden {
        "the operator has no permission to check whether the namespace or the CRD is being deleted".to_owned()
    } else if topics.is_disjoint(&deletion_context.unobserved) {
        "many KafkaTopics were deleted at once".to_owned()
    } else {
        "this operator instance did not see the deletion, and deletionPolicy may have been changed to Retain before it"
            .to_owned()
    };

    let note = format!(
        "the KafkaTopics of {count} topic(s) are gone ({topic_list}), and the topics are kept because {reason}. Apply the KafkaTopics again to manage them. To delete the topics and their records permanently: kubectl annotate kafkaclusters.ottla.dev {} -n {} --overwrite {}={confirmation}",
        cluster.name_any(),
        cluster.namespace().unwrap_or_default(),
        plan::CONFIRM_ANNOTATION
    );

    tracing::warn!(cluster = cluster.name_any(), "{note}");
    report::event(context, &cluster.object_ref(&()), EventType::Warning, TOPIC_DELETION_HELD, note).await;
}

/// Lists the topics, truncated so that the kubectl command still fits in the event.
fn abbreviate(topics: &BTreeSet<String>) -> String {
    const MAX_LENGTH: usize = 300;

    let mut length = 0;
    let fits = |name: &&str| {
        length += name.len() + 2;
        length <= MAX_LENGTH
    };
    let listed_names: Vec<_> = topics.iter().map(String::as_str).take_while(fits).collect();

    match topics.len() - listed_names.len() {
        0 => listed_names.join(", "),
        more => format!("{} and {more} more", listed_names.join(", ")),
    }
}

pub async fn report_deleted(cluster: &KafkaCluster, topics: &[&str], context: &Context) {
    let note = match topics {
        [topic] => format!("deleted topic {topic}, because its KafkaTopic was deleted"),
        _ => {
            let topic_list = topics.iter().take(MAX_LISTED_TOPICS).copied().collect::<Vec<_>>().join(", ");
            let more = if topics.len() > MAX_LISTED_TOPICS { " and others" } else { "" };
            format!(
                "deleted {} topics, because their KafkaTopics were deleted: {topic_list}{more}",
                topics.len()
            )
        }
    };

    tracing::info!(cluster = cluster.name_any(), "{note}");
    report::event(context, &cluster.object_ref(&()), EventType::Normal, TOPIC_DELETED, note).await;
}

pub async fn report_deletion_rejected(
    cluster: &KafkaCluster,
    topic: &str,
    error: &KafkaError,
    context: &Context,
) {
    let note = format!(
        "failed to delete topic {topic} after its KafkaTopic was deleted: {error}; the topic and its \
         records still exist"
    );
    tracing::warn!(
        cluster = cluster.name_any(), topic, %error,
        "failed to delete a topic after its KafkaTopic was deleted; the topic and its records still exist"
    );
    report::event(context, &cluster.object_ref(&()), EventType::Warning, TOPIC_NOT_DELETED, note).await;
}
