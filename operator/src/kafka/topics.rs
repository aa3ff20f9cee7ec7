//! Batched admin requests that create, expand and delete topics. Each topic succeeds or fails independently.

use super::{
    admin::{Admin, TIMEOUT_MS},
    error::KafkaError,
};
use ottla_wire::{
    ErrorCode, Str, Uuid,
    messages::{
        CreatePartitionsRequest, CreateTopicsRequest, DeleteTopicsRequest,
        create_partitions_request::CreatePartitionsTopic,
        create_partitions_response::CreatePartitionsTopicResult,
        create_topics_request::{CreatableTopic, CreatableTopicConfig},
        create_topics_response::CreatableTopicResult,
        delete_topics_request::DeleteTopicState,
        delete_topics_response::DeletableTopicResult,
    },
};
use std::collections::BTreeMap;

/// The result for each topic, with its name.
pub type TopicResults<T = ()> = Vec<(Str, Result<T, KafkaError>)>;

/// A topic that a request has created.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CreatedTopic {
    /// The topic ID.
    pub id: Uuid,
    /// The replication factor, if the response has it.
    pub replicas: Option<i16>,
}

/// A topic to create. Counts that are `None` use the cluster's defaults.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NewTopic<'a> {
    /// The topic name.
    pub name: &'a str,
    /// Number of partitions.
    pub partitions: Option<i32>,
    /// The replication factor.
    pub replicas: Option<i16>,
    /// The config overrides.
    pub config: &'a BTreeMap<String, String>,
}

impl Admin {
    /// Creates topics.
    ///
    /// # Errors
    /// The request failed. Some topics may still have been created.
    pub async fn create_topics(
        &self,
        topics: &[NewTopic<'_>],
    ) -> Result<TopicResults<CreatedTopic>, KafkaError> {
        let request = CreateTopicsRequest {
            topics: topics.iter().map(creatable).collect(),
            timeout_ms: TIMEOUT_MS,
            ..CreateTopicsRequest::default()
        };

        let response = self.send_mutation(&request).await?;
        let result = |topic: CreatableTopicResult| {
            let result = KafkaError::check(topic.error_code, topic.error_message.as_ref());
            let replicas = Some(topic.replication_factor).filter(|replicas| *replicas > 0);
            (topic.name, result.map(|()| CreatedTopic { id: topic.topic_id, replicas }))
        };
        Ok(response.topics.into_iter().map(result).collect())
    }

    /// Increases each topic's partition count to the given total.
    ///
    /// # Errors
    /// The request failed. Some partitions may still have been created.
    pub async fn create_partitions(&self, topics: &[(&str, i32)]) -> Result<TopicResults, KafkaError> {
        let topic = |(name, count): &(&str, i32)| CreatePartitionsTopic {
            name: (*name).into(),
            count: *count,
            assignments: None,
            ..CreatePartitionsTopic::default()
        };
        let request = CreatePartitionsRequest {
            topics: topics.iter().map(topic).collect(),
            timeout_ms: TIMEOUT_MS,
            validate_only: false,
            ..CreatePartitionsRequest::default()
        };

        let response = self.send_mutation(&request).await?;
        let result = |entry: CreatePartitionsTopicResult| {
            let result = KafkaError::check(entry.error_code, entry.error_message.as_ref());
            (entry.name, result)
        };
        Ok(response.results.into_iter().map(result).collect())
    }

    /// Deletes topics by ID, so that a recreated topic with the same name is never deleted. Returns the
    /// result for each ID. Succeeds for topics that do not exist.
    ///
    /// # Errors
    /// The request failed. Some topics may still have been deleted.
    pub async fn delete_topics(
        &self,
        ids: &[Uuid],
    ) -> Result<BTreeMap<Uuid, Result<(), KafkaError>>, KafkaError> {
        let topic = |id: &Uuid| DeleteTopicState { name: None, topic_id: *id, ..DeleteTopicState::default() };
        let request = DeleteTopicsRequest {
            topics: ids.iter().map(topic).collect(),
            timeout_ms: TIMEOUT_MS,
            ..DeleteTopicsRequest::default()
        };

        let response = self.send_mutation(&request).await?;
        let result = |entry: DeletableTopicResult| {
            let result = match KafkaError::check(entry.error_code, entry.error_message.as_ref()) {
                Err(error) if error.code() == Some(ErrorCode::UnknownTopicId) => Ok(()),
                result => result,
            };
            (entry.topic_id, result)
        };
        Ok(response.responses.into_iter().map(result).collect())
    }
}

fn creatable(topic: &NewTopic<'_>) -> CreatableTopic {
    let config = |(key, value): (&String, &String)| CreatableTopicConfig {
        name: key.as_str().into(),
        value: Some(value.as_str().into()),
        ..CreatableTopicConfig::default()
    };
    CreatableTopic {
        name: topic.name.into(),
        num_partitions: topic.partitions.unwrap_or(-1),
        replication_factor: topic.replicas.unwrap_or(-1),
        configs: topic.config.iter().map(config).collect(),
        ..CreatableTopic::default()
    }
}
