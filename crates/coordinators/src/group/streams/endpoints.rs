//! Maps interactive query endpoints to the partitions that they serve.

use ottla_quorum::MetadataImage;

use super::topology::inputs;
use super::{Endpoint, StreamsGroup, Task, TaskRole, by_subtopology};
use crate::group::Str;

/// A member's endpoint, and the partitions whose state it hosts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EndpointPartitions {
    /// The interactive query endpoint of the member's process.
    pub endpoint: Endpoint,
    /// The partitions of active tasks, by topic.
    pub active: Vec<(Str, Vec<i32>)>,
    /// The partitions of standby and warm-up tasks, by topic.
    pub standby: Vec<(Str, Vec<i32>)>,
}

impl StreamsGroup {
    /// Returns an entry for each member that has an endpoint.
    pub(super) fn partitions_by_endpoint(&self, image: &MetadataImage) -> Vec<EndpointPartitions> {
        let with_endpoint =
            self.members.iter().filter_map(|(id, member)| Some((id, member.endpoint.clone()?)));
        let to_entry = |(id, endpoint)| {
            let current = self.current_assignment(id);
            let partitions_for = |role| self.partitions(current.assigned.keys(), role, image);
            EndpointPartitions {
                endpoint,
                active: partitions_for(TaskRole::Active),
                standby: [partitions_for(TaskRole::Standby), partitions_for(TaskRole::Warmup)].concat(),
            }
        };

        with_endpoint.map(to_entry).collect()
    }

    fn partitions<'a>(
        &self,
        tasks: impl Iterator<Item = &'a Task>,
        role: TaskRole,
        image: &MetadataImage,
    ) -> Vec<(Str, Vec<i32>)> {
        let mut by_topic = Vec::new();
        for (id, partitions) in by_subtopology(tasks, role) {
            let names =
                self.topology().and_then(|topology| topology.subtopology(&id)).into_iter().flat_map(inputs);
            for topic in names.filter_map(|name| image.topics.by_name(name)) {
                let existing: Vec<_> =
                    partitions.iter().copied().filter(|index| topic.partitions.contains_key(index)).collect();
                by_topic.extend((!existing.is_empty()).then(|| (topic.name.clone(), existing)));
            }
        }
        by_topic
    }
}
