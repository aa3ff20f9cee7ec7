//! `kafka-topics`.

mod describe;

use anyhow::{bail, ensure};
use clap::{ArgGroup, Parser};
use ottla_wire::messages::create_partitions_request::{CreatePartitionsAssignment, CreatePartitionsTopic};
use ottla_wire::messages::create_topics_request::{
    CreatableReplicaAssignment, CreatableTopic, CreatableTopicConfig,
};
use ottla_wire::messages::{CreatePartitionsRequest, CreateTopicsRequest};
use ottla_wire::{ErrorCode, Uuid};
use serde_json::json;

use super::Tool;
use crate::arguments::{BrokerConnectionArgs, ensure_usage};
use crate::client::{Client, Topic, check};
use crate::java;
use crate::output::{Output, joined};

/// Creates, lists, describes and deletes topics, and adds partitions.
#[derive(Debug, Parser)]
#[command(group = ArgGroup::new("action").required(true))]
pub struct Topics {
    #[command(flatten)]
    brokers: BrokerConnectionArgs,
    /// List the names of topics
    #[arg(long, group = "action")]
    list: bool,
    /// Show topics with their partitions
    #[arg(long, group = "action")]
    describe: bool,
    /// Create a topic
    #[arg(long, group = "action", requires = "topic")]
    create: bool,
    /// Increase the partition count of topics
    #[arg(long, group = "action", requires_all = ["topic", "partitions"])]
    alter: bool,
    /// Delete topics
    #[arg(long, group = "action", requires = "topic")]
    delete: bool,
    /// Topic name. Except with --create, a regular expression
    #[arg(long)]
    topic: Option<String>,
    /// ID of the topic to describe
    #[arg(long, value_name = "ID", allow_hyphen_values = true)]
    topic_id: Option<String>,
    /// A config of the new topic; may be repeated
    #[arg(long, value_name = "KEY=VALUE", conflicts_with_all = ["list", "describe", "delete"])]
    config: Vec<String>,
    /// Has no effect: see kafka-configs
    #[arg(long, value_name = "KEY")]
    delete_config: Vec<String>,
    /// Number of partitions
    #[arg(long, value_name = "COUNT", conflicts_with_all = ["list", "describe", "delete"])]
    partitions: Option<i32>,
    /// Number of replicas of each partition
    #[arg(long, value_name = "COUNT", conflicts_with_all = ["list", "describe", "delete", "alter"])]
    replication_factor: Option<i32>,
    /// The brokers of each partition, such as 1:2,2:3
    #[arg(long, value_name = "BROKERS", conflicts_with_all = ["list", "describe", "delete", "replication_factor"])]
    replica_assignment: Option<String>,
    #[command(flatten)]
    shown: describe::DescribeOptions,
    /// Do not fail if the topic does not exist
    #[arg(long, conflicts_with_all = ["list", "create"])]
    if_exists: bool,
    /// Do not fail if the topic already exists
    #[arg(long, conflicts_with_all = ["list", "describe", "delete", "alter"])]
    if_not_exists: bool,
    /// Exclude internal topics
    #[arg(long, conflicts_with_all = ["create", "delete", "alter"])]
    exclude_internal: bool,
}

impl Tool for Topics {
    const ERROR_PREFIX: Option<&str> = Some("Error while executing topic command : ");

    async fn run(self, out: Output) -> anyhow::Result<()> {
        self.check(out)?;

        let client = self.brokers.client()?;
        if self.create {
            return self.create(&client, out).await;
        }

        let topics = self.selected_topics(&client).await?;
        if self.list {
            for topic in topics.iter() {
                out.json(&json!({"topic": &*topic.name}));
            }
            out.text(joined(topics.iter().map(|topic| &topic.name), "\n"));
            return Ok(());
        }

        match () {
            () if topics.is_empty() => Ok(()),
            () if self.describe => self.shown.describe(&client, topics, self.id()?.is_some(), out).await,
            () if self.alter => self.add_partitions(&client, &topics, out).await,
            () => delete(&client, &topics, out).await,
        }
    }
}

impl Topics {
    fn check(&self, out: Output) -> anyhow::Result<()> {
        if !self.delete_config.is_empty() {
            stderrln!("--delete-config has no effect: use kafka-configs --alter --delete-config");
        }

        ensure_usage!(
            !self.alter || self.config.is_empty(),
            "--alter cannot change topic configs: use kafka-configs --alter"
        );
        let has_conflict = self.create && self.replica_assignment.is_some() && self.partitions.is_some();
        ensure_usage!(
            !has_conflict,
            "--replica-assignment determines the partition count: remove --partitions"
        );

        let specified = (self.topic.is_some(), self.topic_id.is_some());
        ensure_usage!(
            !self.if_exists || specified != (false, false),
            "--if-exists needs --topic or --topic-id"
        );
        if self.describe && self.if_exists && specified == (true, true) {
            out.warning("Only topic id will be used when both --topic and --topic-id are specified and topicId is not Uuid.ZERO_UUID");
        }
        Ok(())
    }

    fn id(&self) -> anyhow::Result<Option<Uuid>> {
        let id = self.topic_id.as_deref().filter(|_| self.describe).map(str::parse::<Uuid>).transpose()?;
        Ok(id.filter(|id| !id.is_zero()))
    }

    /// The topics that match `--topic-id` or `--topic`.
    async fn selected_topics(&self, client: &Client) -> anyhow::Result<Vec<Topic>> {
        let id = self.id()?;
        let pattern = java::topic_pattern(self.topic.as_deref().unwrap_or(".*"))?;
        let mut topics = client.all_topics().await?;
        topics.retain(|topic| id.map_or_else(|| pattern.is_match(&topic.name), |id| topic.id == id));
        topics.retain(|topic| !(self.exclude_internal && topic.is_internal));

        match (id, self.topic.as_deref()) {
            _ if !topics.is_empty() || self.if_exists || self.list => Ok(topics),
            (Some(id), _) => bail!("TopicId '{id}' does not exist as expected"),
            (None, None | Some("")) => Ok(topics),
            (None, Some(name)) => bail!("Topic '{name}' does not exist as expected"),
        }
    }

    async fn create(&self, client: &Client, out: Output) -> anyhow::Result<()> {
        let topic = self.new_topic()?;
        let name = topic.name.clone();
        if name.contains(['.', '_']) {
            out.warning(
                "WARNING: Due to limitations in metric names, topics with a period ('.') or underscore ('_') could \
                 collide. To avoid issues it is best to use either, but not both.",
            );
        }

        let request = CreateTopicsRequest {
            topics: vec![topic],
            timeout_ms: client.timeout_ms(),
            ..Default::default()
        };
        let result = client.send(&request).await?.topics.pop().unwrap_or_default();
        match check(result.error_code, result.error_message.as_ref()) {
            Ok(()) => {
                out.result(&json!({"topic": &*name, "created": true}), format!("Created topic {name}."));
            }
            Err(error) if self.if_not_exists && error.code == ErrorCode::TopicAlreadyExists => {
                out.json(&json!({"topic": &*name, "created": false}));
            }
            Err(error) => bail!(error),
        }
        Ok(())
    }

    fn new_topic(&self) -> anyhow::Result<CreatableTopic> {
        let factor = self
            .replication_factor
            .map_or(Some(-1), |factor| i16::try_from(factor).ok().filter(|factor| *factor > 0));
        let Some(replication_factor) = factor else { bail!("--replication-factor must be from 1 to 32767") };
        ensure!(self.partitions.is_none_or(|count| count > 0), "--partitions must be at least 1");

        let assignment = |(partition_index, broker_ids)| CreatableReplicaAssignment {
            partition_index,
            broker_ids,
            ..Default::default()
        };
        let config = |pair: &String| match pair.split_once('=') {
            Some((name, value)) if !value.is_empty() => Ok(CreatableTopicConfig {
                name: name.trim().into(),
                value: Some(value.trim().into()),
                ..Default::default()
            }),
            _ => bail!("--config {pair}: expected KEY=VALUE"),
        };

        Ok(CreatableTopic {
            name: self.topic.as_deref().unwrap_or_default().into(),
            num_partitions: self.partitions.unwrap_or(-1),
            replication_factor,
            assignments: (0..).zip(self.assignment()?).map(assignment).collect(),
            configs: self.config.iter().map(config).collect::<Result<_, _>>()?,
            ..Default::default()
        })
    }

    /// Parses `--replica-assignment` into the brokers of each partition. Empty if the controller should
    /// assign them.
    fn assignment(&self) -> anyhow::Result<Vec<Vec<i32>>> {
        let text = self.replica_assignment.as_deref().unwrap_or_default();
        let brokers = |partition: &str| {
            java::trim_list(partition, ':').split(':').map(|id| id.trim().parse()).collect()
        };
        let parsed: Result<_, _> = java::trim_list(text, ',').split_terminator(',').map(brokers).collect();
        parsed.or_else(|_| bail!("--replica-assignment {text}: expected broker IDs, such as 1:2,2:3"))
    }

    async fn add_partitions(&self, client: &Client, topics: &[Topic], out: Output) -> anyhow::Result<()> {
        let count = self.partitions.unwrap_or_default();
        let assignment = self.assignment()?;
        let brokers =
            |ids: &Vec<i32>| CreatePartitionsAssignment { broker_ids: ids.clone(), ..Default::default() };
        let entry = |topic: &Topic| CreatePartitionsTopic {
            name: topic.name.clone(),
            count,
            assignments: (!assignment.is_empty())
                .then(|| assignment.iter().skip(topic.partitions.len()).map(brokers).collect()),
            ..Default::default()
        };
        let topics = topics.iter().map(entry).collect();
        let request =
            CreatePartitionsRequest { topics, timeout_ms: client.timeout_ms(), ..Default::default() };

        for result in client.send(&request).await?.results {
            check(result.error_code, result.error_message.as_ref())?;
            out.json(&json!({"topic": &*result.name, "partitions": count}));
        }
        Ok(())
    }
}

async fn delete(client: &Client, topics: &[Topic], out: Output) -> anyhow::Result<()> {
    for (name, outcome) in
        client.delete_topics(topics.iter().map(|topic| topic.name.clone()).collect()).await?
    {
        outcome?;
        out.json(&json!({"topic": &*name, "deleted": true}));
    }
    Ok(())
}
