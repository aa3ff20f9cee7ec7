//! What is to be said to one topic.

use super::digest::StatusDigest;
use crate::topic::resource::{Overrides, Topic};
use jiff::Timestamp;
use ottla_api::{KafkaTopicStatus, conditions::Outcome, ids::Uuid};

/// What is known of the topic in Kafka that a resource is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InKafka {
    /// Nothing, or it is another resource's.
    Unknown,
    /// It is not there.
    Missing,
    /// Its id, and how many partitions it has.
    There(Uuid, i32),
}

/// A status that says something new.
#[derive(Debug)]
pub struct StatusUpdate<'a> {
    /// Whose.
    pub topic: &'a Topic,
    /// The status.
    pub status: KafkaTopicStatus,
    /// What it comes from.
    pub outcome: Outcome,
}

impl<'a> StatusUpdate<'a> {
    /// None where the topic's status says the same already.
    pub fn new(
        topic: &'a Topic,
        outcome: Outcome,
        found: InKafka,
        adopted: &Overrides,
        at: Timestamp,
    ) -> Option<Self> {
        let (id, partitions) = match found {
            InKafka::There(id, partitions) => (Some(id.to_string()), Some(partitions)),
            _ => (None, None),
        };
        let status = KafkaTopicStatus {
            observed_generation: topic.generation,
            conditions: outcome.conditions(&topic.status_digest.conditions(), topic.generation, at),
            topic_name: (found != InKafka::Unknown).then(|| topic.topic_name().to_owned()),
            topic_id: id,
            partitions,
            adopted_config: adopted.iter().map(|(key, value)| (key.to_string(), value.to_string())).collect(),
            resource_uid: Some(topic.uid.to_string()),
        };
        (!topic.status_digest.is_same(&StatusDigest::of(&status))).then_some(Self { topic, status, outcome })
    }

    /// The same with what the status has of the topic in Kafka.
    pub fn about_the_rest(topic: &'a Topic, outcome: Outcome, at: Timestamp) -> Option<Self> {
        Self::new(topic, outcome, topic.status_digest.found(), topic.status_digest.adopted_config(), at)
    }
}
