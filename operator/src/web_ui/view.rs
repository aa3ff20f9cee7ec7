//! The JSON that the web UI shows for one cluster. Released field names must not change.

use super::problems::{ProblemCounter, ResourceProblems};
use crate::{
    clock,
    context::{
        Context,
        rolls::Roll,
        stats::{ClusterStats, DeployedNode, Disk, Lags, Rates},
    },
    metadata,
    triggers::ClusterKey,
};
use ottla_api::{GuardedCluster, KafkaCluster, KafkaClusterStatus, cluster::StoreUsage, names};
use ottla_connect::overview::ConnectSummary;
use ottla_quorum::{
    MetadataImage,
    image::{PartitionImage, TopicImage},
};
use serde::Serialize;
use std::{collections::BTreeMap, time::Duration};

/// The maximum number of partitions or topics in a list.
const MAX_LISTED_ITEMS: usize = 50;

/// Older consumer lag is not shown. The operator only collects lag while a client requests it.
const MAX_LAG_AGE: Duration = Duration::from_secs(60);

/// A KafkaCluster, and what the operator knows about it. Times are in ms since the Unix epoch.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub struct ClusterView {
    pub namespace: String,
    pub name: String,
    /// Why this release cannot parse the resource.
    pub invalid: Option<String>,
    pub status: Option<KafkaClusterStatus>,
    /// This operator replica does not hold the Lease, so it knows only the resource.
    is_standby: bool,
    /// By node ID.
    nodes: BTreeMap<i32, DeployedNode>,
    pub certificates: Vec<Certificate>,
    /// A node ID. Like the next three fields, it is `None` while no controller responds.
    active_controller: Option<i32>,
    metadata_version: Option<String>,
    partitions: Option<Partitions>,
    /// Topics with at least one partition that has a single replica.
    single_replica_topics: Option<Listing<String>>,
    tiered_topics: Option<Listing<TieredTopic>>,
    /// More recent than the numbers in the status.
    store_usage: Option<StoreUsage>,
    rates: Vec<Rates>,
    groups: Option<Lags>,
    /// No poll for `groups` has ended recently. If they are `None` after a poll, no broker has responded.
    is_collecting_lag: bool,
    disks: BTreeMap<i32, Vec<Disk>>,
    rolls: Vec<Roll>,
    /// The cluster's KafkaConnects, including those of its tenants.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    connects: Vec<ConnectSummary>,
    resource_problems: ResourceProblems,
    /// The operator's clock. The browser's may differ.
    now: i64,
}

/// A CA or certificate.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Certificate {
    /// The label `kind` of the expiry metric, or `user`.
    pub kind: &'static str,
    /// Its Secret, listener or user.
    pub name: String,
    expires_at: i64,
}

#[derive(Serialize)]
struct Partitions {
    count: usize,
    /// The number of under-replicated partitions.
    #[serde(rename = "lacking")]
    under_replicated_count: usize,
    /// The first under-replicated partitions.
    #[serde(rename = "named")]
    under_replicated: Vec<PartitionView>,
    /// Partitions without a leader. One whose only replica is down is offline, but not under-replicated.
    offline: Listing<PartitionView>,
}

/// The length of a list, and its first items.
#[derive(Serialize)]
struct Listing<T> {
    count: usize,
    #[serde(rename = "named")]
    first_items: Vec<T>,
}

#[derive(Serialize)]
struct TieredTopic {
    name: String,
    /// The topic's own configs for retention and uploads.
    config: BTreeMap<String, String>,
}

#[derive(Serialize)]
struct PartitionView {
    name: String,
    /// -1 if there is no leader.
    leader: i32,
    replicas: Vec<i32>,
    isr: Vec<i32>,
}

impl ClusterView {
    /// The unredacted view.
    pub fn new(
        key: ClusterKey,
        cluster: &GuardedCluster,
        context: &Context,
        problems: &ProblemCounter<'_>,
    ) -> Self {
        let resource = cluster.0.as_ref().ok();
        let image = context.metadata.image(&key);
        let mut status = resource
            .and_then(|parsed| parsed.status.clone())
            .filter(|status| status.observed_generation != Some(ottla_api::conditions::NOT_OBSERVED));
        let stats = context.clusters.stats(&key, ClusterStats::clone).unwrap_or_default();
        if let Some((backup, health)) =
            status.as_mut().and_then(|status| status.backup.as_mut()).zip(stats.backup)
        {
            health.set_restore_points(backup);
        }

        let lag_poll = stats.lags.filter(|(at, _)| at.elapsed() < MAX_LAG_AGE);
        let connects = context.metrics.connect.of_cluster(&key.namespace, &key.name);
        let expiries = context.metrics.certificates.of(&key.namespace, &key.name).into_iter();
        let certificate = |((kind, name), at): ((&'static str, String), i64)| Certificate {
            kind,
            name,
            expires_at: at.saturating_mul(1000),
        };

        Self {
            invalid: cluster.0.as_ref().err().map(|invalid| invalid.error.clone()),
            is_standby: context.writer.is_leading().is_err(),
            nodes: resource.map(|parsed| nodes(parsed, stats.nodes)).unwrap_or_default(),
            certificates: expiries.map(certificate).collect(),
            active_controller: status.as_ref().and_then(|status| active_controller(&key, status, context)),
            metadata_version: image.as_ref().and_then(|image| Some(image.metadata_version()?.to_string())),
            partitions: image.as_deref().map(partitions),
            single_replica_topics: image.as_deref().map(single_replica_topics),
            tiered_topics: image.as_deref().map(tiered_topics),
            store_usage: stats.store_usage,
            rates: stats.rates.into(),
            is_collecting_lag: lag_poll.is_none(),
            groups: lag_poll.and_then(|(_, lags)| lags),
            disks: stats.disks,
            rolls: context.clusters.read(&key, |state| state.rolls.newest_first()).unwrap_or_default(),
            resource_problems: problems.count(&key, &connects),
            connects,
            now: clock::now().as_millisecond(),
            status,
            namespace: key.namespace,
            name: key.name,
        }
    }

    /// Keeps the counts and the latest rates, and empties the lists that the overview does not show.
    pub fn drop_details(&mut self) {
        self.rates.drain(..self.rates.len().saturating_sub(1));
        self.groups = None;
        self.tiered_topics = None;
        self.disks.clear();
        self.rolls.clear();
        self.connects.clear();
        if let Some(partitions) = &mut self.partitions {
            partitions.under_replicated.clear();
            partitions.offline.first_items.clear();
        }
        if let Some(topics) = &mut self.single_replica_topics {
            topics.first_items.clear();
        }
    }
}

/// The nodes in the cluster's status. A node that has not been observed gets its pool's roles and no image.
fn nodes(cluster: &KafkaCluster, mut deployed: BTreeMap<i32, DeployedNode>) -> BTreeMap<i32, DeployedNode> {
    let from_spec = |pool: &str| {
        let pool = cluster.spec.node_pools.iter().find(|spec| spec.name == pool)?;
        Some(DeployedNode { image: None, roles: pool.roles.clone() })
    };
    let all = cluster.status.iter().flat_map(|status| &status.nodes);
    all.filter_map(|node| Some((node.id, deployed.remove(&node.id).or_else(|| from_spec(&node.pool))?)))
        .collect()
}

fn active_controller(key: &ClusterKey, status: &KafkaClusterStatus, context: &Context) -> Option<i32> {
    let address = context.metadata.active_controller(key)?;
    status
        .nodes
        .iter()
        .find(|node| names::voter_address(&node.name, &key.namespace) == address)
        .map(|node| node.id)
}

fn partitions(image: &MetadataImage) -> Partitions {
    let all = || {
        let topics = image.topics.iter();
        topics.flat_map(|topic| {
            topic.partitions.iter().map(move |(index, partition)| (&**topic, *index, &**partition))
        })
    };
    let offline = || all().filter(|(_, _, partition)| partition.leader < 0);
    Partitions {
        count: image.topics.iter().map(|topic| topic.partitions.len()).sum(),
        under_replicated_count: metadata::under_replicated_partitions(image).count(),
        under_replicated: metadata::under_replicated_partitions(image)
            .take(MAX_LISTED_ITEMS)
            .map(partition)
            .collect(),
        offline: Listing {
            count: offline().count(),
            first_items: offline().take(MAX_LISTED_ITEMS).map(partition).collect(),
        },
    }
}

fn partition((topic, index, partition): (&TopicImage, i32, &PartitionImage)) -> PartitionView {
    PartitionView {
        name: format!("{}-{index}", topic.name),
        leader: partition.leader,
        replicas: partition.replicas.clone(),
        isr: partition.isr.clone(),
    }
}

fn single_replica_topics(image: &MetadataImage) -> Listing<String> {
    let topics = image
        .topics
        .iter()
        .filter(|topic| topic.partitions.values().any(|partition| partition.replicas.len() == 1));
    let mut names: Vec<&str> = topics.map(|topic| &*topic.name).collect();
    names.sort_unstable();
    Listing {
        count: names.len(),
        first_items: names.into_iter().take(MAX_LISTED_ITEMS).map(str::to_owned).collect(),
    }
}

fn tiered_topics(image: &MetadataImage) -> Listing<TieredTopic> {
    let topic = |name: &str| {
        let config = image.configs.topic(name);
        let tiering_configs =
            config.iter().filter(|(key, _)| key.contains("retention.") || key.starts_with("remote."));
        TieredTopic {
            name: name.to_owned(),
            config: tiering_configs.map(|(key, value)| (key.to_string(), value.to_string())).collect(),
        }
    };

    let all = || metadata::tiered_topics(image);
    Listing { count: all().count(), first_items: all().take(MAX_LISTED_ITEMS).map(topic).collect() }
}
