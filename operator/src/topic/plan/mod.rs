//! Plans topic changes, as a pure function of the resources and the cluster's metadata.

use super::{adoption, outdated, resource::Topic, restore};
use crate::{
    cluster::plan::{
        min_isr_pins,
        reassignment::{settings::THROTTLED_REPLICAS_KEYS, target_replica_count},
    },
    context::ReplicationFactors,
    kafka::{ConfigChange, configs},
    metadata::{REMOTE_STORAGE, is_tiered},
};
use ottla_api::{
    conditions::{Outcome, State},
    ids::Uuid,
    reasons::{
        Reason,
        topic::{
            CONFLICT, INVALID_CONFIG, INVALID_REPLICATION_FACTOR, LIMIT_EXCEEDED, PARTITIONS_CANNOT_GO_DOWN,
            REPLICAS_CHANGING, TOPIC_EXISTS,
        },
    },
    topic::TopicRestoreSpec,
};
use ottla_quorum::{
    MetadataImage,
    image::{ConfigResource, PartitionImage},
    min_isr,
};
use ottla_wire::Str;
use std::{
    collections::{BTreeMap, btree_map::Entry},
    sync::Arc,
};

/// Resources grouped by Kafka topic name.
pub type ResourcesByTopic<'a> = BTreeMap<&'a str, TopicResources<'a>>;

/// The resources that name the same topic. At most one owns it, and the others are in conflict.
#[derive(Clone, Debug)]
pub struct TopicResources<'a> {
    /// The owner. If there is none, this is any of the resources, and `rejection` is a [`CONFLICT`].
    pub owner: &'a Topic,
    /// The conflicting resources.
    pub others: Vec<&'a Topic>,
    /// Why `owner` may not change the topic.
    pub rejection: Option<Box<SpecRejection>>,
}

impl<'a> TopicResources<'a> {
    /// All of the resources.
    pub fn all(&self) -> impl Iterator<Item = &'a Topic> {
        std::iter::once(self.owner).chain(self.others.iter().copied())
    }

    /// Whether `owner` manages the topic. Otherwise no field of its spec may have any effect.
    pub fn is_managed_by_owner(&self, image: &MetadataImage) -> bool {
        let is_taken = self.owner.restore.is_some()
            && ExistingTopic::of(self.owner.topic_name(), image)
                .is_some_and(|existing| restore::is_name_taken(self.owner, &existing));
        self.unresolved_conflict().is_none() && !is_taken
    }

    /// The condition of one of the other resources.
    pub fn conflict(&self, other: &Topic) -> Outcome {
        if let Some(rejection) = self.unresolved_conflict() {
            return Outcome::degraded(CONFLICT, &rejection.message, false);
        }

        let owner = self.owner;
        let manager = match (owner.tenant_namespace(), other.tenant_namespace()) {
            (None, Some(_)) => format!("KafkaTopic {} in the cluster's namespace", owner.name),
            _ if owner.created <= other.created => format!("the older KafkaTopic {}", owner.name),
            _ => format!("KafkaTopic {}", owner.name),
        };
        let message = format!(
            "spec.topicName: topic {} is already managed by {manager}, so this one has no effect",
            owner.topic_name()
        );
        Outcome::degraded(CONFLICT, message, false)
    }

    /// The rejection that keeps the whole spec from being applied. A tenant's limit stops only the creation
    /// of the topic and of partitions.
    pub fn blocking_rejection(&self) -> Option<&SpecRejection> {
        self.rejection.as_deref().filter(|rejection| rejection.reason != LIMIT_EXCEEDED)
    }

    fn unresolved_conflict(&self) -> Option<&SpecRejection> {
        self.rejection.as_deref().filter(|rejection| rejection.reason == CONFLICT)
    }
}

/// Groups resources by topic. The first is the provisional owner until `owners::assign` runs.
pub fn group_by_topic<'a>(topics: impl Iterator<Item = &'a Topic>) -> ResourcesByTopic<'a> {
    let mut by_topic = ResourcesByTopic::new();
    for topic in topics {
        match by_topic.entry(topic.topic_name()) {
            Entry::Vacant(entry) => {
                entry.insert(TopicResources { owner: topic, others: Vec::new(), rejection: None });
            }
            Entry::Occupied(taken) => taken.into_mut().others.push(topic),
        }
    }
    by_topic
}

/// One change to a topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TopicStep {
    /// Create the missing topic.
    Create {
        /// The broker's default if absent.
        partitions: Option<i32>,
        /// The broker's default if absent.
        replicas: Option<i16>,
        /// The initial config overrides.
        config: BTreeMap<String, String>,
    },
    /// Restore the missing topic from the backup.
    Restore(Box<TopicRestoreSpec>),
    /// Increase the partition count to this total.
    AddPartitions(i32),
    /// Set or reset config overrides.
    AlterConfig(Vec<ConfigChange>),
}

/// The changes that make a topic match its spec.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TopicPlan {
    /// Changes, each independent of the others.
    pub steps: Vec<TopicStep>,
    /// A part of the spec that cannot be applied. The steps are still applied.
    pub rejected: Option<SpecRejection>,
}

/// The reason why a field of the spec cannot be applied.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SpecRejection {
    /// The condition's reason.
    pub reason: Reason,
    /// The condition's message, which names the field.
    pub message: String,
}

/// The current state of a topic in Kafka.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ExistingTopic {
    /// The topic ID.
    pub id: Uuid,
    /// Number of partitions.
    pub partitions: i32,
    /// The topic's config overrides.
    pub config: Arc<BTreeMap<Str, Str>>,
    /// Whether it was restored recently: it is being downloaded, or its retention is still suspended.
    pub is_restored: bool,
    /// The point that the whole cluster was restored to, in Unix milliseconds.
    pub cluster_restored_to_ms: Option<i64>,
    /// Whether both it and the whole cluster come from a backup.
    pub is_from_cluster_restore: bool,
    /// Whether its `min.insync.replicas` is an override that the operator set after a scale-up.
    pub has_pinned_min_isr: bool,
}

impl ExistingTopic {
    /// The topic of this name, if there is one.
    pub fn of(name: &str, image: &MetadataImage) -> Option<Self> {
        let topic = image.topics.by_name(name)?;
        let config = image.configs.get(&ConfigResource::topic(topic.name.clone())).cloned();
        let partitions = i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX);
        let is_restored = ottla_backup::state::held_below_epoch(image, name).is_some();
        let cluster_restored_to_ms = ottla_backup::state::restored_point(image).map(|point| point.0);
        Some(Self {
            id: topic.id,
            partitions,
            config: config.unwrap_or_default(),
            is_restored,
            cluster_restored_to_ms,
            is_from_cluster_restore: cluster_restored_to_ms.is_some()
                && crate::metadata::is_from_backup(topic),
            has_pinned_min_isr: min_isr_pins::is_pinned(image, name),
        })
    }

    /// Whether the override is removed by the tool or reconciler that set it, as replication throttles are. A
    /// `KafkaTopic` neither adopts nor resets it.
    pub fn is_temporary(&self, key: &str) -> bool {
        THROTTLED_REPLICAS_KEYS.contains(&key) || (self.has_pinned_min_isr && key == min_isr::KEY)
    }
}

/// Compares the spec of `topic` with its current state in Kafka.
pub fn plan(topic: &Topic, existing: Option<&ExistingTopic>) -> TopicPlan {
    let config = match &topic.config {
        Ok(config) => config,
        Err(error) => {
            return rejected_plan(INVALID_CONFIG, format!("spec.config[{}]: {}", error.key, error.reason));
        }
    };

    let config = &adoption::desired_config(config, &adoption::adopted_config(topic, existing));
    let Some(existing) = existing else {
        let config = config.iter().map(|(key, value)| (key.to_string(), value.to_string())).collect();
        let step = TopicStep::Create { partitions: topic.partitions, replicas: topic.replicas, config };
        return TopicPlan {
            steps: vec![topic.restore.clone().map_or(step, TopicStep::Restore)],
            rejected: None,
        };
    };
    if restore::is_name_taken(topic, existing) {
        let message = "spec.restore: a topic with this name already exists, so nothing was restored. It was \
                       never deleted (a deletion can await confirmation), or it was created again. Restore \
                       under another name, or remove spec.restore to adopt that topic";
        return rejected_plan(TOPIC_EXISTS, message.to_owned());
    }

    let mut plan = TopicPlan::default();
    match topic.partitions {
        Some(count) if count > existing.partitions => plan.steps.push(TopicStep::AddPartitions(count)),
        Some(count) if count < existing.partitions => {
            let current = existing.partitions;
            let message = format!(
                "spec.partitions: {count} is less than the topic's current {current}, and Kafka cannot \
                 remove partitions; set it to at least {current}"
            );
            plan.rejected = Some(SpecRejection { reason: PARTITIONS_CANNOT_GO_DOWN, message });
        }
        _ => {}
    }

    if is_tiered(&existing.config) && config.iter().all(|(key, _)| &**key != REMOTE_STORAGE) {
        return TopicPlan { rejected: Some(tiering_omitted()), ..plan };
    }

    let mut changes = configs::changes(config, &*existing.config, |key| !existing.is_temporary(key));
    plan.rejected = outdated::withhold_config(topic, existing, &mut changes).or(plan.rejected);
    if !changes.is_empty() {
        plan.steps.push(TopicStep::AlterConfig(changes));
    }

    plan
}

/// Blocks all config changes, because a reverted manifest would also reset the retention of the remote
/// records.
fn tiering_omitted() -> SpecRejection {
    let message = format!(
        "spec.config[{REMOTE_STORAGE}]: is missing although the topic is tiered, so spec.config is not \
         applied. Set it to true to keep the remote records. To delete them, set it to false and set \
         remote.log.delete.on.disable to true"
    );
    SpecRejection { reason: INVALID_CONFIG, message }
}

/// The replication factors that the resources specify. The cluster reconciler applies them
/// (`cluster::plan::reassignment`).
pub fn replication_factors(by_topic: &ResourcesByTopic<'_>, image: &MetadataImage) -> ReplicationFactors {
    let factor = |(name, resources): (&&str, &TopicResources<'_>)| {
        Some(((*name).into(), usize::try_from(resources.owner.replicas?).ok()?))
    };

    by_topic
        .iter()
        .filter(|(_, resources)| {
            resources.blocking_rejection().is_none() && resources.is_managed_by_owner(image)
        })
        .filter_map(factor)
        .collect()
}

/// The outcome to report if the topic's replication factor differs from `spec.replicas`.
pub fn replication_mismatch(topic: &Topic, image: &MetadataImage) -> Option<Outcome> {
    let desired = topic.replicas.and_then(|replicas| usize::try_from(replicas).ok())?;
    let partitions = &image.topics.by_name(topic.topic_name())?.partitions;
    let differs = |partition: &PartitionImage| {
        target_replica_count(partition) != desired
            || partition.adding_replicas.len() != partition.removing_replicas.len()
    };
    let differing = partitions.values().filter(|partition| differs(partition)).count();
    let brokers = image.cluster.brokers.len();

    match differing {
        0 => None,
        _ if desired > brokers => {
            let message = format!(
                "spec.replicas: replication factor {desired} exceeds the number of brokers ({brokers}); \
                 lower it, or add brokers"
            );
            Some(Outcome::degraded(INVALID_REPLICATION_FACTOR, message, true))
        }
        _ => {
            let total = partitions.len();
            let message = format!(
                "spec.replicas: {differing} of {total} partitions do not have {desired} replicas yet"
            );
            Some(Outcome { reason: REPLICAS_CHANGING, message, state: State::ReadyProgressing })
        }
    }
}

fn rejected_plan(reason: Reason, message: String) -> TopicPlan {
    TopicPlan { steps: Vec::new(), rejected: Some(SpecRejection { reason, message }) }
}

/// The spec field that caused a broker to reject `step`.
pub fn rejected_field(step: &TopicStep, code: ottla_wire::ErrorCode, message: &str) -> String {
    use ottla_wire::ErrorCode as E;
    let config = |keys: Vec<&String>| {
        let mentioned_key = keys.into_iter().find(|key| message.contains(key.as_str()));
        mentioned_key.map_or_else(|| "spec.config".to_owned(), |key| format!("spec.config[{key}]"))
    };

    match (step, code) {
        (_, E::InvalidPartitions) | (TopicStep::AddPartitions(_), _) => "spec.partitions".to_owned(),
        (_, E::InvalidReplicationFactor) => "spec.replicas".to_owned(),
        (_, E::InvalidTopicException) => "spec.topicName".to_owned(),
        (TopicStep::Create { config: keys, .. }, E::InvalidConfig) => config(keys.keys().collect()),
        (TopicStep::AlterConfig(changes), _) => config(changes.iter().map(|(key, _)| key).collect()),
        (TopicStep::Create { .. } | TopicStep::Restore(_), _) => "spec".to_owned(),
    }
}

#[cfg(test)]
mod tests;
