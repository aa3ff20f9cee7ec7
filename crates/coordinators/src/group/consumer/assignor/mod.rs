//! The assignors: functions from members and topics to each member's target. Every partition of a subscribed
//! topic goes to exactly one of its subscribers. The same input gives the same result.

#[cfg(test)]
mod proptests;
mod range;
mod uniform;

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_quorum::image::TopicsImage;
use ottla_wire::Uuid;

use super::{Member, Resolved};
use crate::group::Str;
use crate::group::modern::Partitions;

/// How a group's partitions are shared out.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Assignor {
    /// Evenly over all topics, with few moves.
    Uniform,
    /// Runs of each topic, so that a member gets the same numbers of topics of the same size.
    Range,
}

impl Assignor {
    /// The name in Kafka's protocol.
    pub fn name(self) -> &'static str {
        match self {
            Self::Uniform => "uniform",
            Self::Range => "range",
        }
    }

    /// The assignor that `group.consumer.assignors` names, by its name or by Kafka's class.
    pub fn configured(name: &str) -> Option<Self> {
        match name.strip_prefix("org.apache.kafka.coordinator.group.assignor.").unwrap_or(name) {
            "uniform" | "UniformAssignor" => Some(Self::Uniform),
            "range" | "RangeAssignor" => Some(Self::Range),
            _ => None,
        }
    }
}

/// All that an assignor needs.
#[derive(Debug)]
pub struct Spec {
    pub(super) assignor: Assignor,
    /// Sorted by id.
    pub(super) members: Vec<Candidate>,
    pub(super) topics: Arc<TopicsImage>,
}

/// A member as the assignor sees it.
#[derive(Debug, Clone)]
pub(super) struct Candidate {
    pub(super) id: Str,
    pub(super) member: Arc<Member>,
    /// The topics of its expression.
    pub(super) matched: Option<Arc<Resolved>>,
    /// Its last target. That may name topics that are gone, and partitions that others have too.
    pub(super) previous: Arc<Partitions>,
}

/// A topic that exists and has subscribers.
#[derive(Debug)]
struct Topic {
    id: Uuid,
    partitions: i32,
    /// Places among the members, rising.
    subscribers: Vec<usize>,
}

impl Spec {
    /// The target of each member.
    pub(super) fn assign(&self) -> BTreeMap<Str, Partitions> {
        let topics = self.subscribed();
        let targets = match self.assignor {
            Assignor::Uniform => uniform::assign(&self.members, &topics),
            Assignor::Range => range::assign(&self.members, &topics),
        };
        self.members.iter().map(|it| it.id.clone()).zip(targets).collect()
    }

    fn subscribed(&self) -> Vec<Topic> {
        let mut subscribers = BTreeMap::<&Str, Vec<usize>>::new();
        for (place, candidate) in self.members.iter().enumerate() {
            for name in
                candidate.member.topics.iter().chain(candidate.matched.iter().flat_map(|it| &it.topics))
            {
                let places = subscribers.entry(name).or_default();
                places.extend(Some(place).filter(|_| places.last() != Some(&place)));
            }
        }
        let topic = |(name, subscribers): (&Str, _)| {
            let topic = self.topics.by_name(name)?;
            Some(Topic { id: topic.id, partitions: i32::try_from(topic.partitions.len()).ok()?, subscribers })
        };
        subscribers.into_iter().filter_map(topic).collect()
    }
}
