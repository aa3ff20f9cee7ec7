//! Server-side assignors, which compute each member's target assignment. They are deterministic, and assign
//! every partition of a subscribed topic to exactly one of its subscribers.

#[cfg(test)]
mod proptests;
mod range;
mod uniform;

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_quorum::image::TopicsImage;
use ottla_wire::Uuid;

use super::{ConsumerMember, ResolvedRegex};
use crate::group::Str;
use crate::group::modern::Partitions;

/// A partition assignment strategy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Assignor {
    /// Balances partitions across all topics, with few moves.
    Uniform,
    /// Assigns a contiguous range of each topic, so that topics with equal partition counts are
    /// co-partitioned.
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

    /// Parses an entry of `group.consumer.assignors`: an assignor name or Kafka's class name.
    pub fn from_config(name: &str) -> Option<Self> {
        match name.strip_prefix("org.apache.kafka.coordinator.group.assignor.").unwrap_or(name) {
            "uniform" | "UniformAssignor" => Some(Self::Uniform),
            "range" | "RangeAssignor" => Some(Self::Range),
            _ => None,
        }
    }
}

/// The input of an assignor.
#[derive(Debug)]
pub struct AssignmentSpec {
    pub(super) assignor: Assignor,
    /// Sorted by ID.
    pub(super) members: Vec<MemberSpec>,
    pub(super) topics: Arc<TopicsImage>,
}

/// The assignor's input for one member.
#[derive(Debug, Clone)]
pub(super) struct MemberSpec {
    pub(super) id: Str,
    pub(super) member: Arc<ConsumerMember>,
    /// The topics that match the member's regex subscription.
    pub(super) regex_matches: Option<Arc<ResolvedRegex>>,
    /// The previous target assignment. It may contain deleted topics, and overlap with other members'
    /// targets.
    pub(super) previous: Arc<Partitions>,
}

/// A topic that exists and has subscribers.
#[derive(Debug)]
struct Topic {
    id: Uuid,
    partitions: i32,
    /// Indexes into the member list, in ascending order.
    subscribers: Vec<usize>,
}

impl AssignmentSpec {
    /// Computes each member's target assignment.
    pub(super) fn assign(&self) -> BTreeMap<Str, Partitions> {
        let topics = self.subscribed_topics();
        let targets = match self.assignor {
            Assignor::Uniform => uniform::assign(&self.members, &topics),
            Assignor::Range => range::assign(&self.members, &topics),
        };
        self.members.iter().map(|member| member.id.clone()).zip(targets).collect()
    }

    fn subscribed_topics(&self) -> Vec<Topic> {
        let mut subscribers = BTreeMap::<&Str, Vec<usize>>::new();
        for (index, spec) in self.members.iter().enumerate() {
            for name in
                spec.member.topics.iter().chain(spec.regex_matches.iter().flat_map(|regex| &regex.topics))
            {
                let indexes = subscribers.entry(name).or_default();
                if indexes.last() != Some(&index) {
                    indexes.push(index);
                }
            }
        }

        let topic = |(name, subscribers): (&Str, _)| {
            let topic = self.topics.by_name(name)?;
            Some(Topic { id: topic.id, partitions: i32::try_from(topic.partitions.len()).ok()?, subscribers })
        };
        subscribers.into_iter().filter_map(topic).collect()
    }
}
