//! Maps interactive query endpoints to the partitions that they serve.

use ottla_quorum::MetadataImage;

use super::topology::inputs;
use super::{Endpoint, Role, StreamsGroup, Task, by_subtopology};
use crate::group::Str;

/// A member's endpoint, and the partitions whose state it hosts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Served {
    /// The interactive query endpoint of the member's process.
    pub endpoint: Endpoint,
    /// The partitions of active tasks, by topic.
    pub active: Vec<(Str, Vec<i32>)>,
    /// The partitions of standby and warm-up tasks, by topic.
    pub standby: Vec<(Str, Vec<i32>)>,
}

impl StreamsGroup {
    /// Returns an entry for each member that has an endpoint.
    pub(super) fn served(&self, image: &MetadataImage) -> Vec<Served> {
        let with_endpoint =
            self.members.iter().filter_map(|(id, member)| Some((id, member.endpoint.clone()?)));
        let to_entry = |(id, endpoint)| {
            let current = self.current(id);
            let partitions_for = |role| self.partitions(current.assigned.keys(), role, image);
            Served {
                endpoint,
                active: partitions_for(Role::Active),
                standby: [partitions_for(Role::Standby), partitions_for(Role::Warmup)].concat(),
            }
        };

        with_endpoint.map(to_entry).collect()
    }

    fn partitions<'a>(
        &self,
        tasks: impl Iterator<Item = &'a Task>,
        role: Role,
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
