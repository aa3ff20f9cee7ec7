//! The topology of an application: its subtopologies, and the topics that they read and write.

use std::collections::BTreeMap;

use ottla_common::placement::java_hash;
use ottla_wire::records::group::StreamsGroupTopologyValue;
pub use ottla_wire::records::group::streams_group_topology_value::{Subtopology, TopicInfo};

use crate::group::Str;

/// A topology. It never changes while its group exists.
#[derive(Debug, Clone, PartialEq)]
pub struct Topology {
    /// With its subtopologies sorted by ID.
    value: StreamsGroupTopologyValue,
    /// The subtopology that reads each topic.
    readers: BTreeMap<Str, Str>,
}

impl Topology {
    /// Creates a topology from a heartbeat or a record.
    pub fn new(epoch: i32, mut subtopologies: Vec<Subtopology>) -> Self {
        subtopologies.sort_by(|a, b| a.subtopology_id.cmp(&b.subtopology_id));
        let input_topics =
            subtopologies.iter().flat_map(|sub| inputs(sub).map(move |topic| (topic, &sub.subtopology_id)));
        let readers = input_topics.map(|(topic, id)| (topic.clone(), id.clone())).collect();
        Self { value: StreamsGroupTopologyValue { epoch, subtopologies, ..Default::default() }, readers }
    }

    /// The topology epoch, which the application sets.
    pub fn epoch(&self) -> i32 {
        self.value.epoch
    }

    /// Sorted by ID.
    pub fn subtopologies(&self) -> &[Subtopology] {
        &self.value.subtopologies
    }

    /// The topics that must exist: inputs and changelogs.
    pub fn required_topics(&self) -> impl Iterator<Item = &Str> {
        let changelogs = self.subtopologies().iter().flat_map(|sub| &sub.state_changelog_topics);
        self.readers.keys().chain(changelogs.map(|topic| &topic.name))
    }

    /// Compares the subtopologies, without the order of co-partitioned topics, which varies between builds of
    /// one application. They are stored as sent, because Apache Kafka 4.4.0 compares that order too.
    pub(super) fn has_same_subtopologies(&self, other: &Self) -> bool {
        let ours = self.subtopologies().iter().map(with_sorted_copartitions);
        ours.eq(other.subtopologies().iter().map(with_sorted_copartitions))
    }

    pub(super) fn value(&self) -> &StreamsGroupTopologyValue {
        &self.value
    }

    pub(super) fn reader_of(&self, topic: &Str) -> Option<&Str> {
        self.readers.get(topic)
    }

    pub(super) fn subtopology(&self, id: &Str) -> Option<&Subtopology> {
        let all = self.subtopologies();
        all.get(all.binary_search_by(|sub| sub.subtopology_id.cmp(id)).ok()?)
    }

    /// The subtopologies in the iteration order of a Java `HashMap`. The partition counts of repartition
    /// topics depend on the order, and must match those that Apache Kafka computed.
    pub(super) fn in_java_hash_order(&self) -> Vec<&Subtopology> {
        let mut all: Vec<_> = self.subtopologies().iter().collect();
        let buckets = (all.len() * 4).div_ceil(3).next_power_of_two().max(16);
        all.sort_by_key(|subtopology| {
            let hash = java_hash(&subtopology.subtopology_id).cast_unsigned();
            (hash ^ (hash >> 16)) as usize % buckets
        });
        all
    }
}

/// The topics that a subtopology reads.
pub(super) fn inputs(subtopology: &Subtopology) -> impl Iterator<Item = &Str> {
    subtopology
        .source_topics
        .iter()
        .chain(subtopology.repartition_source_topics.iter().map(|topic| &topic.name))
}

fn with_sorted_copartitions(subtopology: &Subtopology) -> Subtopology {
    let mut sorted = subtopology.clone();
    for group in &mut sorted.copartition_groups {
        group.source_topics.sort_unstable();
        group.repartition_source_topics.sort_unstable();
    }

    sorted.copartition_groups.sort_by(|a, b| {
        (&a.source_topics, &a.repartition_source_topics)
            .cmp(&(&b.source_topics, &b.repartition_source_topics))
    });
    sorted
}
