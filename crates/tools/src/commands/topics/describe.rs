//! `kafka-topics --describe`.

use std::collections::BTreeMap;

use clap::Args;
use ottla_wire::ErrorCode;
use ottla_wire::messages::describe_configs_response::DescribeConfigsResourceResult as Config;
use serde_json::{Value, json};

use crate::client::{Client, Partition, Reassignment, Resource, ResourceKind, Topic};
use crate::output::{Output, joined, or};
use crate::partition::TopicPartition;

/// The config source `DEFAULT_CONFIG`.
const DEFAULT_SOURCE: i8 = 5;
const FILTER_CONFLICTS: [&str; 5] = ["list", "create", "alter", "delete", "topics_with_overrides"];

/// The options and filters of `--describe`.
#[derive(Debug, Args)]
pub struct DescribeOptions {
    /// Show only under-replicated partitions
    #[arg(long, conflicts_with_all = FILTER_CONFLICTS)]
    under_replicated_partitions: bool,
    /// Show only partitions without a leader
    #[arg(long, conflicts_with_all = FILTER_CONFLICTS)]
    unavailable_partitions: bool,
    /// Show only partitions with fewer in-sync replicas than min.insync.replicas
    #[arg(long, conflicts_with_all = FILTER_CONFLICTS)]
    under_min_isr_partitions: bool,
    /// Show only partitions with exactly min.insync.replicas in-sync replicas
    #[arg(long, conflicts_with_all = FILTER_CONFLICTS)]
    at_min_isr_partitions: bool,
    /// Show only topics with config overrides, without their partitions
    #[arg(long, conflicts_with_all = ["list", "create", "alter", "delete"])]
    topics_with_overrides: bool,
    /// Maximum number of partitions in one response
    #[arg(long, value_name = "COUNT", default_value_t = 2000)]
    partition_size_limit_per_response: i32,
}

/// A partition's state, with its reassignment if one is in progress.
struct PartitionDescription<'a> {
    name: TopicPartition,
    state: &'a Partition,
    reassignment: Option<&'a Reassignment>,
}

impl DescribeOptions {
    /// Like Kafka, omits the eligible leader replicas if the topic was selected by ID.
    pub(super) async fn describe(
        &self,
        client: &Client,
        mut topics: Vec<Topic>,
        by_id: bool,
        out: Output,
    ) -> anyhow::Result<()> {
        if !by_id {
            client.fill_in_elr(&mut topics, self.partition_size_limit_per_response).await?;
        }

        let resources: Vec<_> =
            topics.iter().map(|topic| Resource(ResourceKind::Topic, topic.name.clone())).collect();
        let configs = client.configs(&resources).await?;
        let reassignments = match client.reassignments().await {
            Err(error) if error.has_code(ErrorCode::ClusterAuthorizationFailed) => BTreeMap::new(),
            reassignments => reassignments?,
        };

        for (topic, configs) in topics.iter().zip(configs) {
            let describe_partition =
                |(name, state)| PartitionDescription { reassignment: reassignments.get(&name), name, state };
            let partitions: Vec<_> =
                topic.topic_partitions().zip(topic.partitions.values()).map(describe_partition).collect();
            self.show(topic, partitions, &configs, out);
        }
        Ok(())
    }

    fn show(
        &self,
        topic: &Topic,
        mut partitions: Vec<PartitionDescription<'_>>,
        configs: &[Config],
        out: Output,
    ) {
        let overrides = configs.iter().filter(|config| config.config_source != DEFAULT_SOURCE);
        let overrides: BTreeMap<_, _> =
            overrides.map(|config| (&*config.name, config.value.as_deref())).collect();
        let factor = partitions.first().map_or(0, PartitionDescription::replication_factor);
        let min_isr = configs
            .iter()
            .find(|config| config.name == "min.insync.replicas")
            .and_then(|config| config.value.as_ref()?.parse().ok());

        partitions.retain(|partition| self.matches_filters(partition, min_isr.unwrap_or(1)));
        if (self.topics_with_overrides && overrides.is_empty())
            || (self.is_filtered() && partitions.is_empty())
        {
            return;
        }

        if !self.is_filtered() {
            let pairs =
                joined(overrides.iter().map(|(key, value)| format!("{key}={}", or(*value, "null"))), ",");
            let name = &topic.name;
            let id = topic.id;
            let count = topic.partitions.len();
            out.text(format!("Topic: {name}\tTopicId: {id}\tPartitionCount: {count}\tReplicationFactor: {factor}\tConfigs: {pairs}"));
        }
        for partition in partitions.iter() {
            out.text(partition.line());
        }
        out.json(&json!({
            "topic": &*topic.name, "topicId": topic.id.to_string(), "partitionCount": topic.partitions.len(),
            "replicationFactor": factor, "configs": overrides, "partitions": Value::from_iter(partitions.iter().map(PartitionDescription::json)),
        }));
    }

    fn is_filtered(&self) -> bool {
        self.under_replicated_partitions
            || self.unavailable_partitions
            || self.under_min_isr_partitions
            || self.at_min_isr_partitions
    }

    fn matches_filters(&self, partition: &PartitionDescription<'_>, min_isr: usize) -> bool {
        let in_sync = partition.state.isr.len();
        let has_leader = partition.state.leader.is_some();
        (!self.is_filtered() && !self.topics_with_overrides)
            || (self.under_replicated_partitions && in_sync < partition.replication_factor())
            || (self.unavailable_partitions && !has_leader)
            || (self.under_min_isr_partitions && (!has_leader || in_sync < min_isr))
            || (self.at_min_isr_partitions && in_sync == min_isr)
    }
}

impl PartitionDescription<'_> {
    /// Replicas that are being added do not count yet.
    fn replication_factor(&self) -> usize {
        let is_new =
            |id: &&i32| self.reassignment.is_some_and(|ongoing| ongoing.adding_replicas.contains(id));
        self.state.replicas.iter().filter(|id| !is_new(id)).count()
    }

    fn line(&self) -> String {
        let Partition { leader, replicas, isr, elr, last_known_elr } = self.state;
        let ids = |ids: &Vec<i32>| joined(ids, ",");
        let reassignment = self.reassignment.map(|ongoing| {
            format!(
                "\tAdding Replicas: {}\tRemoving Replicas: {}",
                ids(&ongoing.adding_replicas),
                ids(&ongoing.removing_replicas)
            )
        });

        format!(
            "\tTopic: {}\tPartition: {}\tLeader: {}\tReplicas: {}\tIsr: {}{}\tElr: {}\tLastKnownElr: {}",
            self.name.topic,
            self.name.partition,
            or(*leader, "none"),
            ids(replicas),
            ids(isr),
            reassignment.unwrap_or_default(),
            or(elr.as_ref().map(ids), "N/A"),
            or(last_known_elr.as_ref().map(ids), "N/A"),
        )
    }

    fn json(&self) -> Value {
        let Partition { leader, replicas, isr, elr, last_known_elr } = self.state;
        json!({
            "partition": self.name.partition, "leader": leader, "replicas": replicas, "isr": isr, "elr": elr,
            "lastKnownElr": last_known_elr, "addingReplicas": self.reassignment.map(|ongoing| &ongoing.adding_replicas),
            "removingReplicas": self.reassignment.map(|ongoing| &ongoing.removing_replicas),
        })
    }
}
