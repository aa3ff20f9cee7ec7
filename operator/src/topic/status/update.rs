//! Builds the next status of a `KafkaTopic`.

use super::digest::StatusDigest;
use crate::topic::{
    origin::Origin,
    outdated,
    resource::{Overrides, Topic},
};
use jiff::Timestamp;
use ottla_api::{KafkaTopicStatus, conditions::Outcome, ids::Uuid, reasons::topic::RETENTION_WITHHELD};

/// The observed state of a resource's topic in Kafka.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ObservedTopic {
    /// The topic was not observed, or belongs to another resource.
    Unknown,
    /// The topic does not exist.
    Missing,
    /// The topic exists, with this ID and partition count.
    Exists(Uuid, i32),
}

/// A status that differs from the resource's current one.
#[derive(Debug)]
pub struct StatusUpdate<'a> {
    /// The resource to update.
    pub topic: &'a Topic,
    /// The new status.
    pub status: KafkaTopicStatus,
    /// The outcome that the status reports.
    pub outcome: Outcome,
}

impl<'a> StatusUpdate<'a> {
    /// Returns `None` if the resource already has this status.
    pub fn new(
        topic: &'a Topic,
        outcome: Outcome,
        observed: ObservedTopic,
        origin: Origin,
        adopted: &Overrides,
        at: Timestamp,
    ) -> Option<Self> {
        let (id, partitions) = match observed {
            ObservedTopic::Exists(id, partitions) => (Some(id.to_string()), Some(partitions)),
            _ => (None, None),
        };
        let status = KafkaTopicStatus {
            observed_generation: topic.generation,
            conditions: outcome.conditions(&topic.status_digest.conditions(), topic.generation, at),
            topic_name: (observed != ObservedTopic::Unknown).then(|| topic.topic_name().to_owned()),
            topic_id: id,
            partitions,
            created: origin.is_created(),
            initial_replicas: origin.initial_replicas(),
            adopted_config: adopted.iter().map(|(key, value)| (key.to_string(), value.to_string())).collect(),
            resource_uid: Some(topic.uid.to_string()),
        };

        (!topic.status_digest.is_same(&StatusDigest::of(&status))).then_some(Self { topic, status, outcome })
    }

    /// Like `new`, but keeps the topic ID, partition count, origin and adopted config of the current status.
    /// A status that records a withheld config is not replaced.
    pub fn conditions_only(topic: &'a Topic, outcome: Outcome, at: Timestamp) -> Option<Self> {
        if outdated::is_withheld(topic) || topic.status_digest.has_reason(RETENTION_WITHHELD) {
            return None;
        }

        Self::new(
            topic,
            outcome,
            topic.status_digest.observed_topic(),
            topic.status_digest.origin(),
            topic.status_digest.adopted_config(),
            at,
        )
    }
}
