//! Tells a topic that its `KafkaTopic` created from one that it adopted. Does no I/O.
//!
//! Only a response to `CreateTopics` with the topic's ID, or the resource's own restore, proves a creation.
//! The status then records it for that resource and that ID. If the response is lost, or the operator stops
//! before the status is written, a client may as well have created the topic, so it counts as adopted.

use super::{
    adoption,
    plan::{ExistingTopic, ResourcesByTopic},
    resource::Topic,
    restore,
};
use crate::{context::ReplicationFactors, kafka::topics::CreatedTopic};
use ottla_api::DeletionPolicy;
use ottla_quorum::MetadataImage;
use std::{collections::BTreeMap, time::Duration};

/// How long a creation is remembered although the status has it. The watch can still deliver an older status.
const MEMORY_PERIOD: Duration = Duration::from_secs(120);

/// How a resource came to manage its topic.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Origin {
    /// The topic existed already, or its creator is unknown.
    #[default]
    Adopted,
    /// The resource created or restored the topic, with a replication factor that is not the default.
    Created,
    /// The resource created the topic with this default replication factor, and has not set one since.
    CreatedWithDefault(i16),
}

impl Origin {
    /// The value of `status.created`.
    pub fn is_created(self) -> bool {
        self != Self::Adopted
    }

    /// The value of `status.initialReplicas`.
    pub fn initial_replicas(self) -> Option<i16> {
        match self {
            Self::CreatedWithDefault(replicas) => Some(replicas),
            Self::Adopted | Self::Created => None,
        }
    }
}

/// The topics that this process has created lately, by name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RecentCreations(BTreeMap<Box<str>, Creation>);

#[derive(Clone, Debug, PartialEq, Eq)]
struct Creation {
    resource_uid: Box<str>,
    topic: CreatedTopic,
    at: Duration,
}

impl RecentCreations {
    /// Records that the request for `resource` has created `topic`.
    pub fn record(&mut self, resource: &Topic, topic: CreatedTopic, now: Duration) {
        let topic =
            CreatedTopic { replicas: topic.replicas.filter(|_| resource.replicas.is_none()), ..topic };
        let creation = Creation { resource_uid: resource.uid.clone(), topic, at: now };
        self.0.insert(resource.topic_name().into(), creation);
    }

    /// Forgets the creations that a status has recorded, or whose resource no longer owns the topic.
    pub fn retain(&mut self, by_topic: &ResourcesByTopic<'_>, now: Duration) {
        self.0.retain(|name, creation| {
            let Some(owner) = by_topic.get(&**name).map(|resources| resources.owner) else { return false };
            if owner.replicas.is_some() {
                creation.topic.replicas = None;
            }

            let is_recorded = owner.status_digest.origin().is_created();
            let is_old = now.saturating_sub(creation.at) >= MEMORY_PERIOD;
            owner.uid == creation.resource_uid && !(is_recorded && is_old)
        });
    }

    /// The origin of the topic that now has the name of the resource's topic.
    pub fn origin(&self, resource: &Topic, image: &MetadataImage) -> Origin {
        let name = resource.topic_name();
        let Some(id) = image.topics.by_name(name).map(|topic| topic.id) else { return Origin::Adopted };
        let is_own = |creation: &&Creation| creation.resource_uid == resource.uid && creation.topic.id == id;

        let origin = if let Some(creation) = self.0.get(name).filter(is_own) {
            creation.topic.replicas.map_or(Origin::Created, Origin::CreatedWithDefault)
        } else if adoption::is_managed(resource, id) {
            resource.status_digest.origin()
        } else if ExistingTopic::of(name, image).is_some_and(|topic| restore::has_restored(resource, &topic))
        {
            Origin::Created
        } else {
            Origin::Adopted
        };

        if origin.is_created() && resource.replicas.is_some() { Origin::Created } else { origin }
    }

    /// Whether deleting the resource is to delete its topic.
    pub fn deletes_topic(&self, resource: &Topic, image: &MetadataImage) -> bool {
        match resource.deletion_policy {
            Some(policy) => policy == DeletionPolicy::Delete,
            None => self.origin(resource, image).is_created(),
        }
    }

    /// The topics that follow the cluster's default replication factor, with the one they were created with.
    pub fn initial_factors(
        &self,
        by_topic: &ResourcesByTopic<'_>,
        image: &MetadataImage,
    ) -> ReplicationFactors {
        let mut factors = ReplicationFactors::new();
        for (name, resources) in by_topic {
            let initial = self.origin(resources.owner, image).initial_replicas();
            if let Some(initial) = initial.and_then(|replicas| usize::try_from(replicas).ok())
                && resources.blocking_rejection().is_none()
                && resources.is_managed_by_owner(image)
            {
                factors.insert((*name).into(), initial);
            }
        }
        factors
    }
}
