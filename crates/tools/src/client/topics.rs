//! Topic and partition metadata, and topic deletion.

use std::collections::BTreeMap;

use ottla_wire::messages::describe_topic_partitions_request::{Cursor, TopicRequest};
use ottla_wire::messages::describe_topic_partitions_response::DescribeTopicPartitionsResponsePartition;
use ottla_wire::messages::metadata_request::MetadataRequestTopic;
use ottla_wire::messages::metadata_response::{MetadataResponsePartition, MetadataResponseTopic};
use ottla_wire::messages::{
    DeleteTopicsRequest, DescribeTopicPartitionsRequest, MetadataRequest, MetadataResponse,
};
use ottla_wire::{ErrorCode, Str, Uuid};

use super::{Client, Node, Result, ServerError, check};
use crate::partition::TopicPartition;

/// A topic's metadata.
#[derive(Debug, Clone)]
pub struct Topic {
    /// The topic name.
    pub name: Str,
    /// The topic ID.
    pub id: Uuid,
    /// Whether this is an internal topic, such as `__consumer_offsets`.
    pub is_internal: bool,
    /// The partitions by index.
    pub partitions: BTreeMap<i32, Partition>,
}

/// A partition's metadata.
#[derive(Debug, Clone)]
pub struct Partition {
    /// The leader's broker ID.
    pub leader: Option<i32>,
    /// The assigned replicas.
    pub replicas: Vec<i32>,
    /// The in-sync replicas.
    pub isr: Vec<i32>,
    /// The eligible leader replicas (ELR), if the response includes them.
    pub elr: Option<Vec<i32>>,
    /// The last known ELR.
    pub last_known_elr: Option<Vec<i32>>,
}

impl Topic {
    /// Iterates over the topic's partitions.
    pub fn topic_partitions(&self) -> impl Iterator<Item = TopicPartition> {
        self.partitions.keys().map(|partition| TopicPartition::new(&self.name, *partition))
    }

    fn from_response(topic: MetadataResponseTopic) -> (Str, Result<Self, ServerError>) {
        let name = topic.name.unwrap_or_default();
        let partition = |metadata: MetadataResponsePartition| {
            let leader = leader(metadata.leader_id);
            let replicas = metadata.replica_nodes;
            let isr = metadata.isr_nodes;
            (metadata.partition_index, Partition { leader, replicas, isr, elr: None, last_known_elr: None })
        };
        let partitions = topic.partitions.into_iter().map(partition).collect();

        let converted =
            Self { name: name.clone(), id: topic.topic_id, is_internal: topic.is_internal, partitions };
        let status = check_topic(&name, topic.error_code);
        (name, status.map(|()| converted))
    }
}

fn leader(id: i32) -> Option<i32> {
    (id >= 0).then_some(id)
}

fn check_topic(name: &str, code: i16) -> Result<(), ServerError> {
    check(code, None).map_err(|error| ServerError::with_message(error.code, format!("topic {name}: {error}")))
}

fn convert_partition(partition: DescribeTopicPartitionsResponsePartition) -> (i32, Partition) {
    let leader = leader(partition.leader_id);
    let replicas = partition.replica_nodes;
    let isr = partition.isr_nodes;
    let elr = partition.eligible_leader_replicas;
    let last_known_elr = partition.last_known_elr;
    (partition.partition_index, Partition { leader, replicas, isr, elr, last_known_elr })
}

impl Client {
    /// Fetches the metadata of these topics, or of all topics. `create` allows automatic topic creation.
    pub async fn metadata(
        &self,
        names: Option<&[Str]>,
        create: bool,
    ) -> Result<BTreeMap<Str, Result<Topic, ServerError>>> {
        let topic = |name: &Str| MetadataRequestTopic { name: Some(name.clone()), ..Default::default() };
        let topics = names.map(|names| names.iter().map(topic).collect());
        let request = MetadataRequest { topics, allow_auto_topic_creation: create, ..Default::default() };
        Ok(self.send_metadata(&request).await?.topics.into_iter().map(Topic::from_response).collect())
    }

    /// Sends a Metadata request, and caches the brokers' addresses.
    pub async fn send_metadata(&self, request: &MetadataRequest) -> Result<MetadataResponse> {
        let response = self.send(request).await?;
        self.cache_nodes(response.brokers.iter().map(|broker| Node {
            id: broker.node_id,
            host: broker.host.clone(),
            port: broker.port,
            rack: broker.rack.clone(),
            is_fenced: false,
        }));
        Ok(response)
    }

    /// Returns all topics that the client is authorized to describe, sorted by name.
    pub async fn all_topics(&self) -> Result<Vec<Topic>> {
        Ok(self.metadata(None, false).await?.into_values().flatten().collect())
    }

    /// Returns these topics. Fails if one does not exist.
    pub async fn topics(&self, names: &[Str]) -> Result<Vec<Topic>> {
        Ok(self.metadata(Some(names), false).await?.into_values().collect::<Result<_, _>>()?)
    }

    /// Deletes topics. Returns the outcome for each.
    pub async fn delete_topics(&self, topic_names: Vec<Str>) -> Result<Vec<(Str, Result<(), ServerError>)>> {
        let request =
            DeleteTopicsRequest { topic_names, timeout_ms: self.timeout_ms(), ..Default::default() };
        let results = self.send(&request).await?.responses.into_iter();
        Ok(results
            .map(|result| {
                (result.name.unwrap_or_default(), check(result.error_code, result.error_message.as_ref()))
            })
            .collect())
    }

    /// Returns the metadata or an error for each partition.
    pub async fn partitions<'a>(
        &self,
        requested: impl IntoIterator<Item = &'a TopicPartition> + Clone,
    ) -> Result<BTreeMap<TopicPartition, Result<Partition, ServerError>>> {
        let mut names: Vec<_> =
            requested.clone().into_iter().map(|partition| partition.topic.clone()).collect();
        names.sort();
        names.dedup();
        let topics = self.metadata(Some(&names), false).await?;

        let find = |partition: &TopicPartition| {
            let topic = topics.get(&partition.topic).map(Result::as_ref).transpose().map_err(Clone::clone)?;
            let not_found = || {
                ServerError::with_message(
                    ErrorCode::UnknownTopicOrPartition,
                    format!("partition {partition} does not exist"),
                )
            };
            topic.and_then(|topic| topic.partitions.get(&partition.partition)).cloned().ok_or_else(not_found)
        };
        Ok(requested.into_iter().map(|partition| (partition.clone(), find(partition))).collect())
    }

    /// Fills in the eligible leader replicas, with up to `limit` partitions per response. They stay unknown
    /// if the broker does not support DescribeTopicPartitions.
    pub async fn fill_in_elr(&self, topics: &mut [Topic], limit: i32) -> Result<()> {
        let names =
            topics.iter().map(|topic| TopicRequest { name: topic.name.clone(), ..Default::default() });
        let mut request = DescribeTopicPartitionsRequest {
            topics: names.collect(),
            response_partition_limit: limit,
            ..Default::default()
        };

        // An empty topic list would request all topics.
        while !request.topics.is_empty() {
            let response = match self.send(&request).await {
                Err(error) if error.is_unsupported() => break,
                response => response?,
            };

            for result in response.topics {
                let name = result.name.unwrap_or_default();
                check_topic(&name, result.error_code)?;
                let topic = topics
                    .binary_search_by_key(&&name, |topic| &topic.name)
                    .ok()
                    .and_then(|index| topics.get_mut(index));
                if let Some(topic) = topic {
                    topic.partitions.extend(result.partitions.into_iter().map(convert_partition));
                }
            }

            let Some(next) = response.next_cursor else { break };
            request.topics.retain(|topic| topic.name >= next.topic_name);
            let topic_name = next.topic_name;
            let partition_index = next.partition_index;
            request.cursor = Some(Cursor { topic_name, partition_index, ..Default::default() });
        }

        Ok(())
    }
}
